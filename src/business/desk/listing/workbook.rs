//! Exports a list as an XLSX workbook, with one further sheet for each field of lines.
//!
//! Invariants:
//! - No cell is a formula, and a value that a spreadsheet cannot hold exactly is written as text.
//!   Tested by `a_workbook_keeps_text_as_text_and_never_rounds_a_number`.

use std::sync::Arc;

use consortium_rulebook::{Field, Form, Kind};
use rust_xlsxwriter::{ExcelDateTime, Format, Workbook, Worksheet, XlsxError};

use super::column::{Column, DAY_US, day_of, text_of_value, time_of};
use super::{Selection, Source, gaps, select};
use crate::access::caller::Caller;
use crate::access::view::{View, Visible};
use crate::api::{Gap, Lack, RecordState};
use crate::decimal::Decimal;
use crate::desk::Desk;
use crate::json::Json;
use crate::mirror::current::Current;
use crate::mirror::row::Row;
use crate::problem::{Code, Problem};
use crate::spaces::{Book, text_of};
use crate::totals::Lacks;

/// These two limits bound the memory of an export, which is built as a whole.
const CELLS_MAX: usize = 1_000_000;
const TEXT_BYTES_MAX: usize = 64 << 20;
/// Excel allows 32,767 UTF-16 units in a cell, and a text never has more of them than bytes.
const CELL_BYTES_MAX: usize = 32_700;
/// Excel allows 31 characters, of which we need some for the sheet's number.
const SHEET_NAME_BYTES_MAX: usize = 27;
/// Spreadsheets round a number with more digits.
const DIGITS_MAX: usize = 15;
/// Spreadsheets disagree about the days before 1 March 1900, which is this many days from 1970.
const FIRST_DAY: i128 = -25_508;
/// The width of a column in characters. A time or a number that does not fit is shown as `###`.
const COLUMN_WIDTH: u8 = 21;

/// Fills the sheets of a workbook cell by cell.
struct Writer<'a> {
    book: &'a Book,
    workbook: Workbook,
    sheet: Worksheet,
    row: u32,
    column: u16,
    cells_count: usize,
    text_bytes: usize,
}

impl Desk {
    /// Returns all rows of `selection` with the fields in `columns`, or with all if it is empty.
    pub(crate) fn workbook(
        &self,
        caller: &Caller,
        current: Current,
        space: &str,
        selection: Selection,
        columns: &[String],
    ) -> Result<Vec<u8>, Problem> {
        let source = self.current_source(current, space)?;
        let refuse = |gaps: &[Gap]| gaps::refuse(gaps, "partial-workbook");
        export(source, caller, space, selection, columns, refuse)
    }

    /// Like [`Desk::workbook`], but the first sheet says what the others lack.
    pub(crate) fn partial_workbook(
        &self,
        caller: &Caller,
        current: Result<Current, Problem>,
        space: &str,
        selection: Selection,
        columns: &[String],
    ) -> Result<Vec<u8>, Problem> {
        let source = self.any_source(current, space);
        export(source, caller, space, selection, columns, |_| Ok(()))
    }
}

fn export(
    source: Source<'_>,
    caller: &Caller,
    space: &str,
    mut selection: Selection,
    columns: &[String],
    admit: impl Fn(&[Gap]) -> Result<(), Problem>,
) -> Result<Vec<u8>, Problem> {
    let book = Arc::clone(&source.copy.book);
    let view = &selection.view(caller, &book, space)?;
    let fields = fields_named(columns, view)?;

    // With its headings, a list of this length already has too many cells.
    selection.limit = CELLS_MAX;
    let mut listed = select(source, view, &selection)?;

    let mut lacks = Lacks::new();
    for row in &listed.rows {
        let of_fields = fields.iter().filter_map(|field| row.lack_of(&field.name));
        for lack in of_fields.chain(row.lack()) {
            lacks.entry(lack).or_insert_with(|| Some(row.key.clone()));
        }
    }
    listed.gaps.extend(gaps::of_rows(&lacks, view.space()));

    admit(&listed.gaps)?;
    write(&book, view, &fields, &listed.rows, &listed.gaps)
}

