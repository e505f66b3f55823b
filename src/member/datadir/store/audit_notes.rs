//! Remembers the times, names and proposals that the membership's audit trail refers to.
//!
//! The trail itself has only heights and ids. The rest is in blocks, which are pruned, and in
//! ballots and members' entries, which are removed when they end. A member therefore takes notes as
//! it applies blocks, and saves them in one row of its local database.
//!
//! Invariants:
//! - Notes are only for display. They are not part of the ledger's state, and a member that starts
//!   from a checkpoint lacks the earlier ones. Enforced by `AuditNotes`.
//! - A note is dropped when nothing in the register refers to it, so the register's limits also
//!   bound the notes. Enforced by `drop_unused`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use consortium_blocks::{Header, codec};
use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;
use consortium_membership::Status;
use consortium_membership::register::{Deed, Motion, Register};
use consortium_storage::{Batch, Tables};
use serde::{Deserialize, Serialize};

use super::index::META;

/// The key of the row in [`META`] that contains the notes.
pub const AUDIT_NOTES: &[u8] = b"remarks";

/// A longer operation is not remembered after its ballot, which keeps the row near 1 MiB at most.
const OPERATION_BYTES_MAX: usize = 1024;

/// What a ballot proposed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proposal {
    /// A change of the membership, with the name that an invitation fixed.
    Motion(Motion, Option<String>),
    /// An operation of the application, or a change of shares.
    Operation(Bytes),
}

/// The notes at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notes {
    /// The blocks' times in microseconds since the Unix epoch.
    pub times_us: BTreeMap<Height, u64>,
    /// The names that members and applicants chose, and whether they were ever admitted.
    pub names: BTreeMap<MemberId, (String, bool)>,
    /// The ballots' proposals, indexed by the digest that each ballot names.
    pub proposals: BTreeMap<Digest, Proposal>,
    /// The addresses that members announced. A stored row may end before this field.
    #[serde(skip)]
    pub addresses: BTreeMap<(Height, MemberId), String>,
}

/// Returns whether an entry of the audit trail gives its member an address.
pub fn sets_address(deed: &Deed) -> bool {
    matches!(deed, Deed::Address | Deed::Status(Status::Joining))
}

impl Notes {
    /// Adds the names and proposals in `register`, except for operations over `bytes_max` bytes.
    pub fn add(&mut self, register: &Register, bytes_max: usize) {
        for (id, _, request, _) in register.requests() {
            // A former member that applies again does not get to rename its past entries.
            if self.names.get(id).is_none_or(|(_, was_member)| !was_member) {
                self.names.insert(*id, (request.name.clone(), false));
            }
        }

        for (id, member) in register
            .members()
            .filter(|(_, member)| !member.name.is_empty())
        {
            self.names.insert(*id, (member.name.clone(), true));
        }

        for (id, ballot) in register.ballots() {
            let invited = register.invited_name(id).map(str::to_owned);
            let proposal = Proposal::Motion(ballot.motion.clone(), invited);
            self.proposals.insert(*id, proposal);
        }

        let ballots = register.application_ballots();
        for (id, ballot) in ballots.filter(|(_, ballot)| ballot.operation.len() <= bytes_max) {
            // Copy the operation, because it may be a slice of a large batch.
            let copy = || Proposal::Operation(Bytes::copy_from_slice(&ballot.operation));
            self.proposals.entry(*id).or_insert_with(copy);
        }
    }

    fn decode(row: &[u8]) -> Option<Self> {
        match codec::decode::<(Self, _)>(row, codec::ENCODED_BYTES_MAX) {
            Ok((notes, addresses)) => Some(Self { addresses, ..notes }),
            Err(_) => codec::decode(row, codec::ENCODED_BYTES_MAX).ok(),
        }
    }

    /// Adds the addresses that the block at `height` has put into `register`.
    fn add_addresses(&mut self, height: Height, register: &Register) {
        let entries = register.audit().entries().rev().map(|(_, entry)| entry);
        let moves = entries
            .take_while(|entry| entry.height >= height)
            .filter(|entry| sets_address(&entry.deed));

        for id in moves.filter_map(|entry| entry.member) {
            if let Some(member) = register.get(&id) {
                self.addresses.insert((height, id), member.address.clone());
            }
        }
    }

    /// Drops the notes that nothing in `register` refers to.
    fn drop_unused(&mut self, register: &Register) {
        let own = register.ballots().map(|(id, ballot)| (*id, ballot.opened));
        let moved = register
            .application_ballots()
            .map(|(id, ballot)| (*id, ballot.opened));
        let (mut ballots, mut heights): (BTreeSet<_>, BTreeSet<_>) = own.chain(moved).unzip();
        let mut members: BTreeSet<MemberId> = register.members().map(|(id, _)| *id).collect();
        members.extend(register.requests().map(|(id, ..)| *id));

        for (_, entry) in register.audit().entries() {
            heights.insert(entry.height);
            members.extend(entry.by.into_iter().chain(entry.member));
            if let Deed::Ballot(id, _) = entry.deed {
                ballots.insert(id);
            }
        }

        self.addresses
            .retain(|(height, _), _| heights.contains(height));
        heights.extend(register.name_changes().map(|change| change.height));
        self.times_us.retain(|height, _| heights.contains(height));
        self.names.retain(|id, _| members.contains(id));
        self.proposals.retain(|id, _| ballots.contains(id));
    }
}

/// A member's notes, which any thread can read.
#[derive(Debug, Default)]
pub struct AuditNotes(Mutex<Held>);

#[derive(Debug, Default)]
struct Held {
    notes: Notes,
    is_unsaved: bool,
}

impl AuditNotes {
    /// Loads the saved notes. A member can run without them, so an unreadable row counts as empty.
    pub fn load(tables: &dyn Tables) -> Self {
        let row = tables.get(META, AUDIT_NOTES).ok().flatten();
        let notes = row.and_then(|row| Notes::decode(&row));
        Self(Mutex::new(Held {
            notes: notes.unwrap_or_default(),
            is_unsaved: false,
        }))
    }

    /// Takes notes of the block with `header`, which has changed the register.
    pub fn applied(&self, header: &Header, register: &Register) {
        let held = &mut *self.lock();
        held.notes
            .times_us
            .insert(header.height, header.timestamp_us);
        held.notes.add(register, OPERATION_BYTES_MAX);
        held.notes.add_addresses(header.height, register);
        held.notes.drop_unused(register);
        held.is_unsaved = true;
    }

    /// Notes the time of a block that was applied without taking notes.
    pub fn add_time(&self, header: &Header) {
        let held = &mut *self.lock();
        held.notes
            .times_us
            .insert(header.height, header.timestamp_us);
        held.is_unsaved = true;
    }

    /// Returns a copy of the current notes.
    pub fn get(&self) -> Notes {
        self.lock().notes.clone()
    }

    /// Adds the notes to `batch` if they have changed since the previous call.
    pub fn save(&self, batch: &mut Batch) {
        let held = &mut *self.lock();
        if std::mem::take(&mut held.is_unsaved) {
            let row = codec::encode(&(&held.notes, &held.notes.addresses));
            batch.put(META, AUDIT_NOTES, row);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Held> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_with_and_without_addresses_are_read() {
        let mut notes = Notes::default();
        notes.times_us.insert(Height(7), 1);
        assert_eq!(Notes::decode(&codec::encode(&notes)), Some(notes.clone()));
        notes
            .addresses
            .insert((Height(7), MemberId(Digest::ZERO)), "host:7100".into());
        let row = codec::encode(&(&notes, &notes.addresses));
        assert_eq!(Notes::decode(&row), Some(notes));
    }
}
