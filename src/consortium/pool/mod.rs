//! The pool: transactions on their way from admission to commit.
//!
//! In: groups of clients, batches and acknowledgements of members, what is proposed and
//! committed. Out: batches to spread and to propose.
//! Holds: what this member admitted leaves only when committed or when it can never execute any
//! more; a regency change loses nothing; every list has a bound.
//! Elsewhere: exactly-once execution (`ledger`), when to propose (`fsm`), durability and sending.
//!
//! | bound | when full |
//! |---|---|
//! | own groups: [`POOL_BYTES_MAX`], [`POOL_TRANSACTIONS_MAX`], shares of them | `Busy` |
//! | one origin: its share of [`ORIGINS_BYTES_MAX`], [`ORIGINS_TRANSACTIONS_MAX`] | refused |
//! | batches of others that are ours too: one part of [`ADOPTED_SHARE`] of what is own | a copy |
//! | batches named by open proposals: window × `BLOCK_BATCHES_MAX` | the caller's window |
//! | acknowledgements ahead of their batch: [`EARLY_MAX`] per seat | oldest forgotten |
//! | committed digests: [`COMMITTED_MAX`], superfluous ones: as many | oldest forgotten |
//! | known clients: [`KNOWN_CLIENTS_MAX`] | the older half forgotten |
//! | predicted wait of a group: half the progress timeout | `Busy` |

pub(super) mod admission;
mod batch_store;
mod client_shares;
pub(super) mod dissemination;
mod duplicates;
mod expected_wait;
mod fair_queue;
mod flow_control;
mod group_index;
mod known_clients;
mod open_batch;
mod open_proposals;
mod options;
mod overtaken;
mod queries;
mod ready_batches;
mod recent_digests;
mod unheld;
mod weight;

#[cfg(test)]
mod duplicates_tests;

#[cfg(test)]
mod expected_wait_tests;

#[cfg(test)]
mod fair_queue_tests;

#[cfg(test)]
mod overtaken_tests;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use self::batch_store::{BatchStore, Care, Entry};
use self::client_shares::Admitted;
pub use self::duplicates::Adopted;
use self::duplicates::Dropped;
use self::expected_wait::ExpectedWait;
use self::flow_control::FlowControl;
use self::group_index::GroupIndex;
use self::open_proposals::OpenProposals;
pub use self::options::{BLOCK_BYTES_TARGET, Options, TURN_BLOCKS_LEAST};
pub use self::overtaken::Overtaken;
use self::overtaken::{OvertakenBatches, Passing};
use self::ready_batches::{ReadyBatches, Waiting};
use self::recent_digests::RecentDigests;
use self::unheld::Unheld;
use self::weight::{Weight, cost};
use super::{Denied, Ledger};
pub use crate::blocks::INLINE_BYTES_MAX;
use crate::blocks::body::BLOCK_BATCHES_MAX;
use crate::blocks::{BatchRef, CheckedBatch, Group, SignedGroup};
use crate::committee::{Height, MemberId, Seat, SeatSet, View};
use crate::crypto::{Digest, Verified};
use crate::machine::{Span, Time};
use crate::mutants::{self, Mutant};

/// Bytes of groups that this member has admitted and not seen committed, at most.
pub const POOL_BYTES_MAX: usize = 64 << 20;
/// Transactions that this member has admitted and not seen committed, at most.
pub const POOL_TRANSACTIONS_MAX: usize = 50_000;
/// One client has at most one part of so many of what may be admitted, but at least one group.
pub const CLIENT_SHARE: usize = 16;
/// One part of so many, divided by the clients of its class that have something here, is a client's
/// fair share: within it nobody is refused for what others have.
pub const FAIR_SHARE: usize = 64;
/// Clients of which nothing executed of late have one part of so many together, beyond fair shares.
pub const NEW_SHARE: usize = 4;
/// So many parts of so many are there for those who have more than their fair share.
pub const CROWDED: (usize, usize) = (5, 8);
/// One part of so many of what may be admitted is as much of others' batches as is ours too.
pub const ADOPTED_SHARE: usize = 8;
/// Clients of which something executed of late, at most.
pub const KNOWN_CLIENTS_MAX: usize = 1 << 16;
/// Bytes of other members' batches, at most, shared out evenly.
pub const ORIGINS_BYTES_MAX: usize = 1 << 30;
/// Transactions in other members' batches, at most, shared out evenly.
pub const ORIGINS_TRANSACTIONS_MAX: usize = 800_000;
/// Bytes at which an own batch is closed.
pub const BATCH_BYTES_TARGET: usize = 256 << 10;
/// How long an own batch gathers while an earlier one is under way: the batch delay.
pub const GATHER: Span = Span::from_ms(4);
/// The same where batches queue up, at most.
const GATHER_MAX: Span = Span::from_ms(20);
/// Committed batches whose late copies are known, at most.
pub const COMMITTED_MAX: usize = 1 << 16;
/// Acknowledgements of one seat for batches that have not come yet, at most.
pub const EARLY_MAX: usize = 4096;
/// The longest that a client is asked to stay away, in milliseconds.
pub const RETRY_AFTER_MS_MAX: u64 = 5_000;
/// When a client that met a full pool should try again, in milliseconds.
pub const RETRY_AFTER_MS: u64 = 250;

