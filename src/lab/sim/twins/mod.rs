//! Tests the ordering protocol exhaustively with Twins (Bano et al., OPODIS 2021).
//!
//! One of four committee members is run twice, by two correct machines with the same key. Together
//! these twins equivocate, vote twice and forget their locks, without any code for Byzantine
//! behaviour. A scenario chooses the duplicated member and one network partition for each round.
//! All scenarios are run, except those that only swap the twins.
//!
//! A round is one timeout. The ACCEPTs of the previous round are delivered, the progress timers
//! expire, and the resulting messages are delivered within each side of the partition. New ACCEPTs
//! are held back for the next round's partition. A round therefore ends with locks but without
//! decisions, which is the hard case for a leader change. Each scenario also runs in a view with
//! unanimous decisions, once in this way, and once with the WRITEs held back instead. Its rounds
//! then end with votes that could decide, but without locks.

mod stage;

use std::fmt;
use std::time::Instant;

use consortium_committee::Kind;
use consortium_machine::mutants::{self, Mutant};
use serde::Serialize;

use self::stage::Stage;

/// The number of machines: four committee members, and a duplicate (twin) of one of them.
const NODES: usize = 5;
/// The maximum number of sides into which a partition splits the network.
const GROUPS_MAX: u8 = 3;
/// The number of scenarios that a thread takes at a time.
const CHUNK: u64 = 1_024;
/// The number of violations that are recorded.
const VIOLATIONS_MAX: usize = 16;
/// The maximum number of rounds. Each round multiplies the number of scenarios by 41.
pub const TWINS_ROUNDS_MAX: u32 = 4;

/// The result of running all scenarios.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct TwinsReport {
    /// The number of scenarios that were run.
    pub scenarios: u64,
    /// The number of rounds before the network heals.
    pub rounds: u32,
    /// The violations, each with a description of its scenario.
    pub violations: Vec<String>,
    /// The real time that the run took.
    pub wall_seconds: f64,
}

/// A network partition, which assigns a side number to each machine. Machine 4 is the duplicate
/// (twin). Sides are numbered in order of first appearance, so that each partition has only one
/// representation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Partition([u8; NODES]);

impl Partition {
    const WHOLE: Self = Self([0; NODES]);

    /// Returns all partitions into at most [`GROUPS_MAX`] sides, sorted.
    fn all() -> Vec<Self> {
        let mut grown: Vec<Vec<u8>> = vec![Vec::new()];
        for _ in 0..NODES {
            let longer = grown.iter().flat_map(|start| {
                let used = start.iter().max().map_or(0, |most| most + 1);
                let next = 0..(used + 1).min(GROUPS_MAX);
                next.map(|group| start.iter().copied().chain([group]).collect())
            });
            grown = longer.collect();
        }

        let whole = |groups: Vec<u8>| {
            groups
                .try_into()
                .expect("a network partition must include every machine")
        };
        grown.into_iter().map(whole).map(Self).collect()
    }

    fn is_together(&self, one: usize, other: usize) -> bool {
        self.0[one] == self.0[other]
    }

    /// Returns this partition with the twins swapped.
    fn swapped(self, doubled: usize) -> Self {
        let mut groups = self.0;
        groups.swap(doubled, NODES - 1);

        let mut names: Vec<u8> = Vec::new();
        for group in &mut groups {
            let name = names.iter().position(|held| held == group);
            let name = name.unwrap_or_else(|| {
                names.push(*group);
                names.len() - 1
            });
            *group = u8::try_from(name).expect("a network partition must have at most 256 sides");
        }

        Self(groups)
    }
}

/// How the committee decides, and where a round ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rules {
    /// Whether the WRITEs of all members decide.
    is_unanimous: bool,
    /// The votes that are held back for the next round.
    held: Kind,
}

impl Rules {
    const ALL: [Self; 3] = [
        Self {
            is_unanimous: false,
            held: Kind::Accept,
        },
        Self {
            is_unanimous: true,
            held: Kind::Accept,
        },
        Self {
            is_unanimous: true,
            held: Kind::Write,
        },
    ];
}

