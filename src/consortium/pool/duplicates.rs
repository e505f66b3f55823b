//! Avoids ordering the same group of transactions twice when a client submits it to several
//! members.
//!
//! The ledger executes a transaction at most once in any case, so duplicates only waste bandwidth
//! and block space. The pool has three ways to remove a duplicate, depending on how early it
//! notices:
//!
//! 1. **Adoption.** If the submitted transactions are already in another member's batch, we do not
//!    create a batch for them. We *adopt* the existing batch: we retransmit it and expect it to
//!    commit, as if we had created it. A faulty sender therefore cannot suppress the transactions
//!    by withholding its batch. We can also adopt a batch that we have only seen inline in a
//!    proposal.
//! 2. **Skipping.** Two members may put the same transactions into batches at the same moment. The
//!    leader skips a batch if all its transactions have already been proposed in other batches.
//! 3. **Dropping.** A batch is *superfluous* once all its transactions have expired or have
//!    executed through other batches. Every member drops it, and remembers its digest to ignore
//!    late copies.
//!
//! A member that has not dropped a superfluous batch keeps acknowledging and retransmitting it, and
//! would eventually accuse the leader of censoring it. If we see this after dropping a batch, we
//! accept the batch again and the leader orders it once. See [`Pool::miss`] and [`Pool::wants`].

use consortium_blocks::{BatchRef, Body, Bounds, CheckedBatch, Feature, Group};
use consortium_committee::{MemberId, Seat, SeatSet};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, Verified};
use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Span, Time};

use super::open_batch::OpenBatch;
use super::weight::{Weight, cost};
use super::{ADOPTED_SHARE, COMMITTED_MAX, Care, Pool};
use crate::Ledger;

/// A grace period after we drop a redundant batch. During this period, we ignore copies and
/// acknowledgements of the batch as late arrivals. Any that come later show that their sender is
/// still waiting for the batch to be ordered.
///
/// A member that holds an uncommitted batch acknowledges it to the whole committee after a delay.
/// The grace period must be shorter than that delay, or we would ignore those acknowledgements too.
const ECHO_ENDS: Span = Span::from_ms(100);

/// How long after a batch arrives we expect to know which members hold it. Each member delays the
/// broadcast of its acknowledgement, and this value is twice that delay.
const ECHOED: Span = Span::from_ms(300);

/// Another member's batch that we have *adopted*, which means that we must now get it committed. We
/// adopt a batch if a client also submitted some of its transactions to us.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adopted {
    /// The digest of the batch.
    pub digest: Digest,
    /// Whether the batch is already in our log. If it arrived only inline in a proposal, the caller
    /// must still save it.
    pub is_saved: bool,
}

/// A copy of a batch that arrived before we had applied the block that left the batch unfinished.
#[derive(Debug)]
pub(crate) struct Resent {
    pub(crate) from: MemberId,
    pub(crate) batch: Verified<CheckedBatch>,
    /// The committee members that have acknowledged the batch since the copy arrived.
    pub(crate) holders: SeatSet,
}

/// When a batch was dropped because ordering it would have no effect, and which committee members
/// have acknowledged it since.
#[derive(Clone, Debug)]
pub(super) struct Dropped {
    since: Time,
    missed_by: SeatSet,
}

impl Dropped {
    fn at(since: Time) -> Self {
        Self {
            since,
            missed_by: SeatSet::default(),
        }
    }
}

impl Pool {
    /// Records a batch that arrived inline in a proposal that is not applied yet. Call
    /// [`Pool::mark_proposed`] first.
    pub fn add_inline_batch(&mut self, batch: Verified<CheckedBatch>) {
        let digest = batch.digest;
        if self.open_proposals.contains(&digest) && self.batch_store.get(&digest).is_none() {
            self.group_index.add(&batch.groups, digest);
            self.inline_batches.insert(digest, batch);
        }
    }

    /// Registers a proposal's inline batches, so that their transactions are recognised as already
    /// in progress.
    pub(crate) fn add_inline_batches(&mut self, body: &Body, chain: &Digest, bounds: &Bounds) {
        for batch in body.batches() {
            if let BatchRef::Inline(bytes) = batch
                && self.find_recent(bytes).is_none()
            {
                let decoded = CheckedBatch::decode(bytes.clone(), chain, bounds);
                // The signatures were verified when the proposal arrived.
                if let Ok((batch, _)) = decoded {
                    self.add_inline_batch(vouch(batch));
                }
            }
        }
    }

