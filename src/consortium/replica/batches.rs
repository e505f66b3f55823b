//! Connects the replica to the pool: admits clients' transactions, accepts other members' batches
//! and sends our own batches.
//!
//! Transactions are not ordered again if the ledger already knows their results. The pool itself
//! enforces the limits and fairness, and `pool::dissemination` handles retransmission.

use consortium_blocks::{CheckedBatch, Group, SignedGroup};
use consortium_committee::MemberId;
use consortium_crypto::{Digest, Verified};
use consortium_fsm::NormalState;
use consortium_machine::mutants::Mutant;
use consortium_machine::{Span, Time, To, mutants};

use super::{Consortium, Out};
use crate::catchup::FETCH_BYTES;
use crate::contract::{Answer, Denied, Event, Record};
use crate::log_records::{self, Name};
use crate::message::Message;
use crate::pool::{Adopted, INLINE_BYTES_MAX, Taken};

impl Consortium {
    /// Returns the verdict of each transaction in `group`, if all the verdicts are known without
    /// ordering the transactions. See [`crate::Ledger::recall`].
    ///
    /// Returns `None` if this member is still starting or has halted, because its state cannot be
    /// relied on.
    pub fn recall(&self, group: &Group) -> Option<Vec<Answer>> {
        if !self.may_admit() || mutants::is(Mutant::TakenAgain) {
            return None;
        }
        self.chain.ledger().recall(group)
    }

    /// Returns the index key of a record that this replica has just asked to save. Unlike
    /// [`log_records::name`], this does not hash a batch whose digest the pool knows.
    pub fn name_of(&self, record: &Record) -> Name {
        if let Record::Batch(bytes) = record
            && let Some(digest) = self.pool.find_recent(bytes)
        {
            return Name::Batch(digest);
        }
        log_records::name(record)
    }

    fn may_admit(&self) -> bool {
        let is_down = matches!(
            self.ordering.normal_state(),
            NormalState::Initial {} | NormalState::Recovering {} | NormalState::Failed {}
        );
        !is_down && !self.is_paused()
    }

    /// Handles a submission like `Command::Submit`, for transactions that are expected to read
    /// `read_bytes` of stored values. Those bytes count towards the client's share of the pool.
    pub fn submit_reading(
        &mut self,
        now: Time,
        submission: Verified<(SignedGroup, Group)>,
        read_bytes: usize,
        out: &mut Out,
    ) {
        let before = self.ordering.normal_state();
        self.submit(now, submission, read_bytes, out);
        self.settle(now, before, out);
    }

    pub(super) fn submit(
        &mut self,
        now: Time,
        submission: Verified<(SignedGroup, Group)>,
        read_bytes: usize,
        out: &mut Out,
    ) {
        let Group { digest, client, .. } = submission.1;
        let result = match self.recall(&submission.1) {
            Some(_) => Ok(()), // The driver has already sent the remembered results.
            None => self.admit(now, submission, read_bytes, out),
        };
        out.emit(Event::Submitted(digest, client, result));
    }

    fn admit(
        &mut self,
        now: Time,
        submission: Verified<(SignedGroup, Group)>,
        read_bytes: usize,
        out: &mut Out,
    ) -> Result<(), Denied> {
        if !self.may_admit() {
            let state = self.state_name();
            return Err(Denied::NotReady { state });
        }

        // Reject transactions that would wait longer than this. Such a backlog could make the
        // progress timer expire, and we would then ask to replace a correct leader.
        let patience = Span(self.ordering.timeout().0 / 2);
        let ledger = self.chain.ledger();
        let pool = &mut self.pool;
        if let Some(adopted) = pool.admit_reading(submission, read_bytes, ledger, now, patience)? {
            self.on_adopted(now, adopted, out);
        }

        if self.pool.is_full() {
            self.flush(now, out);
        } else {
            let bytes = self.pool.overview().bytes;
            let unsent_bytes = bytes - self.pool.bytes();
            let is_embedded = (self.ordering.is_leading() && bytes <= INLINE_BYTES_MAX)
                || self.embedding_leader(unsent_bytes, false).is_some();
            self.dissemination.arm_flush(&self.pool, is_embedded, out);
        }
        Ok(())
    }

    /// Takes responsibility for another member's batch, because a client also submitted some of its
    /// transactions to us. We save the batch if necessary, and retransmit it until it is committed.
    fn on_adopted(&mut self, now: Time, adopted: Adopted, out: &mut Out) {
        let digest = adopted.digest;
        let Some(bytes) = self.pool.get(&digest).map(|batch| batch.bytes.clone()) else {
            return;
        };

        if !adopted.is_saved {
            out.save(Record::Batch(bytes));
            self.acknowledge(digest, out);
        }

        self.dissemination
            .spread_lone(now, &digest, &self.pool, out);
        self.dissemination.arm_spread(&self.pool, out);
    }

    /// Builds batches from the queued transactions, and saves and sends them. A member that lags
    /// waits instead, because the transactions may have executed in blocks that it has not applied
    /// yet.
    pub(super) fn flush(&mut self, now: Time, out: &mut Out) {
        if self.is_lagging() {
            return;
        }

        let leads = self.ordering.is_leading();
        let (batches, adopted) = self.pool.flush(self.chain.ledger(), now);
        for batch in batches {
            out.save(Record::Batch(batch.bytes.clone()));

            let has_priority = self.pool.has_priority(&batch.digest, now);
            if let Some(leader) = self.embedding_leader(batch.bytes.len(), has_priority) {
                self.dissemination.send_to_leader(leader, &batch, out);
                continue;
            }

            // A leader can embed a small batch in its proposal instead of sending the batch.
            if !leads || batch.bytes.len() > INLINE_BYTES_MAX {
                out.send(To::Committee, Message::Batch(batch.bytes.clone()));
            }

            self.acknowledge(batch.digest, out);
            self.dissemination.schedule_ack(batch.digest, out);
        }

        for batch in adopted {
            self.on_adopted(now, batch, out);
        }
        self.dissemination.arm_spread(&self.pool, out);
    }

