//! Prints the pages of a query as they arrive, as one table, JSON document or CSV file.
//!
//! Only the current page is in memory, however long the listing is. If a later page fails, the
//! output so far stays, a JSON document is left unclosed, and the command exits with an error.
//!
//! A record in breach is printed without its value, in every format.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::{Chance, WithChance, time};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::output::{Columns, Output};
use consortium_cli::shell::terminal;
use consortium_client::Page;
use consortium_client::entries::StoredForm;
use consortium_records::{Answer, Closing, Entry, Query, Version};
use consortium_rulebook::Rulebook;
use consortium_sheets::{Fields, HEADINGS, Locale, RECORD_HEADINGS};
use serde_json::{Map, Value};

use crate::shared::page_tables::{self, remembered, stored};
use crate::shared::private_fields::{Remarks, answer_json};
use crate::shared::reads::gaps::{Gap, Gaps};
use crate::shared::reads::source::ReadSource;
use crate::shared::spreadsheet::Sheet;

/// The remarks on the records of one page, by their keys and version numbers.
pub(crate) type PageRemarks = BTreeMap<(Bytes, u64), Remarks>;

/// The `state` of a record in breach.
const BREACH: &str = "breach";

/// The output of one query.
pub(crate) struct Listing {
    output: Output,
    form: Form,
    /// The fields of the JSON document that follow its items.
    fields: Map<String, Value>,
    /// Whether a CSV file has columns for the remarks on private fields.
    has_remark_columns: bool,
    /// The rulebook against which a CSV file's confidential and forgettable records are checked,
    /// and which can limit the writers in a table of spaces.
    rulebook: Option<Arc<Rulebook>>,
    pub(crate) gaps: Gaps,
}

enum Form {
    Table(Columns),
    /// The number of items printed so far, or `None` if their list has not been opened.
    Json(Option<usize>),
    Csv(Box<Sheet>),
}

impl Listing {
    /// Starts the listing whose first page is `first`, without printing that page yet.
    pub(crate) fn new(output: Output, locale: Locale, first: &Page, source: &ReadSource) -> Self {
        let mut listing = Self::at(
            output,
            locale,
            first.height.0,
            first.time_us,
            first.sequence,
        );
        listing.add_field("certified", source.genesis().is_some().into());
        listing
    }

    /// Starts a listing of the given state, which is marked as not certified.
    pub(crate) fn at(
        output: Output,
        locale: Locale,
        height: u64,
        time_us: u64,
        sequence: u64,
    ) -> Self {
        let mut fields = Map::new();
        fields.insert("height".into(), height.into());
        fields.insert("time".into(), time::write(time_us).into());
        fields.insert("sequence".into(), sequence.into());
        fields.insert("certified".into(), false.into());

        let form = if output.is_json() {
            Form::Json(None)
        } else if output.is_csv() {
            Form::Csv(Box::new(Sheet::new(output, locale, &HEADINGS)))
        } else {
            Form::Table(Columns::default())
        };

        Self {
            output,
            form,
            fields,
            has_remark_columns: false,
            rulebook: None,
            gaps: Gaps::default(),
        }
    }

    /// Adds the columns `hidden_fields` and `breach`, if the listing is CSV.
    pub(crate) fn add_remark_columns(&mut self, rulebook: Option<Arc<Rulebook>>) {
        if let Form::Csv(sheet) = &mut self.form {
            sheet.set_headings(&RECORD_HEADINGS);
            self.has_remark_columns = true;
            self.rulebook = rulebook;
        }
    }

    pub(crate) fn set_rulebook(&mut self, rulebook: Option<Arc<Rulebook>>) {
        self.rulebook = rulebook;
    }

    /// Gives each of `fields` a column, if the listing is CSV.
    pub(crate) fn spread(&mut self, fields: Fields) {
        if let Form::Csv(sheet) = &mut self.form {
            sheet.spread(fields);
        }
    }