    /// Adds a *settled* batch, which is one that can have no effect, if an open proposal names it.
    /// Returns whether the batch was added. We keep it so that the proposal can still be decided,
    /// and drop it after the proposal is closed.
    ///
    /// We do not retransmit or propose such a batch, nor tell a new leader about it. It may already
    /// be in a block, and members forget the digests of committed batches when they restart, so
    /// they would order it again.
    pub(crate) fn add_settled(
        &mut self,
        origin: MemberId,
        batch: &Verified<CheckedBatch>,
        now: Time,
    ) -> bool {
        let digest = batch.digest;
        if !self.open_proposals.contains(&digest) || self.get(&digest).is_some() {
            return false;
        }

        self.doubtful.insert(digest);
        self.insert(origin, Care::Settled, batch.clone(), now);
        true
    }

    /// Returns whether we hold the batch only because a proposal has named it.
    pub(super) fn is_settled(&self, digest: &Digest) -> bool {
        let entry = self.batch_store.get(digest);
        entry.is_some_and(|entry| entry.care == Care::Settled)
    }

    /// Drops a settled batch whose proposal is closed. Call this when a copy arrives. If the sender
    /// keeps retransmitting the batch, [`Pool::wants`] then accepts it, and the leader orders it.
    pub(crate) fn drop_settled(&mut self, digest: &Digest) {
        if self.is_settled(digest) && !self.open_proposals.contains(digest) {
            self.remove(digest);
        }
    }

    /// Returns a batch that is known only because it is inline in an open proposal.
    pub fn inline_batch(&self, digest: &Digest) -> Option<&Verified<CheckedBatch>> {
        self.inline_batches.get(digest)
    }

    /// Forgets a batch that we had only seen inline in a proposal. This is called when the proposal
    /// is applied or discarded, or when the batch is added to the pool's batch store.
    pub(super) fn remove_inline_batch(&mut self, digest: &Digest) {
        if let Some(batch) = self.inline_batches.remove(digest) {
            self.group_index.remove(&batch.groups, digest);
        }
    }

    /// Looks for an existing batch that contains the transactions in `group`, so that we need not
    /// create another. Only batches that we may take responsibility for are considered. A batch
    /// that is already proposed is preferred, and otherwise the earliest is returned.
    pub(super) fn elsewhere(&self, group: &Group) -> Option<Digest> {
        // Skip batches that are already committed. Such a batch is still in the pool only because a
        // new proposal refers to it, and it is removed together with that proposal.
        let mut places = self
            .group_index
            .of(group)
            .iter()
            .filter(|digest| !self.committed.contains(digest) && self.may_adopt(digest))
            .copied();

        let first = places.next()?;
        let is_proposed = |digest: &Digest| self.open_proposals.contains(digest);
        let proposed = std::iter::once(first).chain(places).find(is_proposed);
        Some(proposed.unwrap_or(first))
    }

    fn may_adopt(&self, digest: &Digest) -> bool {
        let Some(entry) = self.batch_store.get(digest) else {
            return true;
        };

        let with = self
            .batch_store
            .adopted()
            .plus(Weight::of_batch(&entry.batch));
        entry.is_ours() || with.fits(&self.options.own().share(1, ADOPTED_SHARE))
    }

    /// Takes responsibility for getting another member's batch committed. Returns `None` if it is
    /// unknown or already ours.
    pub(super) fn adopt(&mut self, digest: &Digest, now: Time) -> Option<Adopted> {
        let inline = self.inline_batches.get(digest).cloned();
        let is_saved = inline.is_none();
        if let Some(batch) = inline {
            self.insert(self.options.me, Care::Adopted, batch, now);
        } else if self.batch_store.get(digest)?.is_ours() {
            return None;
        } else {
            self.batch_store.adopt(digest);
            self.move_to_shorter_queue(digest, self.options.me);
            self.place(digest);
        }

        Some(Adopted {
            digest: *digest,
            is_saved,
        })
    }

    /// Returns whether we should send the committee a batch that we took over from another member.
    /// We should if the batch is not proposed yet and fewer than a quorum hold it. Returns `None`
    /// if it is too early to tell, because acknowledgements may still arrive.
    pub fn is_lone(&self, digest: &Digest, now: Time) -> Option<bool> {
        let entry = match self.batch_store.get(digest) {
            Some(entry) if entry.care == Care::Adopted => entry,
            Some(_) | None => return Some(false),
        };

        let is_held = entry.holders.count() >= self.holding.quorum;
        if is_held || self.open_proposals.contains(digest) {
            return Some(false);
        }

        if now - entry.since < ECHOED {
            return None;
        }
        Some(true)
    }

