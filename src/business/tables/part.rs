//! Extracts the changes to shared tables from a ledger event or from a listing of the state.
//!
//! The ledger's result for the operation says whether a row already existed, so the table's owner
//! cannot lie about that. Keys that are not a position, a schema, a row or a piece of a large row
//! are ignored.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_api::Event;
use consortium_application::Application;
use consortium_blocks::time;
use consortium_records::{Effect, Entry, Operation, Records, Transaction, Version};
use serde::{Deserialize, Serialize};

use super::large::Piece;
use super::place::{Place, is_table_name, owner_and_name};
use super::position::Position;
use super::schema::Schema;

/// The changes that one ledger operation makes to one member's tables. This is a whole source
/// transaction, or part of one that was too large for a single operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Part {
    /// How far the member's database has been copied after this part. [`Position::is_open`] is true
    /// for every part of a transaction except the last.
    pub position: Option<Position>,
    /// The schemas of new or altered tables, by table name.
    pub schemas: BTreeMap<String, Schema>,
    /// The changed rows. Each row appears once.
    pub changes: Vec<Change>,
    /// The pieces of large rows. The rows themselves are among the changes of this part, or of a
    /// later part of the same transaction.
    pub pieces: Vec<Piece>,
    /// The invalid values.
    pub flaws: Vec<Flaw>,
}

/// An invalid value. If it is a row, the part also has a change whose row is the empty string, so
/// that a later change of that row can replace it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flaw {
    /// The key, and what is wrong with its value.
    pub error: PartError,
    /// The value, which is `None` if the key was deleted and empty if it is no longer retained.
    pub value: Option<Bytes>,
}

/// The new version of one key.
struct Written<'a> {
    owner: &'a str,
    place: Place<'a>,
    value: Option<Bytes>,
    existed: bool,
    version: u64,
    stamp: Option<Stamp>,
}

/// An insertion, update or deletion of one row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// The table's name.
    pub table: String,
    /// The row's key, as encoded by [`join_key`](super::join_key).
    pub key: String,
    /// The new [`Row`](super::Row) as JSON, or `None` if the row was deleted. For a
    /// [`LargeRow`](super::LargeRow), this is only its head.
    pub row: Option<String>,
    /// Whether the row existed before this change.
    pub existed: bool,
    /// The version number of the key, starting at 1.
    pub version: u64,
    /// The time and signer of the write. It is present only if the row comes from a listing of the
    /// ledger's state, rather than from an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
}

/// When a value was written, and by whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The height of the block.
    pub height: u64,
    /// The time of the block, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The signer, for example `alice`, `alice/billing` or a key in hexadecimal.
    pub signer: String,
}

/// A member wrote a value that is not a valid position, schema or row.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key:?} cannot be read: {why}")]
pub struct PartError {
    /// The member whose tables contain the invalid value.
    pub owner: String,
    /// The ledger key of the invalid value.
    pub key: String,
    /// The reason why the value is invalid.
    pub why: String,
}

impl Stamp {
    /// Returns the height, time and signer of `event`.
    pub fn of(event: &Event) -> Self {
        let key = || event.client.to_string();
        Self {
            height: event.height.0,
            time_us: event.time.as_deref().and_then(time::read).unwrap_or(0),
            signer: event.signer.clone().unwrap_or_else(key),
        }
    }
}

