//! Decides which transactions of a block execute, and which are repeats or are rejected.
//!
//! The decision depends only on the decided blocks, and does not change the ledger. A client's
//! sequence number executes at most once, even if it appears several times in the same block.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::{Feature, Group, Transaction, WriteLimit};
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain, PublicKey};
use consortium_machine::mutants::{self, Mutant};

use super::super::lookup::Lookup;
use super::ids::{Fingerprint, IdRoom, IdUse, NamedWrite, ReplacedKeys, owner_fingerprint};
use super::memory::ClientMemory;
use super::memory_shares::MemoryRoom;
use super::{Ledger, Name};
use crate::contract::Completed;

/// The decision for one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The transaction executes, and is the next entry of [`Judgement::fresh`].
    Executes,
    /// The same transaction is remembered, or executes earlier in this block.
    Repeats,
    /// The table of ids has the same transaction. The number is an index into
    /// [`Judgement::completed`].
    Completed(u32),
    /// The client has used this sequence number for a different operation.
    Conflict,
    /// Another key with the client's name has executed the same operation.
    PossibleRetry,
    /// The expiry height has passed or is too far ahead.
    Expired,
    /// There is no room to remember the transaction or its id.
    Busy,
    /// The client may not submit this operation.
    NotListed,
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
    /// The account that pays for the transaction's id, if one is to be recorded.
    pub(super) id_account: Option<u32>,
    /// The record to keep under the signer's name if the transaction has an id and succeeds.
    pub(super) named_write: Option<NamedWrite>,
    /// From format 7, the name under which the signer's key is remembered with the id.
    pub(super) id_owner: Option<Fingerprint>,
}

/// The decisions for all transactions of a block.
#[derive(Clone, Debug, Default)]
pub(super) struct Judgement {
    /// The decision for each transaction, in order.
    pub(super) fates: Vec<(Name, Fate)>,
    /// The transactions that execute, in order.
    pub(super) fresh: Vec<Fresh>,
    /// The transactions that are remembered only by their ids.
    pub(super) completed: Vec<Completed>,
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
    let has_quotas = ledger.register.rules_in_effect().has(Feature::Quotas);
    let count = groups.iter().map(|group| group.transactions.len()).sum();
    let mut block = BlockJudge {
        room: has_quotas.then(|| MemoryRoom::new(ledger, count)),
        id_room: None,
        replaced: ReplacedKeys::default(),
        count,
        ledger,
        height,
        most: height.plus(ledger.parameters.expiry_blocks_max.into()),
        held: ledger.memory.len_from(height),
        clients: Lookup::with_capacity(groups.len()),
        places: Lookup::with_capacity(count),
        judgement: Judgement {
            fates: Vec::with_capacity(count),
            fresh: Vec::with_capacity(count),
            ..Judgement::default()
        },
    };

    let transactions = groups.iter().flat_map(|group| &group.transactions);
    let mut operations = Vec::with_capacity(count);
    operations.extend(transactions.map(|transaction| &transaction.operation[..]));
    let mut digests = Digest::of_many(Domain::Operation, &operations).into_iter();

    for group in groups {
        let context = block.context(&group);
        let is_client = ledger.register.is_client(&group.client);
        for ((index, transaction), digest) in (0u32..).zip(group.transactions).zip(&mut digests) {
            let name = (group.client, transaction.sequence);
            let fate = if is_client || ledger.may_submit(&group.client, &transaction.operation) {
                block.fate(&context, index, transaction, digest)
            } else {
                Fate::NotListed
            };
            block.judgement.fates.push((name, fate));
        }
    }

    block.judgement.reserved = block.room.map(|room| room.reserved).unwrap_or_default();
    block.judgement
}

struct BlockJudge<'a> {
    ledger: &'a Ledger,
    height: Height,
    /// The highest allowed expiry.
    most: Height,
    /// A running count of the transactions that will be remembered after this block.
    held: usize,
    /// The room that each account has. Below format 3, only `held` limits the transactions.
    room: Option<MemoryRoom<'a>>,
    /// The room for ids, which is measured when the first one needs it.
    id_room: Option<IdRoom>,
    replaced: ReplacedKeys,
    /// The number of transactions in the block.
    count: usize,
    /// A number for each client in this block, which is quicker to hash than its key.
    clients: Lookup<PublicKey, usize>,
    /// The index in [`Judgement::fresh`] of each transaction that executes in this block, by its
    /// client's number and its sequence number.
    places: Lookup<(usize, u64), usize>,
    judgement: Judgement,
}

