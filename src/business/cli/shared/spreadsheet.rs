//! Prints CSV that a spreadsheet opens correctly. `consortium_sheets` encodes the cells.
//!
//! The file starts with a byte order mark, because Excel otherwise assumes a legacy encoding.

use std::io::{self, IsTerminal};

use clap::ValueEnum;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::terminal;
use consortium_client::is_invisible;
use consortium_sheets::{Fields, Locale, Writer};

/// The number of rows in a sheet of Excel or LibreOffice Calc.
const ROWS_MAX: u64 = 1 << 20;

/// The character between cells. Its variants have no doc comments, to keep `--help` short.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Separator {
    #[default]
    Comma,

    Semicolon,
}

impl From<Separator> for Locale {
    fn from(separator: Separator) -> Self {
        match separator {
            Separator::Comma => Self::COMMAS,
            Separator::Semicolon => Self::SEMICOLONS,
        }
    }
}

/// Prints a file with a column for the key and for each of `names`, and these `rows` of numbers.
pub(crate) fn print_figures(
    output: Output,
    locale: Locale,
    names: &[&str],
    rows: &[(&[u8], Vec<Option<&str>>)],
) -> Result<(), Failure> {
    let mut sheet = Sheet::new(output, locale, &[]);
    sheet.writer.cell(b"key");
    for name in names {
        sheet.writer.cell(name.as_bytes());
    }
    sheet.write([])?;

    for (key, values) in rows {
        sheet.writer.cell(key);
        for value in values {
            match value {
                Some("") => sheet.writer.cell(b""),
                Some(digits) => sheet.writer.json(digits),
                None => sheet.writer.cell(b"(not known)"),
            }
        }
        sheet.end_row();
    }
    sheet.write([])
}

/// A CSV file on standard output.
pub(crate) struct Sheet {
    output: Output,
    writer: Writer,
    /// The headings, until they have been written.
    headings: Option<&'static [&'static str]>,
    /// The columns over which the last cell of each row is spread.
    fields: Fields,
    is_terminal: bool,
    rows: u64,
}

impl Sheet {
    pub(crate) fn new(
        output: Output,
        locale: impl Into<Locale>,
        headings: &'static [&'static str],
    ) -> Self {
        Self {
            output,
            writer: Writer::new(locale.into(), is_invisible),
            headings: Some(headings),
            fields: Fields::default(),
            is_terminal: io::stdout().is_terminal(),
            rows: 0,
        }
    }

    /// Replaces the headings, before the first rows are written.
    pub(crate) fn set_headings(&mut self, headings: &'static [&'static str]) {
        assert!(
            self.headings.is_some(),
            "the headings must not have been written"
        );
        self.headings = Some(headings);
    }

    /// Adds a column for each of `fields`, which are those of the JSON in the last column.
    pub(crate) fn spread(&mut self, fields: Fields) {
        self.fields = fields;
    }

    /// Writes `rows` of raw cells. The first call also writes the headings.
    pub(crate) fn write(
        &mut self,
        rows: impl IntoIterator<Item = Vec<Vec<u8>>>,
    ) -> Result<(), Failure> {
        let had_truncated = self.writer.has_truncated();

        if let Some(headings) = self.headings.take() {
            if !self.is_terminal {
                self.output.bytes("\u{feff}".as_bytes())?;
            }
            for heading in headings {
                self.writer.cell(heading.as_bytes());
            }
            self.fields.write_headings(&mut self.writer);
            self.end_row();
        }

        for row in rows {
            let (last, others) = row.split_last().expect("a row has cells");
            for cell in others {
                self.writer.cell(cell);
            }
            self.fields.write(last, &mut self.writer);
            self.end_row();
        }

        if self.writer.has_truncated() && !had_truncated {
            say("note: cells over 32,000 characters are truncated; -o json has them in full");
        }

        let mut text = self.writer.take();
        if self.is_terminal {
            text = terminal::block(&text.replace("\r\n", "\n"));
        }
        self.output.bytes(text.as_bytes())
    }

    /// Returns whether any cell so far was too long.
    pub(crate) fn has_truncated(&self) -> bool {
        self.writer.has_truncated()
    }

    fn end_row(&mut self) {
        self.writer.end_row();
        self.rows += 1;
        if self.rows == ROWS_MAX + 1 {
            say("note: a spreadsheet shows only the first 1,048,576 rows of this file");
        }
    }
}