/// A block that was applied, as the pool sees it.
#[derive(Clone, Copy, Debug)]
pub struct Committed<'a> {
    /// Its batches.
    pub batches: &'a [Digest],
    /// Their bytes.
    pub bytes: usize,
    /// Its transactions.
    pub transactions: usize,
}

/// What became of a batch that another member sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// It is in the pool now.
    New,
    /// It was there before.
    Known,
    /// It is committed; its copy is dropped.
    Late,
    /// Its origin has its share here; it is dropped and counted. Fetch it when a proposal names it.
    OverQuota,
}

/// Who must hold a batch before it is proposed by name.
#[derive(Clone, Debug)]
struct Holding {
    quorum: usize,
    /// The seat of this member in the view.
    seat: Option<Seat>,
    /// Acknowledgements ahead of their batch.
    early: BTreeMap<Seat, RecentDigests>,
}

/// Transactions between admission and commit.
#[derive(Clone, Debug)]
pub struct Pool {
    options: Options,
    holding: Holding,
    own: Admitted,
    batch_store: BatchStore,
    ready_batches: ReadyBatches,
    /// Batches that someone waits for, by arrival: own ones and those that a quorum holds.
    work: BTreeMap<u64, Time>,
    /// Those of them that no open proposal holds.
    left_out: BTreeMap<u64, Time>,
    /// The others, which are no work for anybody here.
    unheld: Unheld,
    open_proposals: OpenProposals,
    /// Batches that came inside open proposals and in no other way.
    riders: BTreeMap<Digest, Verified<CheckedBatch>>,
    group_index: GroupIndex,
    committed: RecentDigests,
    /// Batches that were dropped, or not taken, since nothing in them does anything any more.
    superfluous: RecentDigests<Dropped>,
    /// Batches that may be superfluous: a group in them was committed in another.
    doubtful: BTreeSet<Digest>,
    overtaken: OvertakenBatches,
    expected_wait: ExpectedWait,
    flow_control: FlowControl,
    /// Whether the last own batch had several groups.
    has_company: bool,
    /// The last height that was applied.
    applied: Height,
    refused: u64,
}

impl Pool {
    /// An empty pool in `view`.
    pub fn new(options: Options, view: &View) -> Self {
        let mut pool = Self {
            options,
            holding: Holding {
                quorum: usize::MAX,
                seat: None,
                early: BTreeMap::new(),
            },
            own: Admitted::new(options.own(), options.batch_bytes_max),
            batch_store: BatchStore::default(),
            ready_batches: ReadyBatches::default(),
            work: BTreeMap::new(),
            left_out: BTreeMap::new(),
            unheld: Unheld::default(),
            open_proposals: OpenProposals::default(),
            riders: BTreeMap::new(),
            group_index: GroupIndex::default(),
            committed: RecentDigests::default(),
            superfluous: RecentDigests::default(),
            doubtful: BTreeSet::new(),
            overtaken: OvertakenBatches::default(),
            expected_wait: ExpectedWait::new(),
            flow_control: FlowControl::new(),
            has_company: false,
            applied: Height(0),
            refused: 0,
        };
        pool.install(view);
        pool
    }

    /// Goes over to `view`: what seats of the view before acknowledged counts no more.
    pub fn install(&mut self, view: &View) {
        self.holding = Holding {
            quorum: view.sizes().q,
            seat: view.seat_of(&self.options.me),
            early: BTreeMap::new(),
        };
        self.overtaken = OvertakenBatches::default();
        if self.holding.seat.is_none() {
            // Blocks are fetched from now on, which measures nothing.
            self.flow_control = FlowControl::new();
        }
        let own: SeatSet = self.holding.seat.into_iter().collect();
        let digests: Vec<Digest> = self.held().collect();
        for digest in &digests {
            if let Some(entry) = self.batch_store.get_mut(digest) {
                entry.holders = own.clone();
            }
            self.place(digest);
        }
    }

