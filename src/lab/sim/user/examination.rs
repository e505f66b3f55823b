//! Finds the first operation at which a user's application goes wrong.
//!
//! Members notice only that a block's digest differs, often long after its cause. After a run, the
//! ordered operations are therefore executed again, one at a time, on new instances:
//!
//! 1. The first instance gives the expected results, answers and snapshots.
//! 2. Others must repeat them a second later. They have new `HashMap`s and see a later clock.
//! 3. The last one must repeat them although it is restored from each of its snapshots.
//!
//! Each pass assumes that the earlier ones found nothing, so the pass tells the cause.

use std::time::Duration;

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain};
use consortium_replica::Execute;

use super::instance::Instance;
use crate::oracles::ledger::Broken;
use crate::simulation::catch_panic;

/// The real time between two executions of an operation, after which even a clock that counts
/// seconds has moved.
const PAUSE: Duration = Duration::from_secs(1);
/// The number of characters of an operation or a result that a message shows.
const SHOWN_CHARS_MAX: usize = 400;

const NOT_DETERMINISTIC: &str =
    "Look for a clock, randomness, a global variable, or the order of a HashMap or HashSet";

/// One ordered operation, and the query that follows it.
pub(super) struct Step {
    pub(super) block: Execute,
    pub(super) query: Bytes,
}

/// How much work an examination does.
#[derive(Clone, Copy)]
struct Effort {
    /// The number of operations from one snapshot to the next.
    stride: usize,
    /// The number of instances in the second pass.
    repeats: usize,
}

/// Finds out whether anything is wrong. Snapshots take most of the time, so it skips many.
const QUICK: Effort = Effort {
    stride: 8,
    repeats: 1,
};
/// Finds the first operation. Two small maps often have the same order by accident, so it takes
/// many instances to see the earliest difference.
const EXACT: Effort = Effort {
    stride: 1,
    repeats: 12,
};

/// What can be seen of an instance after one step.
#[derive(PartialEq)]
struct Observation {
    result: Option<String>,
    answer: Option<String>,
    snapshot: Option<Digest>,
}

/// A violation, with the index of its step.
type Found = (usize, Broken);

/// Returns the first violation in `steps`. `make` creates an instance with an empty state.
pub(super) fn examine(
    make: &dyn Fn() -> Box<dyn Instance>,
    steps: &[Step],
    has_run_failed: bool,
) -> Option<Broken> {
    if has_run_failed {
        return passes(make, steps, EXACT).err().map(|(_, broken)| broken);
    }

    let (index, broken) = passes(make, steps, QUICK).err()?;
    let exact = passes(make, &steps[..=index], EXACT).err();
    Some(exact.map_or(broken, |(_, exact)| exact))
}

fn passes(
    make: &dyn Fn() -> Box<dyn Instance>,
    steps: &[Step],
    effort: Effort,
) -> Result<(), Found> {
    // Without any operation, the run may have failed because `make` panics.
    if steps.is_empty() {
        return Ok(());
    }
    let pass = |is_restored| Pass {
        instance: make(),
        stride: effort.stride,
        is_restored,
    };

    let mut first = pass(false);
    let mut expected = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        let observation = first.observe(index, step);
        expected.push(observation.map_err(|broken| (index, broken))?);
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the application's clock must move"
    )]
    std::thread::sleep(PAUSE);

    // Each instance only needs to search the steps before the earliest difference so far.
    let mut earliest: Option<Found> = None;
    for _ in 0..effort.repeats {
        let end = earliest.as_ref().map_or(steps.len(), |(index, _)| *index);
        if let Err(found) = pass(false).compare(&steps[..end], &expected) {
            earliest = Some(found);
        }
    }
    if let Some(found) = earliest {
        return Err(found);
    }

    pass(true).compare(steps, &expected)
}

