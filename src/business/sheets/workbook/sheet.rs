//! Collects the cells of a sheet into rows, and holds those in a temporary file.
//!
//! A merged cell belongs to its first column, and is repeated in each of its rows that has other
//! content. For example, a customer's name that spans three invoices belongs to all three.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek};

use calamine::Dimensions;

use super::cell::Cell;
use super::{Budget, damaged};
use crate::error::{Error, Problem};
use crate::row::{Origin, Row, Rows};
use crate::text::ROW_BYTES_MAX;

/// The number of columns in a sheet of Excel or LibreOffice Calc.
const COLUMNS_MAX: u32 = 16_384;

/// The rows of a sheet.
pub(crate) struct Sheet {
    file: BufReader<File>,
}

impl Sheet {
    pub(crate) fn rewind(&mut self) -> io::Result<()> {
        self.file.rewind()
    }
}

impl Rows for Sheet {
    fn read(&mut self, row: &mut Row) -> Result<bool, Error> {
        if self.file.fill_buf()?.is_empty() {
            return Ok(false);
        }
        row.load(&mut self.file)?;
        Ok(true)
    }
}

/// Creates a [`Sheet`] from cells that arrive row by row.
pub(super) struct Builder {
    file: BufWriter<File>,
    budget: Budget,
    /// The index of the current row, its cells, and the length of their text.
    index: u32,
    cells: BTreeMap<u32, Cell>,
    text_bytes: usize,
    /// The merged areas that start below the current row, with the first one at the end.
    coming: Vec<Dimensions>,
    /// The merged areas that have started, each with its content.
    started: Vec<(Dimensions, Option<Cell>)>,
}

impl Builder {
    pub(super) fn new(mut merged: Vec<Dimensions>) -> io::Result<Self> {
        merged.retain(|area| area.start.1 <= area.end.1 && area.start.1 < COLUMNS_MAX);
        merged.sort_by_key(|area| Reverse(area.start));
        Ok(Self {
            file: BufWriter::new(tempfile::tempfile()?),
            budget: Budget::new(),
            index: 0,
            cells: BTreeMap::new(),
            text_bytes: 0,
            coming: merged,
            started: Vec::new(),
        })
    }

    /// Adds the cell in a row and a column, which count from 0.
    pub(super) fn push(&mut self, (index, column): (u32, u32), cell: Cell) -> Result<(), Error> {
        if index < self.index || column >= COLUMNS_MAX {
            return Err(damaged("a cell is out of place").into());
        }
        if index > self.index {
            self.end_row()?;
            self.index = index;
        }
        self.insert(column, cell)
    }

    pub(super) fn finish(mut self) -> Result<Sheet, Error> {
        self.end_row()?;
        let mut file = self.file.into_inner().map_err(io::Error::from)?;
        file.rewind()?;
        let file = BufReader::new(file);
        Ok(Sheet { file })
    }

    fn line(&self) -> u64 {
        u64::from(self.index) + 1
    }

    /// Counts the text as it arrives, because any number of cells can refer to one long string.
    fn insert(&mut self, column: u32, cell: Cell) -> Result<(), Error> {
        self.text_bytes += cell.text.len();
        if self.text_bytes > ROW_BYTES_MAX {
            return Err(Problem::LongRow.at(self.line()));
        }
        self.cells.insert(column, cell);
        Ok(())
    }

    fn end_row(&mut self) -> Result<(), Error> {
        self.apply_merges()?;

        let mut row = Row::default();
        row.begin(self.line());
        for (column, cell) in std::mem::take(&mut self.cells) {
            while row.cell_count() < column as usize {
                row.end_cell(Origin::Bare);
            }
            row.push(&cell.text);
            row.end_cell(cell.origin);
            if let Some(label) = cell.label {
                row.labels.insert(column as usize, label);
            }
        }
        self.text_bytes = 0;

        let bytes = row.save(&mut self.file)?;
        Ok(self.budget.spend(bytes as u64)?)
    }

    fn apply_merges(&mut self) -> Result<(), Error> {
        let index = self.index;
        while let Some(area) = self.coming.pop_if(|area| area.start.0 <= index) {
            self.started.push((area, None));
        }
        self.started.retain(|(area, _)| area.end.0 >= index);

        // Overlapping areas could otherwise make every row arbitrarily slow.
        let work = self.started.len() * size_of::<Dimensions>();
        self.budget.spend(work as u64)?;

        // The cells under a merged one can have content that nobody sees.
        let mut started = std::mem::take(&mut self.started);
        for (area, content) in &mut started {
            if area.start.0 == index {
                *content = self.cells.remove(&area.start.1);
            }
            let covered = self
                .cells
                .extract_if(area.start.1..=area.end.1, |_, _| true);
            covered.for_each(drop);
        }

        let has_content = !self.cells.is_empty();
        for (area, content) in &started {
            let Some(content) = content else {
                continue;
            };
            if area.start.0 == index {
                self.cells.insert(area.start.1, content.clone());
            } else if has_content {
                let mut cell = content.clone();
                if matches!(cell.origin, Origin::Number | Origin::Subtotal) {
                    cell.origin = Origin::MergedNumber;
                } else if cell.origin == Origin::Text {
                    cell.origin = Origin::MergedText;
                }
                self.insert(area.start.1, cell)?;
            }
        }

        self.started = started;
        Ok(())
    }
}
