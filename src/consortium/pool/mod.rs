//! The transaction pool (mempool), which holds transactions from admission until they are
//! committed.
//!
//! Clients submit signed *groups* of transactions. The member that admits a group queues it, packs
//! it into a *batch* and sends the batch to the committee. That member is the batch's *origin*. A
//! batch is *ready* once a quorum has acknowledged it, and the leader can then propose it by
//! digest. A proposal is *open* until its height is applied or a leader change discards it.
//!
//! Invariants:
//! - An admitted group leaves the pool only when it is committed or can no longer execute, so a
//!   leader change loses nothing. [`Pool::flush`] describes one exception below format 3. Tested by
//!   `nothing_admitted_is_lost_before_its_commit`.
//! - The admitted transactions are bounded, as the table shows. Enforced by `admit`.
//! - Each origin's batches are bounded too. Enforced by `add`.
//! - The remembered digests and early acknowledgements are bounded. Enforced by `RecentDigests`.
//!
//! | Resource | Limit | When it is full |
//! |---|---|---|
//! | Admitted groups | [`POOL_BYTES_MAX`], [`POOL_TRANSACTIONS_MAX`] | The client gets `Busy`. |
//! | A member's reserved lane | 256 KiB, 256 transactions | The client gets `Busy`. |
//! | Predicted wait of a group | Half the progress timeout | The client gets `Busy`. |
//! | One origin's bytes | A share of [`ORIGINS_BYTES_MAX`] | The batch is dropped. |
//! | One origin's transactions | A share of [`ORIGINS_TRANSACTIONS_MAX`] | The batch is dropped. |
//! | Adopted batches | 1/[`ADOPTED_SHARE`] of the capacity | We batch the group ourselves. |
//! | Batches in open proposals | `BLOCK_BATCHES_MAX` per height | The window bounds heights. |
//! | Early acknowledgements | [`EARLY_MAX`] per seat | The oldest is forgotten. |
//! | Committed and superfluous digests | [`COMMITTED_MAX`] each | The oldest is forgotten. |
//! | Known clients | [`KNOWN_CLIENTS_MAX`] | The older half is forgotten. |

mod batch_store;
mod client_shares;
mod costly_accounts;
pub(super) mod dissemination;
mod duplicates;
mod expected_wait;
mod fair_queue;
mod fetches;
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
mod reserved_lanes;
mod signers;
mod unheld;
pub(super) mod weight;

#[cfg(test)]
mod duplicates_tests;

#[cfg(test)]
mod expected_wait_tests;

#[cfg(test)]
mod fair_queue_tests;

#[cfg(test)]
mod overtaken_tests;

#[cfg(test)]
mod reserved_lanes_tests;

#[cfg(test)]
mod signers_tests;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use consortium_blocks::INLINE_BYTES_MAX;
use consortium_blocks::body::BLOCK_BATCHES_MAX;
use consortium_blocks::{BatchRef, CheckedBatch, Group, SignedGroup};
use consortium_committee::{Height, MemberId, Seat, SeatSet, View};
use consortium_crypto::{Digest, Verified};
use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Span, Time};

use self::batch_store::{BatchStore, Care, Entry};
use self::client_shares::Admitted;
use self::costly_accounts::CostlyAccounts;
pub use self::duplicates::Adopted;
use self::duplicates::Dropped;
use self::expected_wait::ExpectedWait;
use self::fair_queue::Queued;
use self::fetches::{Arrival, Fetches};
use self::flow_control::FlowControl;
use self::group_index::GroupIndex;
use self::open_proposals::OpenProposals;
pub use self::options::{BLOCK_BYTES_TARGET, Options, TURN_BLOCKS_LEAST};
pub use self::overtaken::Overtaken;
use self::overtaken::{OvertakenBatches, Passing};
use self::ready_batches::{ReadyBatches, Waiting};
use self::recent_digests::RecentDigests;
use self::reserved_lanes::Lane;
pub(crate) use self::signers::FLOOD_COST;
use self::signers::Signers;
use self::unheld::Unheld;
use self::weight::{Weight, cost};
use super::{Denied, Ledger};