/// The choice of the member to duplicate, and of one network partition for each round.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Scenario {
    rules: Rules,
    /// Selects the member to duplicate: it is the leader of term number `doubled`.
    doubled: usize,
    rounds: Vec<Partition>,
}

impl Scenario {
    /// Returns whether to run this scenario. Swapping the two twins gives an equivalent scenario.
    /// Of each such pair of scenarios, only the one that sorts first is run.
    fn is_canonical(&self) -> bool {
        let swapped = self.rounds.iter().map(|round| round.swapped(self.doubled));
        self.rounds.iter().copied().le(swapped)
    }

    /// Runs the scenario, and returns the first violation as an error.
    fn run(&self) -> Result<(), String> {
        let mut stage = Stage::new(self.doubled, self.rules);
        let mut rounds = self.rounds.iter().enumerate();
        let outcome = rounds.try_for_each(|(round, groups)| stage.round(round, groups));
        let outcome = outcome.and_then(|()| stage.heal());
        outcome.map_err(|what| format!("{self}: {what}"))
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seat {} doubled", self.doubled)?;
        if self.rules.is_unanimous {
            write!(f, ", unanimous, {:?} held back", self.rules.held)?;
        }
        for Partition(groups) in &self.rounds {
            f.write_str(", ")?;
            groups.iter().try_for_each(|group| write!(f, "{group}"))?;
        }
        Ok(())
    }
}

/// A numbering of all scenarios with a given number of rounds.
struct Space {
    partitions: Vec<Partition>,
    rounds: u32,
}

impl Space {
    fn new(rounds: u32) -> Self {
        let partitions = Partition::all();
        Self { partitions, rounds }
    }

    /// Returns the number of scenarios, including those that only swap the twins.
    fn len(&self) -> u64 {
        let setups = (Rules::ALL.len() * stage::SEATS) as u64;
        setups * (self.partitions.len() as u64).pow(self.rounds)
    }

    fn scenario(&self, number: u64) -> Scenario {
        let digit = |rest: &mut u64, base: u64| {
            let digit = *rest % base;
            *rest /= base;
            usize::try_from(digit)
                .expect("an index decoded from the scenario number must fit in usize")
        };

        let mut rest = number;
        let rules = Rules::ALL[digit(&mut rest, Rules::ALL.len() as u64)];
        let doubled = digit(&mut rest, stage::SEATS as u64);
        let count = self.partitions.len() as u64;
        let rounds = (0..self.rounds).map(|_| self.partitions[digit(&mut rest, count)]);
        let rounds = rounds.collect();
        Scenario {
            rules,
            doubled,
            rounds,
        }
    }
}

/// Runs every scenario with `rounds` rounds (at most [`TWINS_ROUNDS_MAX`]) on `threads` threads.
/// `planted` injects a bug into the machines.
pub fn run_twins(rounds: u32, threads: usize, planted: Option<Mutant>) -> TwinsReport {
    let start = Instant::now();
    let space = Space::new(rounds.min(TWINS_ROUNDS_MAX));
    let run = |chunk| {
        mutants::plant(planted);
        run_chunk(&space, chunk * CHUNK)
    };

    let mut scenarios = 0;
    let mut violations = Vec::new();
    let chunks = space.len().div_ceil(CHUNK);
    crate::in_parallel(chunks, threads, run, |(count, broken)| {
        scenarios += count;
        violations.extend(broken);
        violations.truncate(VIOLATIONS_MAX);
    });

    TwinsReport {
        scenarios,
        rounds: space.rounds,
        violations,
        wall_seconds: start.elapsed().as_secs_f64(),
    }
}

fn run_chunk(space: &Space, first: u64) -> (u64, Vec<String>) {
    let numbers = first..(first + CHUNK).min(space.len());
    let scenarios = numbers.map(|number| space.scenario(number));

    let mut count = 0;
    let mut broken = Vec::new();
    for scenario in scenarios.filter(Scenario::is_canonical) {
        count += 1;
        broken.extend(scenario.run().err());
    }
    (count, broken)
}

#[cfg(test)]
mod tests;
