//! Retains recent broadcasts, so that members that missed them can request them.
//!
//! The store is limited to [`STORE_MESSAGES_MAX`] messages and [`STORE_BYTES_MAX`] bytes. When it
//! is full, the oldest message is evicted.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use consortium_committee::MemberId;

use super::super::envelope::BroadcastId;

/// The maximum number of stored messages.
pub(super) const STORE_MESSAGES_MAX: usize = 1024;
/// The maximum total size of the stored messages.
pub(super) const STORE_BYTES_MAX: usize = 16 << 20;

/// A stored broadcast.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) name: BroadcastId,
    /// The peer that sent us the message, or this member for our own broadcasts.
    pub(crate) from: MemberId,
    /// The encoded message, ready to send.
    pub(crate) bytes: Bytes,
}

/// Verified broadcasts in order of arrival. Each has a position, which is never reused.
#[derive(Debug, Default)]
pub(crate) struct Store {
    stored: VecDeque<Stored>,
    places: BTreeMap<BroadcastId, u64>,
    first: u64,
    bytes: usize,
}

impl Store {
    /// Returns the position of the oldest stored message.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// Returns the position that the next message will get.
    pub(crate) fn end(&self) -> u64 {
        self.first + self.stored.len() as u64
    }

    /// Stores a message, which must not be stored already.
    pub(crate) fn push(&mut self, stored: Stored) {
        let before = self.places.insert(stored.name, self.end());
        assert!(before.is_none(), "a message must not be stored twice");
        self.bytes += stored.bytes.len();
        self.stored.push_back(stored);

        while self.stored.len() > STORE_MESSAGES_MAX || self.bytes > STORE_BYTES_MAX {
            let Some(oldest) = self.stored.pop_front() else {
                break;
            };
            self.places.remove(&oldest.name);
            self.bytes -= oldest.bytes.len();
            self.first += 1;
        }
    }

    /// Returns the encoded message, if it is stored.
    pub(crate) fn get(&self, name: &BroadcastId) -> Option<&Bytes> {
        let place = *self.places.get(name)?;
        self.at(place).map(|stored| &stored.bytes)
    }

    /// Iterates over the messages from position `place` onwards, each with its position.
    pub(crate) fn since(&self, place: u64) -> impl Iterator<Item = (u64, &Stored)> {
        let skipped = place.saturating_sub(self.first);
        let places = (self.first..).zip(&self.stored);
        places.skip(usize::try_from(skipped).unwrap_or(usize::MAX))
    }

    fn at(&self, place: u64) -> Option<&Stored> {
        let index = place.checked_sub(self.first)?;
        self.stored.get(usize::try_from(index).ok()?)
    }
}
