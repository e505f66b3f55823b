//! Snowball where the sample is everybody: k is n, alpha a quorum, and one round decides.
//!
//! Source: Ben-Or, Another advantage of free choice (1983), for the rule of a turn.
//! In: items and votes; nobody needs to ask, since all are asked. Out: votes, emissions.
//! Holds: a participant turns only to an item that has a correct voter in every quorum of the
//! round before, so no later round knows an item that contradicts what that one decided.
//! Elsewhere: larger memberships (`sampling`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Turn;
use super::bound::liars_max;
use crate::consensus::voting::{Event, ItemId, Out, Tally, Voting};
use crate::consensus::{EngineFaultKind, EngineInput, RECENT_PLACES_MAX};

/// A contest that so many turns do not settle stays open.
const TURNS_MAX: u32 = 32;
/// Votes in one message.
const VOTES_MAX: usize = RECENT_PLACES_MAX + TURNS_MAX as usize + 1;

/// See the module's head.
pub(super) struct Census {
    /// By the number of the turn.
    rounds: BTreeMap<u32, Tally>,
    /// What others emitted. They vote no more, so this counts in every round.
    emissions: Tally,
    /// Our votes at contested places, all of them saved.
    turns: Vec<Turn>,
}

impl Census {
    pub(super) fn new(voting: &Voting, turns: Vec<Turn>) -> Self {
        let mut rounds = BTreeMap::from([(0, Tally::default())]);
        if let Some(me) = voting.me {
            for turn in &turns {
                rounds.entry(turn.number).or_default().add(me, turn.id, ());
            }
        }
        Self {
            rounds,
            emissions: Tally::default(),
            turns,
        }
    }