    /// Admits a client's group, to wait for its batch. One that is here already, in a batch of
    /// whomever, is not taken twice: that batch is ours too from now on.
    ///
    /// `read_bytes` is the size of the stored values that the group is expected to read. It takes
    /// up room in the pool like the group's own bytes.
    ///
    /// Errors: [`Denied::NotListed`], [`Denied::Expired`], and [`Denied::Busy`] when the pool is
    /// full and the client has its fair share of it, or when it would wait longer than `patience`
    /// though clients are served in turn. With nothing of this member under way, or less than keeps
    /// the ledger busy, a group is never too late: the estimate cannot lock it out.
    pub fn admit(
        &mut self,
        group: Verified<(SignedGroup, Group)>,
        read_bytes: usize,
        ledger: &Ledger,
        now: Time,
        patience: Span,
    ) -> Result<Option<Adopted>, Denied> {
        if self.own.contains(&group.1) {
            return Ok(None);
        }
        ledger.admits(&group.1)?;
        if let Some(digest) = self.elsewhere(&group.1) {
            return Ok(self.adopt(&digest, now));
        }
        let own = self.own.before(&group.0, &group.1);
        let others = self.batch_store.before(&self.options.me, own);
        let wait = self.expected_wait.wait(own + others);
        // As much again as is on its way waits in any case: else nobody knew whether more could be.
        let is_idle = self.own.total() == Weight::default() || own <= 2 * self.flow_control.limit();
        if wait > patience && !is_idle {
            let late = Span(wait.0 - patience.0).as_ms();
            return Err(Denied::Busy {
                retry_after_ms: late.clamp(RETRY_AFTER_MS, RETRY_AFTER_MS_MAX),
            });
        }
        self.own.admit(group, read_bytes)?;
        Ok(None)
    }

    /// How long what waits here gathers for a batch: a lone group goes at once; while own batches
    /// are under way more gather first, and for longer where batches queue up. There a member with
    /// several clients may also wait for those that the last batch answered.
    pub fn gathers_for(&self) -> Span {
        let queued = self.flow_control.queued();
        match self.has_own() {
            true => queued.clamp(GATHER, GATHER_MAX),
            false if queued > GATHER && self.has_company => GATHER,
            false => Span(0),
        }
    }

    /// Whether another own batch may be on its way. What waits here is served in turn, and what is
    /// on its way is not.
    pub fn may_send(&self) -> bool {
        self.flow_control.has_room(self.own.sent())
    }

    /// Whether a batch has its size and may go: [`Pool::flush`] is due now.
    pub fn is_full(&self) -> bool {
        self.own.is_full(self.flow_control.batch_cost_max()) && self.may_send()
    }

    /// Closes batches out of what waits, as far as the ledger has use for them, and gives them, to
    /// be saved and spread. What came in a batch of another meanwhile needs none: see [`Adopted`].
    ///
    /// Groups whose very batch was committed before, and which is too large to be told from it, are
    /// dropped: their client signs anew.
    pub fn flush(
        &mut self,
        ledger: &Ledger,
        now: Time,
    ) -> (Vec<Verified<CheckedBatch>>, Vec<Adopted>) {
        let (mut batches, mut adopted) = (Vec::new(), Vec::new());
        while self.own.waits() && self.may_send() {
            let sent = self.own.sent();
            let Some(batch) = self.close(ledger, now, &mut adopted) else {
                continue;
            };
            self.has_company = batch.groups.len() > 1;
            self.expected_wait.sent(batch.digest, now);
            self.flow_control
                .sent(batch.digest, now, sent, self.own.waits());
            self.take_own(batch.clone(), now);
            batches.push(batch);
        }
        (batches, adopted)
    }

    /// Takes in a batch that this member had saved before a restart and that is not committed; it
    /// counts as its own.
    pub fn restore(&mut self, batch: Verified<CheckedBatch>, now: Time) {
        let entry = self.batch_store.get(&batch.digest);
        if entry.is_none_or(|entry| !entry.is_ours()) && !self.committed.contains(&batch.digest) {
            self.own.restore(&batch);
            self.take_own(batch, now);
        }
    }

