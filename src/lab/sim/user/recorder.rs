//! The workload of a user's application. It records the ordered operations for the examination
//! after the run, and ends the run as soon as two members disagree.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_committee::Height;
use consortium_replica::{Execute, Execution};

use super::Definition;
use super::coverage::{REJECTED, SUCCEEDED};
use super::examination::{Step, examine, name_operation, shortened};
use super::instance::describe;
use crate::{ExecutedBlock, Findings, Rng, Workload};

/// The random stream of the queries, which no other part of the simulator uses.
const QUERIES_STREAM: u64 = 54;

pub(super) struct Recorder {
    definition: Definition,
    queries: Rng,
    steps: Vec<Step>,
    /// The first correct member that executed each block, with its results.
    executions: BTreeMap<Height, (usize, Execution)>,
}

impl Recorder {
    pub(super) fn new(definition: Definition, seed: u64) -> Self {
        Self {
            definition,
            queries: Rng::new(seed, QUERIES_STREAM),
            steps: Vec::new(),
            executions: BTreeMap::new(),
        }
    }
}

impl Workload for Recorder {
    fn operation(&mut self, _: usize, rng: &mut Rng) -> Option<Bytes> {
        Some((self.definition.operation)(rng))
    }

    fn before_execution(&mut self, block: &Execute) {
        let last = self.steps.last();
        if last.is_some_and(|last| last.block.height >= block.height) {
            return;
        }

        for (index, operation) in block.operations.iter().enumerate() {
            self.steps.push(Step {
                block: Execute {
                    height: block.height,
                    timestamp_us: block.timestamp_us,
                    is_sealed: false,
                    operations: vec![operation.clone()],
                    signers: block.signers.only(std::iter::once(index)),
                },
                query: (self.definition.query)(&mut self.queries),
            });
        }
    }

    fn judge(&mut self, executed: &ExecutedBlock<'_>, findings: &mut Findings) {
        let height = executed.block.height;
        let ours = executed.execution;
        let Some((first, theirs)) = self.executions.get(&height) else {
            for outcome in &ours.outcomes {
                findings.count(if outcome.code == 0 {
                    SUCCEEDED
                } else {
                    REJECTED
                });
            }
            self.executions
                .insert(height, (executed.member, ours.clone()));
            return;
        };

        let member = executed.member;
        let mut outcomes = ours.outcomes.iter().zip(&theirs.outcomes);
        if let Some(index) = outcomes.position(|(one, other)| one != other) {
            let what = format!(
                "{} returned {} at member {first}, but {} at member {member}",
                name_operation(&executed.block.operations[index], height),
                shortened(&describe(&theirs.outcomes[index])),
                shortened(&describe(&ours.outcomes[index])),
            );
            findings.breaks("execution", what);
        } else if ours.state != theirs.state {
            let what = format!(
                "members {first} and {member} have the same results but different snapshots at \
                 height {height}"
            );
            findings.breaks("snapshot", what);
        }
    }

    fn conclude(&mut self, has_failed: bool, findings: &mut Findings) {
        if let Some(broken) = examine(&*self.definition.instance, &self.steps, has_failed) {
            findings.breaks(broken.oracle, broken.what);
        }
    }
}
