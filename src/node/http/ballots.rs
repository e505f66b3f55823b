//! Ballots on operations of the application, and the ledger's own operations, in words.
//!
//! Source: `src/api/openapi.json`. In: the register, an operation of the ledger. Out: entries of
//! `GET /v1/membership`, JSON. Holds: who votes sees the whole operation, as the application
//! writes it. Elsewhere: all other ballots (`responses`).

use serde_json::{Value, json};

use crate::api::BallotEntry;
use crate::application::Application;
use crate::committee::Height;
use crate::membership::register::{Act, Operation, Register};

/// The ballots on operations of `application` that are open at `height`.
pub(super) fn of_application(
    application: &dyn Application,
    register: &Register,
    height: Height,
) -> Vec<BallotEntry> {
    let ballots = register.application_ballots();
    let open = ballots.filter(|(_, ballot)| !ballot.is_over(height));
    let entries = open.map(|(id, ballot)| {
        let (approvals, rejections) = register.votes_on(ballot);
        let operation = application.operation_to_json(&ballot.operation);
        BallotEntry {
            id: *id,
            kind: "application".into(),
            what: format!("application {operation}"),
            member: None,
            name: None,
            opened: ballot.opened,
            approvals,
            rejections,
        }
    });
    entries.collect()
}

/// An operation of the ledger itself, for people.
pub(super) fn own_json(application: &dyn Application, operation: &[u8]) -> Value {
    let bytes = hex::encode(operation);
    let Ok(act) = Act::from_bytes(operation) else {
        let name = Operation::from_bytes(operation).map(|own| own.name());
        return json!({ "ledger": name.unwrap_or("malformed"), "bytes": bytes });
    };
    let mut shown = json!({ "ledger": act.name(), "bytes": bytes });
    match act {
        Act::ListClient(name, consent) => {
            shown["name"] = name.into();
            shown["client"] = consent.key.to_string().into();
        }
        Act::StrikeClient(name) => shown["name"] = name.into(),
        Act::MoveApplication(moved) => shown["moved"] = application.operation_to_json(&moved),
        Act::MoveAbsence(absence) => {
            let accusers = absence.accusations().map(|one| one.accuser.to_string());
            shown["member"] = absence.member().to_string().into();
            shown["accusers"] = accusers.collect();
        }
    }
    shown
}
