//! Splits CSV text into rows with their line numbers, and finds the separator and the header.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::io::Read;

use csv::{ReaderBuilder, StringRecord, Terminator};
use unicode_normalization::UnicodeNormalization;

use crate::error::{Error, Problem, shown};
use crate::export::FIELD;
use crate::text::{Decoding, Text};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// How many rows are searched for the header.
const HEADER_ROWS_MAX: usize = 50;
/// A line above the header has at most a label and a value.
const TITLE_CELLS_MAX: usize = 2;
const COLUMNS_MAX: usize = 1000;
/// Every value repeats the names of its fields, so a long name would multiply the size of a file.
pub(crate) const HEADING_BYTES_MAX: usize = 512;

/// The rows of a file that are not empty.
pub(crate) struct Rows<R> {
    reader: csv::Reader<Text<R>>,
    record: StringRecord,
    /// The line on which the current row starts.
    pub(crate) line: u64,
}

impl<R: Read> Rows<R> {
    pub(crate) fn new(text: Text<R>, separator: u8) -> Self {
        // With a single terminator, the reader's position is always at the start of a line.
        let reader = ReaderBuilder::new()
            .delimiter(separator)
            .terminator(Terminator::Any(b'\n'))
            .has_headers(false)
            .flexible(true)
            .from_reader(text);
        Self {
            reader,
            record: StringRecord::new(),
            line: 0,
        }
    }

    /// Moves to the next row, and returns false at the end of the file.
    pub(crate) fn advance(&mut self) -> Result<bool, Error> {
        loop {
            let start = self.reader.position().line();
            self.reader.get_mut().begin_row();
            let read = self.reader.read_record(&mut self.record);
            if !read.map_err(|error| unreadable(error, start))? {
                return Ok(false);
            }

            let breaks = self.record.as_slice().matches('\n').count() as u64;
            let first = self.reader.position().line() - breaks;
            // The text ends with a line feed, so only an open quote makes a row reach its end.
            if self.reader.get_ref().has_ended() {
                return Err(Problem::OpenQuote.at(first));
            }

            self.line = first - 1;
            if !self.record.as_slice().trim().is_empty() {
                return Ok(true);
            }
        }
    }

