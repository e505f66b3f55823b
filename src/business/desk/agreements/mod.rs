//! Proposes, shows, accepts and rejects agreements.

mod amounts;
mod approvals;
pub(crate) mod case;
pub(crate) mod closings;
mod decisions;
mod drafts;
mod ended;
pub(crate) mod inbox;
pub(crate) mod obstacles;
mod present;
mod purge;
mod show;
mod subject;
mod terms;
pub(crate) mod two_people;

use consortium_crypto::Digest;

use crate::access::caller::Caller;
use crate::access::files::PEOPLE_JOINT;
use crate::api::{AgreementState as State, Decided};

/// Returns what the ledger records about the people who have approved.
fn people_of(approvers: &[Caller]) -> String {
    let people = approvers.iter().map(|approver| &*approver.identity.person);
    Vec::from_iter(people).join(PEOPLE_JOINT)
}

fn decided(id: Digest, state: State, approvals_missing: usize) -> Decided {
    Decided {
        id,
        state,
        approvals_missing,
        keys: Vec::new(),
    }
}
