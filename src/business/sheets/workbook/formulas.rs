//! Finds the formulas of a sheet whose saved result may be a placeholder.
//!
//! Libraries such as XlsxWriter and SheetJS cannot calculate, so they save the result 0 unless the
//! program supplies one. LibreOffice keeps those zeros when it saves the file again, and nothing
//! then tells them from real results. So a zero is refused if the workbook has not been calculated,
//! or if no formula of its column has another result. The user can confirm one that may be real.

use std::collections::{BTreeMap, BTreeSet};

use super::cell::Cell;
use crate::row::Origin;

/// A position is a row and a column, counted from 0.
#[derive(Default)]
pub(super) struct Formulas {
    /// The formulas whose result is not just a number.
    origins: BTreeMap<(u32, u32), Origin>,
    /// The columns in which some formula has another result than 0.
    calculated_columns: BTreeSet<u32>,
}

impl Formulas {
    pub(super) fn add(&mut self, position: (u32, u32), formula: &str, result: Option<&Cell>) {
        let origin = match result {
            None => Origin::Uncalculated,
            Some(cell) if cell.text == "0" => Origin::DoubtfulZero,
            Some(_) => {
                self.calculated_columns.insert(position.1);
                if !formula.contains("SUBTOTAL(") && !formula.contains("SUM(") {
                    return;
                }
                Origin::Subtotal
            }
        };
        self.origins.insert(position, origin);
    }

    /// Returns the `cell` at `position`, with the origin that its formula gives it.
    pub(super) fn mark(
        &self,
        position: (u32, u32),
        mut cell: Cell,
        wants_calculation: bool,
    ) -> Cell {
        let is_calculated = !wants_calculation && self.calculated_columns.contains(&position.1);
        match self.origins.get(&position) {
            Some(Origin::Uncalculated) => return Cell::new("=", Origin::Uncalculated),
            Some(Origin::DoubtfulZero) if is_calculated => {}
            Some(origin) if cell.origin == Origin::Number => cell.origin = *origin,
            Some(_) | None => {}
        }
        cell
    }
}
