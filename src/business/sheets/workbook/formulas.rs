//! Finds the formulas of a sheet whose saved result may be a placeholder.
//!
//! Libraries such as XlsxWriter and SheetJS cannot calculate, so they save the result 0 unless the
//! program supplies one. LibreOffice keeps those zeros when it saves the file again, and nothing
//! then tells them from real results. So a zero is refused if the workbook has not been calculated,
//! or if no formula of its column has another result. The user can confirm one that may be real.

use std::collections::BTreeSet;

use super::archive::Contents;
use super::cell::Cell;
use crate::row::Origin;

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
        let is_calculated = self.calculated_columns.contains(&position.1);
        if contents.wants_calculation && is_zero && !is_calculated {
            return Cell::uncalculated();
        }

        // Only the first cell of an array has the formula, so its other zeros are not known.
        let is_doubtful = if contents.wants_calculation {
            is_zero || contents.has_arrays && cell.text == "0"
        } else {
            is_zero && !is_calculated
        };
        if cell.origin == Origin::Number && is_doubtful {
            cell.origin = Origin::DoubtfulZero;
        }

        if cell.origin == Origin::Number && self.subtotals.contains(&position) {
            cell.origin = Origin::Subtotal;
        }
        cell
    }
}