    /// Prints the items of the `answer` to `query`, each with its `remarks`.
    pub(crate) fn add(
        &mut self,
        query: &Query,
        answer: &Answer,
        remarks: &PageRemarks,
    ) -> Result<(), Failure> {
        match &mut self.form {
            Form::Csv(sheet) => {
                let rows = answer.entries.iter().map(|entry| {
                    let cells = remarks_on(Some(entry), remarks).map(Remarks::cells);
                    let [hidden, breach] = cells.unwrap_or_default();
                    let breach = mismatch_of(entry, self.rulebook.as_deref()).unwrap_or(breach);

                    let mut row = csv_row(entry);
                    if let [.., state, value] = &mut row[..]
                        && !breach.is_empty()
                    {
                        self.gaps.add(&entry.key, Gap::Breach);
                        *state = BREACH.into();
                        value.clear();
                    }
                    if self.has_remark_columns {
                        let before_value = row.len() - 1..row.len() - 1;
                        row.splice(before_value, [hidden, breach].map(String::into_bytes));
                    }
                    row
                });
                sheet.write(rows)?;

                if sheet.has_truncated() {
                    let entries = answer.entries.iter();
                    let longest = entries.max_by_key(|entry| stored(entry).map(Bytes::len));
                    if let Some(entry) = longest {
                        self.gaps.add(&entry.key, Gap::Truncated);
                    }
                }
                Ok(())
            }
            Form::Table(columns) => {
                let text = match page_tables::rows(query, answer) {
                    Some((headings, mut rows)) => {
                        remark_rows(&mut rows, answer, remarks);
                        columns.format(headings, &rows)
                    }
                    None if matches!(query, Query::Spaces(_)) && self.rulebook.is_some() => {
                        page_tables::spaces(&answer.spaces, self.rulebook.as_deref())
                    }
                    None => page_tables::page(query, answer),
                };
                if text.is_empty() {
                    return Ok(());
                }
                self.output.lines(&text)
            }
            Form::Json(printed) => {
                let mut fields = answer_json(answer, query);
                let name = fields
                    .iter()
                    .find(|(_, value)| value.is_array())
                    .map(|(name, _)| name.clone());

                let mut text = String::new();
                if let Some((name, Value::Array(mut items))) =
                    name.and_then(|name| fields.remove_entry(&name))
                {
                    remark_items(&mut items, answer, remarks);
                    if printed.is_none() {
                        text = format!("{{\n  {}: [", Value::from(name));
                    }
                    let count = printed.get_or_insert(0);
                    for item in items {
                        text += if *count == 0 { "\n    " } else { ",\n    " };
                        text += &format!("{item:#}").replace('\n', "\n    ");
                        *count += 1;
                    }
                }

                self.fields.remove("next_encoding");
                self.fields.append(&mut fields);
                self.output.bytes(terminal::block(&text).as_bytes())
            }
        }
    }

    /// Records the closed prefixes that the listing has left out. A CSV file gets a row for each.
    pub(crate) fn add_closed(&mut self, closings: &[Closing]) -> Result<(), Failure> {
        for closing in closings {
            self.gaps.add(&closing.prefix, Gap::Closed);
            if let Form::Csv(sheet) = &mut self.form {
                let mut row = vec![Vec::new(); HEADINGS.len()];
                row[0] = closing.prefix.to_vec();
                row[HEADINGS.len() - 2] = "closed".into();
                if self.has_remark_columns {
                    row.resize(RECORD_HEADINGS.len(), Vec::new());
                }
                sheet.write([row])?;
            }
        }

        if !closings.is_empty() {
            self.add_field("closed", closings.iter().map(Closing::to_json).collect());
        }
        Ok(())
    }

    /// Adds a field to the JSON document.
    pub(crate) fn add_field(&mut self, name: &str, value: Value) {
        self.fields.insert(name.into(), value);
    }