    /// Moves a batch to a shorter queue, so that it is proposed sooner. The leader has one queue of
    /// batches per sender. If the member `by` also wants this batch ordered and has a shorter
    /// queue, the batch moves there. Otherwise a faulty sender could delay a client's transactions
    /// by queueing them behind a flood of its own batches.
    pub(super) fn move_to_shorter_queue(&mut self, digest: &Digest, by: MemberId) {
        let Some(entry) = self.batch_store.get(digest) else {
            return;
        };

        let origin = entry.origin;
        let arrival = entry.arrival;
        let with = self
            .batch_store
            .used(&by)
            .plus(Weight::of_batch(&entry.batch));

        if cost(with) < cost(self.batch_store.used(&origin)) && with.fits(&self.options.share()) {
            self.ready_batches.remove(&origin, arrival);
            self.batch_store.hand_over(digest, by);
            self.place(digest);
        }
    }

    /// Builds our next batch from the queued transactions, leaving out those that have executed or
    /// expired. Transactions that have meanwhile arrived in another member's batch are also left
    /// out. We take responsibility for that batch instead, and append it to `adopted`.
    pub(super) fn close(
        &mut self,
        ledger: &Ledger,
        now: Time,
        adopted: &mut Vec<Adopted>,
    ) -> Option<Verified<CheckedBatch>> {
        let mut open = OpenBatch::default();
        let most = self.batch_cost_max();
        let is_express = self.own.has_express();

        while let Some(queued) = self.own.next(&open, most, is_express, &self.accounts) {
            let found = self.elsewhere(&queued.group);
            if found.is_some() || ledger.has_ended(&queued.group) {
                // Take responsibility for the other member's batch now, and not after the loop.
                // There is a limit on the total size of such batches, and the next iteration must
                // count this batch against the limit.
                adopted.extend(found.and_then(|digest| self.adopt(&digest, now)));
                self.own.release(std::slice::from_ref(&queued.group));
            } else {
                open.push(queued);
            }
        }
        if open.is_empty() {
            return None;
        }

        let taken = |digest: &Digest| self.committed.contains(digest);
        // Members accept a repeated batch when we retransmit it (see `wants`). Below format 3, some
        // of them may run a release that never does.
        let may_repeat = ledger
            .register()
            .rules_in_effect()
            .has(Feature::Postponement);
        match open.close(taken, self.options.batch_bytes_max, may_repeat) {
            Ok(batch) => {
                self.committed.remove(&batch.digest);
                Some(batch)
            }
            Err(groups) => {
                self.own.release(&groups);
                None
            }
        }
    }

    /// Returns whether every transaction group in this batch is also in another batch that is
    /// already proposed.
    pub(super) fn is_proposed_elsewhere(&self, digest: &Digest) -> bool {
        let Some(entry) = self.batch_store.get(digest) else {
            return false;
        };

        let is_other = |other: &Digest| other != digest && self.open_proposals.contains(other);
        let is_proposed = |group: &Group| self.group_index.of(group).iter().any(is_other);
        entry.batch.groups.iter().all(is_proposed) && !mutants::is(Mutant::TakenAgain)
    }

    /// Records that we are asking `member` for batches that a block or a proposal names.
    pub(crate) fn note_fetch(&mut self, member: MemberId, digests: &[Digest]) {
        for digest in digests {
            self.fetches.on_request(member, digest);
        }
    }

    /// Like [`Pool::commit`], for the tip of `ledger` if some of its transactions were `Busy`.
    /// Their clients will send the same groups again, which can produce the same batches. From
    /// format 3, a copy of a batch that can still execute is therefore not ignored as late.
    ///
    /// Returns the copies that arrived while we were still executing the block, from a member that
    /// finished it sooner. The caller must add them as if they had arrived now.
    pub(crate) fn commit_busy(&mut self, ledger: &Ledger, digests: &[Digest]) -> Vec<Resent> {
        let may_postpone = ledger
            .register()
            .rules_in_effect()
            .has(Feature::Postponement);
        let can_execute = |digest: &&Digest| {
            let stored = self.batch_store.get(digest).map(|entry| &entry.batch);
            let batch = stored.or(self.inline_batches.get(*digest));
            may_postpone && batch.is_some_and(|batch| !ledger.has_settled(batch))
        };
        let unfinished: Vec<&Digest> = digests.iter().filter(can_execute).collect();

        let copy_of = |digest: &&Digest| {
            let entry = self.batch_store.get_mut(digest)?;
            let (from, holders) = entry.resent.take()?;
            Some(Resent {
                from,
                batch: entry.batch.clone(),
                holders,
            })
        };
        let mut resent: Vec<Resent> = unfinished.iter().filter_map(copy_of).collect();

        self.commit(ledger.height(), digests);
        for digest in unfinished {
            self.fetches.on_applied(digest);
            if !self.open_proposals.contains(digest) {
                self.committed.remove(digest);
            }
        }

        resent.retain(|copy| !self.open_proposals.contains(&copy.batch.digest));
        resent
    }

