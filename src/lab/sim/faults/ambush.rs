//! Isolates the only member that has locked or decided a block, while the others replace the
//! leader.
//!
//! This is the situation that a leader change must get right, and random faults rarely produce it.
//! The pattern comes from the shortest counterexamples that the model checker found for faulty
//! ordering rules. One such isolation is called an *ambush*. It lasts for one leader term, and a
//! series of ambushes covers several consecutive terms.

use consortium_committee::{Ballot, Height, Kind};
use consortium_fsm as fsm;
use consortium_replica::Heard;

use crate::event_queue::Happening;
use crate::rng::Rng;
use crate::world::World;

/// The probability, in thousandths, that all votes to one additional member are dropped. That
/// member is not the one that is about to be isolated. The probability applies only if no member is
/// isolated yet.
const DEAF: u64 = 300;
/// The maximum number of consecutive leader terms in which a member is isolated.
const SERIES_MAX: u64 = 4;
/// How long the isolated member stays disconnected after the last leader change of a series, as a
/// multiple of the initial leader timeout. Meanwhile, the others agree on blocks without it.
const ABSENCE_MIN: u64 = 2;
const ABSENCE_MAX: u64 = 8;
/// The maximum time for which a member is isolated. A limit is needed because the remaining members
/// may be too few to replace a leader.
const ABSENCE_US_MAX: u64 = 100_000_000;

/// How the network drops votes in one leader term.
#[derive(Clone, Copy, Debug)]
struct Ambush {
    regency: u64,
    /// The kind of vote that is delivered only to the victim (the member to isolate), so that no
    /// other member locks or decides. Once the victim is isolated, these votes reach no member.
    kind: Kind,
    victim: usize,
    /// The votes are dropped at heights that are a multiple of this number, which is 1 or 2. The
    /// other heights can be decided normally.
    every: u64,
    /// A member that receives no votes, so that its locks do not change. It is the previously
    /// isolated member, if there is one.
    deaf: Option<usize>,
}

impl Ambush {
    /// Returns whether this fault drops votes of `kind` at `height`.
    fn is_for(&self, kind: Kind, height: Height) -> bool {
        self.kind == kind && height.0.is_multiple_of(self.every)
    }

    fn loses(&self, to: usize, ballot: &Ballot) -> bool {
        let is_alone = self.is_for(ballot.kind, ballot.height) && to != self.victim;
        ballot.regency.0 == self.regency && (is_alone || self.deaf == Some(to))
    }
}

/// The state of the targeted isolations (ambushes) in a simulation run.
#[derive(Debug)]
pub(crate) struct Ambushes {
    rng: Rng,
    laid: Option<Ambush>,
    /// The number of further leader terms in which the simulator will isolate a member.
    left: u64,
}

impl Ambushes {
    /// Returns the state before the first ambush.
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            rng,
            laid: None,
            left: 0,
        }
    }
}

impl World {
    /// Starts a series of targeted isolations (ambushes) in the current leader term, unless one is
    /// running.
    pub(crate) fn begin_ambushes(&mut self) {
        if self.ambushes.laid.is_some() {
            return;
        }

        self.ambushes.left = self.ambushes.rng.within(1, SERIES_MAX);
        self.lay_ambush();
    }

    /// Ends the targeted isolation (ambush) of the previous leader term, and chooses the member to
    /// isolate in the next term.
    pub(crate) fn next_ambush(&mut self) {
        if self.ambushes.laid.take().is_some() {
            self.ambushes.left -= 1;
            self.lay_ambush();
        }
    }

    fn lay_ambush(&mut self) {
        let seats = 0..self.ground.options.members;
        let can: Vec<usize> = seats.filter(|seat| !self.oracle.is_faulty(*seat)).collect();
        let rng = &mut self.ambushes.rng;

        if self.ambushes.left == 0 || can.is_empty() {
            let first = self.ground.setting.pace().first.0;
            let absence = first * rng.within(ABSENCE_MIN, ABSENCE_MAX);
            if let Some(outcast) = self.net.outcast() {
                self.later(absence, Happening::Return(outcast));
            }
            return;
        }

        let mut anybody = || can[rng.index(can.len())];
        let victim = anybody();
        let deaf = anybody();
        let deaf = (rng.per_mille(DEAF) && deaf != victim).then_some(deaf);
        self.ambushes.laid = Some(Ambush {
            regency: self.counts.regencies,
            kind: [Kind::Write, Kind::Accept][rng.index(2)],
            victim,
            every: rng.within(1, 2),
            deaf: self.net.outcast().or(deaf),
        });
    }

    /// Returns whether this message is dropped as part of a targeted isolation (ambush).
    pub(crate) fn is_ambushed(&self, from: usize, to: usize, heard: &Heard) -> bool {
        if self.net.is_outcast(from) || self.net.is_outcast(to) {
            return true; // The message was already in transit when the member was isolated.
        }
        let Heard::Order(order) = heard else {
            return false;
        };
        let fsm::Message::Vote(vote) = &**order else {
            return false;
        };

        let laid = self.ambushes.laid.as_ref();
        laid.is_some_and(|ambush| ambush.loses(to, &vote.ballot))
    }

    /// Notes that `member` has locked a proposal, because it is sending ACCEPT.
    pub(crate) fn on_lock(&mut self, member: usize, accept: &Ballot) {
        let laid = self.ambushes.laid.as_ref();
        if laid.is_some_and(|ambush| ambush.regency == accept.regency.0) {
            self.spring_ambush(member, Kind::Write, accept.height);
        }
    }

    /// Notes that `member` has decided every height up to `height`.
    pub(crate) fn on_decision(&mut self, member: usize, height: Height) {
        self.spring_ambush(member, Kind::Accept, height);
    }

    /// Isolates `member` if it is the chosen victim and has just become the only member to lock or
    /// decide a block. The previously isolated member is reconnected.
    fn spring_ambush(&mut self, member: usize, kind: Kind, height: Height) {
        let laid = self.ambushes.laid.as_ref();
        let is_waited_for =
            laid.is_some_and(|ambush| ambush.victim == member && ambush.is_for(kind, height));
        if self.net.is_outcast(member) || !is_waited_for {
            return;
        }

        self.count("sprung ambushes");
        self.cast_out(Some(member));
        self.later(ABSENCE_US_MAX, Happening::Return(member));
    }

    /// Reconnects `member` if it is still the isolated one.
    pub(crate) fn return_outcast(&mut self, member: usize) {
        if self.net.is_outcast(member) {
            self.cast_out(None);
        }
    }

    /// Ends the series of ambushes and reconnects the isolated member.
    pub(crate) fn end_ambushes(&mut self) {
        self.ambushes.laid = None;
        self.cast_out(None);
    }

    /// Changes which member is isolated, and notifies both ends of every affected link.
    fn cast_out(&mut self, outcast: Option<usize>) {
        let before = self.net.cast_out(outcast);

        let changed = [(before, true), (outcast, false)];
        for (member, is_up) in changed {
            let Some(member) = member else {
                continue;
            };
            for other in (0..self.members.len()).filter(|other| *other != member) {
                let after = if is_up {
                    self.ambushes.rng.delay(1_000)
                } else {
                    1_000
                };
                self.later(after, Happening::Link(member, other, is_up));
                self.later(after, Happening::Link(other, member, is_up));
            }
        }
    }
}
