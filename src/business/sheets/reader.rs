//! Reads a file as entries.

use std::io::{Read, Seek};

use serde::{Deserialize, Serialize};
use serde_with::{Bytes, serde_as};

use crate::column::Kind;
use crate::columns::{self, Columns};
use crate::declared;
use crate::error::{Doubt, Error, Problem};
use crate::export::{Edit, Export, FIELD};
use crate::findings::Findings;
use crate::header::Header;
use crate::lines::Lines;
use crate::notation::means;
use crate::options::{KEY_JOINT, Options};
use crate::preview::Preview;
use crate::record::{self, Record};
use crate::row::Row;
use crate::skip::Skipped;
use crate::table::Table;

/// One row as a key and a value.
#[serde_as]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The line on which the row starts, or its number in a sheet, counted from 1.
    pub line: u64,
    /// The key, with its prefix. It is only the prefix if the rulebook has yet to fill in a part.
    #[serde_as(as = "Bytes")]
    pub key: Vec<u8>,
    /// Whether the import chooses the number at the end of `key`, so that the key must be unused.
    pub takes_number: bool,
    /// The key as the file spells it, if that looks like `key` but differs from it, for example
    /// because an accent is stored apart from its letter.
    pub written_key: Option<Vec<u8>>,
    /// A JSON object, or whatever value an export contains.
    #[serde_as(as = "Bytes")]
    pub value: Vec<u8>,
    /// The row of an export without the declared types, if that differs from `value`. A record
    /// that is older than its fields has this value, and must not change unless it was edited.
    pub untyped_value: Option<Vec<u8>>,
    /// The version of this key that the row was exported from, if the file says so.
    pub exported_version: Option<u64>,
    /// The private fields that `value` lacks because they were hidden when it was exported.
    pub hidden_fields: Vec<String>,
    /// The edited cells, if the row comes from the desk's workbook.
    pub edit: Option<Edit>,
}

/// An iterator over the entries of a file. It continues after an invalid row, so that the caller
/// can report several mistakes at once, and ends after an error that makes the rest unreadable.
pub struct Reader<R> {
    /// `None` after the end.
    format: Option<Format<R>>,
    options: Options,
    notes: Vec<String>,
    skipped: Skipped,
    /// The current row, which is kept for its buffers.
    row: Row,
}

pub(crate) enum Format<R> {
    Lines(Box<Lines<R>>),
    Export(Table<R>, Export),
    Ordinary(Table<R>, Box<Ordinary>),
}

/// A table that is read by a layout.
pub(crate) struct Ordinary {
    columns: Columns,
    constants: String,
    pub(crate) findings: Findings,
    /// The record of which the rows are lines. It is dropped if one of them is refused.
    record: Option<Record>,
}

/// The outcome for one row, which does not affect the following rows.
pub(crate) type Outcome = Result<Entry, Error>;

impl<R: Read + Seek> Reader<R> {
    /// Reads the file of `preview` by its layout.
    ///
    /// # Errors
    ///
    /// Fails if the layout does not give the key and the fields that the rulebook declares.
    pub fn new(preview: Preview<R>) -> Result<Self, Error> {
        let Preview {
            mut format,
            options,
            mut notes,
        } = preview;
        if let Format::Ordinary(table, ordinary) = &mut format {
            ordinary.columns.check(&table.header, &options)?;
            ordinary.findings.check(&ordinary.columns)?;
            ordinary.constants = columns::constants(&options)?;

            let mut columns = ordinary.columns.all.iter().zip(&ordinary.findings.evidence);
            let assumes_utc = columns.any(|(column, evidence)| {
                column.is_field() && column.kind == Kind::Date && evidence.assumes_utc
            });
            if assumes_utc && options.utc_offset.is_none() {
                notes.push("times are read as UTC, because no other zone is given".into());
            }
        }
        Ok(Self {
            format: Some(format),
            options,
            notes,
            skipped: Skipped::default(),
            row: Row::default(),
        })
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
            Some(Format::Ordinary(_, ordinary)) => names.extend(ordinary.columns.key_names()),
            Some(Format::Export(..)) => {
                for name in &mut names {
                    *name = name.strip_prefix(FIELD).unwrap_or(name);
                }
            }
            Some(Format::Lines(_)) if options.template().is_none() => {
                names.push(&options.key_column);
            }
            Some(Format::Lines(_)) | None => {}
        }

