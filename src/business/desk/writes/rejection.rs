//! Explains a rejection in terms of a form: which record, which field and which rule.

use bytes::Bytes;
use consortium_api::Outcome;
use consortium_application::code_name;
use consortium_client::entries::Error;
use consortium_client::unstable::rejection_of;
use consortium_membership::register::{LimitRefusal, Refusal};
use consortium_records::unstable::Cause;
use consortium_records::{Code as LedgerCode, Update};
use consortium_rulebook::Space;
use consortium_sheets::Json;

use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;

pub(crate) const PROPOSE_AGAIN: &str = "Its proposer must withdraw it and propose it again";

/// Explains why the ledger rejects `terms`. `failed_key` is what a dry run has named.
pub(crate) fn of_outcome(
    outcome: &Outcome,
    terms: &Update,
    failed_key: Option<&[u8]>,
    rulebook: &ActiveRulebook,
) -> Problem {
    let reason = outcome.encoding.read(&outcome.value).unwrap_or_default();
    let reason = String::from_utf8_lossy(&reason);

    let changed = terms.transaction.changed_keys();
    let keys = Vec::from_iter(changed.chain(terms.records()).cloned());
    let rejection = rejection_of(outcome, &keys);
    let is_named =
        |key: &&Bytes| failed_key == Some(&key[..]) || rejection.key.as_ref() == Some(key);
    let in_space = |key: &&Bytes| {
        keys.len() == 1
            || rejection
                .space
                .as_ref()
                .is_some_and(|prefix| key.starts_with(prefix))
    };
    let suspects = Vec::from_iter(keys.iter().filter(in_space));
    let key = match suspects[..] {
        [only] => Some(only),
        _ => keys.iter().find(is_named),
    };

    let space = key.or(suspects.first().copied());
    let space = space.and_then(|key| rulebook.space_of(key));
    let problem = match LedgerCode::try_from(outcome.code).ok() {
        Some(LedgerCode::Unmet) => changed_meanwhile(),
        Some(LedgerCode::StaleEpoch) => Code::Rejected.because(format!(
            "the readers have changed since this was encrypted ({reason}). If it is an agreement, \
             its proposer must withdraw it and propose it again"
        )),
        Some(LedgerCode::Erased) => erased("the record"),
        Some(LedgerCode::Rule) => match &rejection.cause {
            Cause::Rule(message) => {
                let field = space.and_then(|space| space.field_of_rule(message));
                Code::Rule.because(message).at_field(field)
            }
            Cause::Condition(_) | Cause::Other | _ => Code::Rule.because(reason),
        },
        None if outcome.code == Refusal::NoSponsor.code() => Code::Rejected.because(
            "no member sponsors this company, so it can write again only when one takes it over",
        ),
        Some(_) | None => {
            let name = code_name(outcome.code).unwrap_or("an unknown code");
            Code::Rejected.because(match LimitRefusal::of(outcome.code) {
                Some(refusal) => format!("the ledger rejects the desk's key: {refusal}"),
                None => format!("the ledger rejects this ({name}): {reason}"),
            })
        }
    };
    match key {
        Some(key) => rulebook.locate(problem, key),
        None => problem,
    }
}

/// Explains why the client has not written `terms`.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other errors concern no record"
)]
pub(crate) fn of_error(error: Error, terms: &Update, rulebook: &ActiveRulebook) -> Problem {
    match error {
        Error::Rejected { submitted, .. } => match &submitted.result {
            Some(outcome) => of_outcome(outcome, terms, None, rulebook),
            None => Code::Rejected.because("the ledger has rejected the write"),
        },
        Error::WouldBeRejected { tried, .. } => {
            let failed = tried.failed.as_ref();
            let key = failed.and_then(|failed| failed.encoding.read(&failed.key));
            of_outcome(&tried.result, terms, key.as_deref(), rulebook)
        }
        Error::Record {
            key,
            field,
            message,
            ..
        } => rulebook.locate(Code::Rule.because(message).at_field(field), &key),
        // Whoever may write or approve in a space may also read all that its rules use.
        Error::WrongValue {
            key,
            field,
            expected,
            is_private,
            ..
        } => {
            // The journal keeps the message, which no erasure would reach.
            let is_public = rulebook.space_of(&key).is_some_and(Space::is_enforced);
            let value = if is_private || !is_public {
                "its computed value"
            } else {
                expected.as_str()
            };
            let mut problem = Code::Rule.because(format!("{field} must be {value}"));
            let expected = Json::parse(expected.as_str().as_bytes()).unwrap_or_default();
            problem.place.computed_value = expected.text().map(str::to_owned);
            rulebook.locate(problem.at_field(Some(field)), &key)
        }
        Error::Erased { key, field, .. } => {
            rulebook.locate(erased(&field).at_field(Some(field)), &key)
        }
        Error::Fields { key, .. } => rulebook.locate(changed_meanwhile(), &key),
        other => other.into(),
    }
}

pub(crate) fn changed_meanwhile() -> Problem {
    Code::Changed.because(
        "somebody has created, changed or deleted the record meanwhile, so nothing was written",
    )
}

fn erased(what: &str) -> Problem {
    Code::Changed.because(format!(
        "{what} has been erased, so nothing was written. To write it again on purpose, send the \
         change with the number that a read of the record gives as erasures, or else with 0"
    ))
}