    fn take_own(&mut self, batch: Verified<CheckedBatch>, since: Time) {
        let digest = batch.digest;
        if self.batch_store.get(&digest).is_some() {
            // Another member made the very same batch: it is ours too from now on.
            self.batch_store.adopt(&digest);
            self.place(&digest);
        } else {
            self.insert((self.options.me, Care::Made), batch, since);
        }
    }

    /// Takes a batch that `origin` sent. One that an open proposal names is taken whatever its
    /// origin has here, and once more after its commit: without it this member could not vote.
    pub fn add(&mut self, origin: MemberId, batch: Verified<CheckedBatch>, now: Time) -> Taken {
        let digest = batch.digest;
        if self.batch_store.get(&digest).is_some() {
            self.shorten(&digest, origin);
            return Taken::Known;
        }
        if !self.open_proposals.contains(&digest) {
            if self.committed.contains(&digest) {
                return Taken::Late;
            }
            let used = self
                .batch_store
                .used(&origin)
                .plus(Weight::of_batch(&batch));
            if !used.fits(&self.options.share()) {
                self.refused += 1;
                return Taken::OverQuota;
            }
        }
        self.insert((origin, Care::Others), batch, now);
        Taken::New
    }

    fn insert(&mut self, from: (MemberId, Care), batch: Verified<CheckedBatch>, since: Time) {
        let digest = batch.digest;
        self.dismount(&digest);
        self.group_index.add(&batch.groups, digest);
        let mut holders: SeatSet = self.holding.seat.into_iter().collect();
        for (seat, early) in &mut self.holding.early {
            if early.remove(&digest) {
                holders.insert(*seat);
            }
        }
        self.batch_store.insert(from, batch, since, holders);
        self.place(&digest);
    }

    /// Notes that `by` holds a batch; only seats of the present view count.
    pub fn hold(&mut self, digest: &Digest, by: Seat) {
        let quorum = self.holding.quorum;
        if let Some(entry) = self.batch_store.get_mut(digest) {
            if entry.holders.insert(by) && entry.holders.count() == quorum {
                self.place(digest);
            }
        } else if !self.committed.contains(digest) {
            let early = self.holding.early.entry(by).or_default();
            early.insert(*digest, (), EARLY_MAX);
        }
    }

    /// Puts a batch into the line and among the work where it belongs now.
    fn place(&mut self, digest: &Digest) {
        let Some(entry) = self.batch_store.get(digest) else {
            return;
        };
        let Entry {
            origin, arrival, ..
        } = *entry;
        let is_ready = entry.holders.count() >= self.holding.quorum;
        let (is_ours, since) = (entry.is_ours(), entry.since);
        let bytes = entry.batch.bytes.len();
        let cost = cost(Weight::of_batch(&entry.batch));
        let is_proposed = self.open_proposals.contains(digest);
        if is_ready {
            let (queue, origins) = (self.batch_store.used(&origin), self.batch_store.origins());
            let allowance = self.options.allowance(queue, origins);
            self.overtaken.watch(*digest, self.known(), allowance);
        }
        self.work.remove(&arrival);
        self.left_out.remove(&arrival);
        if is_ready || is_ours {
            self.unheld.remove(arrival);
            self.work.insert(arrival, since);
            if !is_proposed {
                self.left_out.insert(arrival, since);
            }
        } else {
            self.unheld.insert(arrival, since, cost);
        }
        self.ready_batches.remove(&origin, arrival);
        let may_ride = bytes <= INLINE_BYTES_MAX;
        if !is_proposed && (is_ready || may_ride) {
            let waiting = Waiting {
                digest: *digest,
                bytes,
                is_inline: !is_ready,
            };
            self.ready_batches.insert(origin, arrival, waiting);
        }
    }

    /// What a leader proposes next: the oldest first and fair over origins, about `bytes_target`
    /// bytes and at least one batch if there is any.
    ///
    /// Batches that a quorum holds go by name; small ones that too few hold ride whole, within
    /// [`INLINE_BYTES_MAX`] in sum. Batches of open proposals are left out, see
    /// [`Pool::mark_proposed`], and so are those that hold nothing but what stands in these.
    pub fn pick(&self, bytes_target: usize, count_max: usize) -> Vec<BatchRef> {
        let count_max = count_max.min(BLOCK_BATCHES_MAX);
        let picked = self
            .ready_batches
            .pick(bytes_target, count_max, |d| self.is_spoken_for(d));
        let by_ref = |waiting: Waiting| {
            if waiting.is_inline {
                let batch = self.get(&waiting.digest);
                let batch = batch.expect("what stands in a line is in the pool");
                BatchRef::Inline(batch.bytes.clone())
            } else {
                BatchRef::Named(waiting.digest)
            }
        };
        picked.into_iter().map(by_ref).collect()
    }

