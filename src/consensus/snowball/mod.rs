//! The `snowball` engine: probabilistic consensus by repeatedly polling random samples of members.
//!
//! A participant votes for the blocks that its own replica submitted. If two blocks compete for a
//! height, the participant may switch to the other block. It journals that switch before telling
//! anyone.
//!
//! With few members, each participant asks all others (the `census` module). With many members, it
//! asks random samples (the `sampling` module). `src/consensus/README.md` derives the bound on
//! the probability of a wrong decision.

mod ball;
mod bound;
mod census;
#[cfg(any(test, feature = "lab"))]
mod experiment;
mod sampling;

use consortium_blocks::codec;
use consortium_machine::Time;
use serde::{Deserialize, Serialize};

use self::ball::Parameters;
use self::census::Census;
#[cfg(any(test, feature = "lab"))]
pub use self::experiment::{Experiment, Outcome, experiment};
use self::sampling::Sampling;
use super::voting::{ItemId, Out, Voting};
use super::{
    Engine, EngineInput, EngineOutput, EnginePlugin, EngineProfile, EngineRoles, EngineSetup,
    Finality, ItemJudge, JournalRecord, MakeError,
};

/// This engine's entry in the registry.
pub(super) static PLUGIN: EnginePlugin = EnginePlugin {
    name: "snowball",
    about: "members poll random samples until one block wins; finality is probabilistic",
    roles: EngineRoles {
        gates_group: true,
        orders_committee: false,
    },
    finality: |members| finality(Parameters::DEFAULT, members),
    make: |setup| Ok(Box::new(Snowball::new(&setup)?)),
};

/// The state of the `snowball` engine.
struct Snowball {
    voting: Voting,
    parameters: Parameters,
    seed: [u8; 32],
    /// The votes loaded from the journal, held here until the engine has chosen between sampling
    /// and asking everyone.
    recalled: Vec<Turn>,
    /// Whether the engine polls samples or asks everyone. This is chosen at the first input, once
    /// the parameters are final.
    mode: Option<Mode>,
}

impl Snowball {
    fn new(setup: &EngineSetup) -> Result<Self, MakeError> {
        let mut recalled = Vec::new();
        let voting = Voting::new(setup, |record| {
            let Ok(turn) = codec::decode(record, Turn::BYTES) else {
                return false;
            };
            recalled.push(turn);
            true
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
            let members = self.voting.sizes().n;
            let mut turns = std::mem::take(&mut self.recalled);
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
            needs: "at most a tenth of all members Byzantine; timely responses when sampling",
            gives: "at a fork, all correct members choose the same block with high probability",
            costs: "1 step and n(n-1) messages; if n >= 1.5 k, beta rounds of 2kn messages",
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

/// Returns the height to decide next. This is the height with two competing blocks if there is one,
/// and otherwise the newest height.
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

/// A participant's vote for an item. `number` counts the voting rounds or changes of preference
/// that came before this vote. The vote with number 0 is for the item that the participant's own
/// replica submitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Turn {
    number: u32,
    id: ItemId,
}

impl Turn {
    /// The encoded size of a vote. The journal also holds records of conflicts, which are always
    /// larger, so a record's size shows which kind it is.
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
