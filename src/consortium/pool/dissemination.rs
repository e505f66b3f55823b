//! Distributes batches and their acknowledgements to the committee.
//!
//! A member normally acknowledges a batch only to the leader, which keeps the number of messages
//! linear. If the batch is still in the pool a little later, the member acknowledges it to the
//! whole committee. All members then know that a quorum holds it, and will replace a leader that
//! does not order it.
//!
//! A member retransmits its own batches until they are committed, with exponential backoff while
//! the ledger makes no progress. It also serves batches to members that request them.

use consortium_blocks::CheckedBatch;
use consortium_committee::MemberId;
use consortium_crypto::{Digest, Verified};
use consortium_machine::{Span, Time, To};

use super::INLINE_BYTES_MAX;
use crate::DIGESTS_MAX;
use crate::catchup::FETCH_BYTES;
use crate::contract::{Event, Timer, Wanted};
use crate::message::Message;
use crate::replica::{Consortium, Out};

/// The initial delay before our uncommitted batches are retransmitted.
const SPREAD: Span = Span::from_ms(1_000);
/// The maximum number of batches in one round of retransmission.
const SPREAD_MAX: usize = 8;
/// How many times the retransmission delay can double.
const SPREAD_ROUNDS_MAX: u32 = 5;
/// How long acknowledgements are held back before they are sent to the whole committee. Batches
/// that commit in this time need no such broadcast.
const ECHO: Span = Span::from_ms(150);

impl Consortium {
    /// Tells the leader that we hold a batch. If the leader is disconnected, tells the whole
    /// committee at once, so that all members start to expect progress.
    pub(crate) fn acknowledge(&mut self, digest: Digest, out: &mut Out) {
        if self.ordering.has_lost_leader() {
            return self.tell_held(digest, out);
        }
        let leader = self.view.member(self.ordering.regency().1);
        if let Some(leader) = leader.filter(|leader| *leader != self.options.me) {
            out.send(To::One(leader), Message::Held(vec![digest]));
        }
    }

    /// Tells the committee about recently received batches that are still in the pool.
    pub(crate) fn say_held(&mut self, now: Time, out: &mut Out) {
        let untold = std::mem::take(&mut self.untold);
        let held: Vec<Digest> = untold
            .into_iter()
            .filter(|d| self.pool.get(d).is_some())
            .collect();
        for digests in held.chunks(DIGESTS_MAX) {
            out.send(To::Committee, Message::Held(digests.to_vec()));
        }
        held.iter()
            .for_each(|digest| self.spread_lone(now, digest, out));
    }

    /// Sends an adopted batch to the committee if too few members hold it. We *adopt* another
    /// member's batch if a client also submitted some of its transactions to us.
    ///
    /// Clients often submit to several members at once, so the batch's creator has usually sent it
    /// to everyone already. If the batch arrived only recently, we therefore wait for the other
    /// members' acknowledgements and check again.
    pub(crate) fn spread_lone(&mut self, now: Time, digest: &Digest, out: &mut Out) {
        match self.pool.is_lone(digest, now) {
            Some(false) => {}
            None => self.note_held(*digest, out),
            Some(true) => {
                let batch = self.pool.get(digest).map(|batch| batch.bytes.clone());
                let batches = batch.into_iter().map(Message::Batch);
                batches.for_each(|batch| out.send(To::Committee, batch));
            }
        }
    }

    pub(crate) fn note_held(&mut self, digest: Digest, out: &mut Out) {
        if self.untold.is_empty() {
            out.arm(Timer::Held, ECHO);
        }
        self.untold.insert(digest);
    }

    fn tell_held(&self, digest: Digest, out: &mut Out) {
        out.send(To::Committee, Message::Held(vec![digest]));
    }

    pub(crate) fn arm_spread(&mut self, out: &mut Out) {
        if self.spread_again.is_none() && self.pool.has_own() {
            self.spread_again = Some(0);
            out.arm(Timer::Spread, SPREAD);
        }
    }

    /// Retransmits and acknowledges some of our uncommitted batches, in case they were lost. The
    /// receivers acknowledge them again. The delay doubles with each round until a block commits.
    pub(crate) fn spread_more(&mut self, out: &mut Out) {
        let rounds = self.spread_again.take().unwrap_or_default();
        // Rotate through the batches. If we always sent the oldest ones and those could not be
        // ordered, the others would never be sent.
        let own: Vec<_> = self.to_spread().cloned().collect();
        let turn = own.iter().cycle().skip(self.spread_turn % own.len().max(1));
        for batch in turn.take(own.len().min(SPREAD_MAX)) {
            out.send(To::Committee, Message::Batch(batch.bytes.clone()));
            self.tell_held(batch.digest, out);
        }
        self.spread_turn = self.spread_turn.wrapping_add(SPREAD_MAX);
        if self.pool.has_own() {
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

    /// Acknowledges every batch in the pool to `member`.
    pub(crate) fn tell_all_held(&self, member: MemberId, out: &mut Out) {
        let held: Vec<_> = self.pool.held().collect();
        for digests in held.chunks(DIGESTS_MAX) {
            out.send(To::One(member), Message::Held(digests.to_vec()));
        }
    }

    /// Sends our uncommitted batches to `to`. This is called for a committee member that has
    /// reconnected, because the batches may need its acknowledgement to reach a quorum. It is also
    /// called for the whole committee after a leader change. At most [`FETCH_BYTES`] are sent now,
    /// and periodic retransmission sends the rest.
    pub(crate) fn give_batches(&self, to: To<MemberId>, out: &mut Out) {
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
    pub(crate) fn to_spread(&self) -> impl Iterator<Item = &Verified<CheckedBatch>> {
        let (leads, is_lagging) = (self.ordering.is_leading(), self.is_lagging());
        let own = self.pool.own().filter(move |_| !is_lagging);
        own.filter(move |batch| !leads || batch.bytes.len() > INLINE_BYTES_MAX)
    }

    /// Responds to a request for batches. Those in the pool are sent at once, and the driver reads
    /// the others from disk.
    pub(crate) fn on_fetch(&mut self, from: MemberId, digests: Vec<Digest>, out: &mut Out) {
        let mut elsewhere = Vec::new();
        let mut bytes = 0;
        for digest in digests {
            match self.pool.get(&digest) {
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
