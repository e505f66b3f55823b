//! Snowball for a small number of members. All members vote, and a single quorum decides.
//!
//! If two blocks compete for a height, participants vote in numbered rounds, following Ben-Or,
//! "Another advantage of free choice" (1983). In the next round, a participant may vote only for a
//! *safe* block. A block is safe if it got so many votes in the previous round that every quorum
//! includes a correct member that voted for it. No other block can then have won that round, so a
//! later round cannot contradict an earlier decision.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Turn;
use super::bound::liars_max;
use crate::voting::{Event, ItemId, Out, Tally, Voting};
use crate::{EngineFaultKind, EngineInput, RECENT_PLACES_MAX};

/// The maximum number of voting rounds between two competing blocks. After that, the height stays
/// undecided.
const TURNS_MAX: u32 = 32;
/// The maximum number of votes in one message.
const VOTES_MAX: usize = RECENT_PLACES_MAX + TURNS_MAX as usize + 1;

/// The voting state when all participants are asked.
pub(super) struct Census {
    /// The votes of each round, by round number.
    rounds: BTreeMap<u32, Tally>,
    /// The items that other participants have already finalized. Such a participant no longer
    /// votes, so we count it in every round as if it had voted for the item that it finalized.
    emissions: Tally,
    /// Our own votes at heights that have two competing blocks. All of these votes are journalled.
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
        match voting.preprocess(input, out) {
            Some(Event::Submitted(id)) => {
                self.save_first_vote(voting, out);
                if self.round() == 0 && voting.is_open(id.place) {
                    self.vote(voting, Turn { number: 0, id }, out);
                }
                self.decide(voting, id, out);
            }
            Some(Event::Vote(from, votes)) => self.on_vote(voting, from, &votes, out),
            Some(Event::Learned) => {
                self.save_first_vote(voting, out);
                self.decide_any(voting, out);
            }
            Some(Event::Timeout) if is_waiting(voting) => {
                let votes = Votes {
                    is_repeat: true,
                    ..self.all_votes(voting)
                };
                voting.send_to_all(&votes, out);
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

    /// Writes our round 0 vote to the journal if two blocks compete for its height. Without this
    /// record, a restart could lose the vote: the restarted replica submits only its newest block,
    /// which may be at a greater height.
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
        let tally = self.rounds.entry(turn.number).or_default();
        if !tally.add(me, turn.id, ()) {
            return;
        }

        let votes = Votes {
            turns: vec![turn],
            emitted: None,
            is_repeat: false,
        };
        voting.send_to_all(&votes, out);
    }

    fn on_vote(&mut self, voting: &mut Voting, from: usize, votes: &Votes, out: &mut Out) {
        if votes.turns.len() > VOTES_MAX || votes.turns.iter().any(|turn| turn.number > TURNS_MAX) {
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
            voting.send_to(from, &self.all_votes(voting), out);
        }
    }

    /// Tries to start the next round of voting between two competing blocks. We do this only on a
    /// timeout, so that all participants have time to see the same votes and to find the lowest
    /// height that has competing blocks.
    fn turn(&mut self, voting: &mut Voting, out: &mut Out) {
        let round = self.round();
        let sizes = voting.sizes();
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

        // If the last round's votes allow us to vote for either block, choose the first in even
        // rounds and the second in odd rounds. If we always preferred the same block, faulty
        // members could keep the vote split by sending their votes for that block to only some
        // participants.
        let chosen = if round.is_multiple_of(2) {
            safe.next()
        } else {
            safe.next_back()
        };

        let Some(id) = chosen else { return };

        let turn = Turn {
            number: round + 1,
            id,
        };
        turn.save(out);
        self.turns.push(turn);
        self.vote(voting, turn, out);
        voting.reset_timer(out);
    }

    fn decide(&mut self, voting: &mut Voting, id: ItemId, out: &mut Out) {
        if self.has_won(voting, id) && voting.payload(id).is_some() {
            voting.emit(id, out);
            for tally in self.rounds.values_mut().chain([&mut self.emissions]) {
                tally.close(id.place);
            }
        }
    }

    /// Outputs the highest block that has a quorum of votes. If we lack that block's payload,
    /// requests the payload instead.
    fn decide_any(&mut self, voting: &mut Voting, out: &mut Out) {
        for id in self.items(voting).into_iter().rev() {
            self.decide(voting, id, out);
            if self.has_won(voting, id) {
                let voters = self.tallies().flat_map(|tally| tally.voters(id));
                return voting.fetch(id, voters, out);
            }
        }
    }

    fn has_won(&self, voting: &Voting, id: ItemId) -> bool {
        let has_quorum = |tally: &Tally| tally.count_with(&self.emissions, id) >= voting.sizes().q;
        voting.is_open(id.place) && self.rounds.values().any(has_quorum)
    }

    fn all_votes(&self, voting: &Voting) -> Votes {
        let mut turns = Vec::new();
        if self.round() == 0 {
            turns.extend(voting.open().map(|id| Turn { number: 0, id }));
        }
        let saved = self
            .turns
            .iter()
            .filter(|turn| voting.is_open(turn.id.place));
        turns.extend(saved.copied());

        Votes {
            turns,
            emitted: Some(voting.emitted()),
            is_repeat: false,
        }
    }

    fn round(&self) -> u32 {
        self.turns.last().map_or(0, |turn| turn.number)
    }

    /// Returns the items that have a vote at an undecided height.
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

/// A participant's votes and the latest item that it finalized.
#[derive(Serialize, Deserialize)]
pub(super) struct Votes {
    pub(super) turns: Vec<Turn>,
    pub(super) emitted: Option<ItemId>,
    /// Whether this message is a retransmission. Only retransmissions get a reply. A reply never
    /// sets this flag, so two members cannot reply to each other forever.
    pub(super) is_repeat: bool,
}
