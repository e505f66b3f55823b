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

pub(super) const KEY_HEADING: &str = "Key";
/// The texts for values that the desk lacks, which must not look like no value.
pub(super) const PLACEHOLDERS: [&str; 4] =
    ["(erased)", "(private)", "(in breach)", "(not available)"];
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
    /// What is wrong with the record.
    Warning,
}

/// The content of a cell.
#[derive(Clone, Debug)]
pub enum ListCell {
    /// A value as JSON, which is `null` if there is none.
    Json(String),
    /// The value has been erased.
    Erased,
    /// Only other companies can read the value.
    Private,
    /// The value breaks a rule.
    Breach,
    /// The value is missing for another reason.
    Unavailable,
}

/// Collects the rows of a list in a workbook.
pub struct ListWriter<'a> {
    space: &'a Space,
    columns: Vec<(ListColumn<'a>, String)>,
    cells: Cells,
    records: Sheet,
    lines: Vec<(&'a Field, Sheet)>,
}

/// Writes cells, and counts them.
struct Cells {
    notation: Notation,
    count: usize,
    text_bytes: usize,
}

struct Sheet {
    title: String,
    grid: Worksheet,
    row: u32,
    column: u16,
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
        records.grid.set_column_hidden(records.column - 1)?;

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

        let cells = Cells {
            notation: Notation::new(None, zone.clone(), rulebook),
            count: 0,
            text_bytes: 0,
        };
        Ok(Self {
            space,
            columns,
            cells,
            records,
            lines,
        })
    }

    /// Adds a row. Its `key` has no prefix.
    ///
    /// # Errors
    ///
    /// Fails if the workbook gets too large.
    pub fn push(
        &mut self,
        key: &str,
        cell_in: impl Fn(ListColumn<'a>) -> ListCell,
    ) -> Result<(), WorkbookError> {
        let Self { cells, records, .. } = self;
        let mut stamp = Stamp::default();
        stamp.add(&Mark::Key(
            &[&self.space.prefix[..], key.as_bytes()].concat(),
        ));

        cells.begin_row(records, key)?;
        for (column, heading) in &self.columns {
            let cell = cell_in(*column);
            let text = match (cell.json(), *column) {
                (Err(placeholder), _) => cells.text(records, placeholder)?,
                (Ok(json), ListColumn::Field(field)) => {
                    stamp.add(&Mark::Value(&field.name, json));
                    cells.value(records, field, json)?
                }
                (Ok(json), ListColumn::Changed) => cells.time(records, &text_of(json))?,
                (Ok(json), ListColumn::Value | ListColumn::Warning) => {
                    cells.text(records, &text_of(json))?
                }
            };
            stamp.add(&Mark::Cell(heading, &text));

            let is_stored = match column {
                ListColumn::Field(field) => self.space.field(&field.name).is_some(),
                ListColumn::Value => true,
                ListColumn::Changed | ListColumn::Warning => false,
            };
            if !is_stored {
                stamp.add(&Mark::Aside(heading));
            }
        }
        cells.text(records, &stamp.0)?;

        for (field, sheet) in &mut self.lines {
            match cell_in(ListColumn::Field(field)).json() {
                Ok(json) => cells.lines(sheet, key, field, json)?,
                Err(placeholder) => {
                    cells.begin_row(sheet, key)?;
                    cells.text(sheet, placeholder)?;
                }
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
                self.cells.begin_row(&mut sheet, gap)?;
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

impl ListCell {
    /// Returns the value, or else the text in its place.
    fn json(&self) -> Result<&str, &'static str> {
        let [erased, private, breach, unavailable] = PLACEHOLDERS;
        match self {
            Self::Json(json) => Ok(json),
            Self::Erased => Err(erased),
            Self::Private => Err(private),
            Self::Breach => Err(breach),
            Self::Unavailable => Err(unavailable),
        }
    }
}

impl Sheet {
    fn new(title: String, headings: impl IntoIterator<Item = String>) -> Result<Self, XlsxError> {
        let mut grid = Worksheet::new();
        grid.set_freeze_panes(1, 1)?;

        let bold = Format::new().set_bold();
        let mut column = 0;
        for heading in [KEY_HEADING.into()].into_iter().chain(headings) {
            grid.set_column_width(column, COLUMN_WIDTH)?;
            grid.write_string_with_format(0, column, heading, &bold)?;
            column += 1;
        }
        Ok(Self {
            title,
            grid,
            row: 0,
            column,
        })
    }
}

/// Each method that writes one cell returns the text with which an import reads it.
impl Cells {
    fn begin_row(&mut self, sheet: &mut Sheet, key: &str) -> Result<String, WorkbookError> {
        sheet.row += 1;
        sheet.column = 0;
        self.text(sheet, key)
    }

    fn lines(
        &mut self,
        sheet: &mut Sheet,
        key: &str,
        field: &Field,
        json: &str,
    ) -> Result<(), WorkbookError> {
        let lines: Vec<Object<'_>> = serde_json::from_str(json).unwrap_or_default();
        for line in lines {
            self.begin_row(sheet, key)?;
            for column in field.columns() {
                let value = line.get(&column.name).map_or("null", |value| value.get());
                self.value(sheet, column, value)?;
            }
        }
        Ok(())
    }

    fn value(
        &mut self,
        sheet: &mut Sheet,
        field: &Field,
        json: &str,
    ) -> Result<String, WorkbookError> {
        let text = text_of(json);
        match Form::of(&field.kind) {
            Form::Integer => self.number(sheet, json, 0, "0"),
            Form::Decimal(places) => self.number(sheet, json, places.unwrap_or(0), "#,##0"),
            Form::Date if let Ok(day) = text.parse::<civil::Date>() => {
                let midnight = day.to_datetime(civil::Time::midnight());
                self.date(sheet, midnight, "yyyy-mm-dd", &text)
            }
            Form::Time => self.time(sheet, &text),
            Form::Lines(_) if let Ok(lines) = serde_json::from_str::<Vec<&RawValue>>(json) => {
                self.number(sheet, &lines.len().to_string(), 0, "0")
            }
            Form::Document if let Some(name) = name_of(json) => self.text(sheet, &name),
            Form::Text
            | Form::Choice(_)
            | Form::Boolean
            | Form::Date
            | Form::Document
            | Form::Lines(_) => {
                let label = self.notation.label(field, &text).to_owned();
                self.text(sheet, &label)
            }
        }
    }

    /// Writes a number with all its decimals, and `whole` as the pattern of the other digits.
    fn number(
        &mut self,
        sheet: &mut Sheet,
        json: &str,
        places: u8,
        whole: &str,
    ) -> Result<String, WorkbookError> {
        let digits = written_out(json, places).unwrap_or_default();
        let (start, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
        let count = start.trim_start_matches('-').len() + fraction.trim_end_matches('0').len();
        let number = match digits.parse::<f64>() {
            // Adding zero removes the sign of a negative zero.
            Ok(number) if count <= DIGITS_MAX => number + 0.0,
            Ok(_) | Err(_) => return self.text(sheet, &text_of(json)),
        };

        let point = if fraction.is_empty() { "" } else { "." };
        let zeros = "0".repeat(fraction.len().min(DIGITS_MAX));
        let format = Format::new().set_num_format([whole, point, &zeros].concat());
        sheet
            .grid
            .write_number_with_format(sheet.row, sheet.column, number, &format)?;
        self.end_cell(sheet, number.to_string())
    }

    fn time(&mut self, sheet: &mut Sheet, stored: &str) -> Result<String, WorkbookError> {
        match self.notation.on_clock(stored) {
            Some(time) => self.date(sheet, time, "yyyy-mm-dd hh:mm:ss", stored),
            None => self.text(sheet, stored),
        }
    }

    /// Writes a time to the second, or else the `stored` text.
    fn date(
        &mut self,
        sheet: &mut Sheet,
        time: civil::DateTime,
        pattern: &str,
        stored: &str,
    ) -> Result<String, WorkbookError> {
        if time.date() < FIRST_DAY {
            return self.text(sheet, stored);
        }

        let day =
            ExcelDateTime::from_ymd(time.year() as u16, time.month() as u8, time.day() as u8)?;
        let serial = day.and_hms(time.hour() as u16, time.minute() as u8, time.second())?;
        let format = Format::new().set_num_format(pattern);
        sheet
            .grid
            .write_number_with_format(sheet.row, sheet.column, serial.to_excel(), &format)?;
        self.end_cell(sheet, time.strftime("%FT%T").to_string())
    }

    fn text(&mut self, sheet: &mut Sheet, text: &str) -> Result<String, WorkbookError> {
        // One partner's long text must not prevent the export.
        let mut cell = text.to_owned();
        truncate(&mut cell);
        self.text_bytes += cell.len();

        // This format keeps the cell text even after somebody has edited it.
        let format = Format::new().set_num_format("@");
        sheet
            .grid
            .write_string_with_format(sheet.row, sheet.column, &cell, &format)?;
        self.end_cell(sheet, cell)
    }

    fn end_cell(&mut self, sheet: &mut Sheet, text: String) -> Result<String, WorkbookError> {
        sheet.column += 1;
        self.count += 1;
        if self.count > CELLS_MAX || self.text_bytes > TEXT_BYTES_MAX {
            return Err(WorkbookError::TooLarge);
        }
        Ok(text)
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
