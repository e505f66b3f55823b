//! A conformance test suite for implementations of [`super::Engine`], and a cost measurement.
//!
//! The suite runs an engine in a deterministic simulation with message loss, crashes, faulty
//! members and forks. It reports the first violation of the engine contract, with the seed that
//! reproduces it.

mod chain;
mod measure;
mod oracle;
mod scenario;
mod world;

pub use self::measure::{Measured, Trial, measure};
use self::scenario::{BASIC, FORKS, Scenario, TROUBLES};
use self::world::World;
use super::{EngineChoice, EnginePlugin};

/// The maximum number of members in a simulation.
const MEMBERS_MAX: usize = 1_000;

/// A violation of the engine contract.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{engine}, {scenario}, seed {seed}: {what}")]
pub struct BrokenError {
    /// The engine's name.
    pub engine: &'static str,
    /// The scenario in which it happened.
    pub scenario: &'static str,
    /// The seed that reproduces it.
    pub seed: u64,
    /// A description of the violation.
    pub what: String,
}

/// Runs the suite for `plugin` with four members and the given random `seed`.
///
/// An engine that does not [agree](super::Engine::agrees) is not tested with lossy links, faulty
/// members or forks.
///
/// # Errors
///
/// Returns the first violation as a [`BrokenError`].
pub fn check(plugin: &EnginePlugin, seed: u64) -> Result<(), BrokenError> {
    let subject = Subject {
        plugin,
        parameters: &[],
        members: 4,
        seed,
    };

    if subject.passes(&BASIC)? {
        subject.passes(&TROUBLES)?;
        subject.passes(&FORKS)?;
    }

    Ok(())
}

/// Runs the suite with 1 to 1,000 `members`. The fork scenarios are skipped for an engine that runs
/// no agreement protocol. All other scenarios run for every engine.
///
/// # Errors
///
/// Returns a [`BrokenError`] for the first violation, or if the engine cannot be created.
pub fn check_among(
    choice: &EngineChoice<'_>,
    members: usize,
    seed: u64,
) -> Result<(), BrokenError> {
    let subject = Subject::of(choice, members, seed);
    subject.passes(&BASIC)?;
    if subject.passes(&TROUBLES)? {
        subject.passes(&FORKS)?;
    }
    Ok(())
}

/// The engine under test and its configuration.
#[derive(Clone, Copy)]
struct Subject<'a> {
    plugin: &'a EnginePlugin,
    parameters: &'a [(&'a str, &'a str)],
    members: usize,
    seed: u64,
}

impl<'a> Subject<'a> {
    fn of(choice: &'a EngineChoice<'a>, members: usize, seed: u64) -> Self {
        Self {
            plugin: choice.plugin,
            parameters: &choice.parameters,
            members,
            seed,
        }
    }

    /// Runs `scenarios`. If all of them pass, returns whether the engine runs an agreement
    /// protocol.
    fn passes(self, scenarios: &[Scenario]) -> Result<bool, BrokenError> {
        let mut agrees = false;
        for scenario in scenarios {
            agrees = self.run(*scenario)?.agrees;
        }
        Ok(agrees)
    }

    fn run(self, scenario: Scenario) -> Result<World<'a>, BrokenError> {
        let broken = |what| self.broken(scenario, what);
        let mut world = World::new(self, scenario).map_err(broken)?;
        world.run_to(scenario.places).map_err(broken)?;
        Ok(world)
    }

    fn broken(self, scenario: Scenario, what: String) -> BrokenError {
        BrokenError {
            engine: self.plugin.name,
            scenario: scenario.name,
            seed: self.seed,
            what,
        }
    }
}

#[cfg(test)]
mod tests;