/// The maximum size of the transactions that this member has admitted and not yet seen committed.
pub const POOL_BYTES_MAX: usize = 64 << 20;
/// The maximum number of transactions that this member has admitted and not yet seen committed.
pub const POOL_TRANSACTIONS_MAX: usize = 50_000;
/// One client may use at most 1/`CLIENT_SHARE` of the admission capacity. The first group of
/// transactions that it submits is exempt.
pub const CLIENT_SHARE: usize = 16;
/// A client's fair share is 1/`FAIR_SHARE` of the admission capacity, divided by the number of
/// active clients in its class (known or new). Within that share, a client is never rejected
/// because of other clients.
pub const FAIR_SHARE: usize = 64;
/// New clients, meaning those without a recently executed transaction, can exceed their fair shares
/// only while they together use at most 1/`NEW_SHARE` of the admission capacity.
pub const NEW_SHARE: usize = 4;
/// The fraction of the admission capacity, as numerator and denominator, above which only clients
/// within their fair share are admitted.
pub const CROWDED: (usize, usize) = (5, 8);
/// Limits the batches that we *adopt*: their total size is at most 1/`ADOPTED_SHARE` of the
/// admission capacity. We adopt another member's batch, and become responsible for getting it
/// committed, if a client also submitted some of its transactions to us.
pub const ADOPTED_SHARE: usize = 8;
/// The maximum number of clients that are remembered as having had a transaction executed recently.
pub const KNOWN_CLIENTS_MAX: usize = 1 << 16;
/// The budget for the size of other members' batches, which is divided evenly between the members.
pub const ORIGINS_BYTES_MAX: usize = 1 << 30;
/// The budget for transactions in other members' batches, which is divided evenly between the
/// members.
pub const ORIGINS_TRANSACTIONS_MAX: usize = 800_000;
/// The size at which this member closes a batch.
pub const BATCH_BYTES_TARGET: usize = 256 << 10;
/// The batch delay: how long transactions are collected while one of our earlier batches is in
/// flight.
pub const GATHER: Span = Span::from_ms(4);
/// How many digests of committed batches are remembered, so that late copies can be ignored.
pub const COMMITTED_MAX: usize = 1 << 16;
/// How many acknowledgements are kept per committee member for batches that have not arrived yet.
pub const EARLY_MAX: usize = 4096;
/// The longest retry delay that is suggested to a client, in milliseconds.
pub const RETRY_AFTER_MS_MAX: u64 = 5_000;
/// The retry delay that is suggested when the pool is full, in milliseconds.
pub const RETRY_AFTER_MS: u64 = 250;

/// A summary of an applied block, for the pool's measurements.
#[derive(Clone, Copy, Debug)]
pub struct Committed<'a> {
    /// The digests of its batches.
    pub batches: &'a [Digest],
    /// The total size of those batches.
    pub bytes: usize,
    /// The number of transactions in them.
    pub transactions: usize,
}

/// The result of adding another member's batch to the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// The batch was added.
    New,
    /// The batch was already in the pool.
    Known,
    /// The batch is already committed, so this copy was dropped.
    Late,
    /// The batch was dropped because its sender is over its quota. The batch must be fetched if a
    /// proposal names it.
    OverQuota,
}

/// The view-specific state for counting acknowledgements.
#[derive(Clone, Debug)]
struct Holding {
    quorum: usize,
    /// This member's index in the committee, if it is on the committee.
    seat: Option<Seat>,
    /// Acknowledgements that arrived before their batch.
    early: BTreeMap<Seat, RecentDigests>,
}