fn fields_named<'b>(columns: &[String], view: &View<'b>) -> Result<Vec<&'b Field>, Problem> {
    if columns.is_empty() {
        return Ok(view.fields().collect());
    }

    let mut fields = Vec::new();
    for name in columns {
        if let Column::Field(field) = Column::named(name, view)?
            && !fields.contains(&field)
        {
            fields.push(field);
        }
    }
    Ok(fields)
}

pub(super) fn write(
    book: &Book,
    view: &View<'_>,
    fields: &[&Field],
    rows: &[Arc<Row>],
    gaps: &[Gap],
) -> Result<Vec<u8>, Problem> {
    let rows = Vec::from_iter(rows.iter().map(|row| view.of(row)));
    let mut writer = Writer {
        book,
        workbook: Workbook::new(),
        sheet: Worksheet::new(),
        row: 0,
        column: 0,
        cells_count: 0,
        text_bytes: 0,
    };
    if !gaps.is_empty() {
        writer.write_heading("This workbook is incomplete, so its sums can be wrong")?;
        for gap in gaps {
            writer.begin_row(&gap.message)?;
        }
        writer.end_sheet("Incomplete")?;
    }

    writer.write_records(&rows, fields)?;
    writer.end_sheet(&view.space().title())?;

    for field in fields {
        if let Kind::Lines(inner) = &field.kind {
            writer.write_lines(&rows, field, inner)?;
            writer.end_sheet(&field.title())?;
        }
    }

    Ok(writer.workbook.save_to_buffer()?)
}

