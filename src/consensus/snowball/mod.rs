//! The `snowball` engine: ask a few members again and again, and side with most of them.
//!
//! Source: `docs/internals/engines.md`, which derives the bound.
//! In: items, and the parameters k, alpha and beta. Out: emissions that are wrong with a bounded
//! chance. Holds: a participant vouches for what its host submitted, or for the one item that it
//! turned to at a contested place; a turn is saved before anybody hears of it.
//! Elsewhere: a membership so small that all are asked (`census`), a larger one (`sampling`), the
//! rule (`ball`), the chance (`bound`); payloads, conflicts and the timer (`voting`).

mod ball;
mod bound;
mod census;
mod experiment;
mod sampling;

use serde::{Deserialize, Serialize};

use self::ball::Parameters;
use self::census::Census;
pub use self::experiment::{Experiment, Outcome, experiment};
use self::sampling::Sampling;
use super::voting::{ItemId, Out, Voting};
use super::{
    Engine, EngineInput, EngineOutput, EnginePlugin, EngineProfile, EngineRoles, EngineSetup,
    Finality, ItemJudge, JournalRecord, MakeError,
};
use crate::blocks::codec;
use crate::machine::Time;

/// The registry's entry.
pub(super) static PLUGIN: EnginePlugin = EnginePlugin {
    name: "snowball",
    about: "members ask samples of each other until a block wins; final but for a chance",
    roles: EngineRoles {
        gates_group: true,
        orders_committee: false,
    },
    finality: |members| finality(Parameters::DEFAULT, members),
    make: |setup| Ok(Box::new(Snowball::new(&setup)?)),
};

/// See the module's head.
struct Snowball {
    voting: Voting,
    parameters: Parameters,
    seed: [u8; 32],
    /// What the journal held, until there is a mode to take it.
    recalled: Vec<Turn>,
    /// Chosen at the first input, when the parameters stand.
    mode: Option<Mode>,
}

impl Snowball {
    fn new(setup: &EngineSetup) -> Result<Self, MakeError> {
        let mut recalled = Vec::new();
        let voting = Voting::new(setup, |record| {
            let turn = codec::decode(record, Turn::BYTES);
            turn.map(|turn| recalled.push(turn)).is_ok()
        })?;
        recalled.sort();
        Ok(Self {
            voting,
            parameters: Parameters::DEFAULT,
            seed: setup.seed,
            recalled,
            mode: None,
        })
    }
}

impl Engine for Snowball {
    fn name(&self) -> &'static str {
        PLUGIN.name
    }

    fn finality(&self) -> Finality {
        finality(self.parameters, self.voting.sizes().n)
    }

    fn handle(&mut self, _: Time, input: EngineInput, out: &mut Out) {
        let mode = self.mode.get_or_insert_with(|| {
            let (members, mut turns) = (self.voting.sizes().n, std::mem::take(&mut self.recalled));
            if self.parameters.asks_all(members) {
                Mode::Census(Census::new(&self.voting, turns))
            } else {
                let sampling = Sampling::new(self.parameters, members, self.seed, turns.pop());
                Mode::Sampling(Box::new(sampling))
            }
        });
        match mode {
            Mode::Census(census) => census.handle(&mut self.voting, input, out),
            Mode::Sampling(sampling) => sampling.handle(&mut self.voting, input, out),
        }
    }

    fn ignored(&self) -> u64 {
        self.voting.ignored
    }

    fn judge_by(&mut self, judge: ItemJudge) {
        self.voting.judge = Some(judge);
    }

    fn agrees(&self) -> bool {
        true
    }

    fn configure(&mut self, parameters: &[(&str, &str)]) -> Result<(), String> {
        self.parameters = Parameters::parse(parameters)?;
        Ok(())
    }

    fn profile(&self) -> Option<EngineProfile> {
        Some(EngineProfile {
            needs: "at most a tenth of all members lying; timely answers where it samples",
            gives: "the same one of two blocks at all correct members, but for a chance",
            costs: "1 step, n(n-1) messages; from n = 1.5 k on, beta rounds of 2kn messages",
        })
    }

    fn held_bytes(&self) -> usize {
        let votes = match &self.mode {
            Some(Mode::Census(census)) => census.held_bytes(),
            Some(Mode::Sampling(sampling)) => sampling.held_bytes(),
            None => 0,
        };
        self.voting.held_bytes() + votes
    }
}

fn finality(parameters: Parameters, members: usize) -> Finality {
    let error_bits = bound::error_bits(parameters, members);
    Finality::Probabilistic { error_bits }
}

/// The place to settle next: the contested one, else the newest.
fn target(voting: &Voting) -> Option<u64> {
    match voting.contested() {
        Some(place) => voting.is_open(place).then_some(place),
        None => voting.open().next().map(|id| id.place),
    }
}

enum Mode {
    Census(Census),
    Sampling(Box<Sampling>),
}

/// What a participant vouches for after so many turns; turn 0 is what its host submitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Turn {
    number: u32,
    id: ItemId,
}

impl Turn {
    /// Fewer than any conflict has, which tells the two kinds of record apart.
    const BYTES: usize = 44;

    fn save(self, out: &mut Out) {
        out.push(EngineOutput::Save(JournalRecord {
            place: self.id.place,
            bytes: codec::encode(&self).into(),
        }));
    }
}

#[cfg(test)]
mod tests;
