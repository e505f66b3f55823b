//! Decides which transactions of a block execute, and which are repeats or are rejected.
//!
//! The decision depends only on the decided blocks, and does not change the ledger. A client's
//! sequence number executes at most once, even if it appears several times in the same block.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::{Group, Transaction};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_machine::mutants::{self, Mutant};

use super::super::contract::Verdict;
use super::super::lookup::Lookup;
use super::memory::Entry;
use super::memory_shares::MemoryRoom;
use super::{Ledger, Name};

/// The decision for one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The transaction executes, and is the next entry of [`Judgement::fresh`].
    Executes,
    /// The same transaction is remembered, or executes earlier in this block.
    Repeats,
    /// The transaction is rejected with this verdict.
    Refused(Verdict),
}

/// A transaction that executes in this block.
#[derive(Clone, Debug)]
pub(super) struct Fresh {
    pub(super) name: Name,
    /// The digest of the signed submission that contained this transaction. A client can sign
    /// several transactions in one submission.
    pub(super) group: Digest,
    /// The transaction's index among the transactions that the client signed together.
    pub(super) index: u32,
    /// The digest of its operation.
    pub(super) digest: Digest,
    /// The last height at which the transaction will be remembered to detect duplicates.
    pub(super) expiry: Height,
    /// The encoded operation.
    pub(super) operation: Bytes,
}

/// The decisions for all transactions of a block.
#[derive(Clone, Debug, Default)]
pub(super) struct Judgement {
    /// The decision for each transaction, in order.
    pub(super) fates: Vec<(Name, Fate)>,
    /// The transactions that execute, in order.
    pub(super) fresh: Vec<Fresh>,
    /// The already executed transactions that appear again in this block with a later expiry
    /// height. Each is paired with its new expiry height.
    pub(super) extended: Vec<(Name, Height)>,
    /// The expiry heights of the transactions that use each member's reserve for governance.
    pub(super) reserved: BTreeMap<u32, Vec<Height>>,
}

impl Ledger {
    /// Sets the transactions that this ledger's predecessor executed. Each comes with a height. Up
    /// to that height, this ledger rejects the transaction as expired, so that it cannot execute a
    /// second time.
    pub fn inheriting(mut self, names: Arc<BTreeMap<Name, Height>>) -> Self {
        self.inherited = names;
        self
    }

    /// Returns the executed transactions that must not execute again, each with the last height at
    /// which it is blocked. The result includes the transactions that a predecessor ledger
    /// executed.
    pub fn used(&self) -> BTreeMap<Name, Height> {
        let height = self.height();
        let mut used: BTreeMap<Name, Height> = (*self.inherited).clone();
        used.retain(|_, last| *last > height);
        for (name, executed) in self.all_executed() {
            let last = used.entry(name).or_default();
            *last = executed.expiry.max(*last);
        }
        used
    }
}

/// Decides the fate of each transaction in `groups`, for the next block at `height`.
pub(super) fn judge(ledger: &Ledger, height: Height, groups: Vec<Group>) -> Judgement {
    let has_quotas = ledger.register.rules_in_effect().has_quotas();
    let count = groups.iter().map(|group| group.transactions.len()).sum();
    let mut bench = Bench {
        room: has_quotas.then(|| MemoryRoom::new(ledger, count)),
        ledger,
        height,
        most: height.plus(ledger.parameters.expiry_blocks_max.into()),
        held: ledger.memory.len_from(height),
        places: Lookup::default(),
        judgement: Judgement::default(),
    };
    for group in groups {
        for (index, transaction) in (0u32..).zip(group.transactions) {
            let name = (group.client, transaction.sequence);
            let may = ledger.may_submit(&group.client, &transaction.operation);
            let fate = if may {
                bench.fate(name, &group.digest, index, transaction)
            } else {
                Fate::Refused(Verdict::NotListed)
            };
            bench.judgement.fates.push((name, fate));
        }
    }
    bench.judgement.reserved = bench.room.map(|room| room.reserved).unwrap_or_default();
    bench.judgement
}

struct Bench<'a> {
    ledger: &'a Ledger,
    height: Height,
    /// The highest allowed expiry.
    most: Height,
    /// A running count of the transactions that will be remembered after this block.
    held: usize,
    /// The room that each account has. Below format 3, only `held` limits the transactions.
    room: Option<MemoryRoom<'a>>,
    /// The index in [`Judgement::fresh`] of each transaction that executes in this block.
    places: Lookup<Name, usize>,
    judgement: Judgement,
}

impl Bench<'_> {
    fn fate(&mut self, name: Name, group: &Digest, index: u32, transaction: Transaction) -> Fate {
        let expiry = transaction.expiry;
        let is_late = expiry < self.height && !mutants::is(Mutant::ExpiryIgnored);
        if is_late || expiry > self.most {
            return Fate::Refused(Verdict::Expired);
        }
        let used = self.ledger.inherited.get(&name);
        if used.is_some_and(|last| *last >= self.height) {
            return Fate::Refused(Verdict::Expired);
        }
        let digest = transaction.digest();
        if let Some(place) = self.places.get(&name) {
            let first = &mut self.judgement.fresh[*place];
            if first.digest != digest {
                return Fate::Refused(Verdict::Conflict);
            }
            first.expiry = first.expiry.max(expiry);
            return Fate::Repeats;
        }
        if let Some(before) = self.remembered(&name) {
            if before.operation != digest {
                return Fate::Refused(Verdict::Conflict);
            }
            // This duplicate expires later than the original, so remember the transaction until the
            // later height. Otherwise the ledger would forget the first execution while the
            // duplicate is still valid, and could execute the transaction again.
            if expiry > before.expiry {
                if self.room.as_mut().is_some_and(|room| !room.extend(&name.0)) {
                    return Fate::Refused(Verdict::Busy);
                }
                self.judgement.extended.push((name, expiry));
            }
            return Fate::Repeats;
        }
        let has_room = match &mut self.room {
            Some(room) => room.take(&name.0, &transaction.operation, expiry),
            None => self.held < self.ledger.parameters.remembered_max as usize,
        };
        if !has_room {
            return Fate::Refused(Verdict::Busy);
        }
        self.held += 1;
        self.places.insert(name, self.judgement.fresh.len());
        self.judgement.fresh.push(Fresh {
            name,
            group: *group,
            index,
            digest,
            expiry,
            operation: transaction.operation,
        });
        Fate::Executes
    }

    /// Returns the entry for this client and sequence number, unless it expires before this block.
    fn remembered(&self, name: &Name) -> Option<&Entry> {
        let entry = self.ledger.memory.get(name);
        entry.filter(|entry| entry.expiry >= self.height)
    }
}
