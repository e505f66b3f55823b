//! Implements the fuzz targets, and provides the valid inputs (seeds) from which they start.
//!
//! Each [`Target`] gives arbitrary bytes to one family of parsers and to the code that uses the
//! parsed values. An input reveals a bug if it causes a panic, breaks a property that the target
//! asserts, or uses more time or memory than the [`budget`] allows for an input of its length.
//!
//! This file is compiled twice. `fuzz/run` builds it with libFuzzer, and the main package builds it
//! as the test `fuzz_seeds`, which runs every target on its seeds so that the targets keep working.

use std::fs;
use std::path::Path;

use self::budget::{Allowance, Budget};

mod archives;
mod budget;
mod bundles;
mod costs;
mod documents;
mod fixture;
mod forks;
mod frames;
mod headers;
mod input;
mod jsonb;
mod layouts;
mod operations;
mod pgoutput;
mod proofs;
mod record_proofs;
mod rows;
mod rulebooks;
mod rules;
mod sheets;
mod workbooks;

/// All fuzz targets. Each has a program of the same name in `fuzz/fuzz_targets/`.
pub const TARGETS: [&Target; 16] = [
    &OPERATIONS,
    &COSTS,
    &PROOFS,
    &ROWS,
    &FRAMES,
    &ARCHIVES,
    &PGOUTPUT,
    &JSONB,
    &RULES,
    &SHEETS,
    &LAYOUTS,
    &DOCUMENTS,
    &BUNDLES,
    &HEADERS,
    &WORKBOOKS,
    &RULEBOOKS,
];

pub use self::archives::ARCHIVES;
pub use self::bundles::BUNDLES;
pub use self::costs::{COSTS, costs_report};
pub use self::documents::DOCUMENTS;
pub use self::frames::FRAMES;
pub use self::headers::HEADERS;
pub use self::jsonb::JSONB;
pub use self::layouts::LAYOUTS;
pub use self::operations::OPERATIONS;
pub use self::pgoutput::PGOUTPUT;
pub use self::proofs::PROOFS;
pub use self::rows::ROWS;
pub use self::rulebooks::RULEBOOKS;
pub use self::rules::RULES;
pub use self::sheets::SHEETS;
pub use self::workbooks::WORKBOOKS;

/// A fuzz target.
pub struct Target {
    name: &'static str,
    budget: Budget,
    /// Returns valid inputs, from which the fuzzer starts.
    seeds: fn() -> Vec<Vec<u8>>,
    /// Processes one input.
    body: fn(&[u8]) -> Run,
}

/// What a target reports about one input.
#[derive(Debug, Default)]
struct Run {
    /// Whether the code under test accepted the input. Every seed must be accepted, because the
    /// fuzzer reaches little from a seed that is rejected at its first bytes.
    is_accepted: bool,
    /// Extra budget for work that this input is known to cause out of proportion to its length.
    allowance: Allowance,
}

impl Run {
    fn accepted_if(is_accepted: bool) -> Self {
        Self {
            is_accepted,
            ..Self::default()
        }
    }
}

impl Target {
    /// Writes the seeds into the corpus directory that `cargo fuzz run` reads.
    pub fn write_seeds(&self) {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
        let directory = corpus.join(self.name);
        fs::create_dir_all(&directory).expect("the corpus directory is writable");
        for (index, seed) in (self.seeds)().iter().enumerate() {
            let path = directory.join(format!("seed-{index}"));
            if !(self.body)(seed).is_accepted {
                eprintln!("warning: {} is rejected", path.display());
            }
            fs::write(path, seed).expect("the corpus directory is writable");
        }
    }

    /// Processes one input, and panics if it breaks an assertion or exceeds the target's budget.
    pub fn fuzz(&self, input: &[u8]) {
        let (run, cost) = budget::measure(|| (self.body)(input));
        let limit = self.budget.limit(input.len(), run.allowance);
        cost.assert_memory_within(&limit, self.name);
        cost.assert_time_within(&limit, self.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `target` as the fuzzer does, but without the time limit, which would make tests flaky.
    fn is_accepted(target: &Target, input: &[u8]) -> bool {
        let (run, cost) = budget::measure(|| (target.body)(input));
        let limit = target.budget.limit(input.len(), run.allowance);
        cost.assert_memory_within(&limit, target.name);
        run.is_accepted
    }

    #[test]
    fn every_seed_is_accepted_within_its_memory_budget() {
        for target in TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{} has no seeds", target.name);
            assert!(!is_accepted(target, &[]), "{} accepts nothing", target.name);
            for (index, seed) in seeds.iter().enumerate() {
                assert!(is_accepted(target, seed), "{} seed-{index}", target.name);
            }
        }
    }

    #[test]
    fn nested_tables_in_a_rule_file_need_memory_in_proportion_to_their_number() {
        for lines in [1, 10, 100] {
            let header = |line| format!("[[a{line}{}]]\n", ".".repeat(75));
            let file: String = (0..lines).map(header).collect();
            assert!(!is_accepted(&RULES, file.as_bytes()));
        }
    }

    #[test]
    #[should_panic(expected = "at its peak")]
    fn a_parser_that_trusts_a_length_field_exceeds_its_budget() {
        let trusting = Target {
            body: |input| {
                let buffer = std::hint::black_box(vec![0_u8; usize::from(input[0]) << 16]);
                Run::accepted_if(!buffer.is_empty())
            },
            ..PGOUTPUT
        };
        is_accepted(&trusting, &[255]);
    }

    #[test]
    fn every_target_has_a_program() {
        let manifest = include_str!("../Cargo.toml");
        for Target { name, .. } in TARGETS {
            let path = format!("fuzz_targets/{name}.rs");
            assert!(manifest.contains(&path), "{path} is not in fuzz/Cargo.toml");
        }
    }
}
