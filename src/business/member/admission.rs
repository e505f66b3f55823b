//! Decides which operations a member refuses, because they could publish a secret.
//!
//! Invariants:
//! - A value that has no space, or that the rulebook does not declare, is not submitted. Enforced
//!   by `guard`.
//! - A value that must stay erasable (a forgettable value) never gets into a block, because an
//!   operation that contains such a value is not signed. Enforced by `check_forgettable`.
//! - Nothing that only a reader of a confidential space may sign is signed for a caller. Enforced
//!   by `check_signing`.

use std::time::{SystemTime, UNIX_EPOCH};

use consortium_api::{Encoding, Problem, ProblemCode, Refusal};
use consortium_application::Service;
use consortium_node::services::{Admission, Guard, Member};
use consortium_records::wanted::{forgettable_space, plain_keys};
use consortium_records::{Intake, RecordsReader, Undeclared, needs_reader};

use crate::RecordsServices;

impl Admission for RecordsServices {
    fn guard(&self, member: Member<'_>) -> Option<Guard> {
        let state = member.state();
        let (_, register) = member.register();
        // The time of the newest block would never let a proposal expire on an idle ledger.
        let clock = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_us = clock.map_or(0, |since| since.as_micros() as u64);

        let parameters = &member.genesis().parameters;
        let intake = Intake::new(parameters, register.rules_in_effect(), now_us);
        if !state.limits_values(&intake) {
            return None;
        }
        Some(Box::new(move |operation| {
            state
                .undeclared(operation, &intake)
                .as_ref()
                .map(undeclared)
        }))
    }

    fn check_signing(&self, member: Member<'_>, operation: &[u8]) -> Result<(), Refusal> {
        check_forgettable(member, operation)?;

        let rules = member.register().1.rules_in_effect();
        let is_confidential = member.application().offers(Service::ConfidentialSpaces);
        if is_confidential && needs_reader(rules, operation) {
            let reason = "a member does not sign values under _private/, reading keys or changes \
                          of readers for a caller. Use consortium submit or a client library, \
                          which encrypt and sign with the caller's own key";
            let reason = reason.into();
            return Err(Refusal::Invalid { reason });
        }
        Ok(())
    }
}

/// Rejects an operation that would write an erasable (forgettable) value into a block. Such an
/// operation must contain only the value's salted digest. The ledger would reject the operation
/// too, but by then the value would be in a block permanently.
fn check_forgettable(member: Member<'_>, operation: &[u8]) -> Result<(), Refusal> {
    if !member.application().offers(Service::ForgettableValues) {
        return Ok(());
    }

    let state = member.state();
    let keys = plain_keys(operation);
    let Some(prefix) = keys.iter().find_map(|key| forgettable_space(&*state, key)) else {
        return Ok(());
    };

    let (prefix, _) = Encoding::write(prefix);
    let reason = format!(
        "space {prefix} is forgettable, so its values must not appear in a transaction. Use \
         consortium submit, or upload the value with PUT /v1/forgettable and then put its stand-in \
         (its salted digest) in the transaction"
    );
    Err(Refusal::Invalid { reason })
}

/// Returns the error for a write with a value that no space of the ledger declares.
fn undeclared(reason: &Undeclared) -> Problem {
    let message = format!("a key of this write was refused, because {reason}");
    let help = match reason {
        Undeclared::NoSpace => {
            "Nothing was submitted, but this member has seen the request. Compare the key with \
             `consortium space show`, or create its space with `consortium rulebook propose` \
             or `consortium space create`."
        }
        Undeclared::NoFields => {
            "Nothing was submitted, but this member has seen the request. Declare the fields \
             of the space in a new rulebook, with `consortium rulebook propose`."
        }
        Undeclared::Space
        | Undeclared::Field
        | Undeclared::PrivateField
        | Undeclared::Proposed { .. }
        | _ => {
            "Nothing was submitted, but this member has seen the request. Compare the key and \
             its fields with `consortium rulebook show`, and write private fields with the \
             command line, the Rust client or a desk."
        }
    };
    Problem::new(422, ProblemCode::Undeclared, message, help)
}