    /// Ends the listing. `chance` is the error probability of finality, if it is probabilistic.
    pub(crate) fn finish(mut self, chance: Option<Chance>) -> Result<(), Failure> {
        if !self.gaps.is_empty() {
            self.add_field("partial", true.into());
        }

        let document = WithChance::new(Value::from(self.fields), chance);
        match (self.form, chance) {
            (Form::Json(None), _) => self.output.document(&document, |_| String::new()),
            (Form::Json(Some(count)), _) => {
                let fields = serde_json::to_string_pretty(&document);
                let fields = fields.expect("a page should serialize to JSON");
                let gap = if count == 0 { "" } else { "\n  " };
                self.output.lines(&format!("{gap}],{}", &fields[1..]))
            }
            (Form::Table(_), Some(chance)) => self
                .output
                .lines(&format!("finality is {}: {chance}", Chance::FINALITY)),
            (Form::Table(_), None) | (Form::Csv(_), _) => Ok(()),
        }
    }
}

pub(crate) fn remarks_on<'a>(
    entry: Option<&Entry>,
    remarks: &'a PageRemarks,
) -> Option<&'a Remarks> {
    let entry = entry?;
    remarks.get(&(entry.key.clone(), entry.version.as_ref()?.number))
}

pub(crate) fn is_in_breach(remarks: &Remarks) -> bool {
    remarks.failure(&[]).is_some()
}

/// Returns why the value of `entry` does not fit its fields, if the members could not check that.
fn mismatch_of(entry: &Entry, rulebook: Option<&Rulebook>) -> Option<String> {
    let space = rulebook?.space_of(&entry.key)?;
    let value = remembered(entry)?;
    let is_readable = StoredForm::of(&entry.key, value) == StoredForm::Plain;
    if space.is_enforced() || space.fields.is_empty() || !is_readable {
        return None;
    }
    Some(space.check_value(&entry.key, value).err()?.message)
}

/// Adds `remarks` to the `rows` of the table for `answer`, whose last cells are the values.
fn remark_rows(rows: &mut [Vec<String>], answer: &Answer, remarks: &PageRemarks) {
    let add = |cell: &mut String, entry: Option<&Entry>| {
        if let Some(remarks) = remarks_on(entry, remarks) {
            if is_in_breach(remarks) {
                cell.clear();
            }
            remarks.add_to_cell(cell);
        }
    };

    for (row, entry) in rows.iter_mut().zip(&answer.entries) {
        if let [.., value] = &mut row[..] {
            add(value, Some(entry));
        }
    }
    for (row, difference) in rows.iter_mut().zip(&answer.differences) {
        if let [.., before, after] = &mut row[..] {
            add(before, difference.before.as_ref());
            add(after, difference.after.as_ref());
        }
    }
}

/// Adds `remarks` to the `items` of the JSON for `answer`.
fn remark_items(items: &mut [Value], answer: &Answer, remarks: &PageRemarks) {
    let add = |item: &mut Value, entry: Option<&Entry>| {
        if let Some(remarks) = remarks_on(entry, remarks) {
            if is_in_breach(remarks) {
                item["state"] = BREACH.into();
                item["value"] = Value::Null;
            }
            remarks.add_to_json(item);
        }
    };

    for (item, entry) in items.iter_mut().zip(&answer.entries) {
        add(item, Some(entry));
    }
    for (item, difference) in items.iter_mut().zip(&answer.differences) {
        add(&mut item["before"], difference.before.as_ref());
        add(&mut item["after"], difference.after.as_ref());
    }
}

fn csv_row(entry: &Entry) -> Vec<Vec<u8>> {
    let version = entry.version.as_ref();
    let cell = |of: fn(&Version) -> String| version.map(of).unwrap_or_default().into_bytes();
    let is_encrypted = page_tables::is_encrypted(entry);
    let state = if is_encrypted {
        "encrypted"
    } else {
        entry.state()
    };
    let value = if is_encrypted {
        None
    } else {
        remembered(entry)
    };

    vec![
        entry.key.to_vec(),
        cell(|version| version.number.to_string()),
        cell(|version| version.height.to_string()),
        cell(|version| time::write(version.time_us)),
        cell(|version| version.signer.clone().unwrap_or_default()),
        cell(|version| version.client.to_string()),
        state.into(),
        value.map_or_default(|value| value.to_vec()),
    ]
}
