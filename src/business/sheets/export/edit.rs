//! Reads the desk's workbook as the edits that a person has made in it.
//!
//! A workbook cannot hold every value exactly, and it has only some columns. So each row has a
//! stamp in a hidden column, which is a set of short hashes: of its key, of the height of its
//! record's version, of each cell as it was written, and of each value as it was stored. A cell
//! whose hash is in the stamp has not been edited, and leaves its value alone. An edited one
//! replaces its value only if every version since the export has had the value in the stamp, so it
//! never undoes a later change. A set lets people move or delete columns.

use std::collections::BTreeMap;

use consortium_crypto::sha256;
use consortium_rulebook::{Field, Kind};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::workbook::{KEY_HEADING, PLACEHOLDERS, is_editable};
use crate::Zone;
use crate::cells::TRUNCATED;
use crate::column::Column;
use crate::error::{Error, Problem, shown};
use crate::header::Header;
use crate::json::{self, comparable_field};
use crate::layout::ColumnLayout;
use crate::notation::{Notation, find_field};
use crate::options::Options;
use crate::reader::Entry;
use crate::row::{Row, field_name, tidy};

pub(super) const STAMP_HEADING: &str = "Stamp of the export";
/// With 50 columns, fewer than one edit in a million million is overlooked.
const HASH_BYTES: usize = 6;

/// The hashes of the record and the cells with which a row was exported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp(pub(super) String);

/// Something that a stamp can contain.
pub(super) enum Mark<'a> {
    Key(&'a [u8]),
    /// The height of the block that has written the exported version.
    Height(u64),
    /// A heading, and the text with which a cell below it is read.
    Cell(&'a str, &'a str),
    /// The name of a field, and its JSON.
    Value(&'a str, &'a str),
    /// The heading of a column that is not part of the record, such as a total.
    Aside(&'a str),
}

impl Mark<'_> {
    fn hash(&self) -> String {
        let digest = match self {
            Self::Key(key) => sha256(&[b"key ".as_slice(), *key]),
            Self::Height(height) => sha256(&[format!("height {height}").as_bytes()]),
            Self::Cell(heading, text) => {
                // Programs differ in how they save control characters, and midnight is a day.
                let text = text.replace(|c: char| c.is_control() && c != '\n', "");
                let text = tidy(&text);
                let text = text.trim_end_matches("T00:00:00");
                sha256(&[format!("cell {}\0{text}", tidy(heading)).as_bytes()])
            }
            Self::Value(name, json) => sha256(&[
                format!("value {name}\0").as_bytes(),
                &comparable_field(json)[..],
            ]),
            Self::Aside(heading) => sha256(&[format!("aside {}", tidy(heading)).as_bytes()]),
        };
        hex::encode(&digest.0[..HASH_BYTES])
    }
}

impl Stamp {
    pub(super) fn add(&mut self, mark: &Mark<'_>) {
        // The letter keeps a spreadsheet from taking the stamp for a number.
        self.0.push('x');
        self.0.push_str(&mark.hash());
    }

    fn has(&self, mark: &Mark<'_>) -> bool {
        self.0.contains(&mark.hash())
    }
}

/// The cells that a person has edited in one row of the desk's workbook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// The JSON of each of their fields. It is `null` if the cell was cleared.
    values: BTreeMap<String, String>,
    stamp: Stamp,
    /// Whether the row's entry has the values of all its columns, so that it can become a record.
    pub is_whole: bool,
}

impl Edit {
    /// Returns whether no cell of the row was edited.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns whether the row was exported from the version that was written at `height`.
    pub fn is_from(&self, height: u64) -> bool {
        self.stamp.has(&Mark::Height(height))
    }

    /// Returns whether `record` has the exported values in the fields with these `names`.
    pub fn has_exported_values(&self, record: &[u8], names: &[String]) -> bool {
        let fields = json::fields(record);
        names.iter().all(|name| {
            let value = fields.get(name).map_or("null", |value| value.get());
            self.stamp.has(&Mark::Value(name, value))
        })
    }

    /// Returns `record` with the edits, and the names of the fields that they change. Returns
    /// `None` if one of those lacks its exported value. The caller must also check the versions
    /// between the export and `record`, because somebody may have restored that value on purpose.
    pub fn apply(&self, record: &[u8]) -> Option<(Vec<u8>, Vec<String>)> {
        if self.is_empty() {
            return Some((record.to_vec(), Vec::new()));
        }

        let mut fields = json::object(str::from_utf8(record).ok()?).ok()?;
        let mut changed = Vec::new();
        for (name, new) in &self.values {
            let old = fields.get(name).map_or("null", |old| old.get());
            if comparable_field(old) == comparable_field(new) {
                continue;
            }
            if !self.stamp.has(&Mark::Value(name, old)) {
                return None;
            }

            changed.push(name.clone());
            if new == "null" {
                fields.remove(name);
            } else {
                fields.insert(name.clone(), serde_json::from_str::<&RawValue>(new).ok()?);
            }
        }
        Some((serde_json::to_vec(&fields).ok()?, changed))
    }
}

/// The columns of the desk's workbook.
pub(crate) struct EditedList {
    key_index: usize,
    stamp_index: usize,
    /// A column such as a total has no field, so it cannot be edited.
    columns: Vec<Column>,
}