        let mut all = Vec::from_iter(names.iter().copied().map(str::to_owned));
        for (old, new) in &options.renamed {
            let is_key = |name: &&str| means(name, old) || means(name, new);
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

    /// Returns the rows that have been skipped so far.
    pub fn skipped(&self) -> &Skipped {
        &self.skipped
    }
}

impl<R: Read> Reader<R> {
    fn next_entry(&mut self) -> Result<Option<Outcome>, Error> {
        let Self {
            format,
            options,
            skipped,
            row,
            ..
        } = self;
        match format {
            None => Ok(None),
            Some(Format::Lines(lines)) => lines.next_entry(options),
            Some(Format::Export(table, export)) => {
                while table.advance(row, skipped)? {
                    if let Err(problem) = table.header.check_width(row, &[]) {
                        return Ok(Some(Err(problem.at(row.line))));
                    }
                    match export.entry(row, options).transpose() {
                        Some(outcome) => return Ok(Some(outcome)),
                        None => skipped.add(row, "because its record no longer exists"),
                    }
                }
                Ok(None)
            }
            Some(Format::Ordinary(table, ordinary)) => {
                while table.advance(row, skipped)? {
                    let entry = ordinary.entry(row, &table.header, options, skipped);
                    if let Some(outcome) = entry.inspect_err(|_| ordinary.record = None).transpose()
                    {
                        return Ok(Some(outcome));
                    }
                }
                let record = ordinary.record.take();
                Ok(record.map(|record| record.finish(ordinary.constants.clone(), options)))
            }
        }
    }
}

impl<R: Read> Iterator for Reader<R> {
    type Item = Outcome;

    fn next(&mut self) -> Option<Outcome> {
        let next = self.next_entry();
        if !matches!(next, Ok(Some(_))) {
            self.format = None;
        }

        let outcome = next.unwrap_or_else(|error| Some(Err(error)))?;
        let outcome = outcome.and_then(|entry| declared::checked(entry, &self.options));
        Some(outcome.map_err(|mut error| {
            if let Some(Format::Ordinary(_, ordinary)) = &self.format
                && let Some(name) = error.problem.column()
            {
                error.column = ordinary.columns.index_of(name);
            }
            error
        }))
    }
}

impl Ordinary {
    pub(crate) fn new(findings: Findings, options: &Options) -> Self {
        Self {
            columns: Columns::new(options),
            constants: String::new(),
            findings,
            record: options.layout.lines.is_some().then(Record::default),
        }
    }

    /// Converts `row`, unless it is skipped or becomes a line.
    fn entry(
        &mut self,
        row: &Row,
        header: &Header,
        options: &Options,
        skipped: &mut Skipped,
    ) -> Result<Option<Entry>, Error> {
        let columns = &self.columns;
        let at_row = |problem: Problem| problem.at(row.line);
        if let Some(reason) = self.findings.reason_to_skip(row, options).map_err(at_row)? {
            skipped.add(row, reason);
            return Ok(None);
        }
        header.check_width(row, &columns.numbered).map_err(at_row)?;
        self.findings.check_end(row, header).map_err(at_row)?;

        if options.layout.lines.is_some() {
            let value = columns.value(row, "").map_err(at_row)?;
            record::check_line(&value, options).map_err(at_row)?;
            if let Some(record) = &mut self.record {
                record.push(row.line, &value)?;
            }
            return Ok(None);
        }

        let name = columns.key_parts(row).and_then(joined_name);
        let mut entry = Entry::of(row.line, name, columns.value(row, &self.constants), options)?;
        entry.written_key = columns.written_key(row, &entry.key, &options.prefix);
        Ok(Some(entry))
    }
}

/// Joins the `parts` of a key, each of which follows the name of its column.
pub(crate) fn joined_name(parts: Vec<(&str, String)>) -> Result<Vec<u8>, Problem> {
    let mut texts = Vec::new();
    for (column, part) in parts {
        if part.is_empty() {
            let column = column.to_owned();
            return Err(Problem::NoKey { column });
        }
        // A key with a control character could not be typed to read its entry again.
        if part.contains(char::is_control) {
            return Err(Doubt::Control.about(column, &part));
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

    pub(crate) fn new(line: u64, key: Vec<u8>, value: Vec<u8>) -> Self {
        Self {
            line,
            key,
            value,
            ..Self::default()
        }
    }
}