/// One instance on its way through the steps.
struct Pass {
    instance: Box<dyn Instance>,
    stride: usize,
    /// Whether the instance is restored from every snapshot that it takes.
    is_restored: bool,
}

impl Pass {
    fn compare(mut self, steps: &[Step], expected: &[Observation]) -> Result<(), Found> {
        for (index, (step, expected)) in steps.iter().zip(expected).enumerate() {
            let mut broken = match self.observe(index, step) {
                Ok(observation) if observation == *expected => continue,
                Ok(observation) => difference(step, expected, &observation),
                Err(broken) => broken,
            };

            if self.is_restored {
                broken.oracle = "restore";
                broken.what += ". This happens only to an instance that was restored from a \
                                snapshot, so check that `snapshot` and `restore` cover every field";
            } else {
                broken.what += &format!(". {NOT_DETERMINISTIC}");
            }
            return Err((index, broken));
        }
        Ok(())
    }

    /// Executes the step number `index`, and checks the invariant.
    fn observe(&mut self, index: usize, step: &Step) -> Result<Observation, Broken> {
        let instance = &mut *self.instance;
        let failure = |oracle, what: &str, why: String| Broken {
            oracle,
            what: format!("{what} {}: {why}", step.name()),
        };

        let result = catch_panic(|| instance.apply(&step.block))
            .map_err(|why| failure("panic", "the application panicked in", why))?
            .transpose()
            .map_err(|why| failure("result", "no client can receive the result of", why))?;
        catch_panic(|| instance.check_invariant())
            .flatten()
            .map_err(|why| failure("invariant", "the invariant fails after", why))?;
        let rules = step.block.signers.rules();
        let answer = catch_panic(|| instance.query(&step.query, rules)).map_err(|why| {
            let what = format!("the query {} panicked after", text_of(&step.query));
            failure("panic", &what, why)
        })?;
        let answer = answer.transpose().map_err(|why| {
            let query = text_of(&step.query);
            let what = format!("no client can receive the answer to {query} after");
            failure("result", &what, why)
        })?;

        let mut snapshot = None;
        if (index + 1).is_multiple_of(self.stride) {
            let bytes = catch_panic(|| instance.snapshot())
                .map_err(|why| failure("panic", "`snapshot` panicked after", why))?;
            if self.is_restored {
                catch_panic(|| instance.restore(&bytes))
                    .flatten()
                    .map_err(|why| failure("restore", "`restore` failed after", why))?;
            }
            snapshot = Some(Digest::of(Domain::Audit, &bytes));
        }

        Ok(Observation {
            result,
            answer,
            snapshot,
        })
    }
}

/// Describes the first part in which two observations of `step` differ.
fn difference(step: &Step, one: &Observation, other: &Observation) -> Broken {
    let name = step.name();
    let both = |one: &Option<String>, other: &Option<String>| {
        let shown = |text: &Option<String>| shortened(text.as_deref().unwrap_or("nothing"));
        format!(
            "{} on one instance, but {} on another",
            shown(one),
            shown(other)
        )
    };

    if one.result != other.result {
        return Broken {
            oracle: "execution",
            what: format!("{name} returned {}", both(&one.result, &other.result)),
        };
    }
    if one.answer != other.answer {
        let query = text_of(&step.query);
        let answers = both(&one.answer, &other.answer);
        return Broken {
            oracle: "query",
            what: format!("after {name}, the query {query} returned {answers}"),
        };
    }
    Broken {
        oracle: "snapshot",
        what: format!("after {name}, two instances with the same results have different snapshots"),
    }
}

impl Step {
    fn name(&self) -> String {
        name_operation(&self.block.operations[0], self.block.height)
    }
}

pub(super) fn name_operation(operation: &[u8], height: Height) -> String {
    format!("the operation {} at height {height}", text_of(operation))
}

fn text_of(json: &[u8]) -> String {
    shortened(&String::from_utf8_lossy(json))
}

pub(super) fn shortened(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
