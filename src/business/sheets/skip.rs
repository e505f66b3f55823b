//! Matches rows against the patterns that a layout skips, and accounts for every skipped row.
//!
//! A pattern describes every cell of a row, so that it still fits when next month's total is on
//! another line, and so that a record with one wrong cell is refused instead of skipped.

use std::collections::{BTreeMap, BTreeSet};

use crate::amount::is_amount;
use crate::column::{Column, Kind};
use crate::error::{Error, shown};
use crate::layout::invalid;
use crate::row::{Origin, Row, field_name};

/// Stands for any cell that is not empty.
const ANY: &str = "*";
/// Each arrangement of [`ANY`] costs one lookup for every row.
const ARRANGEMENTS_MAX: usize = 256;
/// Bounds the memory for the notes. Further skipped rows are only counted.
const NAMED_ROWS_MAX: usize = 10_000;

/// The rows of a file that give no entry, apart from its header and its empty rows.
#[derive(Clone, Debug, Default)]
pub struct Skipped {
    /// How many there are.
    pub count: u64,
    /// The line and the text of each, and why it is skipped.
    pub notes: Vec<String>,
}

impl Skipped {
    pub(crate) fn add(&mut self, row: &Row, reason: &str) {
        self.count += 1;
        if self.notes.len() < NAMED_ROWS_MAX {
            let text = shown(&Vec::from_iter(row.filled()).join(" | "));
            let note = format!("line {} is skipped {reason}: {text}", row.line);
            self.notes.push(note);
        }
    }
}

/// The patterns, grouped by which of their cells are [`ANY`].
pub(crate) struct Patterns(BTreeMap<Vec<bool>, BTreeSet<Vec<String>>>);

impl Patterns {
    pub(crate) fn new(patterns: &[Vec<String>]) -> Result<Self, Error> {
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
        for pattern in patterns {
            let cells = normalised(pattern.iter().map(String::as_str));
            let arrangement = Vec::from_iter(cells.iter().map(|cell| cell == ANY));
            groups.entry(arrangement).or_default().insert(cells);
        }

        if groups.len() > ARRANGEMENTS_MAX {
            return Err(invalid(format!(
                "it skips over {ARRANGEMENTS_MAX} kinds of rows"
            )));
        }
        Ok(Self(groups))
    }

    pub(crate) fn matches(&self, row: &Row) -> bool {
        if self.0.is_empty() {
            return false;
        }

        let cells = normalised(row.cells());
        self.0.iter().any(|(arrangement, patterns)| {
            let mut pattern = cells.clone();
            for (cell, is_any) in pattern.iter_mut().zip(arrangement) {
                if *is_any && !cell.is_empty() {
                    *cell = ANY.into();
                }
            }
            patterns.contains(&pattern)
        })
    }
}

/// Returns the pattern of the rows that differ from `row` only in their amounts.
pub(crate) fn pattern_of(row: &Row, columns: &[Column]) -> Vec<String> {
    let is_code = |column: &Column| column.is_key || column.is_stated && column.kind == Kind::Text;
    normalised(row.cells().enumerate().map(|(index, cell)| {
        let is_figure = is_amount(cell.trim()) || row.origin(index) == Origin::Uncalculated;
        if is_figure && !columns.get(index).is_some_and(is_code) {
            ANY
        } else {
            cell
        }
    }))
}

/// Removes the differences in case, in spaces and in the empty cells at the end.
fn normalised<'a>(cells: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut cells = Vec::from_iter(cells.map(field_name));
    while cells.pop_if(|cell| cell.is_empty()).is_some() {}
    cells
}
