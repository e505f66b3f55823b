//! The engine's journal, which it replays after a restart.
//!
//! Each record holds entries for one slot (one run of the agreement protocol). No entry is written
//! twice in a slot, so no two records are identical. Secrets are stored only in encrypted form.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

use super::group::Index;
use super::keys::Sealed;
use super::outcome::{Names, Outcome, name_of};
use super::wire::{self, BUNDLE_BYTES, FRAME_BYTES, Slot};
use crate::{EngineOutput, JournalRecord, MakeError};

#[derive(Serialize, Deserialize)]
pub(super) enum Entry {
    /// Our own contribution.
    Proposed(Bytes),
    /// A message from a peer that was accepted as input to the current agreement.
    Heard(Index, Bytes),
    /// One participant's contribution to the agreed outcome.
    Part(Index, Bytes),
    /// The digests of the agreed contributions. This entry is written after the contributions
    /// themselves.
    Decided(Names),
    /// Records that a finalized block is on this member's own chain. The value is the block's
    /// height plus one.
    Base(u64),
    /// Enough other participants have stored the outcome, so we may move on to the next agreement.
    Closed,
    /// The polynomial row (our secret part of the key generation) that a dealer sent us.
    Dealt(Index, Sealed),
    /// The threshold public key and our share.
    Share(Sealed),
    /// The evidence of a fork. After a fork, the engine does not run this record's agreement or any
    /// later one.
    Dead(Bytes),
}

/// Batches entries into records.
pub(super) struct Journal {
    chain: Digest,
    slot: Slot,
    until: u64,
    entries: Vec<Entry>,
    bytes: usize,
}

impl Journal {
    /// Creates a buffer for the journal entries of the agreement `slot`. The entries must be kept
    /// until the replica has stored the block at height `until`.
    pub(super) fn new(chain: Digest, slot: Slot, until: u64) -> Self {
        Self {
            chain,
            slot,
            // Keys are needed for the whole view.
            until: if slot == Slot::KEYS { u64::MAX } else { until },
            entries: Vec::new(),
            bytes: 0,
        }
    }

    /// Buffers `entry`. It is not durable until the next flush.
    pub(super) fn note(&mut self, entry: Entry, out: &mut Vec<EngineOutput>) {
        if let Entry::Proposed(bytes) | Entry::Heard(_, bytes) | Entry::Part(_, bytes) = &entry {
            self.bytes += bytes.len() + FRAME_BYTES;
        }

        self.entries.push(entry);
        if self.bytes >= BUNDLE_BYTES {
            self.flush(out);
        }
    }

    /// Saves the buffered entries followed by `entry`.
    pub(super) fn save(&mut self, entry: Entry, out: &mut Vec<EngineOutput>) {
        self.entries.push(entry);
        self.flush(out);
    }

    /// Saves the buffered entries.
    pub(super) fn flush(&mut self, out: &mut Vec<EngineOutput>) {
        if self.entries.is_empty() {
            return;
        }

        out.push(EngineOutput::Save(JournalRecord {
            place: self.until,
            bytes: wire::bytes_of(&(self.chain, self.slot, &self.entries)),
        }));
        self.entries.clear();
        self.bytes = 0;
    }
}

/// The contents of the journal after a restart.
#[derive(Default)]
pub(super) struct Saved {
    pub(super) slots: BTreeMap<Slot, SavedSlot>,
    pub(super) outcomes: BTreeMap<Slot, Outcome>,
    pub(super) bases: BTreeSet<u64>,
    pub(super) dealt: BTreeMap<Index, Sealed>,
    pub(super) share: Option<Sealed>,
    pub(super) dead: Option<(Slot, Bytes)>,
}

/// The journalled progress of one agreement.
#[derive(Default)]
pub(super) struct SavedSlot {
    pub(super) proposed: Option<Bytes>,
    pub(super) heard: Vec<(Index, Bytes)>,
    pub(super) is_closed: bool,
}

impl Saved {
    /// Reads the records for `chain`, skipping those of other views.
    pub(super) fn read(chain: &Digest, records: &[Bytes]) -> Result<Self, MakeError> {
        let mut saved = Self::default();
        let mut parts = BTreeMap::new();
        for (index, record) in records.iter().enumerate() {
            let (record_chain, slot, entries): (Digest, Slot, Vec<Entry>) =
                wire::decode(record).ok_or(MakeError::Journal { index })?;
            if record_chain != *chain {
                continue;
            }

            let work = saved.slots.entry(slot).or_default();
            for entry in entries {
                match entry {
                    Entry::Proposed(contribution) => work.proposed = Some(contribution),
                    Entry::Heard(from, message) => work.heard.push((from, message)),
                    Entry::Part(_, part) => {
                        parts.insert(name_of(&part), part);
                    }
                    // Some contributions may be missing, because the replica can delete records
                    // that are no longer needed.
                    Entry::Decided(names) => {
                        if let Some(outcome) = Outcome::assemble(&names, &parts) {
                            saved.outcomes.insert(slot, outcome);
                        }
                    }
                    Entry::Base(place) => {
                        saved.bases.insert(place);
                    }
                    Entry::Closed => work.is_closed = true,
                    Entry::Dealt(dealer, row) => {
                        saved.dealt.insert(dealer, row);
                    }
                    Entry::Share(share) => saved.share = Some(share),
                    Entry::Dead(evidence) => saved.dead = Some((slot, evidence)),
                }
            }

            // A retry runs only after the first attempt has ended with an empty outcome.
            if slot.is_retry {
                let first = Slot::at(slot.place);
                saved.outcomes.insert(first, Outcome::default());
            }
        }

        Ok(saved)
    }
}
