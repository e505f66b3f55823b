//! Recognises the kind of a file, and reads it as entries.

use std::io::{Read, Seek};

use crate::columns::Columns;
use crate::declared;
use crate::error::{Error, Problem};
use crate::export::{Export, FIELD};
use crate::header::Header;
use crate::lines::{self, Lines};
use crate::options::{KEY_JOINT, Options, Totals};
use crate::row::{Row, Rows};
use crate::splitter::Splitter;
use crate::text::{Decoding, Text};
use crate::workbook::{self, Sheet};

/// One row as a key and a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The line on which the row starts, or its number in a sheet, counted from 1.
    pub line: u64,
    /// The key, with its prefix. It is only the prefix if the rulebook has yet to fill in a part.
    pub key: Vec<u8>,
    /// The key as the file spells it, if that looks like `key` but differs from it, for example
    /// because an accent is stored apart from its letter. A [`Spool`](crate::Spool) drops it.
    pub written_key: Option<Vec<u8>>,
    /// A JSON object, or whatever value an export contains.
    pub value: Vec<u8>,
    /// What release 0.4.0 wrote for this row, if that differs. It kept times and amounts with a
    /// plus sign as they were written. For an export, it is the row without the declared types. A
    /// key that has this value has already been imported.
    pub former_value: Option<Vec<u8>>,
    /// The version of this key that the row was exported from, if the file says so.
    pub exported_version: Option<u64>,
    /// The private fields that `value` lacks because they were hidden when it was exported.
    pub hidden_fields: Vec<String>,
}

/// An iterator over the entries of a file. It continues after an invalid row, so that the caller
/// can report several mistakes at once, and ends after an error that makes the rest unreadable.
pub struct Reader<R> {
    /// `None` after the end.
    format: Option<Format<R>>,
    options: Options,
    notes: Vec<String>,
}

enum Format<R> {
    Csv(Box<Splitter<R>>, Table),
    Workbook(Sheet, Table),
    Lines(Box<Lines<R>>),
}

/// The meaning of the rows of a CSV file or a sheet.
struct Table {
    header: Header,
    layout: Layout,
    /// The current row, which is kept for its buffers.
    row: Row,
}

enum Layout {
    Ordinary(Columns),
    Export(Export),
}

/// The outcome for one row, which does not affect the following rows.
pub(crate) type Outcome = Result<Entry, Error>;

impl<R: Read + Seek> Reader<R> {
    /// Reads through `input` to find its format, its header and the types of its columns.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, lacks a column that `options` name, or is ambiguous.
    pub fn open(mut input: R, options: Options) -> Result<Self, Error> {
        let mut notes = Vec::from_iter(declared::note(&options));
        let format = if workbook::recognise(&mut input)? {
            Self::open_workbook(input, &options, &mut notes)
        } else {
            Self::open_text(input, &options, &mut notes)
        };

        Ok(Self {
            format: Some(format.map_err(|error| declared::advised(error, &options))?),
            options,
            notes,
        })
    }

    fn open_workbook(
        input: R,
        options: &Options,
        notes: &mut Vec<String>,
    ) -> Result<Format<R>, Error> {
        let mut sheet = workbook::read(input, options.sheet.as_deref(), notes)?;
        let header = Header::of_sheet(&mut sheet, options)?;
        sheet.rewind()?;
        let table = Table::survey(&mut sheet, header, options, notes)?;
        sheet.rewind()?;
        Ok(Format::Workbook(sheet, table))
    }

    fn open_text(
        mut input: R,
        options: &Options,
        notes: &mut Vec<String>,
    ) -> Result<Format<R>, Error> {
        if options.sheet.is_some() {
            return Err(Problem::NoWorkbook.into());
        }

        let (decoding, sample) = Decoding::find(&mut input, options, notes)?;
        input.rewind()?;

        if lines::recognise(&sample)? {
            if !options.types.is_empty() {
                notes.push("--types changes no value, because this file has its own types".into());
            }
            Lines::new(Text::new(&mut input, decoding)).check_names(options)?;
            input.rewind()?;
            let lines = Lines::new(Text::new(input, decoding));
            return Ok(Format::Lines(Box::new(lines)));
        }

        let header = Header::of_text(&sample, options)?;
        let separator = header.separator.expect("text has a separator");
        let mut rows = Splitter::new(Text::new(&mut input, decoding), separator);
        let table = Table::survey(&mut rows, header, options, notes)?;

        input.rewind()?;
        let rows = Splitter::new(Text::new(input, decoding), separator);
        Ok(Format::Csv(Box::new(rows), table))
    }

    /// Returns every name by which the columns that give the keys are known, both before and after
    /// they are renamed. Call it before the last entry has been read.
    pub fn key_columns(&self) -> Vec<String> {
        let options = &self.options;
        let mut names = Vec::new();
        if !options.is_key_column_default {
            names.push(options.key_column.as_str());
            names.extend(options.key_column.split(',').map(str::trim));
        }

        match &self.format {
            Some(Format::Csv(_, table) | Format::Workbook(_, table)) => match &table.layout {
                Layout::Ordinary(columns) => names.extend(columns.key_names()),
                Layout::Export(_) => {
                    for name in &mut names {
                        *name = name.strip_prefix(FIELD).unwrap_or(name);
                    }
                }
            },
            Some(Format::Lines(_)) if options.template().is_none() => {
                names.push(&options.key_column);
            }
            Some(Format::Lines(_)) | None => {}
        }

        let mut all = Vec::from_iter(names.iter().copied().map(str::to_owned));
        for (old, new) in &options.renamed {
            let is_key = |name: &&str| declared::means(name, old) || declared::means(name, new);
            if names.iter().any(is_key) {
                all.extend([old.clone(), new.clone()]);
            }
        }
        all
    }

