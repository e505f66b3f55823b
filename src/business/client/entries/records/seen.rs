//! A key's value as far as a reader can see it, which is what the private rules are checked on.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_records::PartReference;
use consortium_rulebook::{PrivateWrite, View};

use super::open::state_of;
use crate::entries::{Content, Entry, Hidden, Unreadable};

pub(super) const CLOSED: &str = "a closed record whose book no member serves";
pub(super) const UNCHECKED: &str = "a record that could not be checked";
pub(super) const NOT_RETAINED: &str = "an earlier version that is no longer available";

/// A key's value as far as the reader can see it, with the reasons for what it lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    Absent,
    Value {
        json: Bytes,
        hidden: BTreeMap<String, Hidden>,
        /// The part that counts for each private field.
        field_parts: BTreeMap<String, PartReference>,
        /// When it was written, unless that has yet to happen.
        time_us: Option<u64>,
    },
    /// The value is for other companies, or is not needed.
    Unknown,
    /// The reader should have the value, but does not. The text says what is missing.
    Lost(&'static str),
    /// The value is, or depends on, that of the record with this key, which is in breach.
    Disputed(Bytes),
}

impl Seen {
    /// Returns a value without private fields.
    pub(super) fn plain(json: &Bytes) -> Self {
        Self::Value {
            json: json.clone(),
            hidden: BTreeMap::new(),
            field_parts: BTreeMap::new(),
            time_us: None,
        }
    }

    pub(super) fn written_at(mut self, time: Option<u64>) -> Self {
        if let Self::Value { time_us, .. } = &mut self {
            *time_us = time;
        }
        self
    }

    pub(super) fn json(&self) -> Option<&Bytes> {
        let Self::Value { json, .. } = self else {
            return None;
        };
        Some(json)
    }

    /// Shows `write` this value of `key` from before its transaction, and the one `after` it.
    pub(super) fn add_to(&self, key: &Bytes, after: &Self, write: &mut PrivateWrite) {
        write
            .others
            .insert(key.clone(), (self.view(), after.view()));
        self.add_time_to(key, write);
    }

    pub(super) fn add_time_to(&self, key: &Bytes, write: &mut PrivateWrite) {
        if let Self::Value {
            time_us: Some(time_us),
            ..
        } = self
        {
            write.written.insert(key.clone(), seconds(*time_us));
        }
    }

    pub(super) fn of(entry: &Entry) -> Self {
        match &entry.content {
            Content::Value(json) => {
                let fields = entry.hidden_fields.iter();
                let hidden = fields.map(|field| (field.name.clone(), field.reason));
                Self::Value {
                    json: json.clone(),
                    hidden: hidden.collect(),
                    field_parts: BTreeMap::new(),
                    time_us: entry.time_us,
                }
            }
            Content::Absent => Self::Absent,
            Content::Closed => Self::Lost(CLOSED),
            Content::Unreadable(Unreadable::NotRetained) => Self::Lost(NOT_RETAINED),
            content @ (Content::Forgotten | Content::Unreadable(_) | Content::Withheld) => {
                let loss = state_of(content, false).err().and_then(loss_of);
                loss.map_or(Self::Unknown, Self::Lost)
            }
        }
    }

    pub(super) fn view(&self) -> View {
        match self {
            Self::Absent => View::Absent,
            Self::Value { json, hidden, .. } => View::Value {
                json: json.clone(),
                hidden: hidden.keys().cloned().collect(),
            },
            Self::Unknown | Self::Lost(_) | Self::Disputed(_) => View::Unknown,
        }
    }

    pub(super) fn part_of(&self, field: &str) -> Option<&PartReference> {
        let Self::Value { field_parts, .. } = self else {
            return None;
        };
        field_parts.get(field)
    }

    fn parts(&self) -> Vec<&PartReference> {
        let Self::Value { field_parts, .. } = self else {
            return Vec::new();
        };
        field_parts.values().collect()
    }

    /// Returns whether this value has a part that `old` lacks.
    pub(super) fn has_part_beyond(&self, old: &Self) -> bool {
        let old_parts = old.parts();
        self.parts().iter().any(|part| !old_parts.contains(part))
    }

    /// Returns the companies for which any of its parts was written.
    pub(super) fn parties(&self) -> BTreeSet<String> {
        let parts = self.parts().into_iter();
        parts.flat_map(|part| part.space.parties.clone()).collect()
    }

    /// Returns this value if the reader has all of it that is for its company. Otherwise it is
    /// unknown, so that the rules which need it are skipped.
    pub(super) fn unless_lost(&self) -> Self {
        let reasons = [Hidden::NoKey, Hidden::Unavailable, Hidden::Unreadable];
        if matches!(self, Self::Lost(_)) || reasons.iter().any(|reason| self.hides_for(*reason)) {
            return Self::Unknown;
        }
        self.clone()
    }

    pub(super) fn hides_for(&self, reason: Hidden) -> bool {
        matches!(self, Self::Value { hidden, .. } if hidden.values().any(|why| *why == reason))
    }
}

/// Returns a time as rules see it.
pub(super) fn seconds(time_us: u64) -> i64 {
    (time_us / 1_000_000).cast_signed()
}

/// Describes a value that is hidden for `reason`, unless the reader has never had a right to it.
pub(super) fn loss_of(reason: Hidden) -> Option<&'static str> {
    match reason {
        Hidden::NotParty => None,
        Hidden::NoKey => Some("a value that this key has not been granted"),
        Hidden::Forgotten => Some("a value that was erased"),
        Hidden::Withheld => Some("an erasable value that was not fetched"),
        Hidden::Unavailable => Some("a private value that is closed or has not arrived"),
        Hidden::Unreadable => Some("a value that does not decrypt"),
    }
}
