//! Distributes batches and their acknowledgements to the committee.
//!
//! A member normally acknowledges a batch only to the leader, which keeps the number of messages
//! linear. If the batch is still in the pool a little later, the member acknowledges it to the
//! whole committee. All members then know that a quorum holds it, and will replace a leader that
//! does not order it.
//!
//! A small batch is at first sent only to the leader, which embeds it in a proposal. The other
//! members then store it together with their votes, and need no disk sync to acknowledge it. If the
//! batch is still in the pool a little later, it is sent to the whole committee like any other.
//!
//! A member retransmits its own batches until they are committed, with exponential backoff while
//! the ledger makes no progress. It also serves batches to members that request them.

use std::collections::BTreeSet;

use consortium_blocks::CheckedBatch;
use consortium_committee::MemberId;
use consortium_crypto::{Digest, Verified};
use consortium_machine::{Span, Time, To};

use super::Pool;
use crate::DIGESTS_MAX;
use crate::catchup::FETCH_BYTES;
use crate::contract::{Event, Timer, Wanted};
use crate::message::Message;
use crate::replica::Out;

/// The initial delay before our uncommitted batches are retransmitted.
const SPREAD: Span = Span::from_ms(1_000);
/// The maximum number of batches in one round of retransmission.
const SPREAD_MAX: usize = 8;
/// How many times the retransmission delay can double.
const SPREAD_ROUNDS_MAX: u32 = 5;
/// How long acknowledgements are held back before they are sent to the whole committee. Batches
/// that commit in this time need no such broadcast.
const ECHO: Span = Span::from_ms(150);

/// The batch delay while one of our batches is in flight, if the leader will embed the next one.
/// Such a batch costs no acknowledgements and no syncs, so it is not worth waiting long for more
/// transactions.
const GATHER_EMBEDDED: Span = Span::from_ms(1);

/// The timers that decide when this member builds, acknowledges and retransmits batches.
#[derive(Debug, Default)]
pub(crate) struct Dissemination {
    /// Batches that we have acknowledged only to the leader so far. The pool's limits bound their
    /// number.
    unannounced: BTreeSet<Digest>,
    /// Those of the `unannounced` batches that we have sent only to the leader.
    unsent: BTreeSet<Digest>,
    is_flush_armed: bool,
    /// The backoff exponent for retransmitting our batches, while that timer is running.
    spread_again: Option<u32>,
    /// The index, among our uncommitted batches, at which the next retransmission starts.
    spread_turn: usize,
}

impl Dissemination {
    /// Starts the batch delay, if transactions are queued and flow control allows another batch.
    /// `is_embedded` says that the batch will reach the committee inside a proposal.
    pub(crate) fn arm_flush(&mut self, pool: &Pool, is_embedded: bool, out: &mut Out) {
        if self.is_flush_armed || !pool.has_unsent() || !pool.may_send() {
            return;
        }

        let delay = match (is_embedded, pool.has_own()) {
            (true, true) => GATHER_EMBEDDED,
            (true, false) => Span(0),
            (false, _) => pool.gathers_for(),
        };
        self.is_flush_armed = true;
        out.arm(Timer::Flush, delay);
    }

    pub(crate) fn on_flush_timer(&mut self) {
        self.is_flush_armed = false;
    }

    /// Returns whether to build batches after a block was applied, and if so cancels the batch
    /// delay. That block may have committed some of our earlier batches, so flow control may now
    /// allow us to send more.
    pub(crate) fn flushes_after_block(&mut self, pool: &Pool, out: &mut Out) -> bool {
        let is_due = (!self.is_flush_armed || !pool.has_own()) && pool.has_unsent();
        if is_due && self.is_flush_armed {
            self.is_flush_armed = false;
            out.cancel(Timer::Flush);
        }
        is_due
    }

    /// Schedules the acknowledgement of a batch to the whole committee.
    pub(crate) fn schedule_ack(&mut self, digest: Digest, out: &mut Out) {
        if self.unannounced.is_empty() {
            out.arm(Timer::Held, ECHO);
        }
        self.unannounced.insert(digest);
    }

    /// Forgets a batch that has left the pool, so that the next one gets the whole delay. On a busy
    /// ledger the timer would otherwise always find a new batch, and send that to everybody.
    pub(crate) fn forget(&mut self, digest: &Digest) {
        self.unannounced.remove(digest);
        self.unsent.remove(digest);
    }

    /// Sends our new batch only to `leader` for now.
    pub(crate) fn send_to_leader(&mut self, leader: MemberId, batch: &CheckedBatch, out: &mut Out) {
        out.send(To::One(leader), Message::Batch(batch.bytes.clone()));
        self.unsent.insert(batch.digest);
        self.schedule_ack(batch.digest, out);
    }

    /// Sends the batches that only the leader has received to the whole committee.
    pub(crate) fn send_to_all(&mut self, pool: &Pool, out: &mut Out) {
        let unsent = std::mem::take(&mut self.unsent);
        for batch in unsent.iter().filter_map(|digest| pool.get(digest)) {
            out.send(To::Committee, Message::Batch(batch.bytes.clone()));
        }
    }