    /// Returns what was assumed about the file, for the user to check.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }
}

impl<R: Read> Iterator for Reader<R> {
    type Item = Outcome;

    fn next(&mut self) -> Option<Outcome> {
        let next = match self.format.as_mut()? {
            Format::Csv(rows, table) => table.next_entry(rows.as_mut(), &self.options),
            Format::Workbook(sheet, table) => table.next_entry(sheet, &self.options),
            Format::Lines(lines) => lines.next_entry(&self.options),
        };

        if !matches!(next, Ok(Some(_))) {
            self.format = None;
        }
        let outcome = next.unwrap_or_else(|error| Some(Err(error)))?;
        let outcome = outcome.map_err(|error| declared::advised(error, &self.options));
        Some(outcome.and_then(|entry| declared::checked(entry, &self.options)))
    }
}

impl Table {
    fn survey(
        rows: &mut impl Rows,
        header: Header,
        options: &Options,
        notes: &mut Vec<String>,
    ) -> Result<Self, Error> {
        if header.skipped > 0 {
            let line = header.line;
            notes.push(format!(
                "the header is on line {line}, so the text above it is skipped"
            ));
        }

        let layout = match Export::recognise(&header, options)? {
            Some(export) => Layout::Export(export),
            None => Layout::Ordinary(Columns::survey(rows, &header, options, notes)?),
        };
        if matches!(layout, Layout::Export(_)) && !options.types.is_empty() {
            notes.push("--types has no effect, because this file has its own types".into());
        }

        Ok(Self {
            header,
            layout,
            row: Row::default(),
        })
    }

    fn next_entry(
        &mut self,
        rows: &mut impl Rows,
        options: &Options,
    ) -> Result<Option<Outcome>, Error> {
        while self.header.advance_below(rows, &mut self.row)? {
            if let Some(outcome) = self.entry(options).transpose() {
                return Ok(Some(outcome));
            }
        }
        Ok(None)
    }

    /// Converts the current row, unless it is to be skipped.
    fn entry(&self, options: &Options) -> Result<Option<Entry>, Error> {
        let row = &self.row;
        let check_width = |numbered| {
            let fit = self.header.check_width(row, numbered);
            fit.map_err(|problem| problem.at(row.line))
        };

        match &self.layout {
            Layout::Export(export) => {
                check_width(&[])?;
                if export.is_gone(row) {
                    return Ok(None);
                }

                let name = export.name(row);
                let fields = declared::fields_of(&name, options);
                let value = export.value(row, fields, options);
                let mut entry = if declared::is_whole_key(&name, options) {
                    let value = value.map_err(|problem| problem.at(row.line))?;
                    Entry::new(row.line, name, value)
                } else {
                    Entry::of(row.line, Ok(name), value, options)?
                };

                // An entry that is older than its fields must not change unless it was edited.
                if !fields.is_empty() {
                    let exported = export.value(row, &[], options).ok();
                    entry.former_value = exported.filter(|exported| *exported != entry.value);
                }
                entry.exported_version = export.version(row, &entry.key);
                entry.hidden_fields = export.hidden_fields(row);
                Ok(Some(entry))
            }
            Layout::Ordinary(columns) if columns.is_total(row) => match options.totals {
                Totals::Skip => Ok(None),
                Totals::Stop | Totals::Keep => Err(Problem::Totals.at(row.line)),
            },
            Layout::Ordinary(columns) => {
                check_width(&columns.numbered)?;
                let name = columns.key_parts(row).and_then(joined_name);
                let mut entry = Entry::of(row.line, name, columns.value(row), options)?;
                entry.written_key = columns.written_key(row, &entry.key, &options.prefix);
                let former_value = columns.former_value(row);
                entry.former_value = former_value.filter(|former| *former != entry.value);
                Ok(Some(entry))
            }
        }
    }
}

/// Joins the `parts` of a key, each of which follows the name of its column.
pub(crate) fn joined_name(parts: Vec<(&str, String)>) -> Result<Vec<u8>, Problem> {
    let mut texts = Vec::new();
    for (column, part) in parts {
        let column = || column.to_owned();
        if part.is_empty() {
            return Err(Problem::NoKey { column: column() });
        }
        // Nobody could type such a key to read its entry again.
        if part.contains(char::is_control) {
            return Err(Problem::Control { column: column() });
        }
        texts.push(part);
    }
    Ok(texts.join(KEY_JOINT).into_bytes())
}

impl Entry {
    /// Puts the prefix before `name`, or adds the row's place to a problem. If a key template
    /// applies, the key follows from `value` instead.
    pub(crate) fn of(
        line: u64,
        name: Result<Vec<u8>, Problem>,
        value: Result<Vec<u8>, Problem>,
        options: &Options,
    ) -> Outcome {
        if options.template().is_some() {
            let value = value.map_err(|problem| problem.at(line))?;
            let key = declared::key(&value, options).map_err(|problem| problem.at(line))?;
            return Ok(Self::new(line, key, value));
        }

        let name = name.map_err(|problem| problem.at(line))?;
        if name.is_empty() {
            let column = options.key_column.clone();
            return Err(Problem::NoKey { column }.at(line));
        }

        let key = [options.prefix.as_bytes(), &name].concat();
        let value = value.map_err(|problem| Error {
            key: Some(String::from_utf8_lossy(&key).into_owned()),
            ..problem.at(line)
        })?;
        Ok(Self::new(line, key, value))
    }

    fn new(line: u64, key: Vec<u8>, value: Vec<u8>) -> Self {
        Self {
            line,
            key,
            written_key: None,
            value,
            former_value: None,
            exported_version: None,
            hidden_fields: Vec::new(),
        }
    }
}
