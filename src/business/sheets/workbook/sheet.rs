//! Collects the cells of a sheet into rows.
//!
//! A merged cell belongs to its first column, and is repeated in each of its rows that has other
//! content. For example, a customer's name that spans three invoices belongs to all three.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::Write;

use calamine::Dimensions;

use super::cell::Cell;
use super::{Fault, damaged};
use crate::row::{Origin, Row};
use crate::text::ROW_BYTES_MAX;

/// The number of columns in a sheet of Excel or LibreOffice Calc.
const COLUMNS_MAX: u32 = 16_384;

/// Takes the rows, each as a line of JSON.
pub(super) struct Output<'a> {
    pub(super) rows: &'a mut dyn Write,
    pub(super) bytes_left: u64,
}

impl Output<'_> {
    fn spend(&mut self, bytes: usize) -> Result<(), Fault> {
        let left = self.bytes_left.checked_sub(bytes as u64);
        self.bytes_left = left.ok_or(Fault::Large)?;
        Ok(())
    }
}

/// Creates rows from cells that arrive row by row.
pub(super) struct Builder<'a> {
    output: Output<'a>,
    /// The index of the current row, its cells, and the length of their text.
    index: u32,
    cells: BTreeMap<u32, Cell>,
    text_bytes: usize,
    /// The merged areas that start below the current row, with the first one at the end.
    coming: Vec<Dimensions>,
    /// The merged areas that have started, each with its content.
    started: Vec<(Dimensions, Option<Cell>)>,
}

impl<'a> Builder<'a> {
    pub(super) fn new(mut merged: Vec<Dimensions>, output: Output<'a>) -> Self {
        merged.retain(|area| area.start.1 <= area.end.1 && area.start.1 < COLUMNS_MAX);
        merged.sort_by_key(|area| Reverse(area.start));
        Self {
            output,
            index: 0,
            cells: BTreeMap::new(),
            text_bytes: 0,
            coming: merged,
            started: Vec::new(),
        }
    }

    /// Adds the cell in a row and a column, which count from 0.
    pub(super) fn push(&mut self, (index, column): (u32, u32), cell: Cell) -> Result<(), Fault> {
        if cell.text.is_empty() {
            return Ok(());
        }
        if index < self.index || column >= COLUMNS_MAX {
            return Err(damaged("a cell is out of place"));
        }
        if index > self.index {
            self.end_row()?;
            self.index = index;
        }
        self.insert(column, cell)
    }

    /// Counts the text as it arrives, because any number of cells can refer to one long string.
    fn insert(&mut self, column: u32, cell: Cell) -> Result<(), Fault> {
        self.text_bytes +=
            cell.text.len() + cell.label.as_ref().map_or(0, |label| label.text.len());
        if self.text_bytes > ROW_BYTES_MAX {
            return Err(Fault::Large);
        }
        self.cells.insert(column, cell);
        Ok(())
    }

    /// Writes the current row. The caller does that after the last cell.
    pub(super) fn end_row(&mut self) -> Result<(), Fault> {
        self.apply_merges()?;

        let mut row = Row::default();
        row.begin(u64::from(self.index) + 1);
        for (column, cell) in std::mem::take(&mut self.cells) {
            while row.cell_count() < column as usize {
                row.push("", Origin::Bare);
            }
            row.push(&cell.text, cell.origin);
            if let Some(label) = cell.label {
                row.labels.insert(column as usize, label);
            }
        }
        self.text_bytes = 0;

        let mut line = serde_json::to_vec(&row).map_err(damaged)?;
        line.push(b'\n');
        self.output.spend(line.len())?;
        self.output.rows.write_all(&line).map_err(damaged)
    }

    fn apply_merges(&mut self) -> Result<(), Fault> {
        let index = self.index;
        while let Some(area) = self.coming.pop_if(|area| area.start.0 <= index) {
            self.started.push((area, None));
        }
        self.started.retain(|(area, _)| area.end.0 >= index);

        // Overlapping areas could otherwise make every row arbitrarily slow.
        let work = self.started.len() * size_of::<Dimensions>();
        self.output.spend(work)?;

        // The cells under a merged one can have hidden content.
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
