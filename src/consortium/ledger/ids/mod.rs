//! Remembers the transactions that have an id, so that a retry does not execute again.
//!
//! A client derives a transaction's sequence number from its id, and marks the transaction by
//! signing it alone with an expiry that is a multiple of [`id_step_blocks`]. The mark is valid in
//! every format, so a client never has to ask for the protection, and no member can talk it out of
//! it. Transactions without the mark take no room here.
//!
//! There are two tables. The *agreed* table has the ids of blocks in format 4 or later. It is
//! replicated state, and decides whether a transaction executes. The *local* table has the ids of
//! the earlier blocks that this member has applied. What those formats compute cannot change, so
//! it only lets a member answer a retry instead of ordering it.
//!
//! The ledger cannot tell a forgotten id from a new one, and no signer can know that the last retry
//! has been made. From format 7, ids therefore stay for good and count against a quota, like
//! records. Earlier formats forget them after a day. A busy ledger has hundreds of millions of ids,
//! whose `records` are in a file and whose `index` is in memory.
//!
//! An id is recorded under its key. The modules `names`, `signers` and `twins` make it protect the
//! other keys with the same name too.
//!
//! Invariants:
//! - From format 4, a marked transaction of a key that may write is recorded or does not execute.
//!   Tested by `a_flood_of_ids_takes_neither_a_share_nor_the_writes_without_an_id`.
//! - An id stays for [`LIFETIME_US`] of block time, and then until every retry that was signed in
//!   that time has expired. Tested by
//!   `a_retry_that_was_signed_in_time_expires_before_its_id_is_forgotten`.
//! - From format 5, one jump of the block time, of any length, shortens no id's protection. Tested
//!   by `from_format_5_an_id_outlives_a_jump_of_the_block_time`.
//! - From format 7, no id is forgotten, not even by a successor or the name's next key. Tested by
//!   `from_format_7_an_id_outlasts_ten_years_new_keys_and_restores`.
//! - No header, digest or snapshot depends on the local table. Tested by
//!   `before_format_4_a_member_recognises_a_late_retry_but_computes_the_same`.

mod chunk;
mod index;
mod names;
mod records;
mod room;
mod signers;
mod table;
mod twin_index;
mod twins;

use std::sync::Arc;

use consortium_blocks::{Feature, Parameters, Transaction};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_membership::register::is_own;

pub use self::chunk::IdChunk;
pub(crate) use self::chunk::chunk_bytes_max;
use self::chunk::{HELD, fingerprint};
pub(super) use self::chunk::{NamedWrite, owner_fingerprint};
pub use self::names::EarlierKey;
pub(super) use self::names::ReplacedKeys;
pub(super) use self::records::Fingerprint;
use self::records::IdRecord;
pub use self::records::{IdFile, StoredIds};
pub(super) use self::room::IdRoom;
pub use self::room::{id_shares, ids_limit};
use self::signers::IdSigner;
use self::table::{IdTable, NewId, Retention};
pub(super) use self::twins::IdUse;
use super::{Ledger, Name, RestoreError, UnderWay};
use crate::contract::{Completed, Executed, Verdict};

/// How long an id is promised to protect a retry.
const PROMISED_US: u64 = 24 * 3_600 * 1_000_000;
/// How long an id is kept. The extra hour allows for blocks whose time is behind the clients'
/// clocks.
const LIFETIME_US: u64 = 25 * 3_600 * 1_000_000;
/// How many blocks an id stays after its lifetime. A faulty member could hold back a retry that was
/// signed in time, so this exceeds the 6,000 blocks for which clients sign by default.
const GRACE_BLOCKS: u64 = 10_000;
/// The step of marked expiries on a ledger with the default parameters.
const STEP_BLOCKS_MAX: u64 = 1_000;

/// Returns the number of which the expiry of a transaction with an id is a multiple. If it is 1,
/// the ledger's expiries are too short for a mark, and no transaction counts as having an id.
pub fn id_step_blocks(parameters: &Parameters) -> u64 {
    (u64::from(parameters.expiry_blocks_max) / 20).clamp(1, STEP_BLOCKS_MAX)
}

fn grace_blocks(parameters: &Parameters) -> u64 {
    GRACE_BLOCKS.min(parameters.expiry_blocks_max.into())
}

/// Returns whether `transaction`, which was signed alone, is marked as having an id. The ledger's
/// own operations never are, so that a vote cannot fail for lack of room.
pub(super) fn is_marked(transaction: &Transaction, parameters: &Parameters) -> bool {
    let step = id_step_blocks(parameters);
    step > 1 && transaction.expiry.0.is_multiple_of(step) && !is_own(&transaction.operation)
}

/// One of a member's two tables of ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IdScope {
    /// The ids from format 4, on which all members agree.
    Agreed,
    /// The ids that this member saw under earlier formats.
    Local,
}

/// A chunk that a block has added, changed or removed. A store must apply changes in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdChange {
    /// The table of the chunk.
    pub scope: IdScope,
    /// The number of the chunk.
    pub number: u64,
    /// The new contents, or `None` if the chunk was removed.
    pub chunk: Option<Arc<IdChunk>>,
}

/// Both tables of ids.
#[derive(Clone, Debug)]
pub(super) struct Ids {
    agreed: IdTable,
    /// It is `None` in a program that only replays blocks.
    local: Option<IdTable>,
}

impl Default for Ids {
    fn default() -> Self {
        Self {
            agreed: IdTable::new(IdScope::Agreed),
            local: Some(IdTable::new(IdScope::Local)),
        }
    }
}

impl Ids {
    /// Stops keeping the local table, which only a member needs.
    pub(super) fn drop_local(&mut self) {
        self.local = None;
    }

