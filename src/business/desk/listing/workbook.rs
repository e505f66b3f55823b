//! Exports a list as a workbook.

use std::sync::Arc;

use consortium_blocks::time;
use consortium_sheets::{
    Json, ListCell, ListColumn, ListWriter, PLACEHOLDERS, WorkbookError, Zone,
};
use serde_json::json;

use super::column::Column;
use super::{Selection, gaps, select};
use crate::access::caller::Caller;
use crate::access::view::{View, Visible};
use crate::api::{Gap, Lack, RecordState};
use crate::desk::Desk;
use crate::mirror::current::Current;
use crate::mirror::row::Row;
use crate::problem::{Code, Problem};
use crate::spaces::{ActiveRulebook, text_of};
use crate::sums::Lacks;

impl Desk {
    /// Returns all rows of `selection` with the fields in `columns`, or with all if it is empty.
    /// The first sheet of a partial workbook says what the others lack.
    pub(crate) fn workbook(
        &self,
        caller: &Caller,
        current: Result<Current, Problem>,
        space: &str,
        mut selection: Selection,
        columns: &[String],
        may_be_partial: bool,
    ) -> Result<Vec<u8>, Problem> {
        let source = if may_be_partial {
            self.any_source(current, space)
        } else {
            self.current_source(current?, space)?
        };
        let rulebook = Arc::clone(&source.copy.rulebook);
        let view = &selection.view(caller, &rulebook, space)?;
        let columns = columns_named(columns, view)?;

        selection.limit = ListWriter::ROWS_MAX;
        let mut listed = select(source, view, &selection)?;

        let mut lacks = Lacks::new();
        for row in &listed.rows {
            let of_fields = columns.iter().filter_map(|column| match column {
                ListColumn::Field(field) => row.lack_of(&field.name),
                ListColumn::Changed | ListColumn::Value | ListColumn::Warning => None,
            });
            for lack in of_fields.chain(row.lack()) {
                lacks.entry(lack).or_insert_with(|| Some(row.key.clone()));
            }
        }
        listed.gaps.extend(gaps::of_rows(&lacks, view.space()));

        if !may_be_partial {
            gaps::refuse(&listed.gaps, "partial-workbook")?;
        }
        let zone = &selection.time_zone;
        write(&rulebook, view, columns, zone, &listed.rows, &listed.gaps)
    }
}

pub(super) fn columns_named<'b>(
    names: &[String],
    view: &View<'b>,
) -> Result<Vec<ListColumn<'b>>, Problem> {
    if names.is_empty() {
        return Ok(view.fields().map(ListColumn::Field).collect());
    }

    let mut columns = Vec::new();
    for name in names {
        let column = match Column::named(name, view)? {
            Column::Key => continue,
            Column::Time => ListColumn::Changed,
            Column::Field(field) => ListColumn::Field(field),
        };
        if !columns.contains(&column) {
            columns.push(column);
        }
    }
    Ok(columns)
}

pub(super) fn write<'b>(
    rulebook: &ActiveRulebook,
    view: &View<'b>,
    mut columns: Vec<ListColumn<'b>>,
    zone: &Zone,
    rows: &[Arc<Row>],
    gaps: &[Gap],
) -> Result<Vec<u8>, Problem> {
    let rows = Vec::from_iter(rows.iter().map(|row| view.of(row)));
    if rows.iter().any(|row| row.text().is_some()) {
        let is_field = |column: &ListColumn<'_>| *column != ListColumn::Changed;
        let index = columns.iter().copied().take_while(is_field).count();
        columns.insert(index, ListColumn::Value);
    }
    if rows.iter().any(|row| warning_about(*row).is_some()) {
        columns.push(ListColumn::Warning);
    }

    let mut writer = ListWriter::new(rulebook.parsed.as_ref(), view.space(), &columns, zone)?;
    for row in rows {
        writer.push(&text_of(row.key()), row.height(), |column| {
            cell_in(row, column)
        })?;
    }
    let gaps = Vec::from_iter(gaps.iter().map(|gap| gap.message.as_str()));
    Ok(writer.finish(&gaps)?)
}

fn cell_in(row: Visible<'_>, column: ListColumn<'_>) -> ListCell {
    let text = match column {
        ListColumn::Field(field) => {
            let [erased, private, breach, unavailable] = PLACEHOLDERS;
            return match row.lack_of(field) {
                None => Ok(row.field(&field.name).unwrap_or(&Json::Null).to_string()),
                Some(Lack::Erased) => Err(erased),
                Some(Lack::Private) => Err(private),
                Some(Lack::Breach) => Err(breach),
                Some(_) => Err(unavailable),
            };
        }
        ListColumn::Changed => row.time_us().map(time::write),
        ListColumn::Value => row.text().map(|text| text_of(text)),
        ListColumn::Warning => warning_about(row).map(str::to_owned),
    };
    Ok(json!(text).to_string())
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

impl From<WorkbookError> for Problem {
    fn from(error: WorkbookError) -> Self {
        match error {
            WorkbookError::TooLarge => Code::TooLarge.because(error),
            WorkbookError::Library(error) => Self::internal(error),
        }
    }
}
