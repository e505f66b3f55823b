//! Collects the whole audit trail while a chain is executed again, for `member log --archive`.
//!
//! The membership register holds only the newest entries, so they are described whenever it gains
//! one, in the same way as for a running member.

use std::collections::BTreeMap;

use consortium_api::{AuditEntry, Ballots, Membership};
use consortium_application::Application;
use consortium_blocks::{Genesis, Header};
use consortium_committee::Height;
use consortium_datadir::store::audit_notes::AuditNotes;
use consortium_membership::register::Register;

use super::audit::described;
use super::responses::membership_at;

/// The audit trail of the blocks that have been executed so far.
#[derive(Debug, Default)]
pub struct AuditLog {
    notes: AuditNotes,
    /// The place of the newest entry, and the height of the newest change of a client's name.
    newest: (Option<u64>, Option<Height>),
    history: BTreeMap<u64, AuditEntry>,
    clients: BTreeMap<Height, Vec<AuditEntry>>,
}

impl AuditLog {
    /// Adds the new entries of `register`, which is the state after the block with `header`.
    pub fn add(
        &mut self,
        genesis: &Genesis,
        application: &dyn Application,
        header: &Header,
        register: &Register,
    ) {
        let place = register
            .audit()
            .entries()
            .next_back()
            .map(|(place, _)| place);
        let newest = (
            place,
            register.name_changes().map(|change| change.height).max(),
        );
        if std::mem::replace(&mut self.newest, newest) == newest {
            return;
        }

        self.notes.applied(header, register);
        let list = membership_at(application, header.height, register, true);
        let found = described(
            genesis,
            application,
            register,
            &list,
            self.notes.get(),
            true,
            |_| None,
        );

        self.history
            .extend(found.history.into_iter().map(|entry| (entry.place, entry)));
        for block in found.clients.chunk_by(|a, b| a.height == b.height) {
            self.clients
                .entry(block[0].height)
                .or_insert_with(|| block.to_vec());
        }
    }

    /// Returns the members as of `height`, and all entries.
    pub fn finish(
        self,
        application: &dyn Application,
        height: Height,
        register: &Register,
    ) -> (Membership, Ballots) {
        let list = membership_at(application, height, register, false);
        let mut found = Ballots::of(&list);
        found.history = self.history.into_values().collect();
        found.clients = self.clients.into_values().flatten().collect();
        for (place, entry) in (0..).zip(&mut found.clients) {
            entry.place = place;
        }

        (list, found)
    }
}
