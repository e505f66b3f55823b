//! One suite of scenarios that every engine passes, and a measure of what it costs.
//!
//! In: an engine, a number of members and a seed. Out: the first promise of [`super::Engine`] that
//! is broken. Holds: the same scenarios run over every engine, and a seed runs the same each time.
//! Elsewhere: what goes wrong (`scenario`), hosts and links (`world`), what must hold (`oracle`).

mod chain;
mod measure;
mod oracle;
mod scenario;
mod world;

pub use self::measure::{Measured, Trial, measure};
use self::scenario::{BASIC, FORKS, Scenario, TROUBLES};
use self::world::World;
use super::{EngineChoice, EnginePlugin};

/// Members of one world, at most.
const MEMBERS_MAX: usize = 1_000;

/// A promise that an engine broke. The engine is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{engine}, {scenario}, seed {seed}: {what}")]
pub struct BrokenError {
    /// The engine.
    pub engine: &'static str,
    /// The scenario.
    pub scenario: &'static str,
    /// The seed that shows it again.
    pub seed: u64,
    /// What happened.
    pub what: String,
}

/// Runs the suite over the engine of `plugin` among four members, all chance drawn from `seed`.
///
/// An engine that does not [agree](super::Engine::agrees) is spared lossy links and faulty members.
/// Errors: [`BrokenError`], the first promise that does not hold.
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

/// Runs the suite among 1 to 1,000 `members`; an engine that does not agree is spared only forks.
///
/// Errors: [`BrokenError`], the first promise that does not hold, or why there is no such engine.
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

/// What is tried.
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

    /// Gives whether the engine is one that agrees.
    fn passes(self, scenarios: &[Scenario]) -> Result<bool, BrokenError> {
        scenarios
            .iter()
            .try_fold(false, |_, scenario| Ok(self.run(*scenario)?.agrees))
    }

    fn run(self, scenario: Scenario) -> Result<World<'a>, BrokenError> {
        let world = World::new(self, scenario).and_then(|mut world| {
            world.run_to(scenario.places)?;
            Ok(world)
        });
        world.map_err(|what| self.broken(scenario, what))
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
