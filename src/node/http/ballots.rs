//! Lists the application operations that members are currently voting on, for `GET /v1/membership`.
//!
//! Each entry shows the whole operation, so that members see what they are voting on.

use consortium_api::BallotEntry;
use consortium_application::Application;
use consortium_application::words::readable_json;
use consortium_committee::Height;
use consortium_membership::register::{Act, Register, words};

/// Returns the application operations that members are still voting on at `height`. Each open
/// proposal is called a ballot.
pub(super) fn of_application(
    application: &dyn Application,
    register: &Register,
    height: Height,
) -> Vec<BallotEntry> {
    let ballots = register.application_ballots();
    let open = ballots.filter(|(_, ballot)| !ballot.is_over(height));
    let entries = open.map(|(id, ballot)| {
        let (approvals, rejections) = register.votes_on(ballot);
        BallotEntry {
            id: *id,
            kind: "application".into(),
            what: describe(application, &ballot.operation),
            member: None,
            name: None,
            opened: ballot.opened,
            approvals,
            rejections,
        }
    });
    entries.collect()
}

/// Describes what happens if the ballot on `operation` passes.
fn describe(application: &dyn Application, operation: &[u8]) -> String {
    if let Ok(Act::MoveShares(change)) = Act::from_bytes(operation) {
        return words::shares(&change);
    }
    format!("application {}", readable_json(application, operation))
}