/// The transactions that this member holds and has not yet seen committed.
#[derive(Clone, Debug)]
pub struct Pool {
    options: Options,
    holding: Holding,
    own: Admitted,
    batch_store: BatchStore,
    ready_batches: ReadyBatches,
    /// The batches that we expect the leader to order, in arrival order: our own, and those that a
    /// quorum has acknowledged.
    work: BTreeMap<u64, Time>,
    /// The batches from the field `work` that are not in any open proposal.
    left_out: BTreeMap<u64, Time>,
    /// Other members' batches that no quorum has acknowledged, so the leader need not order them.
    unheld: Unheld,
    open_proposals: OpenProposals,
    /// Batches that are known only because they are inline in a proposal that is not applied yet.
    inline_batches: BTreeMap<Digest, Verified<CheckedBatch>>,
    group_index: GroupIndex,
    signers: Signers,
    accounts: CostlyAccounts,
    committed: RecentDigests,
    fetches: Fetches,
    /// Batches that were dropped or not accepted because ordering them would have no effect.
    superfluous: RecentDigests<Dropped>,
    /// Batches that may be redundant, because some of their transactions were committed in another
    /// batch.
    doubtful: BTreeSet<Digest>,
    overtaken: OvertakenBatches,
    expected_wait: ExpectedWait,
    flow_control: FlowControl,
    /// Whether light signers were competing with a flood when the last batch arrived.
    is_contested: bool,
    /// The last applied height.
    applied: Height,
    refused: u64,
}

