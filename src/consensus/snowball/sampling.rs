//! Snowball for a large number of members. It polls random samples of members about one height at a
//! time.
//!
//! Invariants:
//! - A response counts only if its sender is in the current sample and it names a validated block.
//!   Each sender counts once. Enforced by `Round`.
//! - At most f unresponsive members are left out of samples. Asserted in `begin_round`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use consortium_crypto::Digest;
use rand::rngs::ChaCha12Rng;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use super::ball::{Ball, Parameters};
use super::bound::ROUNDS_COVERED;
use super::{Turn, target};
use crate::EngineInput;
use crate::voting::{Event, ItemId, Out, Voting};

/// The number of timeouts in a round after which a member that has not responded counts as silent.
const TRIES_MAX: usize = 4;

/// The polling state when samples are used.
pub(super) struct Sampling {
    parameters: Parameters,
    rng: ChaCha12Rng,
    /// The participants from which samples are drawn, including this one.
    pool: Vec<usize>,
    /// The participants that are left out of samples because they did not respond. A participant is
    /// included again when it sends a message. If more than f are left out, the oldest is included
    /// again.
    silent: VecDeque<usize>,
    round: Option<Round>,
    /// Queries that we cannot answer yet, because our replica has not reached their height. Only
    /// the latest query from each participant is kept.
    held: BTreeMap<usize, Query>,
    /// Our latest change of preference. After [`ROUNDS_COVERED`] changes we stop polling, and only
    /// answer other members' queries.
    turn: Option<Turn>,
}

impl Sampling {
    pub(super) fn new(
        parameters: Parameters,
        members: usize,
        seed: [u8; 32],
        turn: Option<Turn>,
    ) -> Self {
        Self {
            parameters,
            rng: ChaCha12Rng::from_seed(seed),
            pool: (0..members).collect(),
            silent: VecDeque::new(),
            round: None,
            held: BTreeMap::new(),
            turn,
        }
    }

