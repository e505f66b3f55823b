//! The schema of a shared table.
//!
//! Rows store each value under its column's *field*. A field is normally the name that the column
//! had when it was first shared. It never changes and is never reused, so it identifies the column,
//! and renaming or dropping a column changes no row.
//!
//! Readers of the first format know nothing of fields, tables without a key, or tables that are no
//! longer shared. A schema that uses any of these is stored in a form that those readers reject.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::place::NAME_BYTES_MAX;
use super::types::is_portable;

/// The maximum number of tables that a member shares at one time. The number is limited because one
/// database transaction may have to lock all of a member's tables.
pub const TABLES_MAX: usize = 256;
/// The maximum number of a member's tables, including those that are no longer shared.
pub const TABLES_EVER_MAX: usize = 1024;
/// The maximum length of [`Schema::ended`].
pub const REASON_BYTES_MAX: usize = 200;
/// The maximum length of a field, which leaves room for a name, `#` and a 64-bit number.
const FIELD_BYTES_MAX: usize = NAME_BYTES_MAX + 21;

/// The newest format of a stored schema.
const FORMAT: u32 = 2;
/// Format 2 stores this text where format 1 has the list of key columns. A reader of format 1
/// quotes it in its error message.
const UPGRADE: &str = "upgrade consortium to read this table";

/// The definition of a table, which is stored at [`Place::Schema`](super::Place).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Stored", try_from = "Stored")]
#[non_exhaustive]
pub struct Schema {
    /// The columns, in the same order as in the source.
    pub columns: Vec<Column>,
    /// The names of the key columns. If there are none, each row is stored under a serial number.
    pub key: Vec<String>,
    /// A fingerprint of the source table's definition at the time when all its rows were last
    /// compared with the ledger. It is `None` while a comparison is pending, and the rows may then
    /// be incomplete or out of date.
    pub copied: Option<String>,
    /// The field of each column whose field differs from its name, by the column's name.
    pub fields: BTreeMap<String, String>,
    /// The fields whose type has changed, and whose values may still have the earlier type.
    pub converting: BTreeSet<String>,
    /// Why the table is no longer shared. Its rows stay on the ledger in their last state.
    pub ended: Option<String>,
    /// What the writer remembers about the source table. It has no meaning for readers.
    pub origin: Option<serde_json::Value>,
}

/// A column of a shared table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// The column's name, which can be any valid PostgreSQL identifier.
    pub name: String,
    /// The column's type, which must satisfy [`is_portable`].
    #[serde(rename = "type")]
    pub kind: String,
}

impl Schema {
    /// Creates the value, and leaves its other fields empty.
    pub fn new(columns: Vec<Column>, key: Vec<String>) -> Self {
        Self {
            columns,
            key,
            copied: None,
            fields: BTreeMap::new(),
            converting: BTreeSet::new(),
            ended: None,
            origin: None,
        }
    }

    /// Parses and validates a schema that a member wrote.
    ///
    /// # Errors
    ///
    /// Returns the reason if the JSON, a column name, a field, a type or the key is invalid.
    pub fn read(json: &[u8]) -> Result<Self, String> {
        let schema: Self = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        let is_name = |name: &str, most| (1..=most).contains(&name.len()) && !name.contains('\0');

        let mut names = BTreeSet::new();
        let mut fields = BTreeSet::new();
        for column @ Column { name, kind } in &schema.columns {
            if !is_name(name, NAME_BYTES_MAX) || !names.insert(name) {
                return Err(format!("the column name {name:?} is invalid or duplicated"));
            }
            let field = schema.field(column);
            if !is_name(field, FIELD_BYTES_MAX) || !fields.insert(field) {
                return Err(format!("the field {field:?} is invalid or duplicated"));
            }
            if !is_portable(kind) {
                return Err(format!("the type {kind:?} is not one that can be shared"));
            }
        }

        if names.is_empty() {
            return Err("the table has no columns".into());
        }
        if !schema.fields.keys().all(|name| names.contains(name))
            || !schema
                .converting
                .iter()
                .all(|field| fields.contains(&field[..]))
        {
            return Err("a field does not belong to any column".into());
        }
        if !schema.key.iter().all(|name| names.remove(name)) {
            return Err("the key must consist of distinct columns of the table".into());
        }

        let is_reason = |reason: &String| is_name(reason, REASON_BYTES_MAX);
        if !schema.ended.iter().all(is_reason) {
            return Err("the reason why the table is no longer shared is invalid".into());
        }

        Ok(schema)
    }

    /// Returns the indexes of the key columns.
    pub fn key_places(&self) -> Vec<usize> {
        let place = |name: &String| self.columns.iter().position(|column| column.name == *name);
        self.key.iter().filter_map(place).collect()
    }

    /// Returns the name under which rows store the values of `column`.
    pub fn field<'a>(&'a self, column: &'a Column) -> &'a str {
        self.fields.get(&column.name).unwrap_or(&column.name)
    }

    /// Returns the fields of the key columns, which stay the same if a key column is renamed.
    pub fn key_fields(&self) -> Vec<&str> {
        let fields = self
            .key
            .iter()
            .map(|name| self.fields.get(name).unwrap_or(name));
        fields.map(String::as_str).collect()
    }

    /// Returns whether rows may still contain values of an earlier type in `column`.
    pub fn is_converting(&self, column: &Column) -> bool {
        // A schema without an origin does not say which columns are being converted.
        let is_unknown = self.origin.is_none() && self.copied.is_none();
        self.converting.contains(self.field(column))
            || is_unknown && !self.key.contains(&column.name)
    }
}

/// The JSON form of a [`Schema`].
#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(skip_serializing_if = "Option::is_none")]
    format: Option<u32>,
    columns: Vec<Column>,
    key: StoredKey,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_columns: Option<Vec<String>>,
    copied: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    fields: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    converting: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ended: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<serde_json::Value>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum StoredKey {
    Columns(Vec<String>),
    Notice(String),
}

impl From<Schema> for Stored {
    fn from(schema: Schema) -> Self {
        let is_format_1 =
            !schema.key.is_empty() && schema.fields.is_empty() && schema.ended.is_none();
        let (key, key_columns) = if is_format_1 {
            (StoredKey::Columns(schema.key), None)
        } else {
            (StoredKey::Notice(UPGRADE.into()), Some(schema.key))
        };

        Self {
            format: (!is_format_1).then_some(FORMAT),
            columns: schema.columns,
            key,
            key_columns,
            copied: schema.copied,
            fields: schema.fields,
            converting: schema.converting,
            ended: schema.ended,
            origin: schema.origin,
        }
    }
}

impl TryFrom<Stored> for Schema {
    type Error = &'static str;

    fn try_from(stored: Stored) -> Result<Self, Self::Error> {
        // All readers must agree on what a schema means, so format 1 cannot use anything newer.
        let is_plain = stored.fields.is_empty() && stored.ended.is_none();
        let key = match (stored.format, stored.key, stored.key_columns) {
            (None, StoredKey::Columns(key), None) if is_plain && !key.is_empty() => key,
            (Some(FORMAT), StoredKey::Notice(_), Some(key)) => key,
            (Some(format), ..) if format > FORMAT => return Err(UPGRADE),
            _ => return Err("the key is missing, or the schema does not match its format"),
        };

        Ok(Self {
            columns: stored.columns,
            key,
            copied: stored.copied,
            fields: stored.fields,
            converting: stored.converting,
            ended: stored.ended,
            origin: stored.origin,
        })
    }
}
