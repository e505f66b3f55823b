//! Recognises the kind of a file, and reads it as entries.

use std::io::{BufRead, BufReader, Read, Seek};

use crate::columns::{Columns, Kind};
use crate::error::{Error, Problem};
use crate::export::Export;
use crate::rows::{Header, Rows, field_name, tidy};
use crate::text::{Decoding, Encoding, Text};
use crate::{Locale, json};

/// The user's options for reading a file.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The start of every key.
    pub prefix: String,
    /// The column or field that has the rest of the key.
    pub key_column: String,
    /// The types of some columns. Their fields are spelled as here, and not in lower case.
    pub types: Vec<(String, Kind)>,
    /// How numbers and dates are written.
    pub locale: Option<Locale>,
    /// The encoding, unless the file has a byte order mark.
    pub encoding: Option<Encoding>,
}

/// One row as a key and a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The line on which the row starts, counted from 1.
    pub line: u64,
    /// The key, with its prefix.
    pub key: Vec<u8>,
    /// A JSON object, or whatever value an export contains.
    pub value: Vec<u8>,
    /// The version of this key that the row was exported from, if the file says so.
    pub exported_version: Option<u64>,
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
    Csv(Box<Rows<R>>, Header, Layout),
    /// JSON Lines, with the number of lines read.
    Lines(Box<BufReader<Text<R>>>, u64),
}

enum Layout {
    Ordinary(Columns),
    Export(Export),
}

/// The outcome for one row, which does not affect the following rows.
type Row = Result<Entry, Error>;

impl<R: Read + Seek> Reader<R> {
    /// Reads through `input` to find its encoding, its header and the types of its columns.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, lacks a column that `options` name, or is ambiguous.
    pub fn open(mut input: R, options: Options) -> Result<Self, Error> {
        let mut notes = Vec::new();
        let (decoding, sample) = Decoding::find(&mut input, options.encoding, &mut notes)?;
        input.rewind()?;

        let start = sample.trim_start();
        if let Some(items) = start.strip_prefix('[')
            && items.trim_start().starts_with('{')
        {
            return Err(Problem::JsonArray.into());
        }

        let format = if start.starts_with('{') {
            Format::Lines(Box::new(BufReader::new(Text::new(input, decoding))), 0)
        } else {
            let header = Header::find(&sample, &options.key_column)?;
            if header.skipped > 0 {
                let line = header.line;
                notes.push(format!(
                    "the header is on line {line}, so the text above it is skipped"
                ));
            }

            let layout = match Export::recognise(&header, &options)? {
                Some(export) => Layout::Export(export),
                None => {
                    let rows = Rows::new(Text::new(&mut input, decoding), header.separator);
                    Layout::Ordinary(Columns::survey(rows, &header, &options)?)
                }
            };

            input.rewind()?;
            let rows = Rows::new(Text::new(input, decoding), header.separator);
            Format::Csv(Box::new(rows), header, layout)
        };

        if let Format::Csv(_, _, Layout::Ordinary(columns)) = &format {
            notes.push(format!("the types are {}", columns.describe()));
        } else if !options.types.is_empty() {
            notes.push("--types has no effect, because this file has its own types".into());
        }

        Ok(Self {
            format: Some(format),
            options,
            notes,
        })
    }

    /// Returns what was assumed about the file, for the user to check.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }
}

impl<R: Read> Iterator for Reader<R> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        let next = match self.format.as_mut()? {
            Format::Csv(rows, header, layout) => next_row(rows, header, layout, &self.options),
            Format::Lines(text, line) => next_line(text, line, &self.options),
        };

        if !matches!(next, Ok(Some(_))) {
            self.format = None;
        }
        next.unwrap_or_else(|error| Some(Err(error)))
    }
}

fn next_row(
    rows: &mut Rows<impl Read>,
    header: &Header,
    layout: &Layout,
    options: &Options,
) -> Result<Option<Row>, Error> {
    while rows.advance_below(header)? {
        if let Err(problem) = header.check_width(rows) {
            return Ok(Some(Err(problem.at(rows.line))));
        }

        let (name, value) = match layout {
            Layout::Export(export) if export.is_gone(rows) => continue,
            Layout::Export(export) => (Ok(export.name(rows)), export.value(rows)),
            Layout::Ordinary(columns) => {
                let name = tidy(rows.cell(columns.key_index)).into_owned();
                (typed_name(name, options), columns.value(rows))
            }
        };

        let mut row = entry(rows.line, name, value, options);
        if let Ok(entry) = &mut row
            && let Layout::Export(export) = layout
        {
            entry.exported_version = export.version(rows, &entry.key);
        }
        return Ok(Some(row));
    }
    Ok(None)
}

fn next_line(
    text: &mut BufReader<Text<impl Read>>,
    line: &mut u64,
    options: &Options,
) -> Result<Option<Row>, Error> {
    let mut row = String::new();
    while row.trim().is_empty() {
        row.clear();
        *line += 1;
        text.get_mut().begin_row();
        let length = text.read_line(&mut row).map_err(|error| Error {
            line: Some(*line),
            ..error.into()
        })?;
        if length == 0 {
            return Ok(None);
        }
    }

    let object = match json::object(row.trim()) {
        Ok(object) => object,
        Err(problem) => return Ok(Some(Err(problem.at(*line)))),
    };

    let similar = || {
        let wanted = field_name(&options.key_column);
        let found = object.iter().find(|(name, _)| field_name(name) == wanted);
        found.map(|(_, value)| value)
    };
    let field = object.get(&options.key_column).or_else(similar);
    let name = match field.map_or("", |field| field.get()) {
        number if number.starts_with(|c: char| c.is_ascii_digit() || c == '-') => number.into(),
        other => serde_json::from_str(other).unwrap_or_default(),
    };

    let name = typed_name(name, options);
    let value = json::of_object(&object);
    Ok(Some(entry(*line, name, value, options)))
}

/// Rejects a name that nobody could type to read its entry again.
fn typed_name(name: String, options: &Options) -> Result<Vec<u8>, Problem> {
    if name.contains(char::is_control) {
        let column = options.key_column.clone();
        return Err(Problem::Control { column });
    }
    Ok(name.into_bytes())
}

fn entry(
    line: u64,
    name: Result<Vec<u8>, Problem>,
    value: Result<Vec<u8>, Problem>,
    options: &Options,
) -> Row {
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
    Ok(Entry {
        line,
        key,
        value,
        exported_version: None,
    })
}