impl Writer<'_> {
    fn write_records(&mut self, rows: &[Visible<'_>], fields: &[&Field]) -> Result<(), Problem> {
        let mut fields = fields.to_vec();
        fields.retain(|field| !matches!(field.kind, Kind::Lines(_)));
        let has_texts = rows.iter().any(|row| row.text().is_some());

        self.write_heading("Key")?;
        for field in &fields {
            self.write_heading(&heading_of(field))?;
        }
        if has_texts {
            self.write_heading("Value")?;
        }
        if rows.iter().any(|row| warning_about(*row).is_some()) {
            self.write_heading("Warning")?;
        }

        for &row in rows {
            self.begin_row(&text_of(row.key()))?;
            for field in &fields {
                match placeholder_for(row, field) {
                    Some(placeholder) => self.write_text(placeholder)?,
                    None => self.write_value(field, row.field(&field.name))?,
                }
            }
            if has_texts {
                self.write_text(&row.text().map(|text| text_of(text)).unwrap_or_default())?;
            }
            if let Some(warning) = warning_about(row) {
                self.write_text(warning)?;
            }
        }
        Ok(())
    }

    fn write_lines(
        &mut self,
        rows: &[Visible<'_>],
        field: &Field,
        inner: &[Field],
    ) -> Result<(), Problem> {
        self.write_heading("Key")?;
        for column in inner {
            self.write_heading(&heading_of(column))?;
        }

        for &row in rows {
            let key = text_of(row.key());
            if let Some(placeholder) = placeholder_for(row, field) {
                self.begin_row(&key)?;
                self.write_text(placeholder)?;
            } else if let Some(Json::Array(lines)) = row.field(&field.name) {
                for line in lines {
                    self.begin_row(&key)?;
                    for column in inner {
                        self.write_value(column, line.get(&column.name))?;
                    }
                }
            }
        }
        Ok(())
    }

    fn write_value(&mut self, field: &Field, value: Option<&Json>) -> Result<(), Problem> {
        let text = value
            .and_then(|value| text_of_value(field, value))
            .unwrap_or_default();
        if let Some((number, pattern)) = as_number(field, &text) {
            let format = Format::new().set_num_format(pattern);
            self.sheet
                .write_number_with_format(self.row, self.column, number, &format)?;
            return self.end_cell();
        }

        match &self.book.rulebook {
            Some(rulebook) => self.write_text(rulebook.label_of(field, &text)),
            None => self.write_text(&text),
        }
    }

    fn write_text(&mut self, text: &str) -> Result<(), Problem> {
        // One partner's long text must not prevent the export.
        let mut cell = text[..text.floor_char_boundary(CELL_BYTES_MAX)].to_owned();
        if cell.len() < text.len() {
            cell.push_str("… (cut off)");
        }

        // This format keeps the cell text even after somebody has edited it.
        let format = Format::new().set_num_format("@");
        self.text_bytes += cell.len();
        self.sheet
            .write_string_with_format(self.row, self.column, cell, &format)?;
        self.end_cell()
    }

    fn write_heading(&mut self, text: &str) -> Result<(), Problem> {
        let format = Format::new().set_bold();
        self.sheet.set_column_width(self.column, COLUMN_WIDTH)?;
        self.sheet
            .write_string_with_format(0, self.column, text, &format)?;
        self.end_cell()
    }

    fn begin_row(&mut self, key: &str) -> Result<(), Problem> {
        self.row += 1;
        self.column = 0;
        self.write_text(key)
    }

    fn end_cell(&mut self) -> Result<(), Problem> {
        self.column += 1;
        self.cells_count += 1;
        if self.cells_count > CELLS_MAX || self.text_bytes > TEXT_BYTES_MAX {
            return Err(Code::TooLarge.because(format!(
                "a workbook can have at most {CELLS_MAX} cells and {} MiB of text, so filter the \
                 list or choose fewer columns",
                TEXT_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }

    fn end_sheet(&mut self, title: &str) -> Result<(), Problem> {
        // Excel forbids many signs in a name, equal names, and the name "History".
        let words = title.replace(|letter: char| !letter.is_alphanumeric(), " ");
        let words = &words[..words.floor_char_boundary(SHEET_NAME_BYTES_MAX)];
        let number = self.workbook.worksheets().len() + 1;
        self.sheet.set_name(format!("{number} {words}"))?;

        self.sheet.set_freeze_panes(1, 1)?;
        self.workbook
            .push_worksheet(std::mem::take(&mut self.sheet));
        self.row = 0;
        self.column = 0;
        Ok(())
    }
}

fn heading_of(field: &Field) -> String {
    match &field.unit {
        Some(unit) => format!("{} ({unit})", field.title()),
        None if field.kind == Kind::Time => format!("{} (UTC)", field.title()),
        None => field.title(),
    }
}

/// Returns the text for a value that the desk lacks, which must not look like no value.
fn placeholder_for(row: Visible<'_>, field: &Field) -> Option<&'static str> {
    Some(match row.lack_of(field)? {
        Lack::Erased => "(erased)",
        Lack::Private => "(private)",
        Lack::Breach => "(in breach)",
        Lack::NotCurrent | Lack::Closed | Lack::Memory | Lack::Unavailable | Lack::NotANumber => {
            "(not available)"
        }
    })
}

fn warning_about(row: Visible<'_>) -> Option<&str> {
    match row.state() {
        _ if let Some(breach) = row.breach() => Some(breach),
        RecordState::Present => None,
        RecordState::Forgotten => Some("the record has been erased"),
        RecordState::Absent
        | RecordState::Unreadable
        | RecordState::Closed
        | RecordState::Withheld => Some("the record cannot be read"),
    }
}

/// Returns a number, date or time as a spreadsheet stores it, with the pattern that shows it.
fn as_number(field: &Field, text: &str) -> Option<(f64, String)> {
    let exact = || {
        let digits = Decimal::parse(text)?.to_string();
        if digits.bytes().filter(u8::is_ascii_digit).count() > DIGITS_MAX {
            return None;
        }
        digits.parse().ok()
    };
    let serial = |time_us: i128| {
        if time_us < FIRST_DAY * DAY_US || time_us % 1_000_000 != 0 {
            return None;
        }
        let time_s = i64::try_from(time_us / 1_000_000).ok()?;
        Some(ExcelDateTime::from_timestamp(time_s).ok()?.to_excel())
    };

    match Form::of(&field.kind) {
        Form::Integer | Form::Decimal(Some(0)) => Some((exact()?, "0".into())),
        Form::Decimal(Some(places)) => {
            Some((exact()?, format!("#,##0.{}", "0".repeat(places.into()))))
        }
        Form::Decimal(None) => Some((exact()?, "General".into())),
        Form::Date => Some((serial(day_of(text)? * DAY_US)?, "yyyy-mm-dd".into())),
        Form::Time => Some((serial(time_of(text)?)?, "yyyy-mm-dd hh:mm:ss".into())),
        Form::Text | Form::Choice(_) | Form::Boolean | Form::Document | Form::Lines(_) => None,
    }
}

impl From<XlsxError> for Problem {
    fn from(error: XlsxError) -> Self {
        Self::internal(error)
    }
}
