//! Lets a program that only replays blocks keep the table of executed transactions on disk.
//!
//! Before each block, the entries that the block names move into [`Memory`], and after the block
//! all entries move out again. The code that judges a block therefore works on the same table as in
//! a member, and only the counts have to include the entries that are outside.
//!
//! Invariants:
//! - An entry is either in [`Memory`] or in the external table, never in both. Tested by
//!   `repeats_conflicts_and_shares_are_decided_as_in_memory`.
//! - Between blocks, all entries are in the external table. Asserted in `move_in`.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::Group;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};

use super::Memory;
use crate::contract::{Executed, Outcome};
use crate::ledger::{Ledger, Name};

/// The part of a remembered transaction on which later blocks depend.
#[derive(Clone, Copy, Debug)]
pub struct ExternalEntry {
    /// Its client and sequence number.
    pub name: Name,
    /// The digest of its operation.
    pub operation: Digest,
    /// The last height at which it is remembered.
    pub expiry: Height,
}

/// A table of executed transactions outside the ledger. After a failure it must act as if it were
/// empty, and its owner must discard the ledger.
pub trait ExternalMemory: Debug + Send + Sync {
    /// Removes and returns the entries of the transactions in `groups`.
    fn take(&self, groups: &[Group]) -> Vec<ExternalEntry>;

    /// Adds `entries`, none of which is present.
    fn put(&self, entries: &[ExternalEntry]);

    /// Removes the entries whose expiry is below `height`.
    fn forget_below(&self, height: Height);

    /// Returns the number of entries whose expiry is at or above `height`.
    fn len_from(&self, height: Height) -> usize;

    /// Returns the number of a client's entries, and the highest of their expiry heights. That
    /// height may include entries that have been taken.
    fn of_client(&self, client: &PublicKey) -> (u64, Height);
}

impl Ledger {
    /// Keeps the remembered transactions in `table`. The ledger computes the same blocks, but it
    /// cannot list those transactions, and the verdict for a repeated one has no position or
    /// result. It is therefore unfit for a member.
    pub fn remember_in(&mut self, table: Arc<dyn ExternalMemory>) {
        self.ids.drop_local();
        self.memory.external = Some(table);
        self.memory.move_out();
    }
}

impl Memory {
    /// Fetches the entries of `groups` from the external table, if there is one.
    pub(in crate::ledger) fn move_in(&mut self, groups: &[Group]) {
        let Some(table) = &self.external else { return };
        assert_eq!(self.len, 0, "all entries must be external between blocks");

        for entry in table.take(groups) {
            let executed = Executed {
                sequence: 0,
                height: Height(0),
                index: 0,
                operation: entry.operation,
                expiry: entry.expiry,
                outcome: Outcome {
                    code: 0,
                    bytes: Bytes::new(),
                },
                outcome_digest: Digest::ZERO,
            };
            self.put(&entry.name, &executed);
        }
    }

    /// Moves all entries to the external table, if there is one.
    pub(in crate::ledger) fn move_out(&mut self) {
        let Some(table) = self.external.take() else {
            return;
        };

        let entries = self.positions().map(|at| {
            let run = &self.runs[at.run];
            ExternalEntry {
                name: self.name_at(at),
                operation: run.items()[usize::from(at.offset)].operation,
                expiry: run.expiry,
            }
        });
        table.put(&Vec::from_iter(entries));

        *self = Self {
            external: Some(table),
            ..Self::default()
        };
    }
}
