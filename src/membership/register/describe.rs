//! Describes the operation that an event reports. It may be an application operation or one of the
//! ledger's own.
//!
//! Members use this to write events and clients use it to check them, so the two always agree.

use bytes::Bytes;
use consortium_committee::MemberId;
use serde_json::{Value, json};

use super::{Act, Operation, is_own};

/// Returns the JSON form of `operation`. Application operations are converted by calling `to_json`.
pub fn operation_json(operation: &[u8], to_json: impl Fn(&[u8]) -> Value) -> Value {
    if !is_own(operation) {
        return to_json(operation);
    }

    let bytes = hex::encode(operation);
    let Ok(act) = Act::from_bytes(operation) else {
        let name = Operation::from_bytes(operation).map(|own| own.name());
        return json!({ "ledger": name.unwrap_or("malformed"), "bytes": bytes });
    };

    // Older clients compare their own rendering with the members', and cannot decode these.
    if act.first_format() >= 4 {
        return json!({ "ledger": "malformed", "bytes": bytes });
    }

    // Older clients reject fields that they do not know, so a new operation must add none.
    let mut shown = json!({ "ledger": act.name(), "bytes": bytes });
    match act {
        Act::ListClient(name, name_request) => {
            shown["name"] = name.into();
            shown["client"] = name_request.key.to_string().into();
        }
        Act::StrikeClient(name) => shown["name"] = name.into(),
        Act::LimitClient(..) | Act::Partner(_) => {}
        Act::MoveApplication(moved) => shown["moved"] = to_json(&moved),
        Act::MoveShares(change) => shown["name"] = change.account.into(),
        Act::MoveInvitation(invitation) => {
            shown["member"] = MemberId::of(&invitation.identity).to_string().into();
            shown["name"] = invitation.name.into();
        }
        Act::MoveAbsence(absence) => {
            let accusers = absence
                .accusations()
                .map(|accusation| accusation.accuser.to_string());
            shown["member"] = absence.member().to_string().into();
            shown["accusers"] = accusers.collect();
        }
    }
    shown
}

/// Returns the state keys that `operation` refers to. If `operation` proposes a vote on an
/// application operation, returns the keys of the proposed operation. The callback `keys` extracts
/// the keys from an application operation.
pub fn operation_keys(operation: &[u8], keys: impl Fn(&[u8]) -> Vec<Bytes>) -> Vec<Bytes> {
    if !is_own(operation) {
        return keys(operation);
    }

    match Act::from_bytes(operation) {
        Ok(Act::MoveApplication(moved)) => keys(&moved),
        Ok(
            Act::ListClient(..)
            | Act::StrikeClient(_)
            | Act::LimitClient(..)
            | Act::MoveAbsence(_)
            | Act::MoveShares(_)
            | Act::Partner(_)
            | Act::MoveInvitation(_),
        )
        | Err(_) => Vec::new(),
    }
}
