//! Writes a list as an XLSX workbook, with one further sheet for each field of lines.
//!
//! Invariants:
//! - No cell is a formula, and a value that a spreadsheet cannot hold exactly is written as text.
//!   Tested by `a_workbook_keeps_text_as_text_and_never_rounds_a_number`.

use consortium_rulebook::{Field, Form, Kind, Rulebook, Space};
use jiff::civil;
use rust_xlsxwriter::{ExcelDateTime, Format, Workbook, Worksheet, XlsxError};
use serde_json::value::RawValue;

use super::edit::{Mark, STAMP_HEADING, Stamp, field_with_heading};
use crate::Zone;
use crate::cells::truncate;
use crate::json::{self, Object};
use crate::notation::{Notation, heading_of};
use crate::number::{DIGITS_MAX, written_out};

/// It marks the workbook as an export even if somebody deletes the stamps.
pub(super) const KEY_HEADING: &str = "Key (exported)";
/// The texts for values that the desk lacks, which must not look like no value.
pub const PLACEHOLDERS: [&str; 4] = ["(erased)", "(private)", "(in breach)", "(not available)"];
/// These two limits bound the memory of a workbook, which is built as a whole.
const CELLS_MAX: usize = 1_000_000;
const TEXT_BYTES_MAX: usize = 64 << 20;
/// Ends the names of the sheets that an import does not read.
pub(crate) const READ_ONLY: &str = " (read-only)";
/// Excel allows 31 characters, of which we need some for the sheet's number.
const SHEET_NAME_BYTES_MAX: usize = 27;
/// Spreadsheets disagree about the days before this one.
const FIRST_DAY: civil::Date = civil::date(1900, 3, 1);
/// The width of a column in characters. A time or a number that does not fit is shown as `###`.
const COLUMN_WIDTH: u8 = 21;

/// Why a workbook cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum WorkbookError {
    /// It would exceed the limits on its size.
    #[error(
        "a workbook can have at most {CELLS_MAX} cells and 64 MiB of text, so filter the list or \
         choose fewer columns"
    )]
    TooLarge,
    /// The library has failed.
    #[error(transparent)]
    Library(#[from] XlsxError),
}

/// A column after the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListColumn<'a> {
    /// A field of the space, or one of its totals.
    Field(&'a Field),
    /// The time of the last change.
    Changed,
    /// The whole value of a record without fields.
    Value,
    /// A description of a problem with the record.
    Warning,
}

/// A value as JSON, which is `null` if there is none, or else one of the [`PLACEHOLDERS`].
pub type ListCell = Result<String, &'static str>;