    /// Notes the batches of the open proposal at `height`, here or not; it replaces one noted
    /// before.
    pub fn mark_proposed(&mut self, height: Height, digests: &[Digest]) {
        let before = self.open_proposals.remove(height);
        self.open_proposals.insert(height, digests);
        before.iter().chain(digests).for_each(|d| self.settle(d));
    }

    /// Forgets the open proposals above `height`: their batches may be proposed again.
    pub fn unpropose_above(&mut self, height: Height) {
        let named = self.open_proposals.remove_all(height.next()..);
        named.iter().for_each(|digest| self.settle(digest));
        if mutants::is(Mutant::WorkDropped) {
            named.iter().for_each(|digest| self.remove(digest));
        }
    }

    /// Blocks from before a restart name these batches.
    pub fn remember(&mut self, committed: Vec<Digest>) {
        for digest in committed {
            self.committed.insert(digest, (), COMMITTED_MAX);
        }
    }

    /// The block at `height` was applied with these batches: they leave, and their late copies are
    /// not taken in again. Proposals at or below `height` are no longer open.
    pub fn commit(&mut self, height: Height, digests: &[Digest]) {
        let named = self.open_proposals.remove_all(..=height);
        for digest in digests {
            self.superfluous.remove(digest);
            self.committed.insert(*digest, (), COMMITTED_MAX);
            self.note_executed(digest);
            self.settle(digest);
        }
        named.iter().for_each(|digest| self.settle(digest));
        self.applied = self.applied.max(height);
    }

    /// The block at `height`, decided before our eyes, was committed: how fast the ledger is, and
    /// whom its leader passed over, who may not have heard yet of what was said within `patience`.
    pub fn measure(&mut self, now: Time, patience: Span, block: &Committed<'_>) -> Overtaken {
        let weight = Weight {
            bytes: block.bytes,
            transactions: block.transactions,
            read_bytes: 0,
        };
        let left = cost(self.batch_store.total()).saturating_sub(self.unheld.stale(now));
        let left = left + self.own.waiting();
        self.expected_wait.applied(now, cost(weight), left);
        for digest in block.batches {
            self.expected_wait.arrived(now, digest);
            self.flow_control.arrived(now, digest, self.own.waits());
        }
        self.overtaken.passed(&Passing {
            height: self.applied,
            is_full: self.options.is_full(block.bytes, block.batches.len()),
            now,
            patience,
        })
    }

    /// Nothing known of now counts as passing over a batch, or as a measure of the ledger: its
    /// leader is new, or ourselves, or blocks came that were made without us.
    pub fn excuse(&mut self) {
        self.overtaken.excuse(self.known());
        self.expected_wait.interrupt();
        self.flow_control.interrupt();
    }

    /// The highest height that may have been proposed before now, as far as is known here.
    fn known(&self) -> Height {
        self.applied.max(self.open_proposals.top())
    }

    /// Drops what can never execute above `height`, the last applied one; gives those batches.
    ///
    /// A batch of an open proposal stays: its block must be applied with it.
    pub fn expire(&mut self, height: Height) -> Vec<Digest> {
        let mut over = self.batch_store.expired(height);
        over.retain(|digest| !self.open_proposals.contains(digest));
        for digest in &over {
            self.expected_wait.lost(digest);
            self.flow_control.lost(digest);
            self.remove(digest);
        }
        over
    }

    /// A proposal that named this batch came or went.
    fn settle(&mut self, digest: &Digest) {
        if !self.open_proposals.contains(digest) {
            self.dismount(digest);
        }
        // A copy of a committed batch is here only for a proposal that names it once more.
        if self.committed.contains(digest) && !self.open_proposals.contains(digest) {
            self.remove(digest);
        } else {
            self.place(digest);
        }
    }

    fn remove(&mut self, digest: &Digest) {
        let Some(entry) = self.batch_store.remove(digest) else {
            return;
        };
        self.ready_batches.remove(&entry.origin, entry.arrival);
        self.work.remove(&entry.arrival);
        self.left_out.remove(&entry.arrival);
        self.unheld.remove(entry.arrival);
        self.overtaken.forget(digest);
        self.group_index.remove(&entry.batch.groups, digest);
        if entry.is_ours() {
            self.own.release(&entry.batch.groups);
        }
    }
}
