//! The workloads with which `simulate` and `bench` run `records`. A program gets them by linking
//! this crate.
//!
//! In the simulator, clients use spaces, names, votes, rules, agreements and a confidential space,
//! while the members close one prefix after another. `src/lab/sim/README.md` describes the runs.

mod bookkeepers;
mod books;
mod business;
mod payments;
mod spaces;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use consortium_application::{Application, Outcome};
use consortium_crypto::Digest;
use consortium_records::{PLUGIN, RecordsReader};
use consortium_sim::{ExecutedBlock, Findings, Founding, Registration, Rng, Subject, Workload};

use self::bookkeepers::Bookkeepers;
use self::books::Books;
pub use self::payments::PAYMENTS_RULEBOOK;
use self::spaces::Spaces;

/// The random stream of the bookkeepers, which no part of the simulator uses.
const BOOKKEEPERS_STREAM: u64 = 53;

inventory::submit!(Registration(subject));

fn subject() -> Subject {
    Subject::new(PLUGIN.name, PLUGIN.make, RecordsWorkload::boxed)
}

struct RecordsWorkload {
    spaces: Spaces,
    bookkeepers: Bookkeepers,
    books: Books,
}

impl RecordsWorkload {
    fn boxed(founding: Founding<'_>) -> Box<dyn Workload> {
        Box::new(Self {
            spaces: Spaces::new(founding.genesis, founding.clients),
            bookkeepers: Bookkeepers::new(Rng::new(founding.seed, BOOKKEEPERS_STREAM)),
            books: Books::default(),
        })
    }
}

impl Workload for RecordsWorkload {
    fn operation(&mut self, signer: usize, rng: &mut Rng) -> Option<Bytes> {
        self.spaces.operation(signer, rng)
    }

    fn observe(&mut self, operation: &Digest, outcome: &Outcome) {
        self.spaces.business.observe(operation, outcome);
    }

    fn act(&mut self, machines: &[Option<&dyn Application>]) -> Option<(usize, Bytes)> {
        self.bookkeepers.act(machines)
    }

    fn judge(&mut self, executed: &ExecutedBlock<'_>, findings: &mut Findings) {
        self.books.judge_block(executed, findings);

        let reader = executed.application.reader();
        let rules = executed.block.signers.rules();
        if reader.converted_percent(rules).is_some() {
            findings.count("blocks that leave the state partly converted");
        }
    }
}
