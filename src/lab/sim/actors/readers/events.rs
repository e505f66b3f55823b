//! The client that follows the unfiltered event stream, and the oracle `events`.

use consortium_api::Event;
use consortium_blocks::Step;
use consortium_committee::Certificate;
use consortium_crypto::Verifier;
use consortium_engine_client::ClientError;

use super::Readers;
use super::history::Evidence;
use crate::world::World;

/// The maximum number of events in one batch. It is small so that the lying member gets many
/// opportunities to falsify a batch.
const BATCH_MAX: usize = 8;

/// The events that a member streams, and the evidence that it offers for them.
pub(super) struct Batch {
    pub(super) claims: Vec<Event>,
    pub(super) evidence: Evidence,
}

impl Readers {
    /// Receives the next batch from `member`. Returns whether any event was delivered.
    pub(super) fn follow(&mut self, world: &mut World, member: usize) -> bool {
        let Some(certified) = world.certified_at(member) else {
            return false;
        };
        self.learn_views(&certified.steps);

        let size = certified.header.receipts.size;
        let certificate = certified.certificate;
        let sequences: Vec<u64> = (self.delivered as u64..size).take(BATCH_MAX).collect();
        if sequences.is_empty() {
            return false;
        }

        let is_liar = member == self.liar.member;
        let batch = if is_liar {
            self.false_batch(world, &sequences, &certificate)
        } else {
            self.batch(&sequences, &certificate)
        };

        let before = self.delivered;
        match self.verify_and_deliver(world, batch) {
            Ok(()) => {}
            Err(_) if is_liar => world.count("false events rejected"),
            Err(error) => world.breaks(
                "events",
                format!("a client rejected a genuine event: {error}"),
            ),
        }

        self.delivered > before
    }

    /// Returns the batch that an honest member would send for the events with these sequence
    /// numbers.
    pub(super) fn batch(&self, sequences: &[u64], certificate: &Certificate) -> Batch {
        let event = |sequence: &u64| self.history.events[*sequence as usize].1.clone();
        Batch {
            claims: sequences.iter().map(event).collect(),
            evidence: self.history.evidence(sequences, certificate),
        }
    }

    fn learn_views(&self, steps: &[Step]) {
        let mut chain = self
            .rules
            .proved()
            .expect("the client's verification rules must include a genesis document");
        let known = chain.newest().view.id().0 as usize;
        let new = steps.get(known..).unwrap_or_default();

        let walked = chain.walk(new, &Verifier::ed25519());
        walked.expect("a member must store only certified reconfiguration blocks");
        self.rules.learn(chain);
    }

    /// Verifies the events that a member sent, and delivers them in order. Stops at the first event
    /// that is not proved to be the next event of the ledger.
    fn verify_and_deliver(&mut self, world: &mut World, batch: Batch) -> Result<(), ClientError> {
        let expected = (self.delivered as u64..).take(batch.claims.len());
        let expected: Vec<u64> = expected.collect();
        let facts = self
            .checker
            .facts(&batch.evidence.into_proof(), &expected)?;

        for (claim, fact) in batch.claims.iter().zip(facts) {
            let checked = self.checker.compare(claim, fact)?;
            self.deliver(world, &checked.event);
        }
        Ok(())
    }

    /// Hands an event to the follower's application, and checks that it is the ledger's next one.
    pub(super) fn deliver(&mut self, world: &mut World, event: &Event) {
        let expected = self.history.events.get(self.delivered);
        if expected.is_none_or(|(_, expected)| expected != event) {
            let what = format!(
                "an event subscriber accepted a false event {}",
                self.delivered
            );
            world.breaks("events", what);
        }

        self.delivered += 1;
        world.count("events delivered");
    }
}
