//! Extracts the changes to shared tables from a ledger event or from a listing of the state.
//!
//! The ledger's result for the operation says whether a row already existed, so the table's owner
//! cannot lie about that. Keys that are not a position, a schema, a row or a piece of a large row
//! are ignored.

use std::collections::BTreeMap;

use consortium_api::DetailedEvent;
use consortium_application::Application;
use consortium_application::records::{Effect, Entry, Operation, Records};
use consortium_blocks::time;
use serde::{Deserialize, Serialize};

use super::large::Piece;
use super::place::{Place, is_table_name};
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
    pub fn of(event: &DetailedEvent) -> Self {
        let key = || event.event.client.to_string();
        Self {
            height: event.event.height.0,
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
        event: &DetailedEvent,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<String, Self>, PartError> {
        let (event, mut parts) = (&event.event, BTreeMap::<String, Self>::new());
        let bytes = Records::new().operation_from_json(&event.operation);
        let operation = bytes.map(|bytes| Operation::from_bytes(&bytes));
        let (0, Ok(Ok(Operation::Transact(transaction)))) = (event.result.code, operation) else {
            return Ok(parts);
        };
        let mut effects = event.result.value.split(' ').map(str::parse);
        for (key, value) in &transaction.changes {
            let effect = effects.next().unwrap_or(Err(
                "the operation's result does not list its effect on this key",
            ));
            if let Some((owner, piece)) = Piece::of(key, value.as_ref())
                && is_wanted(owner)
            {
                parts.entry(owner.into()).or_default().pieces.push(piece);
            }
            let Some((owner, place)) = Place::of(key).filter(|(owner, _)| is_wanted(owner)) else {
                continue;
            };
            let wrong = |why: String| PartError::new(owner, place, why);
            let (existed, version) = match effect.map_err(|why| wrong(why.into()))? {
                Effect::Created(version) => (false, version),
                Effect::Updated(version) | Effect::Deleted(version) => (true, version),
                Effect::Nothing => continue,
            };
            let part = parts.entry(owner.into()).or_default();
            let added = part.add(place, value.as_deref(), existed, version, None);
            added.map_err(wrong)?;
        }
        Ok(parts)
    }

    /// Adds an entry from a listing of the state, treating a row as newly inserted.
    ///
    /// # Errors
    ///
    /// Fails if the entry is invalid or its version is no longer retained.
    pub fn add_entry(&mut self, entry: &Entry) -> Result<(), PartError> {
        let Some((owner, place)) = Place::of(&entry.key) else {
            let value = entry.version.as_ref().and_then(|it| it.value.as_ref());
            self.pieces
                .extend(Piece::of(&entry.key, value).map(|(_, piece)| piece));
            return Ok(());
        };
        let wrong = |why: String| PartError::new(owner, place, why);
        let version = entry.version.as_ref();
        let version = version
            .ok_or_else(|| wrong("that version is no longer retained by the ledger".into()))?;
        let stamp = Stamp {
            height: version.height,
            time_us: version.time_us,
            signer: (version.signer.clone()).unwrap_or_else(|| version.client.to_string()),
        };
        let value = version.value.as_deref();
        self.add(place, value, false, version.number, Some(stamp))
            .map_err(wrong)
    }

    fn add(
        &mut self,
        place: Place<'_>,
        value: Option<&[u8]>,
        existed: bool,
        version: u64,
        stamp: Option<Stamp>,
    ) -> Result<(), String> {
        match (place, value) {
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
                self.changes.push(Change {
                    table: table.into(),
                    key: key.into(),
                    row: row.map_err(|error| error.to_string())?.map(str::to_owned),
                    existed,
                    version,
                    stamp,
                });
            }
        }
        Ok(())
    }
}

impl Change {
    /// Returns the approximate size of this change in memory.
    pub fn bytes(&self) -> usize {
        let row = self.row.as_ref().map_or(0, String::len);
        size_of::<Self>() + self.table.len() + self.key.len() + row
    }
}

impl PartError {
    fn new(owner: &str, place: Place<'_>, why: String) -> Self {
        let (key, owner) = (place.key(owner), owner.into());
        Self { owner, key, why }
    }
}