impl EditedList {
    pub(super) fn new(
        header: &Header,
        stamp_index: usize,
        options: &Options,
    ) -> Result<Self, Error> {
        if !options.renamed.is_empty() {
            return Err(Problem::ReshapedExport.into());
        }
        let mut omitted = Vec::new();
        for name in &options.omitted {
            let mut headings = header.cells.iter();
            let index = headings.position(|heading| field_name(heading) == field_name(name));
            omitted.push(index.ok_or_else(|| header.lacks(name))?);
        }
        let key_index = header.cells.iter().position(|cell| cell == KEY_HEADING);
        let key_index = key_index.ok_or_else(|| header.lacks(KEY_HEADING))?;

        let fields = options.fields();
        let rulebook = options.rulebook.as_ref();
        let mut columns: Vec<Column> = Vec::new();
        for (index, heading) in header.cells.iter().enumerate() {
            if index == key_index || index == stamp_index || omitted.contains(&index) {
                continue;
            }

            let (field, zone) = field_with_heading(fields, heading);
            if field.is_some() && columns.iter().any(|other| other.field.as_ref() == field) {
                let name = heading.clone();
                return Err(Problem::RepeatedColumn { name }.at(header.line));
            }
            let notation = Notation::new(options.layout.locale, zone, rulebook);
            let layout = ColumnLayout {
                heading: heading.clone(),
                field: field.map(|field| field.name.clone()),
                ..ColumnLayout::default()
            };
            columns.push(Column::with_notation(index, layout, field, notation));
        }
        Ok(Self {
            key_index,
            stamp_index,
            columns,
        })
    }

    pub(super) fn entry(&self, row: &Row, options: &Options) -> Result<Entry, Error> {
        let stamp = Stamp(row.cell(self.stamp_index).into());
        let name = row.cell(self.key_index);
        let key = [options.prefix.as_bytes(), name.as_bytes()].concat();

        let mut values = BTreeMap::new();
        let mut edited = BTreeMap::new();
        let mut lack = options
            .typed_space()
            .is_none()
            .then_some(Problem::Incomplete);
        for column in &self.columns {
            let heading = &column.layout.heading;
            let is_edited = !stamp.has(&Mark::Cell(heading, row.cell(column.index)));
            match (read(column, row), &column.field) {
                (Ok(json), Some(field)) => {
                    if is_edited {
                        edited.insert(field.name.clone(), json.clone());
                    }
                    values.insert(field.name.clone(), json);
                }
                (Ok(_), None) => {}
                (Err(problem), _) if is_edited => return Err(problem.at(row.line)),
                (Err(_), _) if stamp.has(&Mark::Aside(heading)) => {}
                (Err(problem), _) => lack = Some(problem),
            }
        }

        // A row that was added, or copied and given another key, describes a new record.
        let mut key_fields = options.template().into_iter().flat_map(|key| key.fields());
        let has_new_key_field = key_fields.any(|name| edited.contains_key(name));
        let has_new_key = !stamp.has(&Mark::Key(&key));
        if has_new_key || has_new_key_field {
            if let Some(template) = options.template()
                && !has_new_key_field
                && !name.is_empty()
            {
                let problem = Problem::Mismatch {
                    column: KEY_HEADING.into(),
                    what: format!("the edited key {}", shown(name)),
                    expected: format!("the key follows from the fields in {template}"),
                };
                return Err(problem.at(row.line));
            }

            let value = lack.map_or_else(|| Ok(object_of(&values)), Err);
            let name = Ok(tidy(name).as_bytes().to_vec());
            let mut entry = Entry::of(row.line, name, value, options)?;
            entry.exported_version = Some(0);
            return Ok(entry);
        }

        let is_whole = lack.is_none();
        let value = object_of(if is_whole { &values } else { &edited });
        let mut entry = Entry::new(row.line, key, value);
        entry.edit = Some(Edit {
            values: edited,
            stamp,
            is_whole,
        });
        Ok(entry)
    }
}

/// Returns the JSON for the cell of `column`, which is `null` if that is empty.
fn read(column: &Column, row: &Row) -> Result<String, Problem> {
    let cell = row.cell(column.index);
    if cell.ends_with(TRUNCATED) || PLACEHOLDERS.contains(&cell) {
        return Err(Problem::Incomplete);
    }
    if cell.is_empty() || column.field.as_ref().is_some_and(is_editable) {
        return Ok(column.read(row)?.unwrap_or_else(|| "null".into()));
    }

    let heading = &column.layout.heading;
    if column.field.is_none() {
        let name = heading.clone();
        return Err(Problem::ColumnWithoutField { name });
    }
    Err(Problem::Mismatch {
        column: heading.clone(),
        what: format!("{} in the column {}", shown(cell), shown(heading)),
        expected: "a workbook can neither change nor copy the cells of this column".into(),
    })
}

/// Returns the field of a column, and the zone that the heading of a time names.
pub(super) fn field_with_heading<'a>(
    fields: &'a [Field],
    heading: &str,
) -> (Option<&'a Field>, Option<Zone>) {
    let parts = heading
        .strip_suffix(')')
        .and_then(|start| start.rsplit_once(" ("));
    if let Some((name, zone)) = parts
        && let Some(field) = find_field(fields, name).filter(|field| field.kind == Kind::Time)
    {
        return (Some(field), zone.parse().ok());
    }
    (find_field(fields, heading), None)
}

fn object_of(values: &BTreeMap<String, String>) -> Vec<u8> {
    let mut out = String::new();
    for (name, json) in values.iter().filter(|(_, json)| *json != "null") {
        json::push_field(name, json, &mut out);
    }
    json::finish(out)
}
