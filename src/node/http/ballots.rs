//! Lists the application operations that members are currently voting on, for `GET /v1/membership`.
//!
//! Each entry shows the whole operation, so that members see what they are voting on.

use consortium_api::BallotEntry;
use consortium_application::{Application, ordered_json, records};
use consortium_blocks::quota::UNNAMED;
use consortium_committee::Height;
use consortium_membership::register::{Act, Register};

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
        let shares = change.shares.iter().map(|(resource, share)| match share {
            Some(share) => format!("{} {share}", resource.name()),
            None => format!("{} default", resource.name()),
        });
        let whose = match &change.account[..] {
            UNNAMED => "the keys without a name".to_owned(),
            member => format!("the member {member}"),
        };
        return format!(
            "shares of {whose}: {}",
            shares.collect::<Vec<_>>().join(", ")
        );
    }
    // Events show the newest operations of `records` in hex, but voters must be able to read them.
    let json = ordered_json(application, operation);
    let readable = records::Operation::from_bytes(operation)
        .map(|it| it.to_json())
        .ok();
    let is_same = |it: &_| application.operation_from_json(it).as_deref() == Ok(operation);
    format!("application {}", readable.filter(is_same).unwrap_or(json))
}
