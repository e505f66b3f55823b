//! Tests the oracles by injecting known bugs, each of which must be detected within a number of
//! seeds.
//!
//! The bugs are declared in `mutants`. A seed counts as detecting a bug only if the same seed
//! passes without the bug.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use consortium_blocks::GENESIS_VERSION;
use consortium_machine::mutants::Mutant;
use serde::Serialize;

use super::{Options, in_parallel, run};

/// Bugs that are found quickly only if a member uses a particular Byzantine strategy.
const VILLAINS: &[(Mutant, &str)] = &[
    (Mutant::EagerJoin, "flooder"),
    (Mutant::UnprovedLock, "schemer"),
    (Mutant::ShortSync, "schemer"),
    (Mutant::StopDataReused, "schemer"),
    (Mutant::WitnessAlwaysWins, "perjurer"),
    (Mutant::LockAlwaysWins, "perjurer"),
    (Mutant::WitnessWinsTie, "perjurer"),
    (Mutant::WitnessDatedLate, "perjurer"),
    (Mutant::QuorumDecides, "perjurer"),
    (Mutant::AnyCall, "late-keyed"),
    (Mutant::FewFreshKeys, "mute"),
    (Mutant::AnyList, "usurper"),
    (Mutant::AnyAssemble, "usurper"),
    (Mutant::AnyAnchor, "exhumer"),
];

/// Bugs in unanimous decisions and early proposals, which only the newest format has.
pub(crate) const OF_UNANIMITY: &[Mutant] = &[
    Mutant::WitnessIgnored,
    Mutant::WitnessAlwaysWins,
    Mutant::LockAlwaysWins,
    Mutant::WitnessWinsTie,
    Mutant::WitnessDatedLate,
    Mutant::QuorumDecides,
    Mutant::NoResignation,
];

/// Bugs in view changes. They can be detected only in simulation runs that include a view change.
const OF_VIEWS: &[Mutant] = &[
    Mutant::AnyCall,
    Mutant::FewFreshKeys,
    Mutant::AnyList,
    Mutant::AnyAssemble,
    Mutant::EndIgnored,
];
/// The default number of blocks per view in simulation runs that search for bugs in view changes.
const ROTATION_BLOCKS: u32 = 8;
/// The default number of membership changes in runs that search for bugs in view changes.
const ACTS: u32 = 10;

/// Bugs in bootstrapping. To detect them, a run needs new members that start after the other
/// members have pruned their logs.
const OF_NEWCOMERS: &[Mutant] = &[
    Mutant::AnySegment,
    Mutant::AnyAnchor,
    Mutant::EarlySnapshotDeletion,
];
/// Bugs in the hints that advise a lagging member to fetch a checkpoint. Members give hints only if
/// they retain old blocks. Runs that search for these bugs must therefore not set `joiners`, which
/// disables that retention.
const OF_SHORTER_WAYS: &[Mutant] = &[Mutant::LoneHint, Mutant::PassedHint];
/// The checkpoint interval in simulation runs that search for bugs in bootstrapping or in
/// checkpoint hints.
const CHECKPOINT_BLOCKS: u32 = 8;
/// The number of new members in runs that search for bugs in bootstrapping.
const JOINERS: u32 = 8;

/// Bugs in the switch to new rules. They can be detected only in runs with an upgrade.
pub(crate) const OF_UPGRADES: &[Mutant] = &[
    Mutant::FewConsents,
    Mutant::ForgedConsent,
    Mutant::EarlyRules,
    Mutant::PausedVoter,
];

/// The result of the search for one bug.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Prey {
    /// The name of the bug.
    pub plant: &'static str,
    /// The Byzantine strategy that was used to expose this bug, or `None` if each run chose its
    /// strategies at random.
    pub villain: Option<&'static str>,
    /// Whether any seed detected the bug.
    pub found: bool,
    /// The number of runs that were tried, including the one that detected the bug.
    pub seeds_tried: u64,
    /// The seed that detected the bug.
    pub seed: Option<u64>,
    /// The first oracle that the bug violated.
    pub oracle: Option<String>,
    /// The real time that the search took.
    pub seconds: f64,
}

