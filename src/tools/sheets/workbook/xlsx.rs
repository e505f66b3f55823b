//! Reads a sheet of an `.xlsx` workbook cell by cell, so that the size it declares does not matter.

use std::io::{Read, Seek};

use calamine::{DataRef, Reader, Xlsx};

use super::cell::Cell;
use super::sheet::{Builder, Sheet};
use super::{choose, damaged, format};
use crate::error::{Error, Problem};
use crate::row::Origin;

pub(super) fn read(
    input: impl Read + Seek,
    wanted: Option<&str>,
    wants_calculation: bool,
    notes: &mut Vec<String>,
) -> Result<Sheet, Error> {
    let mut workbook = Xlsx::new(input).map_err(damaged)?;
    let sheets = workbook.sheets_metadata().to_vec();
    let name = choose(&sheets, wanted, |name| has_data(&mut workbook, name), notes)?;

    let merged = workbook.merge_cells_by_sheet_name(&name).map_err(damaged)?;
    let uncalculated = uncalculated(&mut workbook, &name, wants_calculation)?;
    let mut builder = Builder::new(merged)?;

    let mut cells = workbook.worksheet_cells_reader(&name).map_err(damaged)?;
    while let Some((found, style)) = cells.next_cell_with_style_id().map_err(damaged)? {
        let position = found.get_position();
        if uncalculated.binary_search(&position).is_ok() {
            builder.push(position, Cell::uncalculated())?;
            continue;
        }
        let Some(mut cell) = Cell::of(found.get_value().clone().into()) else {
            continue;
        };

        if cell.origin.is_number()
            && let Ok(value) = cell.text.parse()
            && let Some(style) = cells.styles().get(style)
            && let Some(shown) = &style.number_format
        {
            match format::padded(&cell.text, &shown.format_code) {
                Some(id) if cell.origin == Origin::Number => cell = Cell::new(id, Origin::Text),
                _ => cell.label = format::label(&shown.format_code, value),
            }
        }
        builder.push(position, cell)?;
    }
    builder.finish()
}

fn has_data(workbook: &mut Xlsx<impl Read + Seek>, name: &str) -> Result<bool, Problem> {
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    while let Some(cell) = cells.next_cell().map_err(damaged)? {
        if *cell.get_value() != DataRef::Empty {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the sorted positions of the formulas without a result, which some libraries write.
///
/// XlsxWriter instead gives every formula the result 0, and marks the workbook for calculation.
fn uncalculated(
    workbook: &mut Xlsx<impl Read + Seek>,
    name: &str,
    wants_calculation: bool,
) -> Result<Vec<(u32, u32)>, Problem> {
    let mut positions = Vec::new();
    let mut zeros = Vec::new();
    let mut has_results = !wants_calculation;
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(damaged)? {
        if cell.formula.is_none() {
            continue;
        }

        if cell.value == DataRef::Empty {
            positions.push(cell.pos);
        } else if !matches!(cell.value, DataRef::Int(0) | DataRef::Float(0.0)) {
            has_results = true;
        } else if !has_results {
            zeros.push(cell.pos);
        }
    }

    if !has_results {
        positions.append(&mut zeros);
    }
    positions.sort_unstable();
    Ok(positions)
}
