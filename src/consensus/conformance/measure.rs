//! Measures an engine's cost per block when all members are correct.
//!
//! Links take 10 ms, and disks and processors take no time. Each block is submitted to all members
//! at once, after the network has become quiet. The caller measures CPU time itself.

use super::scenario::{Links, PLAIN, Scenario};
use super::world::World;
use super::{BrokenError, Subject};
use crate::EngineChoice;

const LOSS_PERCENT_MAX: u32 = 50;
const BLOCKS_MAX: u64 = 10_000;

/// The setup of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trial {
    /// The number of members, from 1 to 1,000.
    pub members: usize,
    /// The percentage of messages that are lost, up to 50.
    pub loss_percent: u32,
    /// The number of blocks, from 1 to 10,000. Each payload has 256 bytes.
    pub blocks: u64,
    /// The seed for all randomness.
    pub seed: u64,
}

/// The mean costs per block. An engine's work before the first block is not included.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Measured {
    /// The messages sent by all members, counted once per receiver and including lost ones.
    pub messages: f64,
    /// The total size of those messages.
    pub bytes: f64,
    /// The journal records saved by all members.
    pub saves: f64,
    /// The longest causal chain of messages before the last member finalizes the block. A query and
    /// its response count as two.
    pub rounds: f64,
    /// The simulated time until the last member has the block.
    pub latency_ms: f64,
}

/// Runs `trial` with real signatures, checking the same properties as the suite.
///
/// # Errors
///
/// Returns a [`BrokenError`] if the engine violates its contract or the trial is out of range.
pub fn measure(choice: &EngineChoice<'_>, trial: Trial) -> Result<Measured, BrokenError> {
    let subject = Subject::of(choice, trial.members, trial.seed);
    let loss_percent = trial.loss_percent;
    let scenario = Scenario {
        name: "measurement",
        places: 0,
        links: Links::Even { loss_percent },
        ..PLAIN
    };

    let measured = if loss_percent > LOSS_PERCENT_MAX {
        Err(format!("loss must be 0 to {LOSS_PERCENT_MAX} percent"))
    } else if !(1..=BLOCKS_MAX).contains(&trial.blocks) {
        Err(format!("use 1 to {BLOCKS_MAX} blocks"))
    } else {
        means(subject.run(scenario)?, trial.blocks)
    };
    measured.map_err(|what| subject.broken(scenario, what))
}

fn means(mut world: World<'_>, blocks: u64) -> Result<Measured, String> {
    let mut sums = [0; 5];
    for place in 1..=blocks {
        let began = world.now();
        world.submit_everywhere(place);
        world.run_to(place)?;

        let cost = &world.cost;
        let latency_us = (cost.reached - began).0;
        let block = [
            cost.messages,
            cost.bytes,
            cost.saves,
            cost.depth.into(),
            latency_us,
        ];
        sums = std::array::from_fn(|at| sums[at] + block[at]);
    }

    let [messages, bytes, saves, rounds, latency_us] = sums.map(|sum| sum as f64 / blocks as f64);
    Ok(Measured {
        messages,
        bytes,
        saves,
        rounds,
        latency_ms: latency_us / 1_000.0,
    })
}
