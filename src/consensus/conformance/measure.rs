//! What an engine costs for a block, among correct members.
//!
//! In: an engine and a [`Trial`]. Out: [`Measured`]. Holds: a link takes 10 ms, disks and
//! processors nothing; a block is given to all at once, when all is quiet after the one before.
//! Elsewhere: processor time, which the caller takes.

use super::scenario::{Links, PLAIN, Scenario};
use super::world::World;
use super::{BrokenError, Subject};
use crate::consensus::EngineChoice;

const LOSS_PERCENT_MAX: u32 = 50;
const BLOCKS_MAX: u64 = 10_000;

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trial {
    /// From 1 to 1,000.
    pub members: usize,
    /// The share of messages that is lost, up to 50.
    pub loss_percent: u32,
    /// From 1 to 10,000, of 256 bytes each.
    pub blocks: u64,
    /// Where all chance comes from.
    pub seed: u64,
}

/// Means for one block. What an engine does before the first is not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Measured {
    /// Messages of all members, one for each receiver, lost ones too.
    pub messages: f64,
    /// Their bytes.
    pub bytes: f64,
    /// Journal records of all members.
    pub saves: f64,
    /// Messages in a row before the last emission; a query and its answer are two.
    pub rounds: f64,
    /// Virtual time until the last member has the block.
    pub latency_ms: f64,
}

/// Runs `trial` with real signatures, under the rules of the suite.
///
/// Errors: [`BrokenError`], also for a trial that is out of range.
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
        Err(format!("the loss is 0 to {LOSS_PERCENT_MAX} percent"))
    } else if !(1..=BLOCKS_MAX).contains(&trial.blocks) {
        Err(format!("there are 1 to {BLOCKS_MAX} blocks"))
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
