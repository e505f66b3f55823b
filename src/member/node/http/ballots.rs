//! Lists the application operations that members are currently voting on, for `GET /v1/membership`.
//!
//! Each entry shows the whole operation, so that members see what they are voting on.

use consortium_api::{BallotEntry, ShareBallot};
use consortium_application::Application;
use consortium_application::words::readable_json;
use consortium_blocks::quota::UNNAMED;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_membership::register::{Act, Register, words};

use crate::clock::Clock;

/// Returns whether the ballot `id` is open at `height`. An idle ledger has no block that would
/// remove an expired ballot, so this also compares its deadline with our clock.
pub(super) fn is_open(register: &Register, id: &Digest, opened: Height, height: Height) -> bool {
    !register.has_expired(id, opened, height, Clock::wall().0)
}

/// Returns the application operations that members are still voting on at `height`. Each open
/// proposal is called a ballot.
pub(super) fn of_application(
    application: &dyn Application,
    register: &Register,
    height: Height,
) -> Vec<BallotEntry> {
    let ballots = register.application_ballots();
    let open = ballots.filter(|(id, ballot)| is_open(register, id, ballot.opened, height));
    let entries = open.map(|(id, ballot)| {
        let (approvals, rejections) = register.votes_on(ballot);
        let kind = match Act::from_bytes(&ballot.operation) {
            Ok(Act::Partner(act)) => act.name(),
            Ok(_) | Err(_) => "application",
        };
        BallotEntry {
            id: *id,
            kind: kind.into(),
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

/// Returns the changes of shares that members are still voting on at `height`.
pub(super) fn of_shares(register: &Register, height: Height) -> Vec<ShareBallot> {
    let mut found = Vec::new();
    for (id, ballot) in register.application_ballots() {
        if is_open(register, id, ballot.opened, height)
            && let Ok(Act::MoveShares(change)) = Act::from_bytes(&ballot.operation)
        {
            let mut entry = ShareBallot::default();
            entry.id = *id;
            entry.member = Some(change.account).filter(|account| account != UNNAMED);
            let shares = change.shares.into_iter();
            entry.shares = shares
                .map(|(resource, share)| (resource.name().into(), share))
                .collect();
            found.push(entry);
        }
    }
    found
}

/// Describes what happens if the ballot on `operation` passes.
fn describe(application: &dyn Application, operation: &[u8]) -> String {
    if let Ok(Act::MoveShares(change)) = Act::from_bytes(operation) {
        return words::shares(&change);
    }
    if let Ok(Act::Partner(act)) = Act::from_bytes(operation) {
        return act.to_string();
    }
    format!("application {}", readable_json(application, operation))
}
