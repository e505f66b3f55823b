//! Reads a sheet of an `.xlsx` workbook cell by cell, so that the size it declares does not matter.

use std::io::{Read, Seek};

use calamine::{DataRef, Reader, Xlsx};

use super::cell::Cell;
use super::sheet::{Builder, Sheet};
use super::{choose, damaged};
use crate::error::{Error, Problem};
use crate::number::is_digits;
use crate::row::Origin;

/// No format for an id is longer.
const FORMAT_BYTES_MAX: usize = 64;

pub(super) fn read(
    input: impl Read + Seek,
    wanted: Option<&str>,
    notes: &mut Vec<String>,
) -> Result<Sheet, Error> {
    let mut workbook = Xlsx::new(input).map_err(damaged)?;
    let sheets = workbook.sheets_metadata().to_vec();
    let name = choose(&sheets, wanted, |name| has_data(&mut workbook, name), notes)?;

    let merged = workbook.merge_cells_by_sheet_name(&name).map_err(damaged)?;
    let uncalculated = uncalculated(&mut workbook, &name)?;
    let mut builder = Builder::new(merged)?;

    let mut cells = workbook.worksheet_cells_reader(&name).map_err(damaged)?;
    while let Some((found, style)) = cells.next_cell_with_style_id().map_err(damaged)? {
        let position = found.get_position();
        let Some(mut cell) = Cell::of(found.get_value().clone().into()) else {
            if uncalculated.binary_search(&position).is_ok() {
                builder.push(position, Cell::uncalculated())?;
            }
            continue;
        };

        if cell.origin == Origin::Number
            && let Some(style) = cells.styles().get(style)
            && let Some(format) = &style.number_format
            && let Some(id) = padded(&cell.text, &format.format_code)
        {
            cell = Cell::new(id, Origin::Text);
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
fn uncalculated(
    workbook: &mut Xlsx<impl Read + Seek>,
    name: &str,
) -> Result<Vec<(u32, u32)>, Problem> {
    let mut positions = Vec::new();
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(damaged)? {
        if cell.formula.is_some() && cell.value == DataRef::Empty {
            positions.push(cell.pos);
        }
    }

    positions.sort_unstable();
    Ok(positions)
}

/// Returns `digits` as they are shown, if `format` pads them with zeros like `00000` or `"R-"0000`.
fn padded(digits: &str, format: &str) -> Option<String> {
    if !is_digits(digits) || format.len() > FORMAT_BYTES_MAX {
        return None;
    }

    // `None` is the place of a digit. The later sections of a format are for other values.
    let mut pattern = Vec::new();
    let mut chars = format.split(';').next()?.chars();
    while let Some(c) = chars.next() {
        match c {
            '0' => pattern.push(None),
            '-' | ' ' => pattern.push(Some(c)),
            '\\' => pattern.push(Some(chars.next()?)),
            '"' => pattern.extend(chars.by_ref().take_while(|c| *c != '"').map(Some)),
            _ => return None,
        }
    }

    let places = pattern.iter().filter(|place| place.is_none()).count();
    if places < 2 {
        return None;
    }

    // The first place takes all digits for which the others have no room.
    let digits = format!("{digits:0>places$}");
    let mut rest = digits.as_str();
    let mut count = digits.len() - places + 1;
    let mut text = String::new();
    for place in pattern {
        if let Some(literal) = place {
            text.push(literal);
        } else {
            text.push_str(&rest[..count]);
            rest = &rest[count..];
            count = 1;
        }
    }
    Some(text)
}
