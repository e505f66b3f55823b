//! Admission: groups of clients and batches of other members come in, and own batches go out.
//!
//! In: checked groups and batches. Out: batches, acknowledgements, and whether a group was
//! admitted. Holds: what a block would do nothing with is not ordered: its answer is known.
//! Elsewhere: bounds and turns (`pool`), what the ledger remembers (`ledger`), spreading
//! again (`pool::dissemination`).

use super::Adopted;
use crate::blocks::{BatchRef, Body, CheckedBatch, Group, SignedGroup};
use crate::committee::MemberId;
use crate::consortium::contract::{Answer, Denied, Event, Record, Timer};
use crate::consortium::message::Message;
use crate::consortium::pool;
use crate::consortium::replica::{Consortium, Out};
use crate::crypto::{Digest, Verified};
use crate::fsm::NormalState;
use crate::machine::{Span, Time, To};
use crate::mutants::{self, Mutant};

impl Consortium {
    /// What became of each transaction of `group`, where no block is needed to tell; see
    /// [`crate::consortium::Ledger::recall`]. Who cannot order, or contradicts the others, recalls
    /// nothing.
    pub fn recall(&self, group: &Group) -> Option<Vec<Answer>> {
        let may_tell = self.may_admit() && !mutants::is(Mutant::TakenAgain);
        self.chain.ledger.recall(group).filter(|_| may_tell)
    }

    fn may_admit(&self) -> bool {
        !matches!(
            self.ordering.normal_state(),
            NormalState::Initial {} | NormalState::Recovering {} | NormalState::Failed {}
        )
    }

    pub(crate) fn submit(
        &mut self,
        now: Time,
        submission: Verified<(SignedGroup, Group)>,
        read_bytes: usize,
        out: &mut Out,
    ) {
        let digest = submission.1.digest;
        let result = match self.recall(&submission.1) {
            Some(_) => Ok(()), // The driver has told the client.
            None => self.admit(now, submission, read_bytes, out),
        };
        out.emit(Event::Submitted(digest, result));
    }

    fn admit(
        &mut self,
        now: Time,
        submission: Verified<(SignedGroup, Group)>,
        read_bytes: usize,
        out: &mut Out,
    ) -> Result<(), Denied> {
        if !self.may_admit() {
            let state = self.ordering.state();
            return Err(Denied::NotReady { state });
        }
        // What waits for longer than this would be taken for a leader's fault.
        let patience = Span(self.ordering.timeout().0 / 2);
        let ledger = &self.chain.ledger;
        if let Some(adopted) = self
            .pool
            .admit(submission, read_bytes, ledger, now, patience)?
        {
            self.see_to(now, adopted, out);
        }
        if self.pool.is_full() {
            self.flush(now, out);
        } else if !self.is_flush_armed && self.pool.has_unsent() && self.pool.may_send() {
            self.is_flush_armed = true;
            out.arm(Timer::Flush, self.pool.gathers_for());
        }
        Ok(())
    }

    /// A batch of another is ours too: it is spread until it is committed.
    fn see_to(&mut self, now: Time, adopted: Adopted, out: &mut Out) {
        let digest = adopted.digest;
        let Some(bytes) = self.pool.get(&digest).map(|batch| batch.bytes.clone()) else {
            return;
        };
        if !adopted.is_saved {
            out.save(Record::Batch(bytes));
            self.acknowledge(digest, out);
        }
        self.spread_lone(now, &digest, out);
        self.arm_spread(out);
    }

    /// Closes own batches; who lags waits, for most of it may have executed.
    pub(crate) fn flush(&mut self, now: Time, out: &mut Out) {
        if self.is_lagging() {
            return;
        }
        let leads = self.ordering.is_leading();
        let (batches, adopted) = self.pool.flush(&self.chain.ledger, now);
        for batch in batches {
            out.save(Record::Batch(batch.bytes.clone()));
            // What a leader can inline it need not spread.
            if !leads || batch.bytes.len() > pool::INLINE_BYTES_MAX {
                out.send(To::Committee, Message::Batch(batch.bytes.clone()));
            }
            self.acknowledge(batch.digest, out);
            self.note_held(batch.digest, out);
        }
        adopted
            .into_iter()
            .for_each(|one| self.see_to(now, one, out));
        self.arm_spread(out);
    }

    /// A block was applied: there may be room on the way for what waits here.
    pub(crate) fn flush_more(&mut self, now: Time, out: &mut Out) {
        let is_due = !self.is_flush_armed || !self.pool.has_own();
        if is_due && self.pool.has_unsent() {
            if std::mem::take(&mut self.is_flush_armed) {
                out.cancel(Timer::Flush);
            }
            self.flush(now, out);
        }
    }

    pub(crate) fn on_batch(
        &mut self,
        now: Time,
        from: MemberId,
        batch: Verified<CheckedBatch>,
        out: &mut Out,
    ) {
        let (digest, bytes) = (batch.digest, batch.bytes.clone());
        let is_new = self.pool.get(&digest).is_none();
        let is_settled = is_new && self.chain.ledger.has_settled(&batch);
        if is_new && !self.pool.wants(&digest, is_settled, now) {
            return;
        }
        match self.pool.add(from, batch, now) {
            pool::Taken::New => {
                out.save(Record::Batch(bytes));
                self.acknowledge(digest, out);
                self.note_held(digest, out);
                self.on_arrived(now, &digest, out);
            }
            // It comes again since nothing commits it, so the leader may be the one who is away:
            // everybody must learn that a quorum holds it, or the origin alone would replace him.
            pool::Taken::Known => self.note_held(digest, out),
            pool::Taken::Late | pool::Taken::OverQuota => {}
        }
    }

    /// A member holds these batches. What it waits for though a leader has dropped it is fetched.
    pub(crate) fn on_held(&mut self, now: Time, from: MemberId, digests: &[Digest], out: &mut Out) {
        let Some(seat) = self.view.seat_of(&from) else {
            return;
        };
        for digest in digests {
            self.pool.hold(digest, seat);
        }
        if !self.ordering.is_leading() && self.leaderless.is_none() {
            return;
        }
        // One may lag and not know it.
        let enough = self.view.sizes().f + 1;
        let pool = &mut self.pool;
        let missed = digests.iter().copied();
        let missed = missed.filter(|digest| pool.miss(digest, seat, now) == enough);
        let missed: Vec<Digest> = missed.collect();
        if !missed.is_empty() {
            out.send(To::One(from), Message::Fetch(missed));
        }
    }

    /// Batches that ride in a proposal are under way like those that come alone.
    pub(crate) fn note_riders(&mut self, body: &Body) {
        let bounds = self.options.genesis.parameters.bounds();
        for batch in body.batches() {
            if let BatchRef::Inline(bytes) = batch {
                let decoded = CheckedBatch::decode(bytes.clone(), self.view.chain(), &bounds);
                // Its signatures were checked when the proposal was heard.
                if let Ok((batch, _)) = decoded {
                    self.pool.ride(Verified::vouch(batch));
                }
            }
        }
    }
}
