//! Tests your own application in the deterministic simulator.
//!
//! A [`Test`] needs a generator of operations and an invariant. It runs the application on
//! simulated members through crashes, partitions, lying members, view changes and bootstraps from
//! checkpoints. `docs/use/simulate.md` has an example.

mod coverage;
mod examination;
mod instance;
mod recorder;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{Application, Plugin, Replicated, StateMachine};
use serde::Serialize;

pub use self::coverage::Coverage;
use self::instance::{HandlerInstance, Instance, MachineInstance};
use self::recorder::Recorder;
use crate::{Fault, Options, Subject, Violation, run_many};
pub use crate::{Rng, register_test as register};

/// The seeds of a test, unless it sets others.
const SEEDS: Range<u64> = 0..8;
/// The number of further seeds that a test tries while some kind of event has not occurred.
const EXTRA_SEEDS_MAX: u64 = 32;
/// The least number of runs at a time. Each waits for a second at its end, without using a core.
const THREADS_MIN: usize = 8;
/// The number of events in a run's phase with faults, which gives a few hundred operations.
const STEPS: u64 = 10_000;
/// The numbers of blocks between view changes and between checkpoints. A short run has several.
const ROTATION_BLOCKS: u32 = 24;
const CHECKPOINT_BLOCKS: u32 = 10;
/// The Byzantine strategies that sign false statements. Each seed gives one of them to a member.
const LIARS: [&str; 4] = ["equivocator", "double-voter", "wrong-digest", "stop-liar"];

/// Returns a random operation or query, encoded as JSON.
type Generator = Arc<dyn Fn(&mut Rng) -> Bytes + Send + Sync>;

/// Everything that a run needs to know about the user's application.
#[derive(Clone)]
struct Definition {
    operation: Generator,
    query: Generator,
    instance: Arc<dyn Fn() -> Box<dyn Instance> + Send + Sync>,
}

/// A simulation of one application. `Q` is the type of its queries.
#[must_use = "a test does nothing until `check` or `run` is called"]
pub struct Test<Q = ()> {
    name: &'static str,
    make: fn() -> Box<dyn Application>,
    definition: Definition,
    seeds: Range<u64>,
    query: PhantomData<Q>,
}

impl Test {
    /// Creates a test of the state machine `M`.
    ///
    /// `operation` returns a random operation. Use only a few names and ids in it, so that the
    /// operations affect each other. `invariant` is called after every operation, and returns what
    /// is wrong with the state.
    pub fn new<M: StateMachine>(
        operation: impl Fn(&mut Rng) -> M::Operation + Send + Sync + 'static,
        invariant: fn(&M) -> Result<(), String>,
    ) -> Test<M::Query> {
        let instance = move || MachineInstance::boxed(invariant);
        Test::of(&Replicated::<M>::PLUGIN, encoded(operation), instance)
    }

    /// Like [`Test::new`], but for the `Handler` that `plugin` creates. The invariant gets all keys
    /// with their values.
    pub fn of_handler<O: Serialize>(
        plugin: &Plugin,
        operation: impl Fn(&mut Rng) -> O + Send + Sync + 'static,
        invariant: fn(&BTreeMap<Bytes, Bytes>) -> Result<(), String>,
    ) -> Self {
        let make = plugin.make;
        let instance = move || HandlerInstance::boxed(make, invariant);
        Self::of(plugin, encoded(operation), instance)
    }
}

impl<Q: Serialize> Test<Q> {
    fn of(
        plugin: &Plugin,
        operation: Generator,
        instance: impl Fn() -> Box<dyn Instance> + Send + Sync + 'static,
    ) -> Self {
        Self {
            name: plugin.name,
            make: plugin.make,
            definition: Definition {
                operation,
                query: encoded(|_| ()),
                instance: Arc::new(instance),
            },
            seeds: SEEDS,
            query: PhantomData,
        }
    }

    /// Also compares a state machine's answers to random queries. Without this, the only query is
    /// the JSON `null`, if that is one.
    pub fn queries(mut self, query: impl Fn(&mut Rng) -> Q + Send + Sync + 'static) -> Self {
        self.definition.query = encoded(query);
        self
    }

    /// Runs these seeds instead of `0..8`. More seeds find rarer faults, and take longer.
    pub fn seeds(mut self, seeds: Range<u64>) -> Self {
        self.seeds = seeds;
        self
    }

