//! Splits CSV text into rows with their line numbers, and notices misplaced quotes.
//!
//! The usual parsers accept text after a closing quote, and do not report it. A quote that somebody
//! forgot to close then ends at the next quote in the file, and all rows up to there become one
//! cell. A quote inside a cell that does not start with one, as in `27" screen`, is harmless.

use std::io::{BufReader, Read};

use crate::error::{Error, Problem};
use crate::row::{Origin, Row, Rows};
use crate::text::{MARK, Text, read_line};

/// The rows of a CSV file.
pub(crate) struct Splitter<R> {
    text: BufReader<Text<R>>,
    separator: char,
    /// The current line with its line feed, and its number.
    buffer: String,
    line: u64,
}

impl<R: Read> Splitter<R> {
    pub(crate) fn new(text: Text<R>, separator: u8) -> Self {
        Self {
            text: BufReader::new(text),
            separator: separator.into(),
            buffer: String::new(),
            line: 0,
        }
    }

    /// Reads the next line of `row`, and returns false at the end of the file.
    fn next_line(&mut self, row: &Row) -> Result<bool, Error> {
        self.buffer.clear();
        self.line += 1;
        let length = read_line(&mut self.text, &mut self.buffer).map_err(|error| {
            let mut error = Error::from(error);
            error.line.get_or_insert(row.line);
            error
        })?;
        Ok(length > 0)
    }

    /// Adds the text from `position` to the closing quote, and returns the position after that.
    fn read_quoted(&mut self, mut position: usize, row: &mut Row) -> Result<usize, Error> {
        let first_line = self.line;
        loop {
            let rest = &self.buffer[position..];
            let Some(quote) = rest.find('"') else {
                row.push(rest);
                position = 0;
                if !self.next_line(row)? {
                    return Err(Problem::OpenQuote.at(first_line));
                }
                continue;
            };

            row.push(&rest[..quote]);
            if !rest[quote + 1..].starts_with('"') {
                return Ok(position + quote + 1);
            }
            row.push("\"");
            position += quote + 2;
        }
    }
}

impl<R: Read> Rows for Splitter<R> {
    fn read(&mut self, row: &mut Row) -> Result<bool, Error> {
        self.text.get_mut().begin_row();
        row.begin(self.line + 1);
        if !self.next_line(row)? {
            return Ok(false);
        }

        let mut position = self.buffer.len() - self.buffer.trim_start_matches(MARK).len();
        loop {
            let first_line = self.line;
            let mut origin = Origin::Bare;
            let start = self.buffer[position..].trim_start_matches(' ');
            if let Some(inside) = start.strip_prefix('"') {
                position = self.read_quoted(self.buffer.len() - inside.len(), row)?;
                origin = Origin::Quoted;
            }

            let rest = &self.buffer[position..];
            let end = rest.find(self.separator);
            let text = match end {
                Some(end) => &rest[..end],
                None => rest.trim_end_matches(['\n', '\r']),
            };

            // This is not yet an error, because the search for the header tries wrong separators.
            let is_misplaced = origin == Origin::Quoted && !text.trim().is_empty();
            if is_misplaced {
                row.misplaced_quotes.get_or_insert((first_line, self.line));
            }
            if is_misplaced || origin == Origin::Bare {
                row.push(text);
            }
            row.end_csv_cell(origin);

            let index = row.cell_count() - 1;
            if let Err(problem) = self.text.get_ref().decoding.check(row.cell(index)) {
                return Err(Error {
                    column: Some(index),
                    ..problem.at(row.line)
                });
            }

            match end {
                Some(end) => position += end + 1,
                None => return Ok(true),
            }
        }
    }
}

/// Fails if two stray quotes happen to form a valid cell that spans several rows, as `"Beta` and a
/// later `27"` do. Without the quotes, each of its lines would then be a row with a similar key.
pub(crate) fn check_swallowed(row: &Row, separator: u8, key_index: usize) -> Result<(), Error> {
    // A program that puts quotes around keys does not leave stray ones.
    let has_lines = row.cells().any(|cell| cell.contains('\n'));
    if !has_lines || row.cell_count() < 2 || row.origin(key_index) == Origin::Quoted {
        return Ok(());
    }

    let separator = char::from(separator);
    let unquoted = Vec::from_iter(row.cells()).join(&separator.to_string());
    let key_shape = |line: &str| {
        let is_row = line.split(separator).count() == row.cell_count();
        let key = line.split(separator).nth(key_index)?;
        is_row.then(|| shape(key))
    };

    let mut lines = unquoted.lines().filter(|line| !line.trim().is_empty());
    let first = lines.next().and_then(key_shape);
    let mut others = lines.map(key_shape).peekable();
    if first.is_none() || others.peek().is_none() || others.any(|other| other != first) {
        return Ok(());
    }

    let last_line = row.line + unquoted.matches('\n').count() as u64;
    Err(Problem::SwallowedRows { last_line }.at(row.line))
}

/// Returns whether `key` has digits, and whether it has letters.
fn shape(key: &str) -> [bool; 2] {
    [char::is_numeric, char::is_alphabetic].map(|class| key.contains(class))
}