    /// Returns the leader if it is enough to send our new batch of `bytes` to it alone. That is so
    /// if we are a follower, and such a batch from half of the members would fit inside a proposal.
    /// Clients are rarely spread evenly, so an equal share would be too small for the busiest
    /// member. The pool must also be nearly empty, unless the batch `has_priority` over the others.
    fn embedding_leader(&self, bytes: usize, has_priority: bool) -> Option<MemberId> {
        let follows = self.ordering.normal_state() == NormalState::Follower {};
        if !follows || !self.ordering.is_synchronised() || self.ordering.has_lost_leader() {
            return None;
        }

        let share = INLINE_BYTES_MAX / self.view.sizes().n.div_ceil(2);
        let is_small = bytes <= share && (has_priority || self.pool.bytes() <= INLINE_BYTES_MAX);
        if !is_small {
            return None;
        }

        self.leader()
    }

    pub(super) fn on_batch(
        &mut self,
        now: Time,
        from: MemberId,
        batch: Verified<CheckedBatch>,
        out: &mut Out,
    ) {
        let digest = batch.digest;
        let bytes = batch.bytes.clone();

        self.pool.drop_settled(&digest);
        let is_new = self.pool.get(&digest).is_none();
        let is_settled = is_new && self.chain.ledger().has_settled(&batch);
        if is_new && !self.pool.wants(&digest, is_settled, now) {
            return;
        }

        if is_settled && self.leaderless.is_none() && self.pool.add_settled(from, &batch, now) {
            out.save(Record::Batch(bytes));
            return self.on_arrived(now, &digest, out);
        }

        match self.pool.add(from, batch, now) {
            Taken::New => {
                out.save(Record::Batch(bytes));
                self.acknowledge(digest, out);
                self.dissemination.schedule_ack(digest, out);
                self.on_arrived(now, &digest, out);
            }
            // We already have this batch, so its sender is retransmitting it because it has not
            // been committed. The leader may be down. Acknowledge the batch to all members, so that
            // they learn that a quorum holds it. Otherwise only the sender would ask for a new
            // leader.
            Taken::Known => self.dissemination.schedule_ack(digest, out),
            Taken::Late | Taken::OverQuota => {}
        }
    }

    /// Records that a member has acknowledged the batches in `digests`. An acknowledgement can show
    /// that other members still wait for a batch that we dropped as redundant (see the `duplicates`
    /// module). We then fetch that batch again, but only if we are the leader or the committee is
    /// leaderless.
    pub(super) fn on_held(&mut self, now: Time, from: MemberId, digests: &[Digest], out: &mut Out) {
        let Some(seat) = self.view.seat_of(&from) else {
            return;
        };
        for digest in digests {
            self.pool.hold(digest, seat);
        }

        if !self.ordering.is_leading() && self.leaderless.is_none() {
            return;
        }

        // A single member may simply be lagging, so wait for f + 1.
        let enough = self.view.sizes().f + 1;
        let mut missed = Vec::new();
        for digest in digests {
            if self.pool.miss(digest, seat, now) == enough {
                missed.push(*digest);
            }
        }

        if !missed.is_empty() {
            out.send(To::One(from), Message::Fetch(missed));
        }
    }

    /// Tells the leader that we hold a batch. If the leader is disconnected, tells the whole
    /// committee at once, so that all members start to expect progress.
    fn acknowledge(&mut self, digest: Digest, out: &mut Out) {
        if self.ordering.has_lost_leader() {
            return out.send(To::Committee, Message::Held(vec![digest]));
        }
        if let Some(leader) = self.leader()
            && leader != self.options.me
        {
            out.send(To::One(leader), Message::Held(vec![digest]));
        }
    }

    /// Sends our uncommitted batches to the given recipients. This is called for a committee member
    /// that has reconnected, because the batches may need its acknowledgement to reach a quorum. It
    /// is also called for the whole committee after a leader change. At most [`FETCH_BYTES`] are
    /// sent now, and periodic retransmission sends the rest.
    pub(super) fn send_batches(&self, to: To<MemberId>, out: &mut Out) {
        let mut bytes = 0;
        for batch in self.to_spread() {
            bytes += batch.bytes.len();
            if bytes > FETCH_BYTES {
                break;
            }
            out.send(to, Message::Batch(batch.bytes.clone()));
        }
    }

    /// Returns our batches that need to be sent, oldest first. If we are the leader, small batches
    /// are omitted, because we can embed them in a proposal. If we lag, the result is empty,
    /// because the batches may already have been ordered.
    pub(super) fn to_spread(&self) -> impl Iterator<Item = &Verified<CheckedBatch>> {
        let leads = self.ordering.is_leading();
        let is_lagging = self.is_lagging() || self.peers_ahead.have_left(&self.view);
        self.pool.own().filter(move |batch| {
            let is_embedded = leads && batch.bytes.len() <= INLINE_BYTES_MAX;
            !is_lagging && !is_embedded
        })
    }
}