    /// Like [`Rows::advance`], but skips the header, the rows above it and its repetitions.
    pub(crate) fn advance_below(&mut self, header: &Header) -> Result<bool, Error> {
        while self.advance()? {
            let is_header = || {
                header.cells.len() > 1 && self.cells().take(header.cells.len()).eq(&header.cells)
            };
            if self.line > header.line && !is_header() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a quote seems to have been closed only by a quote in a later row. The parser
    /// accepts that, and keeps the second quote of that row's pair at the end of the cell.
    pub(crate) fn has_swallowed_row(&self, separator: u8) -> bool {
        self.cells().any(|cell| {
            cell.ends_with('"')
                && cell.contains('\n')
                && cell.contains(char::from(separator))
                && cell.matches('"').count() % 2 == 1
        })
    }

    pub(crate) fn cell_count(&self) -> usize {
        self.record.len()
    }

    /// Returns a cell of the current row, which is empty if the row is too short.
    pub(crate) fn cell(&self, index: usize) -> &str {
        let cell = self.record.get(index).unwrap_or_default();
        let is_last = index + 1 == self.record.len();
        if is_last {
            cell.strip_suffix('\r').unwrap_or(cell)
        } else {
            cell
        }
    }

    pub(crate) fn cells(&self) -> impl Iterator<Item = &str> {
        (0..self.cell_count()).map(|index| self.cell(index))
    }
}

fn unreadable(error: csv::Error, line: u64) -> Error {
    let csv::ErrorKind::Io(error) = error.into_kind() else {
        unreachable!("the text is valid UTF-8, and rows may have any length");
    };
    let mut error = Error::from(error);
    error.line.get_or_insert(line);
    error
}

/// Removes the differences that depend on the program that saved a cell: spaces around it, the
/// form of its spaces and line breaks, and accents that are stored apart from their letters.
pub(crate) fn tidy(cell: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(cell.trim());

    // The parser takes quotes literally if a space precedes them, as in `1, "Weber"`.
    if cell.starts_with(' ')
        && let Some(inner) = cell.trim().strip_prefix('"')
        && let Some(inner) = inner.strip_suffix('"')
    {
        text = inner.replace("\"\"", "\"").into();
    }

    if text.contains('\r') {
        text = text.replace("\r\n", "\n").into();
    }
    if text.contains('\u{a0}') {
        text = text.replace('\u{a0}', " ").into();
    }

    // Normalising other text would only replace variants of Chinese characters, which names use.
    let is_combining =
        |c| matches!(c, '\u{300}'..='\u{36f}' | '\u{1160}'..='\u{11ff}' | '\u{3099}' | '\u{309a}');
    if !text.is_ascii() && text.contains(is_combining) {
        text = text.nfc().collect::<String>().into();
    }
    text
}

/// Returns the name of the field for a column.
pub(crate) fn field_name(heading: &str) -> String {
    let words = tidy(heading).to_lowercase();
    Vec::from_iter(words.split_whitespace()).join(" ")
}

/// The row that names the columns.
pub(crate) struct Header {
    pub(crate) separator: u8,
    pub(crate) line: u64,
    pub(crate) cells: Vec<String>,
    /// The number of rows above it that are not empty.
    pub(crate) skipped: usize,
}

/// The most likely header under one separator.
struct Candidate {
    header: Header,
    /// The number of its cells that are not empty.
    width: usize,
    /// The first line that names the key column, which can be a title above the header.
    key_line: Option<u64>,
    /// The line of a row that is the header if this one is a wide title.
    rival_line: Option<u64>,
}

impl Candidate {
    /// Returns the first of the widest rows that have one of `names`, or of all if none has.
    fn find(sample: &str, separator: u8, names: &[String]) -> Option<Self> {
        let mut rows = Rows::new(Text::new(sample.as_bytes(), Decoding::PLAIN), separator);
        let mut best: Option<Header> = None;
        let mut best_rank = (false, 0);
        let mut key_line = None;
        let mut rival_line = None;

        // The sample can end within a row, so errors are left to the pass over the whole file.
        for skipped in 0..HEADER_ROWS_MAX {
            if !rows.advance().unwrap_or(false) {
                break;
            }

            let has_key = rows.cells().any(|cell| names.contains(&field_name(cell)));
            if has_key && key_line.is_none() {
                key_line = Some(rows.line);
            }
            let width = rows.cells().filter(|cell| !cell.trim().is_empty()).count();

            // A row of data can be wider than the header, and have the key column's name in a cell.
            let is_settled = best_rank > (true, TITLE_CELLS_MAX);
            if (has_key, width) > best_rank && !is_settled {
                best_rank = (has_key, width);
                best = Some(Header {
                    separator,
                    line: rows.line,
                    cells: rows.cells().map(str::to_owned).collect(),
                    skipped,
                });
            } else if has_key
                && is_settled
                && let Some(header) = &best
                && skipped == header.skipped + 1
                && rows.line > header.line + 1
                && !rows.cells().eq(&header.cells)
            {
                rival_line = Some(rows.line);
            }
        }

        Some(Self {
            header: best?,
            width: best_rank.1,
            key_line,
            rival_line,
        })
    }
}

impl Header {
    /// Tries every separator on the start of a file, and returns the row that names `key_column`.
    ///
    /// The separator that finds that name first is the right one. A wrong one ignores quotes, so it
    /// could find a wider table that somebody has hidden in a cell.
    pub(crate) fn find(sample: &str, key_column: &str) -> Result<Self, Error> {
        let names = [key_column, &format!("{FIELD}{key_column}")].map(field_name);
        let candidates = SEPARATORS
            .into_iter()
            .filter_map(|separator| Candidate::find(sample, separator, &names));
        let best = candidates.min_by_key(|candidate| {
            (
                candidate.key_line.unwrap_or(u64::MAX),
                Reverse(candidate.width),
            )
        });
        let Candidate {
            mut header,
            key_line,
            rival_line,
            ..
        } = best.ok_or(Problem::Empty)?;

        // Excel can add thousands of empty columns.
        let named = header
            .cells
            .iter()
            .rposition(|cell| !cell.trim().is_empty());
        header.cells.truncate(named.map_or(0, |last| last + 1));

        if key_line.is_none() {
            return Err(header.lacks(key_column).into());
        }
        if let Some(other_line) = rival_line {
            return Err(Problem::TwoHeaders { other_line }.at(header.line));
        }
        let is_long = |cell: &String| cell.len() > HEADING_BYTES_MAX;
        if header.cells.len() > COLUMNS_MAX || header.cells.iter().any(is_long) {
            return Err(Problem::LargeHeader.at(header.line));
        }
        Ok(header)
    }

    /// Returns the problem that no column is called `name`.
    pub(crate) fn lacks(&self, name: &str) -> Problem {
        let found = self.cells.iter().take(20).map(|cell| shown(cell.trim()));
        Problem::NoColumn {
            name: name.to_owned(),
            found: Vec::from_iter(found).join(", "),
        }
    }

    /// Fails if the current row lacks a column, or has text outside the named columns.
    pub(crate) fn check_width(&self, rows: &Rows<impl Read>) -> Result<(), Problem> {
        let is_named = |index| {
            self.cells
                .get(index)
                .is_some_and(|heading: &String| !heading.trim().is_empty())
        };

        for (index, cell) in rows.cells().enumerate() {
            if !is_named(index) && !cell.trim().is_empty() {
                let number = index + 1;
                let cell = cell.to_owned();
                return Err(Problem::UnnamedColumn { number, cell });
            }
        }

        let cells = rows.cell_count();
        let columns = self.cells.len();
        if (cells..columns).any(is_named) {
            return Err(Problem::ShortRow { cells, columns });
        }
        Ok(())
    }
}