    /// Releases the pool capacity that a committed batch's transactions used. Other batches that
    /// contain some of the same transactions are marked for a later check, because they may now be
    /// redundant.
    pub(super) fn note_executed(&mut self, digest: &Digest) {
        let entry = self.batch_store.get(digest).map(|entry| &entry.batch);
        let Some(batch) = entry.or(self.inline_batches.get(digest)) else {
            return;
        };

        for group in &batch.groups {
            let others = self.group_index.of(group).iter();
            self.doubtful
                .extend(others.filter(|other| *other != digest));
        }
        self.own.committed(&batch.groups);
    }

    /// Drops the batches that have become superfluous, meaning that ordering them would have no
    /// effect. Call this after each applied block.
    ///
    /// Two sets of batches are tested:
    ///
    /// - Batches that share transactions with a committed batch, unless a pending proposal refers
    ///   to them.
    /// - The oldest batches that have not been proposed. These may be superfluous for another
    ///   reason, such as a conflict with an executed transaction.
    pub fn tidy(&mut self, ledger: &Ledger, now: Time) {
        for digest in std::mem::take(&mut self.doubtful) {
            if self.open_proposals.contains(&digest) && self.batch_store.get(&digest).is_some() {
                self.doubtful.insert(digest);
            } else {
                self.drop_superfluous(&digest, ledger, now);
            }
        }

        while let Some((arrival, _)) = self.left_out.first_key_value() {
            let oldest = self.batch_store.at(*arrival);
            if !oldest.is_some_and(|oldest| self.drop_superfluous(&oldest, ledger, now)) {
                break;
            }
        }
    }

    /// Drops a batch if ordering it would have no effect, and returns whether the batch was
    /// dropped. A batch that we dropped earlier and then accepted again is kept, because another
    /// member is waiting for it to be ordered.
    fn drop_superfluous(&mut self, digest: &Digest, ledger: &Ledger, now: Time) -> bool {
        let entry = self.batch_store.get(digest);
        let is_over = entry.is_some_and(|entry| ledger.has_settled(&entry.batch));
        if !is_over || self.superfluous.contains(digest) {
            return false;
        }

        self.superfluous
            .insert(*digest, Dropped::at(now), COMMITTED_MAX);
        self.expected_wait.lost(digest);
        self.flow_control.lost(digest);
        self.remove(digest);
        true
    }

    /// Returns whether to accept an incoming batch that is not in the pool. `is_settled` is true if
    /// ordering the batch would have no effect on the ledger.
    ///
    /// A batch can be committed without executing, because its transactions were rejected with
    /// [`Verdict::Busy`](crate::Verdict::Busy). If its sender skipped that block by
    /// loading a checkpoint, the sender does not know this and keeps retransmitting the batch. We
    /// then allow the batch to be ordered again.
    pub fn wants(&mut self, digest: &Digest, is_settled: bool, now: Time) -> bool {
        if !is_settled && !self.committed.contains(digest) {
            return true;
        }

        let is_wanted = self.accepts_redundant(digest, now);
        if is_wanted && !is_settled && !self.open_proposals.contains(digest) {
            self.committed.remove(digest);
        }
        is_wanted
    }

    /// Returns whether to accept a batch that we would normally ignore, because it is already
    /// committed or can have no effect. We accept the batch if a pending proposal refers to it. We
    /// also accept it if we dropped it at least [`ECHO_ENDS`] ago, because its sender is evidently
    /// still waiting. Otherwise we record the batch as dropped.
    pub(super) fn accepts_redundant(&mut self, digest: &Digest, now: Time) -> bool {
        let dropped = self.superfluous.get_mut(digest);
        let is_late = dropped.is_some_and(|dropped| now - dropped.since >= ECHO_ENDS);
        let is_wanted = is_late || self.open_proposals.contains(digest);
        if !is_wanted {
            self.superfluous
                .insert(*digest, Dropped::at(now), COMMITTED_MAX);
        }
        is_wanted
    }

    /// Records that the committee member `by` has acknowledged a batch that we dropped a while ago.
    /// This shows that the member is still waiting for the batch to be ordered. Returns the number
    /// of such waiting members. Returns 0 if we did not drop the batch or dropped it only just now,
    /// or if `by` was already counted.
    pub fn miss(&mut self, digest: &Digest, by: Seat, now: Time) -> usize {
        let is_known = self.batch_store.get(digest).is_some() || self.committed.contains(digest);
        if is_known {
            return 0;
        }
        let Some(dropped) = self.superfluous.get_mut(digest) else {
            return 0;
        };
        if now - dropped.since < ECHO_ENDS {
            return 0;
        }

        if dropped.missed_by.insert(by) {
            dropped.missed_by.count()
        } else {
            0
        }
    }
}
