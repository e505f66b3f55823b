//! Reads a sheet of an `.xlsx` workbook cell by cell, so that the size it declares does not matter.

use std::io::{Read, Seek};
use std::ops::RangeInclusive;

use calamine::{
    Data, DataRef, ExcelDateTime, ExcelDateTimeType, NumberFormat, Reader, SheetType, SheetVisible,
    Xlsx, XlsxFormulaMetadata,
};

use super::cell::Cell;
use super::formulas::Formulas;
use super::sheet::{Builder, Output};
use super::{Fault, choose, damaged, format};

/// The built-in formats for Thai dates and times, which `calamine` takes for those of numbers.
const THAI_FORMATS: RangeInclusive<u32> = 71..=81;
/// The built-in East Asian and Thai formats that show only a time.
const CLOCK_FORMATS: [u32; 7] = [32, 33, 75, 76, 78, 79, 80];
/// A larger number in such a format is a date after 1909 whose day is not shown.
const DURATION_DAYS_MAX: f64 = 3653.0;

pub(super) fn read(
    input: impl Read + Seek,
    wanted: Option<&str>,
    wants_calculation: bool,
    output: Output<'_>,
    notes: &mut Vec<String>,
) -> Result<(), Fault> {
    let mut workbook = Xlsx::new(input).map_err(damaged)?;
    let sheets = workbook.sheets_metadata().to_vec();
    let names = Vec::from_iter(sheets.iter().map(|sheet| sheet.name.as_str()));
    let shows_data = |index: usize| {
        let sheet = &sheets[index];
        let is_shown = sheet.typ == SheetType::WorkSheet && sheet.visible == SheetVisible::Visible;
        Ok(is_shown && has_data(&mut workbook, &sheet.name)?)
    };
    let name = names[choose(&names, wanted, shows_data, notes)?];

    let merged = workbook.merge_cells_by_sheet_name(name).map_err(damaged)?;
    let formulas = read_formulas(&mut workbook, name)?;
    let mut builder = Builder::new(merged, output);
    let is_1904 = workbook.has_1904_epoch();

    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    while let Some((found, style)) = cells.next_cell_with_style_id().map_err(damaged)? {
        let position = found.get_position();
        let shown = cells
            .styles()
            .get(style)
            .and_then(|style| style.number_format.as_ref());
        let data = Data::from(found.get_value().clone());
        let time = shown.and_then(|shown| corrected_time(&data, shown, is_1904));
        let mut cell = Cell::of(time.map_or(data, Data::DateTime));

        if cell.origin.is_number()
            && let Some(shown) = shown
        {
            cell = format::apply(&shown.format_code, cell);
        }
        builder.push(position, formulas.mark(position, cell, wants_calculation))?;
    }
    builder.end_row()
}

/// Returns the date or the duration that `data` is in the format `shown`, if it is one.
fn corrected_time(data: &Data, shown: &NumberFormat, is_1904: bool) -> Option<ExcelDateTime> {
    // A workbook can give a reserved number a format of its own.
    let built_in = match shown.format_id {
        Some(id) if shown.format_code == "General" => id,
        Some(_) | None => 0,
    };
    let days = match (data, THAI_FORMATS.contains(&built_in)) {
        (Data::DateTime(time), _) if time.is_datetime() => time.as_f64(),
        (Data::Float(days), true) => *days,
        (Data::Int(days), true) => *days as f64,
        _ => return None,
    };

    let is_duration = (0.0..DURATION_DAYS_MAX).contains(&days)
        && (CLOCK_FORMATS.contains(&built_in) || format::is_clock(&shown.format_code));
    let kind = if is_duration {
        ExcelDateTimeType::TimeDelta
    } else {
        ExcelDateTimeType::DateTime
    };
    Some(ExcelDateTime::new(days, kind, is_1904))
}

fn has_data(workbook: &mut Xlsx<impl Read + Seek>, name: &str) -> Result<bool, Fault> {
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    while let Some(cell) = cells.next_cell().map_err(damaged)? {
        if *cell.get_value() != DataRef::Empty {
            return Ok(true);
        }
    }
    Ok(false)
}

fn read_formulas(workbook: &mut Xlsx<impl Read + Seek>, name: &str) -> Result<Formulas, Fault> {
    use XlsxFormulaMetadata::{Normal, Shared};

    let mut formulas = Formulas::default();
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(damaged)? {
        let formula = match &cell.formula {
            None => continue,
            Some(Normal { formula } | Shared { formula, .. }) => formula.as_str(),
            Some(_) => "",
        };
        let result = (cell.value != DataRef::Empty).then(|| Cell::of(cell.value.into()));
        formulas.add(cell.pos, formula, result.as_ref());
    }
    Ok(formulas)
}