    /// Returns what the agreed table knows about `name`.
    pub(super) fn agreed(&self, name: &Name) -> Option<IdRecord> {
        self.agreed.get(name)
    }

    fn any(&self, name: &Name) -> Option<IdRecord> {
        self.agreed(name).or_else(|| self.local(name))
    }

    fn local(&self, name: &Name) -> Option<IdRecord> {
        self.local.as_ref()?.get(name)
    }
}

impl IdRecord {
    /// Describes the first execution, or returns `None` if that was of another operation than the
    /// one with the digest `operation`.
    pub(super) fn completed(&self, operation: Digest) -> Option<Completed> {
        self.is_of(&operation).then(|| Completed {
            height: self.height(),
            code: self.code(),
            operation,
        })
    }
}

impl Ledger {
    /// Replaces one table of ids with stored chunks, which must be in ascending order.
    ///
    /// # Errors
    ///
    /// Returns [`RestoreError::Ids`] if a chunk does not continue the previous one.
    pub fn with_ids(
        mut self,
        scope: IdScope,
        chunks: impl IntoIterator<Item = Arc<IdChunk>>,
    ) -> Result<Self, RestoreError> {
        let table = IdTable::restore(scope, chunks);
        let mut table = table.map_err(|chunk| RestoreError::Ids { chunk })?;

        match scope {
            IdScope::Agreed => {
                if let Some(file) = self.ids.agreed.file() {
                    table.use_file(file);
                }
                self.ids.agreed = table;
            }
            IdScope::Local => self.ids.local = Some(table),
        }
        Ok(self)
    }

    /// Keeps the records of the agreed ids in `file`. Without one, they stay in memory.
    #[must_use]
    pub fn with_id_file(mut self, file: Arc<dyn IdFile>) -> Self {
        self.ids.agreed.use_file(file);
        self
    }

    /// Returns the chunks of the agreed table of ids, in ascending order.
    pub fn id_chunks(&self) -> Vec<Arc<IdChunk>> {
        self.ids.agreed.chunks().cloned().collect()
    }

    /// Returns the chunks of ids with which a successor of this ledger starts.
    pub fn ids_for_successor(&self) -> Vec<Arc<IdChunk>> {
        let promised = self.ids.agreed.promised(self.id_retention());
        let mut chunks = Vec::from_iter(promised.map(|chunk| Arc::new(chunk.inherited())));

        if self.rules_in_effect().has(Feature::StableIds)
            && let Some(last) = chunks.last()
        {
            let keys = self.key_chunks_after(last);
            chunks.extend(keys);
        }
        chunks
    }

    /// Returns the height at which a transaction with an id executed, if the id is remembered. It
    /// is 0 if the transaction executed on a predecessor ledger.
    pub fn height_of_id(&self, name: &Name) -> Option<Height> {
        self.ids.any(name).map(|record| record.height())
    }

    /// Returns whether a transaction with `name` is remembered, with or without an id.
    pub fn remembers(&self, name: &Name) -> bool {
        self.memory.get(name).is_some() || self.ids.any(name).is_some()
    }

    /// Returns the verdict for a transaction that was signed alone, if a table has its name.
    /// Earlier formats let another operation reuse a name, so the local table reports no conflict.
    pub fn recall_id(&self, name: &Name, transaction: &Transaction) -> Option<Verdict> {
        let verdict = |record: IdRecord| {
            record
                .completed(transaction.digest())
                .map(Verdict::Completed)
        };
        match self.ids.agreed(name) {
            Some(record) => Some(verdict(record).unwrap_or(Verdict::Conflict)),
            None => verdict(self.ids.local(name)?),
        }
    }

    fn id_retention(&self) -> Retention {
        if self.rules_in_effect().has(Feature::ManyIds) {
            Retention::Always
        } else {
            Retention::Day
        }
    }

    /// Ages both tables, and records the ids of `block`, whose results are `executed`.
    pub(super) fn record_ids(&mut self, block: &UnderWay, executed: &[Executed]) -> Vec<IdChange> {
        let grace_blocks = grace_blocks(&self.parameters);
        let rules = self.rules_in_effect();
        let retention = self.id_retention();
        let Ids { agreed, local } = &mut self.ids;
        let mut changes = Vec::new();

        let local_table = local.iter_mut().map(|table| (table, Retention::Day));
        for (table, retention) in local_table.chain([(&mut *agreed, retention)]) {
            if rules.has(Feature::StableIds) {
                table.mark_due(block.timestamp_us, HELD, &mut changes);
                table.release(block.timestamp_us, block.height, &mut changes);
            } else {
                table.mark_due(block.timestamp_us, block.height, &mut changes);
            }

            let end_of_grace = block.height.minus(grace_blocks);
            match retention {
                Retention::Day => table.drop_due_before(end_of_grace, &mut changes),
                Retention::Always => table.drop_writes_due_before(end_of_grace, &mut changes),
            }
        }

        let records = block.judgement.fresh.iter().zip(executed);
        let records = records.filter_map(|(fresh, executed)| {
            let account = fresh.id_account?;
            let name = fingerprint(&fresh.name);
            let code = executed.outcome.code;
            Some(NewId {
                account,
                record: IdRecord::new(name, &executed.operation, executed.height, code),
                write: if code == 0 { fresh.named_write } else { None },
                signer: fresh.id_owner.map(|owner| IdSigner {
                    name: owner,
                    key: fresh.name.0,
                    account,
                }),
            })
        });

        let merges_writes = rules.has(Feature::ManyIds);
        if rules.has(Feature::LastingIds) {
            agreed.append(records, block.timestamp_us, merges_writes, &mut changes);
        } else if let Some(local) = local {
            local.append(records, block.timestamp_us, merges_writes, &mut changes);
        }
        changes
    }
}