/// The results of a search for several bugs.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Hunt {
    /// One result for each bug, in the order in which the bugs were given.
    pub plants: Vec<Prey>,
}

/// The runs that are known to pass without a bug, by their replay commands. One seed often detects
/// several bugs, and its run without a bug is the longer one, because no violation ends it early.
#[derive(Default)]
struct CleanRuns(Mutex<BTreeSet<String>>);

impl CleanRuns {
    fn is_clean(&self, options: &Options) -> bool {
        let known = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let replay = options.replay();
        if known().contains(&replay) {
            return true;
        }

        let is_clean = run(options).violations.is_empty();
        if is_clean {
            known().insert(replay);
        }
        is_clean
    }
}

/// Searches for each bug in `plants` in at most `count` runs, starting at `options.seed`. Uses
/// `threads` threads, and calls `progress` with each result.
pub fn hunt(
    options: &Options,
    plants: &[Mutant],
    count: u64,
    threads: usize,
    progress: &(dyn Fn(&Prey) + Sync),
) -> Hunt {
    let clean_runs = CleanRuns::default();
    let search = |number| {
        let prey = hunt_one(options, plants[number as usize], count, &clean_runs);
        progress(&prey);
        prey
    };
    let mut found = Vec::new();
    in_parallel(plants.len() as u64, threads, search, |prey| {
        found.push(prey)
    });

    let place = |prey: &Prey| plants.iter().position(|plant| plant.name() == prey.plant);
    found.sort_by_key(place);
    Hunt { plants: found }
}

fn hunt_one(options: &Options, plant: Mutant, count: u64, clean_runs: &CleanRuns) -> Prey {
    let start = Instant::now();
    let cast = VILLAINS.iter().find(|(needs, _)| *needs == plant);
    let villain = cast.map(|(_, villain)| *villain);
    let forced = villain.map(|name| {
        name.parse()
            .expect("`VILLAINS` must name only existing strategies")
    });

    let mut prey = Prey {
        plant: plant.name(),
        villain,
        found: false,
        seeds_tried: 0,
        seed: None,
        oracle: None,
        seconds: 0.0,
    };
    while !prey.found && prey.seeds_tried < count {
        let mut sound = Options {
            seed: options.seed.wrapping_add(prey.seeds_tried),
            plant: None,
            upgrade: options.upgrade || OF_UPGRADES.contains(&plant),
            villain: forced.or(options.villain),
            ..options.clone()
        };

        if OF_UNANIMITY.contains(&plant) {
            sound.format = sound.format.or(Some(GENESIS_VERSION));
        }
        if OF_VIEWS.contains(&plant) && sound.rotation_blocks == 0 {
            sound.rotation_blocks = ROTATION_BLOCKS;
            sound.membership = sound.membership.or(Some(ACTS));
        }
        let is_of_newcomers = OF_NEWCOMERS.contains(&plant);
        let is_of_checkpoints = is_of_newcomers || OF_SHORTER_WAYS.contains(&plant);
        if is_of_checkpoints && sound.checkpoint_blocks == 0 {
            sound.checkpoint_blocks = CHECKPOINT_BLOCKS;
            let joiners = is_of_newcomers.then_some(JOINERS);
            sound.joiners = sound.joiners.or(joiners);
            sound.membership = sound.membership.or(Some(ACTS));
        }

        let planted = Options {
            plant: Some(plant),
            ..sound.clone()
        };
        prey.seeds_tried += 1;
        let broken = run(&planted).violations.into_iter().next();
        if let Some(first) = broken
            && clean_runs.is_clean(&sound)
        {
            prey.found = true;
            prey.seed = Some(first.seed);
            prey.oracle = Some(first.oracle);
        }
    }

    prey.seconds = start.elapsed().as_secs_f64();
    prey
}
