//! The rows below the header of a CSV file or a sheet, which can be read several times.

use std::io::{self, Read, Seek};

use crate::delimited::Csv;
use crate::error::{Error, Problem};
use crate::header::Header;
use crate::row::{Row, Rows};
use crate::skip::Skipped;
use crate::workbook::Sheet;

pub(crate) enum Source<R> {
    Csv(Box<Csv<R>>),
    Sheet(Sheet),
}

pub(crate) struct Table<R> {
    pub(crate) source: Source<R>,
    pub(crate) header: Header,
}

impl<R: Read> Table<R> {
    /// Replaces `row` with the next one that has data, and adds those in between to `skipped`.
    pub(crate) fn advance(&mut self, row: &mut Row, skipped: &mut Skipped) -> Result<bool, Error> {
        let header = &self.header;
        let rows: &mut dyn Rows = match &mut self.source {
            Source::Csv(rows) => rows.as_mut(),
            Source::Sheet(sheet) => sheet,
        };

        while rows.advance(row)? {
            if row.line == header.line {
                continue;
            }
            if let Some(reason) = header.reason_to_skip(row) {
                skipped.add(row, reason);
                continue;
            }
            if header.is_changed_in(row) {
                let first_line = header.line;
                return Err(Problem::ChangedHeader { first_line }.at(row.line));
            }
            return Ok(true);
        }
        Ok(false)
    }
}

impl<R: Read + Seek> Table<R> {
    pub(crate) fn rewound(self) -> io::Result<Self> {
        let source = match self.source {
            Source::Csv(rows) => Source::Csv(Box::new(rows.rewound()?)),
            Source::Sheet(sheet) => Source::Sheet(sheet.rewound()?),
        };
        let header = self.header;
        Ok(Self { source, header })
    }
}