/// The data that all transactions of one signed group have in common.
struct GroupContext<'a> {
    client: PublicKey,
    /// The client's number in [`BlockJudge::clients`].
    number: usize,
    group: Digest,
    /// Whether the group has only one transaction, which can then have an id.
    is_alone: bool,
    memory: ClientMemory<'a>,
}

impl<'a> BlockJudge<'a> {
    fn context(&mut self, group: &Group) -> GroupContext<'a> {
        let known = self.clients.get(&group.client).copied();
        let number = known.unwrap_or(self.clients.len());
        self.clients.insert(group.client, number);

        GroupContext {
            client: group.client,
            number,
            group: group.digest,
            is_alone: group.transactions.len() == 1,
            memory: self.ledger.memory.client(&group.client),
        }
    }

    /// Decides the fate of the transaction at `index` in its group. `digest` is the digest of its
    /// operation.
    fn fate(
        &mut self,
        context: &GroupContext<'_>,
        index: u32,
        transaction: Transaction,
        digest: Digest,
    ) -> Fate {
        let name = (context.client, transaction.sequence);
        let short_name = (context.number, transaction.sequence);
        let expiry = transaction.expiry;

        let is_late = expiry < self.height && !mutants::is(Mutant::ExpiryIgnored);
        if is_late || expiry > self.most {
            return Fate::Expired;
        }
        let used = self.ledger.inherited.get(&name);
        if used.is_some_and(|last| *last >= self.height) {
            return Fate::Expired;
        }

        if let Some(place) = self.places.get(&short_name) {
            let first = &mut self.judgement.fresh[*place];
            if first.digest != digest {
                return Fate::Conflict;
            }
            first.expiry = first.expiry.max(expiry);
            return Fate::Repeats;
        }

        let remembered = context.memory.get(transaction.sequence);
        if let Some(before) = remembered
            && before.expiry >= self.height
        {
            if before.operation != digest {
                return Fate::Conflict;
            }

            // This duplicate expires later than the original, so remember the transaction until the
            // later height. Otherwise the ledger would forget the first execution while the
            // duplicate is still valid, and could execute the transaction again.
            if expiry > before.expiry {
                if let Some(room) = &mut self.room
                    && !room.extend(&name.0)
                {
                    return Fate::Busy;
                }
                self.judgement.extended.push((name, expiry));
            }
            return Fate::Repeats;
        }

        let ledger = self.ledger;
        let mut id_account = None;
        let mut named_write = None;
        let mut id_owner = None;
        if context.is_alone {
            if let Some(record) = ledger.ids.agreed(&name) {
                let Some(completed) = record.completed(digest) else {
                    return Fate::Conflict;
                };
                self.judgement.completed.push(completed);
                return Fate::Completed(self.judgement.completed.len() as u32 - 1);
            }

            let id_use = ledger.id_use(&name.0, &transaction, &mut self.replaced);
            if id_use == IdUse::PossibleRetry {
                return Fate::PossibleRetry;
            }

            // A key that cannot write needs no protection, and must not use up its member's room.
            let limit = || ledger.register.write_limit(&name.0);
            if id_use == IdUse::New && !limit().is_some_and(WriteLimit::is_read_only) {
                let room = self
                    .id_room
                    .get_or_insert_with(|| IdRoom::new(ledger, self.count));
                id_account = room.take(ledger, &name.0);
                if id_account.is_none() && ledger.rules_in_effect().has(Feature::LastingIds) {
                    return Fate::Busy;
                }

                if let Some(owner) = ledger.id_owner(&name.0) {
                    named_write = Some(ledger.named_write(&owner, &name.0, &digest));
                    let is_for_good = ledger.rules_in_effect().has(Feature::ManyIds);
                    id_owner = is_for_good.then(|| owner_fingerprint(&owner));
                }
            }
        }

        let has_room = match &mut self.room {
            Some(room) => room.take(&name.0, &transaction.operation, expiry),
            None => self.held < self.ledger.parameters.remembered_max as usize,
        };
        if !has_room {
            return Fate::Busy;
        }

        self.held += 1;
        self.places.insert(short_name, self.judgement.fresh.len());
        self.judgement.fresh.push(Fresh {
            name,
            group: context.group,
            index,
            digest,
            expiry,
            operation: transaction.operation,
            id_account,
            named_write,
            id_owner,
        });
        Fate::Executes
    }
}