    /// Runs the test, and prints what it has exercised.
    ///
    /// # Panics
    ///
    /// Panics with the [`Failure`] if the test fails.
    #[track_caller]
    pub fn check(self) {
        match self.run() {
            Ok(coverage) => println!("{coverage}"),
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Runs the test, and returns what it has exercised. If some kind of event has not occurred
    /// after the last seed, it continues with the following seeds.
    ///
    /// # Errors
    ///
    /// Returns the violation with the lowest seed, or says what the runs have not exercised.
    pub fn run(self) -> Result<Coverage, Failure> {
        let Range { start, end } = self.seeds;
        let mut options = Options {
            seed: start,
            steps: STEPS,
            application: Some(self.into()),
            ..Options::default()
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = cores.max(THREADS_MIN);

        let mut coverage = Coverage::default();
        while options.seed < end || !coverage.missing().is_empty() {
            if options.seed >= end.saturating_add(EXTRA_SEEDS_MAX) {
                return Err(Failure::NotExercised(coverage));
            }

            let count = match end.saturating_sub(options.seed) {
                0 => THREADS_MIN as u64,
                left => left.min(threads as u64),
            };
            let summary = run_many(&options, count, threads, &|_| {});
            if let Some(violation) = summary.violations.into_iter().next() {
                return Err(Failure::Violation(violation));
            }
            coverage.add(&summary.faults);
            options.seed = options.seed.saturating_add(count);
        }
        Ok(coverage)
    }
}

impl<Q> From<Test<Q>> for Subject {
    fn from(test: Test<Q>) -> Self {
        let definition = test.definition;
        let mut subject = Self::new(test.name, test.make, move |founding| {
            Box::new(Recorder::new(definition.clone(), founding.seed))
        });
        subject.is_users = true;
        subject
    }
}

fn encoded<T: Serialize>(generate: impl Fn(&mut Rng) -> T + Send + Sync + 'static) -> Generator {
    Arc::new(move |rng| {
        let json = serde_json::to_vec(&generate(rng));
        json.expect("operations and queries must be representable as JSON")
            .into()
    })
}

/// Offers a [`Test`] to the command `simulate` of this program, as in
/// `register!(Test::new(operation, invariant))`.
#[macro_export]
macro_rules! register_test {
    ($test:expr) => {
        $crate::inventory::submit!($crate::Registration(|| $test.into()));
    };
}

/// The reason why a [`Test`] has failed.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// A check has failed. For a fault of the application, its `oracle` is `execution`, `query`,
    /// `snapshot`, `restore`, `invariant`, `result` or `panic`.
    Violation(Violation),
    /// No check has failed, but the runs prove little, because some kind of event never occurred.
    NotExercised(Coverage),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violation(violation) => {
                let seed = violation.seed;
                writeln!(f, "seed {seed}: {}: {}", violation.oracle, violation.what)?;
                write!(f, "replay: add `.seeds({seed}..{})` to the test", seed + 1)
            }
            Self::NotExercised(coverage) => {
                writeln!(f, "the runs had no {}", coverage.missing().join(", no "))?;
                writeln!(f, "{coverage}")?;
                f.write_str("help: check that the application accepts some generated operations")
            }
        }
    }
}

/// Shows the message, because that is what a test prints when it returns the error.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}

impl Options {
    /// Returns whether the run tests a user's application rather than the ledger.
    pub fn has_users_application(&self) -> bool {
        self.application.as_ref().is_some_and(Subject::is_users)
    }

    /// Returns these options with the events that every run of a user's application must have.
    pub(crate) fn completed(&self) -> Self {
        let mut options = self.clone();
        if !options.has_users_application() {
            return options;
        }

        if options.rotation_blocks == 0 {
            options.rotation_blocks = ROTATION_BLOCKS;
        }
        if options.checkpoint_blocks == 0 {
            options.checkpoint_blocks = CHECKPOINT_BLOCKS;
        }
        options.joiners.get_or_insert(1);
        if options.villain.is_none() && options.faults.has(Fault::Villains) {
            let name = LIARS[(options.seed % LIARS.len() as u64) as usize];
            options.villain = Some(name.parse().expect("the strategy must exist"));
        }
        options
    }
}