impl Part {
    /// Returns the table changes in `event` by owner, for the owners that `is_wanted` accepts. The
    /// map is empty if the operation was rejected or is not a `transact`.
    ///
    /// # Errors
    ///
    /// Fails if a wanted owner wrote an invalid position, schema or row.
    pub fn of_event(
        event: &Event,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<String, Self>, PartError> {
        let Some(Operation::Transact(transaction)) = Self::operation_of(event) else {
            return Ok(BTreeMap::new());
        };

        let parts = Self::of_transaction(&transaction, &event.result.value, is_wanted);
        match parts.values().find_map(|part| part.flaws.first()) {
            Some(flaw) => Err(flaw.error.clone()),
            None => Ok(parts),
        }
    }

    /// Returns the operation of `event`, unless it was rejected or is one of `kv`.
    pub fn operation_of(event: &Event) -> Option<Operation> {
        if event.result.code != 0 {
            return None;
        }

        let bytes = match event.operation.as_str() {
            Some(hex) => const_hex::decode(hex).ok(),
            None => Records::new().operation_from_json(&event.operation).ok(),
        };
        Operation::from_bytes(&bytes?).ok()
    }

    /// Returns the table changes of an executed transaction by owner, with any invalid values in
    /// `flaws`. `result` is the text of its result.
    pub fn of_transaction(
        transaction: &Transaction,
        result: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> BTreeMap<String, Self> {
        let mut parts = BTreeMap::<String, Self>::new();
        let mut effects = result.split(' ');
        for (key, value) in &transaction.changes {
            let effect = effects.next().unwrap_or_default();
            let Some((owner, name)) = owner_and_name(key) else {
                continue;
            };
            if !is_wanted(owner) {
                continue;
            }

            let part = match parts.get_mut(owner) {
                Some(part) => part,
                None => parts.entry(owner.into()).or_default(),
            };
            part.add_change(owner, name, value.clone(), effect);
        }

        parts.retain(|_, part| *part != Self::default());
        parts
    }

    /// Adds one change of a transaction. `name` is its key without the prefix of the space of
    /// `owner`, and `effect` is the word that the transaction's result has for it.
    pub fn add_change(&mut self, owner: &str, name: &str, value: Option<Bytes>, effect: &str) {
        let Some(place) = Place::within(name) else {
            return self.pieces.extend(Piece::within(name, value.as_ref()));
        };

        let effect = effect.parse::<Effect>();
        let (existed, version) = match effect {
            Ok(Effect::Created(version)) => (false, version),
            Ok(Effect::Updated(version) | Effect::Deleted(version)) => (true, version),
            Ok(Effect::Nothing) => return,
            Err(_) => (true, 0),
        };

        let written = Written {
            owner,
            place,
            value,
            existed,
            version,
            stamp: None,
        };

        let effect = effect.map_err(String::from);
        if let Err(why) = effect.and_then(|_| self.add(&written)) {
            self.add_flaw(&written, why);
        }
    }

    /// Adds an entry from a listing of the state, treating a row as newly inserted.
    pub fn add_entry(&mut self, entry: &Entry) {
        if let Some((owner, name)) = owner_and_name(&entry.key) {
            self.add_version(owner, name, entry.version.as_ref());
        }
    }

    /// Adds the listed `version` of the key `name` within the space of `owner`.
    pub fn add_version(&mut self, owner: &str, name: &str, version: Option<&Version>) {
        let Some(place) = Place::within(name) else {
            let value = version.and_then(|version| version.value.as_ref());
            return self.pieces.extend(Piece::within(name, value));
        };

        let mut written = Written {
            owner,
            place,
            value: Some(Bytes::new()),
            existed: false,
            version: 0,
            stamp: None,
        };
        let Some(version) = version else {
            let why = "that version is no longer retained by the ledger";
            return self.add_flaw(&written, why.into());
        };

        written.value.clone_from(&version.value);
        written.version = version.number;
        written.stamp = Some(Stamp {
            height: version.height,
            time_us: version.time_us,
            signer: version
                .signer
                .clone()
                .unwrap_or_else(|| version.client.to_string()),
        });

        if let Err(why) = self.add(&written) {
            self.add_flaw(&written, why);
        }
    }

    fn add(&mut self, written: &Written<'_>) -> Result<(), String> {
        match (written.place, written.value.as_deref()) {
            (Place::Schema(table) | Place::Row(table, _), _) if !is_table_name(table) => {
                return Err("the table name is invalid".into());
            }
            (Place::Position | Place::Schema(_), None) => return Err("it was deleted".into()),
            (Place::Position, Some(json)) => {
                let read = serde_json::from_slice(json);
                self.position = Some(read.map_err(|error| error.to_string())?);
            }
            (Place::Schema(table), Some(json)) => {
                self.schemas.insert(table.into(), Schema::read(json)?);
            }
            (Place::Row(table, key), json) => {
                let row = json.map(str::from_utf8).transpose();
                let row = row.map_err(|error| error.to_string())?;
                self.changes.push(written.change(table, key, row));
            }
        }
        Ok(())
    }

    fn add_flaw(&mut self, written: &Written<'_>, why: String) {
        if let Place::Row(table, key) = written.place
            && is_table_name(table)
        {
            self.changes.push(written.change(table, key, Some("")));
        }

        self.flaws.push(Flaw {
            error: PartError {
                owner: written.owner.into(),
                key: written.place.key(written.owner),
                why,
            },
            value: written.value.clone(),
        });
    }
}

impl Written<'_> {
    fn change(&self, table: &str, key: &str, row: Option<&str>) -> Change {
        Change {
            existed: self.existed,
            version: self.version,
            stamp: self.stamp.clone(),
            ..Change::new(table, key, row)
        }
    }
}

impl Change {
    /// Creates a change of a row that did not exist, without a version or a stamp.
    pub fn new(table: &str, key: &str, row: Option<&str>) -> Self {
        Self {
            table: table.into(),
            key: key.into(),
            row: row.map(str::to_owned),
            existed: false,
            version: 0,
            stamp: None,
        }
    }

    /// Returns the approximate size of this change in memory.
    pub fn bytes(&self) -> usize {
        let row = self.row.as_ref().map_or(0, String::len);
        size_of::<Self>() + self.table.len() + self.key.len() + row
    }
}