    /// Tells the committee about recently received batches that are still in the pool.
    pub(crate) fn broadcast_acks(&mut self, now: Time, pool: &Pool, out: &mut Out) {
        self.send_to_all(pool, out);

        let unannounced = std::mem::take(&mut self.unannounced);
        let held: Vec<Digest> = unannounced
            .into_iter()
            .filter(|digest| pool.get(digest).is_some())
            .collect();
        for digests in held.chunks(DIGESTS_MAX) {
            out.send(To::Committee, Message::Held(digests.to_vec()));
        }

        for digest in &held {
            self.spread_lone(now, digest, pool, out);
        }
    }

    /// Sends an adopted batch to the committee if too few members hold it. We *adopt* another
    /// member's batch if a client also submitted some of its transactions to us.
    ///
    /// Clients often submit to several members at once, so the batch's creator has usually sent it
    /// to everyone already. If the batch arrived only recently, we therefore wait for the other
    /// members' acknowledgements and check again.
    pub(crate) fn spread_lone(&mut self, now: Time, digest: &Digest, pool: &Pool, out: &mut Out) {
        match pool.is_lone(digest, now) {
            Some(false) => {}
            None => self.schedule_ack(*digest, out),
            Some(true) => {
                if let Some(batch) = pool.get(digest) {
                    out.send(To::Committee, Message::Batch(batch.bytes.clone()));
                }
            }
        }
    }

    pub(crate) fn arm_spread(&mut self, pool: &Pool, out: &mut Out) {
        if self.spread_again.is_none() && pool.has_own() {
            self.spread_again = Some(0);
            out.arm(Timer::Spread, SPREAD);
        }
    }

    /// Retransmits and acknowledges some of our batches (`own`), in case they were lost. The
    /// receivers acknowledge them again. The delay doubles with each round until a block commits.
    pub(crate) fn spread_more(
        &mut self,
        own: &[Verified<CheckedBatch>],
        pool: &Pool,
        out: &mut Out,
    ) {
        let rounds = self.spread_again.take().unwrap_or_default();

        // Rotate through the batches. If we always sent the oldest ones and those could not be
        // ordered, the others would never be sent.
        let turn = own.iter().cycle().skip(self.spread_turn % own.len().max(1));
        for batch in turn.take(own.len().min(SPREAD_MAX)) {
            out.send(To::Committee, Message::Batch(batch.bytes.clone()));
            out.send(To::Committee, Message::Held(vec![batch.digest]));
        }
        self.spread_turn = self.spread_turn.wrapping_add(SPREAD_MAX);

        if pool.has_own() {
            let rounds = (rounds + 1).min(SPREAD_ROUNDS_MAX);
            self.spread_again = Some(rounds);
            out.arm(Timer::Spread, Span(SPREAD.0 << rounds));
        }
    }

    /// Resets the retransmission backoff after a non-empty block was applied.
    pub(crate) fn progressed(&mut self, out: &mut Out) {
        if self.spread_again.is_some_and(|rounds| rounds > 0) {
            self.spread_again = Some(0);
            out.arm(Timer::Spread, SPREAD);
        }
    }
}

impl Pool {
    /// Acknowledges every batch in the pool to `member`, except for settled batches.
    pub(crate) fn acknowledge_all(&self, member: MemberId, out: &mut Out) {
        let held: Vec<_> = self
            .held()
            .filter(|digest| !self.is_settled(digest))
            .collect();
        for digests in held.chunks(DIGESTS_MAX) {
            out.send(To::One(member), Message::Held(digests.to_vec()));
        }
    }

    /// Responds to a request for batches. Those in the pool are sent at once, and the driver reads
    /// the others from disk.
    pub(crate) fn on_fetch(&self, from: MemberId, digests: Vec<Digest>, out: &mut Out) {
        let mut elsewhere = Vec::new();
        let mut bytes = 0;
        for digest in digests {
            match self.get(&digest) {
                // The response is full. The member will request the rest again.
                Some(_) if bytes > FETCH_BYTES => {}
                Some(batch) => {
                    bytes += batch.bytes.len();
                    out.send(To::One(from), Message::Batch(batch.bytes.clone()));
                }
                None => elsewhere.push(digest),
            }
        }

        if !elsewhere.is_empty() {
            out.emit(Event::Serve(from, Wanted::Batches(elsewhere)));
        }
    }
}

#[cfg(test)]
mod tests {
    use consortium_machine::Output;

    use super::*;

    #[test]
    fn the_delay_before_a_broadcast_restarts_only_when_all_earlier_batches_are_gone() {
        let [first, second, third] = [1, 2, 3].map(|byte| Digest([byte; 32]));
        let restarts = |dissemination: &mut Dissemination, digest| {
            let mut out = Out::new();
            dissemination.schedule_ack(digest, &mut out);
            out.drain()
                .any(|output| matches!(output, Output::Arm { .. }))
        };

        let mut dissemination = Dissemination::default();
        assert!(restarts(&mut dissemination, first));
        dissemination.forget(&first);
        assert!(restarts(&mut dissemination, second));
        assert!(!restarts(&mut dissemination, third));
        dissemination.forget(&third);
        assert!(!restarts(&mut dissemination, first));
    }
}