    pub(super) fn handle(&mut self, voting: &mut Voting, input: EngineInput, out: &mut Out) {
        match voting.take(input, out) {
            Some(Event::Submitted(id)) => {
                self.save_first_vote(voting, out);
                if self.round() == 0 && voting.is_open(id.place) {
                    self.vote(voting, Turn { number: 0, id }, out);
                }
                self.decide(voting, id, out);
            }
            Some(Event::Vote(from, votes)) => self.hear(voting, from, &votes, out),
            Some(Event::Learned) => {
                self.save_first_vote(voting, out);
                self.decide_any(voting, out);
            }
            Some(Event::Timeout) if is_waiting(voting) => {
                voting.tell_all(
                    &Votes {
                        is_repeat: true,
                        ..self.all_votes(voting)
                    },
                    out,
                );
                self.turn(voting, out);
                self.decide_any(voting, out);
            }
            Some(Event::Timeout) | None => {}
        }
        if is_waiting(voting) {
            voting.arm(out);
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.tallies().map(Tally::held_bytes).sum()
    }

    /// After a restart the host submits only its newest item, which may lie above the contest.
    fn save_first_vote(&mut self, voting: &Voting, out: &mut Out) {
        let contested = voting.contested().filter(|place| voting.is_open(*place));
        let Some(id) = contested.and_then(|place| voting.submitted_at(place)) else {
            return;
        };
        let first = Turn { number: 0, id };
        if self.round() == 0 && !self.turns.contains(&first) {
            first.save(out);
            self.turns = vec![first];
        }
    }

    fn vote(&mut self, voting: &Voting, turn: Turn, out: &mut Out) {
        let Some(me) = voting.me else { return };
        if self
            .rounds
            .entry(turn.number)
            .or_default()
            .add(me, turn.id, ())
        {
            voting.tell_all(
                &Votes {
                    turns: vec![turn],
                    emitted: None,
                    is_repeat: false,
                },
                out,
            );
        }
    }

    fn hear(&mut self, voting: &mut Voting, from: usize, votes: &Votes, out: &mut Out) {
        if votes.turns.len() > VOTES_MAX || votes.turns.iter().any(|t| t.number > TURNS_MAX) {
            return voting.blame(from, EngineFaultKind::BadMessage, out);
        }
        let turns = votes.turns.iter().map(|turn| (Some(turn.number), turn.id));
        for (round, id) in turns.chain(votes.emitted.map(|id| (None, id))) {
            voting.challenge(from, id, out);
            let tally = match round {
                Some(round) => self.rounds.entry(round).or_default(),
                None => &mut self.emissions,
            };
            if voting.is_open(id.place) && !tally.add(from, id, ()) {
                return voting.blame(from, EngineFaultKind::Equivocation, out);
            }
            self.decide(voting, id, out);
        }
        if votes.is_repeat {
            if votes.turns.iter().any(|turn| voting.is_dead(turn.id.place)) {
                voting.show_conflict(from, out);
            }
            voting.tell(from, &self.all_votes(voting), out);
        }
    }

    /// Goes on to the next round of a contest. It is done at a timeout, by when all have likely
    /// heard the same votes and found the lowest conflict.
    fn turn(&mut self, voting: &mut Voting, out: &mut Out) {
        let (round, sizes) = (self.round(), voting.sizes());
        let tally = &self.rounds[&round];
        let items = self.items(voting);
        let voters = |id: &ItemId| tally.voters(*id).chain(self.emissions.voters(*id));
        let heard: BTreeSet<_> = items.iter().flat_map(voters).collect();
        if round == TURNS_MAX || heard.len() < sizes.q {
            return;
        }
        let mut safe = items.into_iter().filter(|id| {
            Some(id.place) == voting.contested()
                && voting.payload(*id).is_some()
                && tally.count_with(&self.emissions, *id) > sizes.n - sizes.q + liars_max(sizes.n)
        });
        // Where both are safe they take turns, lest liars keep up one that only some see as safe.
        let chosen = if round % 2 == 0 {
            safe.next()
        } else {
            safe.next_back()
        };
        if let Some(id) = chosen {
            let turn = Turn {
                number: round + 1,
                id,
            };
            turn.save(out);
            self.turns.push(turn);
            self.vote(voting, turn, out);
            voting.reset_timer(out);
        }
    }

    fn decide(&mut self, voting: &mut Voting, id: ItemId, out: &mut Out) {
        if self.has_won(voting, id) && voting.payload(id).is_some() {
            voting.emit(id, out);
            for tally in self.rounds.values_mut().chain([&mut self.emissions]) {
                tally.close(id.place);
            }
        }
    }

    /// Emits the highest item that has won, or asks for it.
    fn decide_any(&mut self, voting: &mut Voting, out: &mut Out) {
        for id in self.items(voting).into_iter().rev() {
            self.decide(voting, id, out);
            if self.has_won(voting, id) {
                return voting.fetch(id, self.tallies().flat_map(|t| t.voters(id)), out);
            }
        }
    }

    fn has_won(&self, voting: &Voting, id: ItemId) -> bool {
        let has_quorum = |tally: &Tally| tally.count_with(&self.emissions, id) >= voting.sizes().q;
        voting.is_open(id.place) && self.rounds.values().any(has_quorum)
    }

    fn all_votes(&self, voting: &Voting) -> Votes {
        let submitted = voting.open().filter(|_| self.round() == 0);
        let first = submitted.map(|id| Turn { number: 0, id });
        let saved = self
            .turns
            .iter()
            .filter(|turn| voting.is_open(turn.id.place));
        Votes {
            turns: first.chain(saved.copied()).collect(),
            emitted: Some(voting.emitted()),
            is_repeat: false,
        }
    }

    fn round(&self) -> u32 {
        self.turns.last().map_or(0, |turn| turn.number)
    }

    /// What has a vote at an open place.
    fn items(&self, voting: &Voting) -> BTreeSet<ItemId> {
        let all = self.tallies().flat_map(Tally::items);
        all.filter(|id| voting.is_open(id.place)).collect()
    }

    fn tallies(&self) -> impl Iterator<Item = &Tally> {
        self.rounds.values().chain([&self.emissions])
    }
}

fn is_waiting(voting: &Voting) -> bool {
    super::target(voting).is_some()
}

/// The one message.
#[derive(Serialize, Deserialize)]
pub(super) struct Votes {
    pub(super) turns: Vec<Turn>,
    pub(super) emitted: Option<ItemId>,
    /// The sender has waited in vain. Only such a message is answered, and no answer is one.
    pub(super) is_repeat: bool,
}
