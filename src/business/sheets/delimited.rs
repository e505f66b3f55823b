//! Reads the rows of a CSV file with their line numbers.

use std::io::{self, Read, Seek};

use csv::{ReaderBuilder, StringRecord, Terminator};

use crate::error::{Error, Problem};
use crate::row::{Origin, Row, Rows};
use crate::text::{MARK, Text};

/// DOS programs end a file with this.
const END_OF_FILE: char = '\x1a';

/// A place in a cell.
#[derive(Clone, Copy)]
enum Place {
    Start,
    Bare,
    Quoted,
    AfterQuote,
    Closed,
}

/// Watches the quotes on their way to the CSV reader. That would drop those of `"Best" Ltd` without
/// an error, and overlook one that follows a space.
struct Quotes<R> {
    text: Text<R>,
    separator: u8,
    is_exact: bool,
    place: Place,
    /// The number of bytes that were passed on, and the offset of the first after a stray quote.
    offset: u64,
    stray: Option<u64>,
}

impl<R> Quotes<R> {
    /// Returns whether `byte` is passed on.
    fn accept(&mut self, byte: u8) -> bool {
        self.place = match (self.place, byte) {
            (Place::Quoted, b'"') => Place::AfterQuote,
            (Place::Quoted, _) | (Place::Start | Place::AfterQuote, b'"') => Place::Quoted,
            _ if byte == self.separator || byte == b'\n' => Place::Start,
            (Place::Start, b' ') if !self.is_exact => return false,
            (Place::AfterQuote | Place::Closed, b' ' | b'\r' | b'\x1a') => Place::Closed,
            (Place::AfterQuote | Place::Closed, _) => {
                self.stray.get_or_insert(self.offset);
                Place::Bare
            }
            (Place::Start | Place::Bare, _) => Place::Bare,
        };
        self.offset += 1;
        true
    }
}

impl<R: Read> Read for Quotes<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut length = 0;
        while length == 0 && !self.text.is_exhausted {
            for index in 0..self.text.read(buffer)? {
                buffer[length] = buffer[index];
                length += usize::from(self.accept(buffer[index]));
            }
        }
        Ok(length)
    }
}

/// The rows of a CSV file.
pub(crate) struct Csv<R> {
    reader: csv::Reader<Quotes<R>>,
    record: StringRecord,
}

impl<R: Read> Csv<R> {
    pub(crate) fn new(text: Text<R>, separator: u8) -> Self {
        let quotes = Quotes {
            text,
            separator,
            is_exact: false,
            place: Place::Start,
            offset: 0,
            stray: None,
        };
        // The reader's count of lines is exact only if each row ends with its line feed.
        let reader = ReaderBuilder::new()
            .delimiter(separator)
            .terminator(Terminator::Any(b'\n'))
            .has_headers(false)
            .flexible(true)
            .from_reader(quotes);
        let record = StringRecord::new();
        Self { reader, record }
    }

    /// Treats the file as an export, in whose cells every character counts.
    pub(crate) fn make_exact(&mut self) {
        self.reader.get_mut().is_exact = true;
    }
}

impl<R: Read + Seek> Csv<R> {
    pub(crate) fn rewound(self) -> io::Result<Self> {
        let quotes = self.reader.into_inner();
        Ok(Self::new(quotes.text.rewound()?, quotes.separator))
    }
}

impl<R: Read> Rows for Csv<R> {
    fn read(&mut self, row: &mut Row) -> Result<bool, Error> {
        self.reader.get_mut().text.begin_row();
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
        let quotes = self.reader.get_ref();
        if quotes.text.is_exhausted {
            return Err(Problem::OpenQuote.at(line));
        }
        if quotes
            .stray
            .is_some_and(|offset| offset < self.reader.position().byte())
        {
            return Err(Problem::StrayQuote.at(line - 1));
        }

        row.begin(line - 1);
        for (number, mut cell) in (1..).zip(&self.record) {
            if number == self.record.len() {
                cell = cell.strip_suffix('\r').unwrap_or(cell);
            }
            if quotes.is_exact {
                row.push(cell, Origin::Bare);
            } else {
                push_cleaned(cell.trim_end_matches(END_OF_FILE), row);
            }
        }
        Ok(true)
    }
}

/// Removes the quotes that CSV leaves in a cell after a byte order mark, and those of `="007"`,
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
    let mut widths = unquoted.lines().map(|line| line.split(separator).count());
    // An address can have a comma in two lines, but then its first one is too wide for a row.
    let first = widths.next().unwrap_or_default();
    let rows_min = if first > width.max(row.cell_count()) {
        2
    } else {
        1
    };
    first >= width && widths.filter(|other| *other >= width).count() >= rows_min
}
