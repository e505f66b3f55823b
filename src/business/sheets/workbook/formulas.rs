//! Finds the formulas of a sheet whose saved result may be a placeholder.
//!
//! Libraries such as XlsxWriter and SheetJS cannot calculate, so they save the result 0 unless the
//! program supplies one. LibreOffice keeps those zeros when it saves the file again, and nothing
//! then tells them from real results. So a zero is refused if the workbook has not been calculated,
//! or if no formula of its sheet has another result. The user can confirm one that may be real.

use std::collections::BTreeSet;

use super::archive::Contents;
use super::cell::Cell;
use crate::error::RECALCULATE;
use crate::row::{Origin, column_name};

/// How many columns a note lists.
const LISTED_COLUMNS_MAX: usize = 10;

/// The formulas that have a saved result. A position is a row and a column, counted from 0.
#[derive(Default)]
pub(super) struct Formulas {
    zeros: BTreeSet<(u32, u32)>,
    subtotals: BTreeSet<(u32, u32)>,
    /// The columns in which some formula has another result than 0.
    calculated_columns: BTreeSet<u32>,
}

pub(super) fn is_subtotal(formula: &str) -> bool {
    formula.contains("SUBTOTAL(") || formula.contains("SUM(")
}

impl Formulas {
    pub(super) fn add(&mut self, position: (u32, u32), is_zero: bool, is_subtotal: bool) {
        if is_zero {
            self.zeros.insert(position);
        } else {
            self.calculated_columns.insert(position.1);
        }
        if is_subtotal {
            self.subtotals.insert(position);
        }
    }

    /// Returns the `cell` at `position`, with the origin that its formula gives it.
    pub(super) fn mark(&self, position: (u32, u32), mut cell: Cell, contents: &Contents) -> Cell {
        let is_zero = self.zeros.contains(&position);
        if contents.wants_calculation && is_zero && !self.calculated_columns.contains(&position.1) {
            return Cell::uncalculated();
        }

        let is_doubtful = if contents.wants_calculation {
            is_zero || contents.has_arrays && cell.text == "0"
        } else {
            is_zero && self.calculated_columns.is_empty()
        };
        if cell.origin == Origin::Number && is_doubtful {
            cell.origin = Origin::DoubtfulZero;
        }

        if cell.origin == Origin::Number && self.subtotals.contains(&position) {
            cell.origin = Origin::Subtotal;
        }
        cell
    }

    /// Returns a warning about the zeros that are doubtful.
    pub(super) fn note(&self, contents: &Contents) -> Option<String> {
        let columns = BTreeSet::from_iter(self.zeros.iter().map(|(_, column)| *column));

        if contents.wants_calculation {
            // Only the first cell of an array has the formula, so its other zeros are not known.
            let is_doubtful = contents.has_arrays || !columns.is_disjoint(&self.calculated_columns);
            return is_doubtful.then(|| {
                format!("some formulas may have 0 in place of their result. If so, {RECALCULATE}")
            });
        }

        let doubtful = columns.difference(&self.calculated_columns);
        let names = Vec::from_iter(
            doubtful
                .take(LISTED_COLUMNS_MAX)
                .map(|column| column_name(*column as usize)),
        );
        if names.is_empty() {
            return None;
        }
        let names = names.join(", ");
        Some(format!(
            "every formula in these columns gives 0: {names}. If that is wrong, {RECALCULATE}"
        ))
    }
}
