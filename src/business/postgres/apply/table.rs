//! What `apply` remembers about one shared table: the definition that its copy has, and the newer
//! definitions that have arrived.

use std::collections::BTreeSet;

use consortium_tables::{Column, Schema, keeps_text};
use serde::{Deserialize, Serialize};

use super::fault::{ASK_OWNER, Trouble};

/// The limit on [`Table::hidden_fields`], which is above the number of columns in a table.
const HIDDEN_FIELDS_MAX: usize = 2048;
/// Names longer than this are not remembered, because no schema can use them as a field.
const FIELD_BYTES_MAX: usize = 128;

/// A value that a member has written as a table's schema.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Definition {
    Valid(Schema),
    /// The text is stored, because a later release may be able to read it.
    Unreadable(String),
    Deleted,
}

/// The state of one table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Table {
    /// The definition that the copy has.
    pub(super) applied: Option<Schema>,
    /// The newest definition from a complete transaction, until it has been applied.
    pub(super) pending: Option<Definition>,
    /// The newest definition from the owner's incomplete transaction.
    pub(super) buffered: Option<Definition>,
    /// Whether changes go to the backlog, although the owner's other tables may be written.
    pub(super) is_held: bool,
    /// Whether the table is held until a new definition ends a conversion. This is remembered so
    /// that the definitions need not be examined for each transaction.
    #[serde(skip)]
    pub(super) is_converting: bool,
    /// Whether the rows in the copy are obsolete, because the changes to be written contain all
    /// rows of the table.
    pub(super) is_replaced: bool,
    /// Whether the table is no longer shared and its copy has been dropped.
    pub(super) is_absent: bool,
    /// The fields that have values on the ledger but no column in the copy. If such a field becomes
    /// a column, the copy has to be reloaded.
    pub(super) hidden_fields: BTreeSet<String>,
}

/// How far a reader can rely on a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(into = "&str")]
pub enum Condition {
    /// The copy follows the owner's table.
    #[default]
    Current,
    /// The owner is comparing its table with the ledger, so rows may be missing or out of date.
    Comparing,
    /// The copy keeps its earlier state until the owner has shared the values of a new type.
    Converting,
    /// The owner no longer shares the table, and the copy has its last rows.
    Ended,
    /// The owner's changes cannot be applied.
    Paused,
    /// The table of a space lacks a row, a value or a change of its columns.
    Incomplete,
}

impl From<Condition> for &str {
    fn from(condition: Condition) -> Self {
        match condition {
            Condition::Current => "current",
            Condition::Comparing => "comparing",
            Condition::Converting => "converting",
            Condition::Ended => "no longer shared",
            Condition::Paused => "paused",
            Condition::Incomplete => "incomplete",
        }
    }
}

impl Definition {
    pub(super) fn valid(mut schema: Schema) -> Self {
        // We only need to know whether there is an origin, and it can be large.
        schema.origin = schema.origin.map(|_| true.into());
        Self::Valid(schema)
    }
}

impl Table {
    /// Returns the newest valid definition from a complete transaction.
    pub(super) fn newest(&self) -> Option<&Schema> {
        match &self.pending {
            Some(Definition::Valid(schema)) => Some(schema),
            Some(Definition::Unreadable(_) | Definition::Deleted) | None => self.applied.as_ref(),
        }
    }

    /// Returns the definition that the copy should have.
    pub(super) fn target(&self) -> Result<Schema, Trouble> {
        if let Some(Definition::Unreadable(json)) = &self.pending {
            let invalid = |why| Trouble::fault(format!("its schema is invalid: {why}"), ASK_OWNER);
            return Schema::read(json.as_bytes()).map_err(invalid);
        }
        self.newest().cloned().ok_or_else(without_schema)
    }

    /// Makes the buffered definition the pending one, because its transaction is complete.
    pub(super) fn complete(&mut self) {
        self.is_converting &= self.buffered.is_none();
        match self.buffered.take() {
            Some(Definition::Deleted) => {
                self.pending = self.newest().cloned().map(|mut schema| {
                    schema.ended = Some("its schema was deleted from the ledger".into());
                    Definition::Valid(schema)
                });
            }
            Some(definition) => self.pending = Some(definition),
            None => {}
        }
    }

    /// Returns whether the copy needs more than the next changed rows.
    pub(super) fn is_due(&self) -> bool {
        if self.is_held {
            !self.is_converting
        } else {
            self.pending.is_some() || self.is_replaced
        }
    }

    /// Returns whether the copy must be altered to have the definition `new`.
    pub(super) fn needs_migration(&self, new: &Schema) -> bool {
        self.applied.as_ref().is_some_and(|old| {
            old.columns != new.columns
                || old.fields != new.fields
                || old.key != new.key
                || old.ended != new.ended
        })
    }

    /// Returns whether rows on the ledger may still have values of a type that `new` has replaced.
    pub(super) fn awaits_conversion(&self, new: &Schema) -> bool {
        // A schema without an origin does not list these columns, so we also compare the types.
        let has_new_text = |column: &Column| {
            let old = self.applied.as_ref();
            let old = old.and_then(|old| column_of(old, new.field(column)));
            old.is_some_and(|old| !keeps_text(&old.kind, &column.kind))
        };

        let mut columns = new.columns.iter();
        !new.converting.is_empty()
            || columns.any(|column| new.is_converting(column) && has_new_text(column))
    }

    /// Adds to `hidden_fields`, and returns whether that changed anything.
    pub(super) fn hide(&mut self, fields: impl IntoIterator<Item = String>) -> bool {
        let before = self.hidden_fields.len();
        for field in fields {
            if field.len() <= FIELD_BYTES_MAX && self.hidden_fields.len() < HIDDEN_FIELDS_MAX {
                self.hidden_fields.insert(field);
            }
        }
        self.hidden_fields.len() > before
    }

    /// Returns whether rows on the ledger may already have a value for a new column's `field`.
    pub(super) fn may_hide(&self, field: &str) -> bool {
        self.hidden_fields.len() >= HIDDEN_FIELDS_MAX || self.hidden_fields.contains(field)
    }

    pub(super) fn condition(&self) -> Condition {
        match self.newest() {
            Some(schema) if schema.ended.is_some() => Condition::Ended,
            Some(_) if self.is_held => Condition::Converting,
            Some(schema) if schema.copied.is_some() && self.applied.is_some() => Condition::Current,
            Some(_) | None => Condition::Comparing,
        }
    }
}

/// Returns the column of `schema` whose values are stored under `field`.
pub(super) fn column_of<'a>(schema: &'a Schema, field: &str) -> Option<&'a Column> {
    schema
        .columns
        .iter()
        .find(|column| schema.field(column) == field)
}

pub(super) fn without_schema() -> Trouble {
    Trouble::fault("it has rows but no schema (column definitions)", ASK_OWNER)
}
