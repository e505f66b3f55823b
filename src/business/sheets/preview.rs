//! Recognises the kind of a file and completes its layout, which a person can then correct.

use std::io::{Read, Seek};

use crate::error::{Error, Problem};
use crate::export::Export;
use crate::header::Header;
use crate::lines::{self, Lines};
use crate::propose::Findings;
use crate::row::Rows;
use crate::splitter::Splitter;
use crate::text::{Decoding, Text};
use crate::workbook::{self, Sheet};
use crate::{Layout, Options, corrections, declared};

/// A file with its proposed layout, which need not give valid records yet.
pub struct Preview<R> {
    pub(crate) content: Content<R>,
    pub(crate) options: Options,
    pub(crate) notes: Vec<String>,
}

pub(crate) enum Content<R> {
    Lines(Box<Lines<R>>),
    Export(Source<R>, Header, Export),
    Table(Source<R>, Header, Findings),
}

/// Rows that can be read several times.
pub(crate) enum Source<R> {
    Csv {
        input: R,
        decoding: Decoding,
        separator: u8,
    },
    Workbook(Sheet),
}

impl<R: Read + Seek> Source<R> {
    fn survey(&mut self, header: &Header, options: &Options) -> Result<Findings, Error> {
        let rows: &mut dyn Rows = match self {
            Self::Csv {
                input,
                decoding,
                separator,
            } => {
                input.rewind()?;
                &mut Splitter::new(Text::new(input, *decoding), *separator)
            }
            Self::Workbook(sheet) => {
                sheet.rewind()?;
                sheet
            }
        };
        Findings::of(rows, header, options)
    }
}

impl<R: Read + Seek> Preview<R> {
    /// Reads through `input`, and proposes what the layout in `options` leaves open.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, or lacks a column that `options` name.
    pub fn of(input: R, mut options: Options) -> Result<Self, Error> {
        options.layout.encoding = options.encoding.or(options.layout.encoding);
        if let Some(offset) = options.layout.utc_offset.clone() {
            options.utc_offset = Some(offset);
        }

        let mut notes = Vec::from_iter(declared::note(&options));
        let content = Content::of(input, &mut options, &mut notes)?;
        if !matches!(content, Content::Table(..)) && !options.has_no_flags {
            let layout = &options.layout;
            let is_json = matches!(content, Content::Lines(_));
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
            content,
            options,
            notes,
        })
    }

    /// Returns the layout. It has no columns for an export or JSON Lines, which need none.
    pub fn layout(&self) -> &Layout {
        &self.options.layout
    }

    /// Returns one cell of each of the layout's columns.
    pub fn examples(&self) -> &[String] {
        match &self.content {
            Content::Table(_, _, findings) => &findings.examples,
            Content::Lines(_) | Content::Export(..) => &[],
        }
    }
}

impl<R: Read + Seek> Content<R> {
    fn of(mut input: R, options: &mut Options, notes: &mut Vec<String>) -> Result<Self, Error> {
        if workbook::recognise(&mut input)? {
            let mut sheet = workbook::read(input, options.layout.sheet.as_deref(), notes)?;
            let header = Header::of_sheet(&mut sheet, options)?;
            return Self::of_rows(Source::Workbook(sheet), header, options, notes);
        }
        if options.layout.sheet.is_some() {
            return Err(Problem::NoWorkbook.into());
        }

        let (decoding, sample) = Decoding::find(&mut input, options, notes)?;
        if lines::recognise(&sample)? {
            options.refuse_layout()?;
            input.rewind()?;
            Lines::new(Text::new(&mut input, decoding)).check_names(options)?;
            input.rewind()?;
            return Ok(Self::Lines(Box::new(Lines::new(Text::new(
                input, decoding,
            )))));
        }

        let header = Header::of_text(&sample, options)?;
        let separator = header.separator.expect("text has a separator");
        let source = Source::Csv {
            input,
            decoding,
            separator,
        };
        Self::of_rows(source, header, options, notes)
    }

    fn of_rows(
        mut source: Source<R>,
        header: Header,
        options: &mut Options,
        notes: &mut Vec<String>,
    ) -> Result<Self, Error> {
        if header.skipped > 0 {
            let line = header.line;
            notes.push(format!(
                "the header is on line {line}, so the text above it is skipped"
            ));
        }
        if let Some(export) = Export::recognise(&header, options)? {
            return Ok(Self::Export(source, header, export));
        }

        let is_new = options.layout.columns.is_empty();
        options.layout = corrections::apply(&header, options)?;
        let mut findings = source.survey(&header, options)?;

        // A new pattern can also match rows that have already been surveyed.
        if !findings.patterns.is_empty() {
            options.layout.skip.extend(findings.patterns);
            findings = source.survey(&header, options)?;
        }
        if is_new {
            findings.propose(&header, options, notes);
        }
        Ok(Self::Table(source, header, findings))
    }
}
