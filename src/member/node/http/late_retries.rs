//! Answers a retry whose first attempt the ledger remembers only by its id.
//!
//! The record of an id has the height at which the transaction executed. While this member retains
//! that block, it finds the first result there, and the retry is answered like any other duplicate.

use consortium_api::{Problem, ProblemCode};
use consortium_committee::Height;
use consortium_datadir::store::index::client_and_sequence;
use consortium_datadir::store::proofs::{self, LookupError};
use consortium_replica::ledger::Name;
use consortium_replica::{Completed, Executed, Verdict};

use crate::handle::Parts;
use crate::intake::pending_replies::{Settled, Settlement};

/// Returns the result of the transaction `name`, which executed at `height`.
pub(super) fn first_result(
    parts: &Parts,
    name: &Name,
    height: Height,
) -> Result<Executed, LookupError> {
    let absent = || proofs::absent("its block");
    // Results outlive their block for a while, but a client could not get a proof of them.
    parts.index.block_place(height)?.ok_or_else(absent)?;

    let results = parts.index.results(height)?;
    let mut executed = results.iter().filter(|result| result.place.is_some());
    let found = executed.find(|result| client_and_sequence(result) == *name);
    Ok(found.ok_or_else(absent)?.executed.clone())
}

/// Replaces the verdict [`Verdict::Completed`] with the first result, if this member has it.
pub(super) fn add_first_results(parts: &Parts, settlement: &mut Settlement) {
    for (sequence, settled) in &mut settlement.transactions {
        if let Settled::Answered(verdict, _) = settled
            && let Verdict::Completed(completed) = *verdict
            && let Ok(first) =
                first_result(parts, &(settlement.client, *sequence), completed.height)
        {
            *verdict = if first.operation == completed.operation {
                Verdict::Repeated(first)
            } else {
                Verdict::Conflict
            };
        }
    }
}

/// Returns the error for a retry whose first result has been pruned. Clients compare the members'
/// errors by their codes, so success and failure have different ones.
pub(super) fn without_result(Completed { height, code, .. }: Completed) -> Problem {
    let place = match height {
        Height(0) => "on the ledger from which this one was restored".to_owned(),
        _ => format!("in block {height}, which this member no longer has"),
    };

    if code == 0 {
        let message = format!("the write with this id has already succeeded {place}");
        let help = "Do not repeat the write. An archive has its result and proof.";
        Problem::new(410, ProblemCode::AlreadyExecuted, message, help)
    } else {
        let message = format!("the write with this id has already failed with code {code} {place}");
        let help = "Use a new id to try the write again. An archive has the first result.";
        Problem::new(410, ProblemCode::AlreadyRejected, message, help)
    }
}
