//! Explains a rejection in terms of a form: which record, which field and which rule.
//!
//! The ledger's reasons are certified, so their wording never changes.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_api::Outcome;
use consortium_application::code_name;
use consortium_application::records::{Code as LedgerCode, Update};
use consortium_client::entries::Error;
use consortium_membership::register::LimitRefusal;
use consortium_rulebook::Space;

use crate::problem::{Code, Problem};
use crate::spaces::Book;

pub(crate) const PROPOSE_AGAIN: &str = "Its proposer must withdraw it and propose it again";

/// Explains why the ledger rejects `terms`. `failed_key` is what a dry run has named.
pub(crate) fn of_outcome(
    outcome: &Outcome,
    terms: &Update,
    failed_key: Option<&[u8]>,
    book: &Book,
) -> Problem {
    let reason = outcome.encoding.read(&outcome.value).unwrap_or_default();
    let reason = String::from_utf8_lossy(&reason);

    let changed = terms.transaction.changes.iter().map(|(key, _)| key);
    let keys = Vec::from_iter(changed.chain(terms.sets.iter().flat_map(|set| &set.keys)));
    let is_named = |key: &&&Bytes| {
        failed_key == Some(&key[..])
            || reason.ends_with(&format!(" (key {})", String::from_utf8_lossy(key)))
    };
    let in_space = |key: &&&Bytes| {
        let prefix = book.space_of(key).map(|space| &space.prefix[..]);
        let prefix = String::from_utf8_lossy(prefix.unwrap_or_default());
        keys.len() == 1 || reason.starts_with(&format!("space {prefix} of "))
    };
    let suspects = Vec::from_iter(keys.iter().filter(in_space));
    let key = match suspects[..] {
        [only] => Some(only),
        _ => keys.iter().find(is_named),
    };

    let space = key.or(suspects.first().copied());
    let space = space.and_then(|key| book.space_of(key));
    let problem = match LedgerCode::try_from(outcome.code).ok() {
        Some(LedgerCode::Unmet) => changed_meanwhile(),
        Some(LedgerCode::StaleEpoch) => Code::Rejected.because(format!(
            "the readers have changed since this was encrypted ({reason}). If it is an agreement, \
             its proposer must withdraw it and propose it again"
        )),
        Some(LedgerCode::Rule) => broken_rule(&reason, space),
        Some(_) | None => {
            let name = code_name(outcome.code).unwrap_or("an unknown code");
            Code::Rejected.because(match LimitRefusal::of(outcome.code) {
                Some(refusal) => format!("the ledger rejects the desk's key: {refusal}"),
                None => format!("the ledger rejects this ({name}): {reason}"),
            })
        }
    };
    match key {
        Some(key) => book.locate(problem, key),
        None => problem,
    }
}

/// Explains why the client has not written `terms`.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other errors concern no record"
)]
pub(crate) fn of_error(error: Error, terms: &Update, book: &Book) -> Problem {
    match error {
        Error::Rejected { submitted, .. } => match &submitted.result {
            Some(outcome) => of_outcome(outcome, terms, None, book),
            None => Code::Rejected.because("the ledger has rejected the write"),
        },
        Error::Record {
            key,
            field,
            message,
            ..
        } => {
            let space = book.space_of(&key);
            let field = field.or_else(|| field_of(&message, space?));
            book.locate(Code::Rule.because(message).at_field(field), &key)
        }
        Error::Erased { key, field, .. } => {
            let message = format!(
                "{field} has been erased, so nothing was written. To fill it on purpose, use a \
                 set that expects it to be null"
            );
            book.locate(Code::Changed.because(message).at_field(Some(field)), &key)
        }
        Error::Fields { key, .. } => book.locate(changed_meanwhile(), &key),
        other => other.into(),
    }
}

pub(super) fn changed_meanwhile() -> Problem {
    Code::Changed.because(
        "somebody has created, changed or deleted the record meanwhile, so nothing was written",
    )
}

fn broken_rule(reason: &str, space: Option<&Space>) -> Problem {
    let rules = space.iter().flat_map(|space| space.rule_set.rules());
    let mut messages = rules.map(|rule| rule.message());
    match messages.find(|message| reason.contains(&format!("rule \"{message}\" "))) {
        Some(message) => {
            let field = space.and_then(|space| field_of(message, space));
            Code::Rule.because(message).at_field(field)
        }
        None => Code::Rule.because(reason),
    }
}

/// Returns the field that the rule with `message` is about, if there is just one.
fn field_of(message: &str, space: &Space) -> Option<String> {
    let declared = |name: &str| {
        let field = space.fields.iter().find(|field| field.name == name);
        field.map(|field| field.name.clone())
    };

    let mut written = space.written_rules.iter();
    if let Some((_, expression)) = written.find(|(known, _)| message.contains(known.as_str())) {
        let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
        let uses = expression.split("new.").skip(1);
        let names = uses.filter_map(|rest| rest.split(|letter| !is_in_name(letter)).next());
        let mut fields = BTreeSet::from_iter(names.filter_map(declared));
        if fields.len() > 1 {
            return None;
        }
        return fields.pop_first();
    }

    // A generated message begins with `FIELD must`, `FIELD cannot` or `INNER in FIELD must`.
    match Vec::from_iter(message.splitn(4, ' '))[..] {
        [_, "in", name, _] | [name, "must" | "cannot", ..] => declared(name),
        _ => None,
    }
}
