//! What an event, or a page of state, changes in the tables of one member.
//!
//! Source: `docs/reference/tables.md`. In: events, entries. Out: [`Part`]s.
//! Holds: whether a row is new is what the ledger found, not what its owner says; a key without a
//! meaning here is passed over. Elsewhere: the keys (`place`), applying it (`postgres::apply`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::place::{Place, is_table_name};
use super::position::Position;
use super::schema::Schema;
use crate::api::DetailedEvent;
use crate::application::Application;
use crate::application::records::{Effect, Entry, Operation, Records};
use crate::blocks::time;

/// A transaction of a member's database; of one that is too large for an operation, a part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Part {
    /// The member's position afterwards; it [is open](Position::is_open) until the last part.
    pub position: Option<Position>,
    /// The tables that are new or otherwise.
    pub schemas: BTreeMap<String, Schema>,
    /// Each row once.
    pub changes: Vec<Change>,
}

/// What becomes of one row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// Its table.
    pub table: String,
    /// As [`join_key`](super::join_key) writes it.
    pub key: String,
    /// The JSON of a [`Row`](super::Row); none where it is deleted.
    pub row: Option<String>,
    /// Whether it was there before.
    pub existed: bool,
    /// Counts the changes of this key, from 1.
    pub version: u64,
    /// When it was written, where that is not with the transaction that brings it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
}

/// When something was written, and by whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// Its block.
    pub height: u64,
    /// That block's time, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// `alice`, `alice/billing`, or a key in hex digits.
    pub signer: String,
}

/// A member wrote something that is no position, schema or row.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key:?} cannot be read: {why}")]
pub struct PartError {
    /// Whose space it is in.
    pub owner: String,
    /// Where it stands.
    pub key: String,
    /// What is wrong.
    pub why: String,
}

impl Stamp {
    /// That of an event.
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
    /// What `event` changed, by owner, for those whom `is_wanted`; nothing where it was refused.
    ///
    /// Errors: [`PartError`].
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
            let effect = effects.next().unwrap_or(Err("its effect is not told"));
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
            let added = part.add(place, value.as_deref(), (existed, version, None));
            added.map_err(wrong)?;
        }
        Ok(parts)
    }

    /// Adds an entry of a listing, as if it were new.
    ///
    /// Errors: [`PartError`].
    pub fn add_entry(&mut self, entry: &Entry) -> Result<(), PartError> {
        let Some((owner, place)) = Place::of(&entry.key) else {
            return Ok(());
        };
        let wrong = |why: String| PartError::new(owner, place, why);
        let version = entry.version.as_ref();
        let version = version.ok_or_else(|| wrong("that version is kept no longer".into()))?;
        let stamp = Stamp {
            height: version.height,
            time_us: version.time_us,
            signer: (version.signer.clone()).unwrap_or_else(|| version.client.to_string()),
        };
        let how = (false, version.number, Some(stamp));
        self.add(place, version.value.as_deref(), how)
            .map_err(wrong)
    }

    fn add(
        &mut self,
        place: Place<'_>,
        value: Option<&[u8]>,
        (existed, version, stamp): (bool, u64, Option<Stamp>),
    ) -> Result<(), String> {
        match (place, value) {
            (Place::Schema(table) | Place::Row(table, _), _) if !is_table_name(table) => {
                return Err("no table can be called so".into());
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
    /// About what it takes in memory.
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