    pub(super) fn handle(&mut self, voting: &mut Voting, input: EngineInput, out: &mut Out) {
        match voting.preprocess(input, out) {
            Some(Event::Submitted(_) | Event::Learned) => {
                for (asker, query) in std::mem::take(&mut self.held) {
                    self.answer_or_hold(voting, asker, query, out);
                }
            }
            Some(Event::Vote(from, poll)) => self.on_poll(voting, from, poll, out),
            Some(Event::Timeout) => self.time_out(voting, out),
            None => return,
        }

        if voting.me.is_some() {
            self.advance(voting, out);
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.held.len() * size_of::<(usize, Query)>()
    }

    fn on_poll(&mut self, voting: &mut Voting, from: usize, poll: Poll, out: &mut Out) {
        if let Some(at) = self.silent.iter().position(|voter| *voter == from) {
            self.silent.remove(at);
            self.pool.push(from);
        }

        match poll {
            Poll::Ask(query) => self.answer_or_hold(voting, from, query, out),
            // Respond even if we have no item at that height. Otherwise the asker would treat every
            // member on another branch as unresponsive and stop sampling it.
            Poll::AskAgain(query) => self.answer(voting, from, query, out),
            Poll::Answer(query, digest) => {
                let id = digest.map(|digest| ItemId::new(query.place, digest));
                match &mut self.round {
                    Some(round) if round.query == query => round.count(from, id),
                    _ => voting.ignored += 1,
                }
                if let Some(id) = id {
                    voting.challenge(from, id, out);
                }
            }
        }
    }

    fn answer_or_hold(&mut self, voting: &Voting, asker: usize, query: Query, out: &mut Out) {
        if voting.is_open(query.place) && target(voting) < Some(query.place) {
            self.held.insert(asker, query);
        } else {
            self.answer(voting, asker, query, out);
        }
    }

    fn answer(&mut self, voting: &Voting, asker: usize, query: Query, out: &mut Out) {
        self.held.remove(&asker);
        if voting.is_dead(query.place) {
            voting.show_conflict(asker, out);
        }

        let digest = self.vouched(voting, query.place).map(|id| id.digest);
        voting.send_to(asker, &Poll::Answer(query, digest), out);
    }

    /// Returns the item that this participant supports at height `place`.
    fn vouched(&self, voting: &Voting, place: u64) -> Option<ItemId> {
        if voting.is_dead(place) {
            return None;
        }
        if voting.emitted().place == place {
            return Some(voting.emitted());
        }

        let turned = self.turn.map(|turn| turn.id);
        match turned.filter(|id| voting.submitted_at(id.place) != Some(*id)) {
            Some(id) => (id.place == place).then_some(id),
            None => voting.submitted_at(place),
        }
    }

    /// Handles a timeout. A polling round in which no block gets enough votes ends only on a
    /// timeout. That keeps traffic low if the members stay divided for a long time.
    fn time_out(&mut self, voting: &mut Voting, out: &mut Out) {
        let Some(round) = &self.round else { return };
        if !round.waiting.is_empty() && voting.timeouts() < TRIES_MAX {
            for voter in &round.waiting {
                voting.send_to(*voter, &Poll::AskAgain(round.query), out);
            }
            return;
        }

        self.pool.retain(|voter| !round.waiting.contains(voter));
        self.silent.extend(&round.waiting);
        let surplus = self.silent.len().saturating_sub(voting.sizes().f);
        self.pool.extend(self.silent.drain(..surplus));

        self.end_round(voting, out);
    }

    /// Runs polling rounds. Stops when a round has to wait for responses, or when every height is
    /// decided.
    fn advance(&mut self, voting: &mut Voting, out: &mut Out) {
        while let Some(place) = target(voting)
            && self.turn.is_none_or(|turn| turn.number < ROUNDS_COVERED)
        {
            let open = self
                .round
                .as_ref()
                .filter(|round| voting.is_open(round.query.place));
            let Some(round) = open else {
                self.begin_round(voting, place, Ball::new(self.vouched(voting, place)), out);
                continue;
            };

            let votes = round.leader(voting).map_or(0, |(_, votes)| votes);
            let is_lost = votes + round.waiting.len() < self.parameters.alpha;
            if votes >= self.parameters.alpha {
                self.end_round(voting, out);
            } else if is_lost && place != round.query.place {
                self.round = None;
            } else {
                return voting.arm(out);
            }
        }
        self.round = None;
    }

    fn begin_round(&mut self, voting: &mut Voting, place: u64, ball: Ball<ItemId>, out: &mut Out) {
        let sizes = voting.sizes();
        assert!(
            self.pool.len() + sizes.f >= sizes.n,
            "at most f members may be left out of samples"
        );

        let sample = self.parameters.draw(&mut self.pool, &mut self.rng);
        let mut round = Round {
            query: Query {
                place,
                nonce: self.rng.random(),
            },
            ball,
            waiting: sample.iter().copied().collect(),
            votes: BTreeMap::new(),
        };
        let me = voting
            .me
            .expect("an engine that polls must be a voting participant");
        round.count(me, ball.preference);

        for voter in &round.waiting {
            voting.send_to(*voter, &Poll::Ask(round.query), out);
        }

        self.round = Some(round);
        voting.reset_timer(out);
    }

    fn end_round(&mut self, voting: &mut Voting, out: &mut Out) {
        let round = self
            .round
            .take()
            .expect("a polling round must be running before it can end");
        let place = round.query.place;
        let mut ball = round.ball;
        let leader = round.leader(voting);
        ball.record(leader, self.parameters);

        if ball.preference != round.ball.preference
            && let Some(id) = ball.preference
        {
            let number = self.turn.map_or(1, |turn| turn.number + 1);
            self.turn.insert(Turn { number, id }).save(out);
        }

        if let Some(id) = ball.decision(self.parameters) {
            voting.emit(id, out);
        } else if leader.is_some_and(|(_, votes)| votes >= self.parameters.alpha) {
            self.begin_round(voting, place, ball, out);
        }
    }
}

/// A poll of one sample.
struct Round {
    query: Query,
    ball: Ball<ItemId>,
    waiting: BTreeSet<usize>,
    votes: BTreeMap<ItemId, usize>,
}

impl Round {
    fn count(&mut self, voter: usize, vote: Option<ItemId>) {
        if self.waiting.remove(&voter)
            && let Some(id) = vote
        {
            *self.votes.entry(id).or_default() += 1;
        }
    }

    /// Returns the validated item with the most votes, and its vote count.
    fn leader(&self, voting: &Voting) -> Option<(ItemId, usize)> {
        let all = self.votes.iter().map(|(id, votes)| (*id, *votes));
        let judged = all.filter(|(id, _)| voting.payload(*id).is_some());
        judged.max_by_key(|(_, votes)| *votes)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Query {
    pub(super) place: u64,
    /// Distinguishes responses to this round from those to earlier rounds.
    pub(super) nonce: u64,
}

/// A query or response in a poll.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Poll {
    Ask(Query),
    AskAgain(Query),
    Answer(Query, Option<Digest>),
}
