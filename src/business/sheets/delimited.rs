//! Reads the rows of a CSV file with their line numbers.

use std::io::{self, Read, Seek};

use csv::{ReaderBuilder, StringRecord, Terminator};

use crate::error::{Error, Problem};
use crate::row::{Origin, Row, Rows};
use crate::text::{MARK, Text};

/// DOS programs end a file with this.
const END_OF_FILE: char = '\x1a';

/// The rows of a CSV file.
pub(crate) struct Csv<R> {
    reader: csv::Reader<Text<R>>,
    record: StringRecord,
    separator: u8,
    /// Whether the file is an export, in whose cells every character counts.
    pub(crate) is_exact: bool,
}

impl<R: Read> Csv<R> {
    pub(crate) fn new(text: Text<R>, separator: u8) -> Self {
        // The reader's count of lines is exact only if each row ends with its line feed.
        let reader = ReaderBuilder::new()
            .delimiter(separator)
            .terminator(Terminator::Any(b'\n'))
            .has_headers(false)
            .flexible(true)
            .from_reader(text);
        Self {
            reader,
            record: StringRecord::new(),
            separator,
            is_exact: false,
        }
    }
}

impl<R: Read + Seek> Csv<R> {
    pub(crate) fn rewound(self) -> io::Result<Self> {
        let text = self.reader.into_inner().rewound()?;
        Ok(Self::new(text, self.separator))
    }
}

impl<R: Read> Rows for Csv<R> {
    fn read(&mut self, row: &mut Row) -> Result<bool, Error> {
        self.reader.get_mut().begin_row();
        let next_line = self.reader.position().line();
        match self.reader.read_record(&mut self.record) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(error) => {
                let csv::ErrorKind::Io(source) = error.into_kind() else {
                    unreachable!("the text is UTF-8, and its rows may have any length");
                };
                let mut error = Error::from(source);
                error.line.get_or_insert(next_line);
                return Err(error);
            }
        }

        // The text ends with a line feed, so only an open quote makes the reader look further.
        let breaks = self.record.as_slice().matches('\n').count() as u64;
        let line = self.reader.position().line() - breaks;
        if self.reader.get_ref().is_exhausted {
            return Err(Problem::OpenQuote.at(line));
        }

        row.begin(line - 1);
        for (number, mut cell) in (1..).zip(&self.record) {
            if number == self.record.len() {
                cell = cell.strip_suffix('\r').unwrap_or(cell);
            }
            if self.is_exact {
                row.push(cell, Origin::Bare);
            } else {
                push_cleaned(cell.trim_end_matches(END_OF_FILE), row);
            }
        }
        Ok(true)
    }
}

/// Removes the quotes that CSV leaves in a cell if a space precedes them, and those of `="007"`,
/// which programs write so that a spreadsheet keeps the zeros.
fn push_cleaned(cell: &str, row: &mut Row) {
    let bare = cell.trim_start_matches([MARK, ' ']);
    if let Some(text) = bare.strip_prefix('=').and_then(unquoted) {
        row.push(&text, Origin::Text);
    } else if bare != cell
        && let Some(text) = unquoted(bare)
    {
        row.push(&text, Origin::Bare);
    } else {
        row.push(bare, Origin::Bare);
    }
}

fn unquoted(cell: &str) -> Option<String> {
    let inside = cell.trim_end().strip_prefix('"')?.strip_suffix('"')?;
    let has_single_quotes = inside.replace("\"\"", "").contains('"');
    (!has_single_quotes).then(|| inside.replace("\"\"", "\""))
}

/// Returns whether `row` would be several rows of this `width` without its quotes. CSV ends a cell
/// that starts with a stray quote at the next quote in the file, and reports nothing.
pub(crate) fn swallows_rows(row: &Row, separator: u8, width: usize) -> bool {
    let separator = char::from(separator);
    let unquoted = Vec::from_iter(row.cells()).join(&separator.to_string());
    let is_whole = |line: &str| line.split(separator).count() >= width;
    let mut lines = unquoted.lines();
    lines.next().is_some_and(is_whole) && lines.any(is_whole)
}