impl Pool {
    /// Creates an empty pool for `view`.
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
            inline_batches: BTreeMap::new(),
            group_index: GroupIndex::default(),
            signers: Signers::default(),
            accounts: CostlyAccounts::default(),
            committed: RecentDigests::default(),
            fetches: Fetches::default(),
            superfluous: RecentDigests::default(),
            doubtful: BTreeSet::new(),
            overtaken: OvertakenBatches::default(),
            expected_wait: ExpectedWait::new(),
            flow_control: FlowControl::new(),
            is_contested: false,
            applied: Height(0),
            refused: 0,
        };

        pool.install(view);
        pool
    }

    /// Switches to `view`, and discards the acknowledgements from the previous view.
    pub fn install(&mut self, view: &View) {
        self.holding = Holding {
            quorum: view.sizes().q,
            seat: view.seat_of(&self.options.me),
            early: BTreeMap::new(),
        };
        self.overtaken = OvertakenBatches::default();

        if self.holding.seat.is_none() {
            // Reset flow control. Outside the committee we see only fetched blocks, which give us
            // no latency measurements. The old limit would therefore never be adjusted.
            self.flow_control = FlowControl::new();
        }

        let own: SeatSet = self.holding.seat.into_iter().collect();
        let digests: Vec<Digest> = self.held().collect();
        for digest in &digests {
            if let Some(entry) = self.batch_store.get_mut(digest) {
                entry.holders = own.clone();
                entry.resent = None;
            }
            self.place(digest);
        }
    }

    /// Admits a client's group of transactions and queues it for batching. If a batch in the pool
    /// already contains these transactions, we take responsibility for that batch instead of
    /// queueing them again.
    ///
    /// # Errors
    ///
    /// - [`Denied::NotListed`] or [`Denied::Expired`] if the ledger does not accept the
    ///   transactions.
    /// - [`Denied::Busy`] if the pool is full and the client already has its fair share, or if the
    ///   expected wait is longer than `patience`. The expected wait is ignored while this member
    ///   has little in flight, so that a wrong estimate cannot lock clients out. Neither
    ///   applies to a group that fits into its member's reserved lane.
    pub fn admit(
        &mut self,
        group: Verified<(SignedGroup, Group)>,
        ledger: &Ledger,
        now: Time,
        patience: Span,
    ) -> Result<Option<Adopted>, Denied> {
        self.admit_reading(group, 0, ledger, now, patience)
    }

    /// Like [`Pool::admit`], for transactions that are expected to read `read_bytes` of stored
    /// values. Those bytes count against the pool's capacity in addition to the size of the
    /// transactions.
    pub(crate) fn admit_reading(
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
        // Always admit transactions until we hold twice as much work as flow control allows in
        // flight. The flow control limit grows only while transactions are queued, so without this
        // surplus we would never discover that the ledger can handle more.
        let is_idle = self.own.total() == Weight::default() || own <= 2 * self.flow_control.limit();

        let (signed, group) = group.into_inner();
        let queued = Queued { signed, group };
        let (rejected, late_ms) = if wait > patience && !is_idle {
            (Some(queued), Span(wait.0 - patience.0).as_ms())
        } else {
            let is_light = self.signers.deserves_priority(&queued.group, now);
            (self.own.admit(queued, read_bytes, is_light), 0)
        };
        let Some(queued) = rejected else {
            return Ok(None);
        };

        let register = ledger.register();
        let lane = Lane::of(&queued.group, register);
        let members = register.members().len();
        if let Some(lane) = lane
            && self.own.admit_reserved(queued, read_bytes, lane, members)
        {
            return Ok(None);
        }

        Err(Denied::Busy {
            retry_after_ms: late_ms.clamp(RETRY_AFTER_MS, RETRY_AFTER_MS_MAX),
        })
    }

    /// Returns how long to collect transactions before building a batch. We wait only while one of
    /// our batches is in flight.
    pub fn gathers_for(&self) -> Span {
        if self.has_own() { GATHER } else { Span(0) }
    }

    /// Returns whether flow control allows another batch to be sent.
    pub fn may_send(&self) -> bool {
        self.flow_control.has_room(self.own.sent())
    }

    /// Returns whether a full batch or a light signer's group can be sent, in which case
    /// [`Pool::flush`] should be called at once.
    pub fn is_full(&self) -> bool {
        self.own.has_express() || (self.own.is_full(self.batch_cost_max()) && self.may_send())
    }

    /// Returns the maximum cost of our next batch. The leader cannot split a batch, so batches are
    /// small while it has to keep blocks small.
    fn batch_cost_max(&self) -> u64 {
        if self.is_contested {
            self.flow_control.small_batch_cost_max()
        } else {
            self.flow_control.batch_cost_max()
        }
    }

    /// Builds batches from the queued transaction groups, as far as flow control allows. Returns
    /// the new batches, which the caller must save and send. Also returns other members' batches
    /// that already contain some of the groups (see [`Adopted`]).
    ///
    /// Members ignore a batch that is identical to a committed one, so such a batch is padded to
    /// change its digest. If it is too large to pad, it is sent again as it is. Below format 3, its
    /// transactions are dropped instead, and their clients must sign them again.
    pub fn flush(
        &mut self,
        ledger: &Ledger,
        now: Time,
    ) -> (Vec<Verified<CheckedBatch>>, Vec<Adopted>) {
        let mut batches = Vec::new();
        let mut adopted = Vec::new();

        while self.own.has_express() {
            // Flow control does not measure these batches, because they skip the queues.
            if let Some(batch) = self.close(ledger, now, &mut adopted) {
                self.take_own(batch.clone(), now);
                batches.push(batch);
            }
        }

        while self.own.waits() && self.may_send() {
            let sent = self.own.sent();
            let Some(batch) = self.close(ledger, now, &mut adopted) else {
                continue;
            };

            self.expected_wait.sent(batch.digest, now);
            self.flow_control
                .sent(batch.digest, now, sent, self.own.waits());
            self.take_own(batch.clone(), now);
            batches.push(batch);
        }

        (batches, adopted)
    }

    /// Adds an uncommitted batch from this member's log after a restart. It is treated as our own.
    pub fn restore(&mut self, batch: Verified<CheckedBatch>, now: Time) {
        let entry = self.batch_store.get(&batch.digest);
        // A batch with postponed transactions can be proposed again after it was committed.
        let is_needed =
            !self.committed.contains(&batch.digest) || self.open_proposals.contains(&batch.digest);
        if entry.is_none_or(|entry| !entry.is_ours()) && is_needed {
            self.own.restore(&batch);
            self.take_own(batch, now);
        }
    }

    fn take_own(&mut self, batch: Verified<CheckedBatch>, since: Time) {
        let digest = batch.digest;
        if self.batch_store.get(&digest).is_some() {
            // Another member built an identical batch, so take responsibility for that batch
            // instead of storing a copy.
            self.batch_store.adopt(&digest);
            self.place(&digest);
        } else {
            self.insert(self.options.me, Care::Made, batch, since);
        }
    }

    /// Adds a batch that the member `origin` sent. If an open proposal names the batch, we need it
    /// to vote, so we accept it even if it was committed before or its sender is over quota.
    pub fn add(&mut self, origin: MemberId, batch: Verified<CheckedBatch>, now: Time) -> Taken {
        let digest = batch.digest;
        let arrival = self.fetches.on_arrival(origin, &digest);
        if let Some(entry) = self.batch_store.get_mut(&digest) {
            let is_resent = arrival == Arrival::Unasked && self.open_proposals.contains(&digest);
            if is_resent && entry.resent.is_none() {
                entry.resent = Some((origin, SeatSet::default()));
            }
            self.move_to_shorter_queue(&digest, origin);
            return Taken::Known;
        }

        if !self.open_proposals.contains(&digest) {
            if self.committed.contains(&digest) || arrival == Arrival::LateResponse {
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

        self.insert(origin, Care::Others, batch, now);
        Taken::New
    }

    fn insert(&mut self, origin: MemberId, care: Care, batch: Verified<CheckedBatch>, since: Time) {
        let digest = batch.digest;
        self.remove_inline_batch(&digest);
        self.group_index.add(&batch.groups, digest);
        self.signers.add(&batch, since);
        self.accounts.add(&batch, since);
        self.is_contested = self.signers.is_contested(since);

        let mut holders: SeatSet = self.holding.seat.into_iter().collect();
        for (seat, early) in &mut self.holding.early {
            if early.remove(&digest) {
                holders.insert(*seat);
            }
        }

        self.batch_store.insert(origin, care, batch, since, holders);
        self.place(&digest);
    }

    /// Records that the committee member with the index `by` has acknowledged a batch.
    pub fn hold(&mut self, digest: &Digest, by: Seat) {
        let quorum = self.holding.quorum;
        if let Some(entry) = self.batch_store.get_mut(digest) {
            if let Some((_, holders)) = &mut entry.resent {
                holders.insert(by);
            }
            if entry.holders.insert(by) && entry.holders.count() == quorum {
                self.place(digest);
            }
        } else if !self.committed.contains(digest) {
            let early = self.holding.early.entry(by).or_default();
            early.insert(*digest, (), EARLY_MAX);
        }
    }

    /// Updates every queue and index for a batch. Call this when the batch has been acknowledged,
    /// has moved to another member's quota, or has entered or left a proposal.
    fn place(&mut self, digest: &Digest) {
        let entry = match self.batch_store.get(digest) {
            Some(entry) if entry.care != Care::Settled => entry,
            Some(_) | None => return,
        };

        let Entry {
            origin, arrival, ..
        } = *entry;
        let is_ready = entry.holders.count() >= self.holding.quorum;
        let is_ours = entry.is_ours();
        let since = entry.since;
        let bytes = entry.batch.bytes.len();
        let cost = cost(Weight::of_batch(&entry.batch));
        let is_proposed = self.open_proposals.contains(digest);

        if is_ready {
            let queue = self.batch_store.used(&origin);
            let origins = self.batch_store.origins();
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
        let may_inline = bytes <= INLINE_BYTES_MAX;
        if !is_proposed && (is_ready || may_inline) {
            let waiting = Waiting {
                digest: *digest,
                bytes,
                other_cost: self.signers.other_cost(&entry.batch),
                is_inline: !is_ready,
            };
            self.ready_batches.insert(origin, arrival, waiting);
        }
    }

    /// Selects the batches for the leader's next proposal. Each sending member gets a fair share,
    /// and its oldest batches come first. The selection totals at most `bytes_target` bytes, but
    /// has at least one batch if any is available.
    ///
    /// Batches that a quorum holds are referred to by digest. Small batches that no quorum holds
    /// yet are included inline, up to [`INLINE_BYTES_MAX`] in total. A batch is skipped if it is
    /// already proposed (see [`Pool::mark_proposed`]), or if all its transactions are in other
    /// proposed batches.
    pub fn pick(&self, bytes_target: usize, count_max: usize) -> Vec<BatchRef> {
        let count_max = count_max.min(BLOCK_BATCHES_MAX);
        let is_idle = |digest: &Digest| self.is_skipped(digest);
        let ready = &self.ready_batches;
        let picked = ready.pick(bytes_target, count_max, INLINE_BYTES_MAX, is_idle);
        picked
            .iter()
            .map(|waiting| self.reference(waiting))
            .collect()
    }

    /// Returns whether the next proposal leaves out this batch, although it is queued.
    fn is_skipped(&self, digest: &Digest) -> bool {
        self.is_proposed_elsewhere(digest) || self.accounts.holds_back(digest)
    }

    /// Returns the form in which a proposal contains a batch.
    fn reference(&self, waiting: &Waiting) -> BatchRef {
        if !waiting.is_inline {
            return BatchRef::Named(waiting.digest);
        }

        let batch = self.get(&waiting.digest);
        let batch = batch.expect("a batch that is queued for a proposal must be in the pool");
        BatchRef::Inline(batch.bytes.clone())
    }

    /// Records that the proposal at `height` refers to these batches, even if we do not have them
    /// yet. Replaces any earlier proposal for that height.
    pub fn mark_proposed(&mut self, height: Height, digests: &[Digest]) {
        let before = self.open_proposals.remove(height);
        self.open_proposals.insert(height, digests);
        for digest in before.iter().chain(digests) {
            self.settle(digest);
        }
    }

    /// Forgets the open proposals above `height`, so that their batches can be proposed again.
    pub fn unpropose_above(&mut self, height: Height) {
        let named = self.open_proposals.remove_all(height.next()..);
        for digest in &named {
            self.settle(digest);
        }

        if mutants::is(Mutant::WorkDropped) {
            for digest in &named {
                self.remove(digest);
            }
        }
    }

    /// Records the batches that were committed before a restart, so that late copies are ignored.
    pub fn remember(&mut self, committed: Vec<Digest>) {
        for digest in committed {
            self.committed.insert(digest, (), COMMITTED_MAX);
        }
    }

    /// Removes the batches of the applied block at `height`, and closes the proposals up to that
    /// height. Late copies of the batches will be ignored.
    pub fn commit(&mut self, height: Height, digests: &[Digest]) {
        let named = self.open_proposals.remove_all(..=height);
        for digest in digests {
            self.superfluous.remove(digest);
            self.committed.insert(*digest, (), COMMITTED_MAX);
            self.note_executed(digest);
            self.settle(digest);
        }

        for digest in &named {
            self.settle(digest);
        }

        self.applied = self.applied.max(height);
        self.assert_invariants();
    }

    /// Checks in constant time that the queues hold only batches that are in the pool.
    fn assert_invariants(&self) {
        assert!(
            self.work.len() <= self.len(),
            "pending batches must be stored"
        );
        assert!(
            self.left_out.len() <= self.work.len(),
            "omitted batches must be pending"
        );
        assert!(
            self.ready_bytes() <= self.bytes(),
            "ready batches must be stored"
        );
        assert!(
            self.inline_batches.is_empty() || !self.open_proposals.is_empty(),
            "an inline batch must be dropped together with its proposal"
        );
    }

    /// Updates the rate estimates and the censorship check for a block that this member saw being
    /// decided. Call it after [`Pool::commit`]. `patience` is how long a retransmitted batch may
    /// take to reach the leader.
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

    /// Restarts the censorship check and discards running measurements. Call this when the blocks
    /// so far say nothing about the current leader, for example after a leader change or a fetched
    /// block.
    pub fn excuse(&mut self) {
        self.overtaken.excuse(self.known());
        self.expected_wait.interrupt();
        self.flow_control.interrupt();
    }

    /// Returns the highest height that we know to have been proposed.
    fn known(&self) -> Height {
        self.applied.max(self.open_proposals.top())
    }

    /// Drops and returns the batches that have expired at `height`, the last applied height.
    ///
    /// A batch in an open proposal is kept, because it is needed to apply that block.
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

    /// Updates a batch after a proposal that names it was opened or closed.
    fn settle(&mut self, digest: &Digest) {
        if !self.open_proposals.contains(digest) {
            self.remove_inline_batch(digest);
        }

        // A committed batch is kept only while another proposal names it.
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
        self.signers.remove(&entry.batch);
        self.accounts.remove(digest);

        if entry.is_ours() {
            self.own.release(&entry.batch.groups);
        }
    }
}
