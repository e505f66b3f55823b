//! Reads a sheet of an `.ods` workbook whose outline has shown that it fits into memory.

use std::io::{Read, Seek};

use calamine::{Ods, Reader};

use super::archive::Contents;
use super::cell::Cell;
use super::outline::Outline;
use super::sheet::{Builder, Sheet};
use super::{choose, damaged};
use crate::error::Error;

/// Reads one of the sheets, of which each has one of `outlines`.
pub(super) fn read(
    input: impl Read + Seek,
    outlines: Vec<Outline>,
    wanted: Option<&str>,
    contents: &Contents,
    notes: &mut Vec<String>,
) -> Result<Sheet, Error> {
    let mut workbook = Ods::new(input).map_err(damaged)?;
    let sheets = workbook.sheets_metadata().to_vec();
    let index_of = |name: &str| {
        let mut matches = (0..sheets.len()).filter(|index| sheets[*index].name == name);
        match (matches.next(), matches.next()) {
            (Some(index), None) if outlines.len() == sheets.len() => Ok(index),
            _ => Err(damaged("its sheets cannot be told apart")),
        }
    };

    let has_data = |name: &str| Ok(outlines[index_of(name)?].row_count > 0);
    let name = choose(&sheets, wanted, has_data, notes)?;
    let outline = &outlines[index_of(&name)?];
    let range = workbook.worksheet_range(&name).map_err(damaged)?;
    drop(workbook);
    notes.extend(outline.formulas.note(contents));

    let mut builder = Builder::new(outline.merged.clone())?;
    for row in 0..outline.row_count {
        for column in 0..outline.column_count {
            let position = (row, column);
            let cell = match outline.corrections.get(&position) {
                Some(cell) if cell.text.is_empty() => None,
                Some(cell) => Some(cell.clone()),
                None => range.get_value(position).cloned().and_then(Cell::of),
            };
            if let Some(cell) = cell {
                builder.push(position, outline.formulas.mark(position, cell, contents))?;
            }
        }
    }
    builder.finish()
}
