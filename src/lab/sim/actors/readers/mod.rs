//! Clients that read values and follow events while one member lies to them.
//!
//! The clients use the verification code of the real client without its sockets, so a request is a
//! function call that sees a member's current state. The submodules are:
//!
//! - `history`, which records what really happened.
//! - `values`, which contains the client that reads values, and its oracle.
//! - `events`, which contains the client that follows events, and its oracle.
//! - `lies`, which implements the lying member.

use consortium_blocks::{Header, Step};
use consortium_committee::{Certificate, Height};
use consortium_engine_client::TrustRoot;
use consortium_engine_client::event_check::EventChecker;
use consortium_replica::Applied;
use consortium_replica::serve::Archive;

use self::history::History;
use self::lies::Liar;
use self::values::{Read, Rule};
use super::member::Running;
use crate::event_queue::Happening;
use crate::rng::Rng;
use crate::world::{Ground, World};

mod events;
mod history;
mod lies;
mod values;

#[cfg(test)]
mod tests;

/// The typical time between two turns. In each turn, both clients make one request.
const EVERY_US: u64 = 500_000;

/// The share of certificates that a read follows at once. Each read verifies real signatures.
const PROMPT_READS_PER_MILLE: u64 = 250;

/// The two clients, the lying member and the true history.
pub(crate) struct Readers {
    pub(crate) history: History,
    liar: Liar,
    rng: Rng,
    rules: TrustRoot,
    checker: EventChecker,
    rule: Rule,
    /// The reads that wait for responses.
    reads: Vec<Read>,
    /// The number of reads that have begun, from which their nonces are derived.
    begun: u64,
    /// The greatest height from which a value was read.
    known: Height,
    /// The number of events that were delivered.
    delivered: usize,
}

impl Readers {
    /// Creates the clients of a ledger in which the member with the index `liar` lies.
    pub(crate) fn new(ground: &Ground, liar: usize, rng: Rng) -> Self {
        let rules = TrustRoot::of(&ground.genesis)
            .expect("the founding members must form a valid first view");
        Self {
            history: History::new(&ground.genesis, ground.empty_application()),
            liar: Liar::new(liar),
            rng,
            checker: EventChecker::new(rules.clone()),
            rules,
            rule: Rule::Attested,
            reads: Vec::new(),
            begun: 0,
            known: Height(0),
            delivered: 0,
        }
    }
}

/// A member's newest certified block, with everything that a client needs to verify it.
struct Certified<'a> {
    running: &'a Running,
    header: Header,
    certificate: Certificate,
    steps: Vec<Step>,
}

impl World {
    /// Adds a block that `member` applied to the true history, if the member is correct.
    pub(crate) fn record(&mut self, member: usize, applied: &Applied) {
        if let Some(readers) = &mut self.readers
            && !self.oracle.is_faulty(member)
        {
            readers.history.applied(applied);
        }
    }

    /// Gives both clients a turn, and schedules the next one.
    pub(crate) fn read_and_follow(&mut self) {
        let Some(mut readers) = self.readers.take() else {
            return;
        };

        let key = super::clients::key(&mut readers.rng);
        readers.begin_read(self, &key);
        readers.continue_reads(self);

        let is_liar = readers.rng.per_mille(500);
        let any = readers.rng.index(self.ground.options.members);
        readers.follow(self, if is_liar { readers.liar.member } else { any });

        if !self.is_calm {
            self.later(readers.rng.delay(EVERY_US), Happening::Read);
        }
        self.readers = Some(readers);
    }

    /// Sometimes reads the key that was written last, at the moment when the first member
    /// acknowledges a block. No other moment finds as many members without the certificate.
    pub(crate) fn read_acknowledged_write(&mut self) {
        let Some(mut readers) = self.readers.take() else {
            return;
        };

        if readers.rng.per_mille(PROMPT_READS_PER_MILLE)
            && let Some(key) = readers.history.last_written.clone()
        {
            readers.begin_read(self, &key);
            readers.continue_reads(self);
        }
        self.readers = Some(readers);
    }

    /// Checks at the end of a run that the event-following client receives every event, even though
    /// one member lies to it.
    pub(crate) fn judge_follower(&mut self) {
        let Some(mut readers) = self.readers.take() else {
            return;
        };

        for member in 0..self.members.len() {
            while !self.oracle.is_faulty(member) && readers.follow(self, member) {}
        }

        let delivered = readers.delivered;
        let total = readers.history.events.len();
        if delivered != total && self.is_sound() {
            let what = format!("the event subscriber received only {delivered} of {total} events");
            self.breaks("events", what);
        }
        self.readers = Some(readers);
    }

    /// Returns the newest certified block of `member` with its proof, or `None` if the member is
    /// unavailable or has no certified block.
    fn certified_at(&self, member: usize) -> Option<Certified<'_>> {
        let member = &self.members[member];
        if member.paused.is_some() {
            return None;
        }
        let running = member.running.as_ref()?;

        let certificate = running.replica.certificate()?.clone();
        let header = member.disk.block(certificate.ballot.height)?.header;
        let steps = member.disk.snapshot_store.steps();
        let steps = steps.filter(|step| step.body.next <= header.view);
        let steps: Vec<Step> = steps.cloned().collect();

        // A member can know a certificate before the oracles have seen its block being applied.
        let is_applied = self.oracle.is_block(header.height, &header.digest());
        (is_applied && steps.len() as u64 == header.view.0).then_some(Certified {
            running,
            header,
            certificate,
            steps,
        })
    }
}
