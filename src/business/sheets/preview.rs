//! Recognises the kind of a file and completes its layout, which a person can then correct.

use std::io::{Read, Seek};

use crate::delimited::Csv;
use crate::error::{Error, Problem};
use crate::export::Export;
use crate::findings::Findings;
use crate::header::Header;
use crate::lines::{self, Lines};
use crate::reader::{Format, Ordinary};
use crate::table::{Source, Table};
use crate::text::Text;
use crate::workbook::{self, Sheet};
use crate::{Layout, Options, corrections};

/// A file with its proposed layout, which need not give valid records yet.
pub struct Preview<R> {
    pub(crate) format: Format<R>,
    pub(crate) options: Options,
    pub(crate) notes: Vec<String>,
}

impl<R: Read + Seek> Preview<R> {
    /// Reads through `input`, and proposes what the layout in `options` leaves open.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, or lacks a column that `options` name.
    pub fn of(input: R, mut options: Options) -> Result<Self, Error> {
        options.utc_offset = options.layout.utc_offset.clone().or(options.utc_offset);

        let mut notes = Vec::new();
        let format = Format::of(input, &mut options, &mut notes)?;
        if !matches!(format, Format::Ordinary(..)) && !options.has_no_flags {
            let layout = &options.layout;
            let is_json = matches!(format, Format::Lines(_));
            for (flag, is_unused) in [
                ("--types", !options.types.is_empty()),
                ("--totals", options.totals.is_some()),
                ("--header-row", is_json && layout.header_row.is_some()),
                ("--locale", is_json && layout.locale.is_some()),
                ("--utc-offset", is_json && layout.utc_offset.is_some()),
            ] {
                if is_unused {
                    notes.push(format!(
                        "{flag} changes no value, because this file has its own types and rows"
                    ));
                }
            }
        }
        Ok(Self {
            format,
            options,
            notes,
        })
    }

    /// Returns the layout. It has no columns for an export or JSON Lines, which need none.
    pub fn layout(&self) -> &Layout {
        &self.options.layout
    }

    /// Returns one cell of each of the layout's columns.
    pub fn examples(&self) -> Vec<String> {
        let Format::Ordinary(_, ordinary) = &self.format else {
            return Vec::new();
        };
        let columns = ordinary.findings.evidence.iter();
        columns.map(|column| column.example.clone()).collect()
    }
}

impl<R: Read + Seek> Format<R> {
    fn of(mut input: R, options: &mut Options, notes: &mut Vec<String>) -> Result<Self, Error> {
        if workbook::recognise(&mut input)? {
            let mut sheet = Sheet::of(input, options, notes)?;
            let header = Header::of_sheet(&mut sheet, options)?;
            let source = Source::Sheet(sheet.rewound()?);
            return Self::of_table(Table { source, header }, options);
        }
        if options.layout.sheet.is_some() {
            return Err(Problem::NoWorkbook.into());
        }

        let (text, sample) = Text::open(input, options.layout.encoding.unwrap_or_default())?;
        if lines::recognise(&sample)? {
            options.refuse_layout()?;
            let text = Lines::new(text).check_names(options)?;
            return Ok(Self::Lines(Box::new(Lines::new(text.rewound()?))));
        }

        let header = Header::of_text(&sample, options)?;
        let separator = header.separator.expect("text has a separator");
        let source = Source::Csv(Box::new(Csv::new(text, separator)));
        Self::of_table(Table { source, header }, options)
    }

    fn of_table(mut table: Table<R>, options: &mut Options) -> Result<Self, Error> {
        if let Some(export) = Export::recognise(&table.header, options)? {
            if let Source::Csv(rows) = &mut table.source {
                rows.make_exact();
            }
            return Ok(Self::Export(table, export));
        }

        let is_new_layout = options.layout.columns.is_empty();
        options.layout = corrections::apply(&table.header, options)?;
        let (findings, table) = Findings::of(table, is_new_layout, options)?;
        Ok(Self::Ordinary(
            table,
            Box::new(Ordinary::new(findings, options)),
        ))
    }
}
