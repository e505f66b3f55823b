//! Lets several leaders in a row fail halfway through a block.
//!
//! As in Twins (Bano et al., OPODIS 2021), each round of each leader term has its own partition of
//! the network. The PROPOSE reaches some members, the WRITEs and the ACCEPTs reach less than a
//! quorum, and the new leader may miss one report. The members then enter each leader change with
//! different WRITEs, locks and decisions from different terms. Byzantine members hear everything,
//! so that they can use certificates which no correct member has seen.

use consortium_committee::{Kind, Regency};
use consortium_fsm as fsm;
use consortium_replica::Heard;

use crate::actors::membership_plan::{Set, bit};
use crate::oracles::ledger::quorum;
use crate::rng::Rng;
use crate::world::World;

/// The range of the number of leader terms in a stalemate. Some mistakes in a leader change show
/// only in the third term.
const TERMS_MIN: u64 = 2;
const TERMS_MAX: u64 = 6;
/// The longest stalemate. A limit is needed because the members may never replace a leader.
const LASTS_US_MAX: u64 = 20_000_000;
/// The probability, in thousandths, that a term's PROPOSE reaches every member.
const WHOLE_PROPOSAL: u64 = 500;
/// The probability, in thousandths, that one member's report to a term's leader is lost.
const LOST_REPORT: u64 = 600;

/// The probability, in thousandths, that a stalemate begins with [`Term::opening`].
const OPENINGS: u64 = 400;

/// The members that receive each kind of message in one leader term.
#[derive(Clone, Copy, Debug)]
struct Term {
    hear_proposals: Set,
    hear_writes: Set,
    hear_accepts: Set,
    /// The member whose report (STOP-DATA) is lost.
    unheard: Option<usize>,
}

impl Term {
    /// A term in which only the leader writes.
    const SILENT: Self = Self {
        hear_proposals: 0,
        hear_writes: 0,
        hear_accepts: 0,
        unheard: None,
    };

    /// Returns three terms after which the first `leader` still has its own WRITE, while the others
    /// have locked another payload in a term that is not the latest. The pattern comes from the
    /// model checker's counterexamples, and random terms almost never produce it.
    fn opening(leader: usize) -> [Self; 3] {
        let without_leader = Self {
            hear_proposals: !bit(leader),
            hear_writes: !bit(leader),
            hear_accepts: 0,
            unheard: Some(leader),
        };
        [Self::SILENT, without_leader, Self::SILENT]
    }

    fn draw(members: usize, rng: &mut Rng) -> Self {
        Self {
            hear_proposals: if rng.per_mille(WHOLE_PROPOSAL) {
                Set::MAX
            } else {
                some_members(members, members, rng)
            },
            hear_writes: some_members(members, quorum(members) - 1, rng),
            hear_accepts: some_members(members, 1, rng),
            unheard: rng.per_mille(LOST_REPORT).then(|| rng.index(members)),
        }
    }
}

/// Draws a set of at most `most` of the `members`.
fn some_members(members: usize, most: usize, rng: &mut Rng) -> Set {
    let draws = rng.index(most + 1);
    (0..draws).fold(0, |set, _| set | bit(rng.index(members)))
}

/// A series of leader terms in which messages are lost by plan.
#[derive(Debug)]
pub(crate) struct Stalemate {
    first: Regency,
    terms: Vec<Term>,
    until_us: u64,
}

impl Stalemate {
    fn term(&self, regency: Regency) -> Option<&Term> {
        let index = regency.0.checked_sub(self.first.0)?;
        self.terms.get(usize::try_from(index).ok()?)
    }

    fn loses(&self, from: usize, to: usize, message: &fsm::Message) -> bool {
        let misses = |regency, hearers: fn(&Term) -> Set| {
            let term = self.term(regency);
            term.is_some_and(|term| hearers(term) & bit(to) == 0)
        };

        match message {
            fsm::Message::Propose(vote, _) | fsm::Message::Vote(vote) => {
                let regency = vote.ballot.regency;
                match vote.ballot.kind {
                    Kind::Propose => misses(regency, |term| term.hear_proposals),
                    Kind::Write => misses(regency, |term| term.hear_writes),
                    Kind::Accept | Kind::Persist => misses(regency, |term| term.hear_accepts),
                }
            }
            fsm::Message::Decision(proof, _) => {
                misses(proof.ballot.regency, |term| term.hear_accepts)
            }
            fsm::Message::StopData(data, _) => {
                let term = self.term(data.regency);
                term.is_some_and(|term| term.unheard == Some(from))
            }
            fsm::Message::Stop(_) | fsm::Message::Resign(_) | fsm::Message::Sync(_) => false,
            fsm::Message::Fetch(..) | fsm::Message::Payload(..) => false,
            fsm::Message::Status(_) | fsm::Message::Recall(_) => false,
        }
    }
}

impl World {
    /// Starts a stalemate in the current leader term, unless one is running.
    pub(crate) fn begin_stalemate(&mut self, rng: &mut Rng) {
        let Some(leader) = self.leader() else {
            return;
        };
        let Some(running) = &self.members[leader].running else {
            return;
        };
        if self.current_stalemate().is_some() {
            return;
        }

        let mut terms = Vec::new();
        if rng.per_mille(OPENINGS) {
            terms.extend(Term::opening(leader));
        }
        let count = rng.within(TERMS_MIN, TERMS_MAX) as usize;
        while terms.len() < count {
            terms.push(Term::draw(self.ground.options.members, rng));
        }

        self.stalemate = Some(Stalemate {
            first: running.replica.overview().regency,
            terms,
            until_us: self.now + LASTS_US_MAX,
        });
    }

    /// Returns whether this message is lost as part of a stalemate.
    pub(crate) fn is_lost_in_stalemate(&self, from: usize, to: usize, heard: &Heard) -> bool {
        let Heard::Order(message) = heard else {
            return false;
        };
        let Some(stalemate) = self.current_stalemate() else {
            return false;
        };
        !self.oracle.is_faulty(to) && stalemate.loses(from, to, message)
    }

    fn current_stalemate(&self) -> Option<&Stalemate> {
        let stalemate = self.stalemate.as_ref()?;
        (self.now < stalemate.until_us && !self.is_calm).then_some(stalemate)
    }
}