/// Collects the rows of a list in a workbook.
pub struct ListWriter<'a> {
    space: &'a Space,
    columns: Vec<(ListColumn<'a>, String)>,
    notation: Notation,
    size: Size,
    records: Sheet,
    lines: Vec<(&'a Field, Sheet)>,
}

/// What all sheets have together.
#[derive(Default)]
struct Size {
    cells: usize,
    text_bytes: usize,
}

struct Sheet {
    title: String,
    grid: Worksheet,
    row: u32,
}

struct Cell {
    /// The text with which an import reads the cell.
    text: String,
    /// The number that a spreadsheet stores in place of that text, and its display format.
    number: Option<(f64, String)>,
}

pub(super) fn is_editable(field: &Field) -> bool {
    !matches!(field.kind, Kind::Document | Kind::Lines(_))
}

impl<'a> ListWriter<'a> {
    /// The most rows that a workbook could have.
    pub const ROWS_MAX: usize = CELLS_MAX;

    /// Starts a workbook whose times are those of `zone`.
    ///
    /// # Errors
    ///
    /// Fails if there are too many columns.
    pub fn new(
        rulebook: Option<&Rulebook>,
        space: &'a Space,
        columns: &[ListColumn<'a>],
        zone: &Zone,
    ) -> Result<Self, WorkbookError> {
        let with_zone = |heading: String, kind: &Kind| {
            if *kind == Kind::Time {
                return format!("{heading} ({zone})");
            }
            heading
        };
        let heading_for = |column: ListColumn<'_>| {
            let heading = match column {
                ListColumn::Field(field) => return with_zone(heading_of(field), &field.kind),
                ListColumn::Changed => with_zone("Changed".into(), &Kind::Time),
                ListColumn::Value => "Value".into(),
                ListColumn::Warning => "Warning".into(),
            };

            // An import must not take this column for a field with the same label.
            match field_with_heading(&space.fields, &heading) {
                (Some(_), _) => format!("[{heading}]"),
                (None, _) => heading,
            }
        };
        let columns = Vec::from_iter(columns.iter().map(|column| (*column, heading_for(*column))));

        let headings = columns.iter().map(|(_, heading)| heading.clone());
        let mut records = Sheet::new(space.title(), headings.chain([STAMP_HEADING.into()]))?;
        records.grid.set_column_hidden(columns.len() as u16 + 1)?;

        // As in the list, a key that is just one field takes that field's column.
        if let Some((ListColumn::Field(first), _)) = columns.first()
            && !matches!(first.kind, Kind::Reference { .. })
            && let Some(key) = &space.key
            && key.to_string() == format!("{{{}}}", first.name)
        {
            records.grid.set_column_hidden(0)?.set_freeze_panes(1, 2)?;
        }

        let mut lines = Vec::new();
        for (column, _) in &columns {
            if let ListColumn::Field(field) = *column
                && let Kind::Lines(inner) = &field.kind
            {
                let headings = inner
                    .iter()
                    .map(|own| with_zone(heading_of(own), &own.kind));
                lines.push((field, Sheet::new(field.title(), headings)?));
            }
        }

        Ok(Self {
            space,
            columns,
            notation: Notation::new(None, zone.clone(), rulebook),
            size: Size::default(),
            records,
            lines,
        })
    }

    /// Adds a row. Its `key` has no prefix, and its version was written at `height`.
    ///
    /// # Errors
    ///
    /// Fails if the workbook gets too large.
    pub fn push(
        &mut self,
        key: &str,
        height: Option<u64>,
        cell_in: impl Fn(ListColumn<'a>) -> ListCell,
    ) -> Result<(), WorkbookError> {
        let notation = &self.notation;
        let mut stamp = Stamp::default();
        stamp.add(&Mark::Key(
            &[&self.space.prefix[..], key.as_bytes()].concat(),
        ));
        if let Some(height) = height {
            stamp.add(&Mark::Height(height));
        }

        let mut row = Vec::new();
        for (column, heading) in &self.columns {
            let cell = match (&cell_in(*column), *column) {
                (Err(placeholder), _) => Cell::text(placeholder),
                (Ok(json), ListColumn::Field(field)) => {
                    stamp.add(&Mark::Value(&field.name, json));
                    Cell::of(field, json, notation)
                }
                (Ok(json), ListColumn::Changed) => Cell::time(&text_of(json), notation),
                (Ok(json), ListColumn::Value | ListColumn::Warning) => Cell::text(&text_of(json)),
            };
            stamp.add(&Mark::Cell(heading, &cell.text));
            row.push(cell);

            let is_stored = match column {
                ListColumn::Field(field) => self.space.field(&field.name).is_some(),
                ListColumn::Value => true,
                ListColumn::Changed | ListColumn::Warning => false,
            };
            if !is_stored {
                stamp.add(&Mark::Aside(heading));
            }
        }
        row.push(Cell::text(&stamp.0));
        self.records.push(key, row, &mut self.size)?;

        for (field, sheet) in &mut self.lines {
            let json = cell_in(ListColumn::Field(field));
            if let Err(placeholder) = json {
                sheet.push(key, [Cell::text(placeholder)], &mut self.size)?;
            }

            let lines =
                serde_json::from_str::<Vec<Object<'_>>>(json.as_deref().unwrap_or_default());
            for line in lines.unwrap_or_default() {
                let row = field.columns().iter().map(|column| {
                    let json = line.get(&column.name).map_or("null", |value| value.get());
                    Cell::of(column, json, notation)
                });
                sheet.push(key, row, &mut self.size)?;
            }
        }
        Ok(())
    }

    /// Returns the file. If the list has `gaps`, the first sheet names them.
    ///
    /// # Errors
    ///
    /// Fails if the workbook gets too large.
    pub fn finish(mut self, gaps: &[&str]) -> Result<Vec<u8>, WorkbookError> {
        let mut sheets = vec![self.records];
        sheets.extend(self.lines.into_iter().map(|(_, sheet)| sheet));
        if !gaps.is_empty() {
            let mut sheet = Sheet::new("Incomplete".into(), [])?;
            let warning = "This workbook is incomplete, so its sums can be wrong";
            sheet.grid.write_string(0, 0, warning)?;
            for gap in gaps {
                sheet.push(gap, [], &mut self.size)?;
            }
            sheets.insert(0, sheet);
        }

        let mut workbook = Workbook::new();
        let records_index = usize::from(!gaps.is_empty());
        for (index, mut sheet) in sheets.into_iter().enumerate() {
            let mut end = "";
            if index != records_index {
                end = READ_ONLY;
                sheet.grid.protect();
            }

            // Excel forbids many signs in a name, equal names, and the name "History".
            let words = sheet.title.replace(|c: char| !c.is_alphanumeric(), " ");
            let words = &words[..words.floor_char_boundary(SHEET_NAME_BYTES_MAX - end.len())];
            sheet.grid.set_name(format!("{} {words}{end}", index + 1))?;
            workbook.push_worksheet(sheet.grid);
        }
        Ok(workbook.save_to_buffer()?)
    }
}

impl Sheet {
    fn new(title: String, headings: impl IntoIterator<Item = String>) -> Result<Self, XlsxError> {
        let mut grid = Worksheet::new();
        grid.set_freeze_panes(1, 1)?;

        let bold = Format::new().set_bold();
        for (heading, column) in [KEY_HEADING.into()].into_iter().chain(headings).zip(0..) {
            grid.set_column_width(column, COLUMN_WIDTH)?;
            grid.write_string_with_format(0, column, heading, &bold)?;
        }
        Ok(Self {
            title,
            grid,
            row: 0,
        })
    }

    fn push(
        &mut self,
        key: &str,
        cells: impl IntoIterator<Item = Cell>,
        size: &mut Size,
    ) -> Result<(), WorkbookError> {
        let Self { grid, row, .. } = self;
        *row += 1;
        for (cell, column) in [Cell::text(key)].into_iter().chain(cells).zip(0..) {
            size.cells += 1;
            if let Some((number, pattern)) = cell.number {
                let format = Format::new().set_num_format(pattern);
                grid.write_number_with_format(*row, column, number, &format)?;
            } else {
                // This format keeps the cell text even after somebody has edited it.
                let format = Format::new().set_num_format("@");
                size.text_bytes += cell.text.len();
                grid.write_string_with_format(*row, column, cell.text, &format)?;
            }
        }

        if size.cells > CELLS_MAX || size.text_bytes > TEXT_BYTES_MAX {
            return Err(WorkbookError::TooLarge);
        }
        Ok(())
    }
}

impl Cell {
    fn of(field: &Field, json: &str, notation: &Notation) -> Self {
        let text = text_of(json);
        let typed = match Form::of(&field.kind) {
            Form::Integer => Self::number(json, 0, "0"),
            Form::Decimal(places) => Self::number(json, places.unwrap_or(0), "#,##0"),
            Form::Date => text
                .parse()
                .ok()
                .and_then(|day| Self::date(day, "yyyy-mm-dd")),
            Form::Time => Some(Self::time(&text, notation)),
            Form::Lines(_) => {
                let lines = serde_json::from_str::<Vec<&RawValue>>(json).ok();
                lines.and_then(|lines| Self::number(&lines.len().to_string(), 0, "0"))
            }
            Form::Document => name_of(json).map(|name| Self::text(&name)),
            Form::Text | Form::Choice(_) | Form::Boolean => None,
        };
        typed.unwrap_or_else(|| Self::text(notation.label(field, &text)))
    }

    /// Shows a number with all its decimals, and `whole` as the pattern of the other digits.
    fn number(json: &str, places: u8, whole: &str) -> Option<Self> {
        let digits = written_out(json, places)?;
        let (start, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
        if start.trim_start_matches('-').len() + fraction.trim_end_matches('0').len() > DIGITS_MAX {
            return None;
        }

        // Adding zero removes the sign of a negative zero.
        let number = digits.parse::<f64>().ok()? + 0.0;
        let point = if fraction.is_empty() { "" } else { "." };
        let zeros = "0".repeat(fraction.len().min(DIGITS_MAX));
        Some(Self {
            text: number.to_string(),
            number: Some((number, [whole, point, &zeros].concat())),
        })
    }

    fn time(stored: &str, notation: &Notation) -> Self {
        let time = notation.on_clock(stored);
        let typed = time.and_then(|time| Self::date(time, "yyyy-mm-dd hh:mm:ss"));
        typed.unwrap_or_else(|| Self::text(stored))
    }

    /// Shows a time to the second, if a spreadsheet can hold it.
    fn date(time: civil::DateTime, pattern: &str) -> Option<Self> {
        if time.date() < FIRST_DAY {
            return None;
        }

        let day = ExcelDateTime::from_ymd(time.year() as u16, time.month() as u8, time.day() as u8);
        let serial = day
            .ok()?
            .and_hms(time.hour() as u16, time.minute() as u8, time.second());
        Some(Self {
            text: time.strftime("%FT%T").to_string(),
            number: Some((serial.ok()?.to_excel(), pattern.into())),
        })
    }

    fn text(text: &str) -> Self {
        // One partner's long text must not prevent the export.
        let mut text = text.to_owned();
        truncate(&mut text);
        Self { text, number: None }
    }
}

/// Returns the content of a string, nothing for `null`, and any other JSON as it is.
fn text_of(json: &str) -> String {
    match serde_json::from_str::<Option<String>>(json) {
        Ok(text) => text.unwrap_or_default(),
        Err(_) => json.into(),
    }
}

fn name_of(document: &str) -> Option<String> {
    Some(text_of(json::object(document).ok()?.get("name")?.get()))
}
