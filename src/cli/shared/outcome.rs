//! Describes the result of a transaction for people, for example `done (created)`.
//!
//! A result is a code and some bytes whose meaning depends on the operation. The reason for a
//! rejection is part of the certified result, so that text can never change. An application's
//! wording can replace it for display only. JSON output always contains the original result.

use consortium_api::{Outcome, Submitted, Wait};
use consortium_application::{code_name, kv};
use consortium_membership::register::upgrade::Payload;
use consortium_membership::register::{self, Done, LimitRefusal, Refusal};
use serde::de::IgnoredAny;
use serde_json::Value;

pub use crate::shared::wording::Kind;
use crate::shared::{operation_words, wording};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_ledger};
use crate::shell::output::{or_dash, pairs, short};
use crate::shell::terminal;

impl Kind {
    /// Classifies an encoded operation.
    pub fn of(operation: &[u8]) -> Self {
        if register::is_own(operation) {
            Self::Ledger
        } else if let Ok(kv::Operation::Put { .. }) = kv::Operation::from_bytes(operation) {
            Self::Put
        } else {
            wording::find(|wording| (wording.kind)(operation)).unwrap_or(Self::Other)
        }
    }

    /// Classifies an operation in the JSON form that members serve.
    pub(crate) fn of_json(operation: &Value) -> Self {
        if let Some(kind) = wording::find(|wording| (wording.kind_of_json)(operation)) {
            return kind;
        }

        let kinds = [("ledger", Self::Ledger), ("put", Self::Put)];
        let found = kinds.iter().find(|(name, _)| operation.get(name).is_some());
        found.map_or(Self::Other, |(_, kind)| *kind)
    }
}

/// Formats an ordered operation and its result, if it has one, for `tail` and `block`.
///
/// The transactions of an upgrade get a label, because they would look like failed accusations.
pub fn describe_ordered(operation: &Value, outcome: Option<&Outcome>) -> [String; 2] {
    let (shown, unchanged) = match upgrade_payload(operation) {
        Some(Payload::Consent(upgrade, _)) => (
            format!("consent to {}", upgrade.to),
            Some("announced (a consent changes no state)"),
        ),
        Some(Payload::Switch(upgrade, _)) => (
            format!("switch to {}", upgrade.to),
            Some("no effect (the switch is invalid, or another one came first)"),
        ),
        None => {
            let mut labelled = operation.clone();
            if let Some(act) = operation_words::unlabelled_act(operation) {
                labelled["ledger"] = act.name().into();
            }
            (labelled.to_string(), None)
        }
    };

    let result = outcome.map(|outcome| match unchanged {
        Some(text) if outcome.code == Refusal::BadEvidence.code() => text.to_owned(),
        Some(_) | None => describe(Kind::of_json(operation), outcome),
    });
    [shown, or_dash(result)]
}

fn upgrade_payload(operation: &Value) -> Option<Payload> {
    Payload::from_operation(&operation_words::own_bytes(operation)?)
}

pub(crate) fn is_upgrade_consent(operation: &Value) -> bool {
    matches!(upgrade_payload(operation), Some(Payload::Consent(..)))
}

/// Formats an operation's result as one line. `kind` says what kind of operation it was.
pub fn describe(kind: Kind, outcome: &Outcome) -> String {
    if let Some(refusal) = Refusal::of(outcome.code) {
        return refusal.to_string();
    }
    if let Some(refusal) = LimitRefusal::of(outcome.code) {
        return refusal.to_string();
    }

    // Only the codes of the built-in applications have names.
    let known = code_name(outcome.code);
    let bytes = outcome.encoding.read(&outcome.value).unwrap_or_default();

    let remark = match (kv::Code::try_from(outcome.code), known) {
        (Ok(kv::Code::Done), _) => success(kind, &bytes),
        (_, None) => None,
        (Ok(kv::Code::Mismatch), _) if bytes.is_empty() => Some("the key does not exist".into()),
        (Ok(kv::Code::Mismatch), _) => Some("the key has a different value".into()),
        _ => Some(reason(&bytes)),
    };

    let name = known.map_or_else(|| format!("code {}", outcome.code), str::to_owned);
    match remark {
        Some(remark) if !remark.is_empty() => format!("{name} ({remark})"),
        // A state machine's reply or error is JSON, which is quoted already.
        None if known.is_none() && serde_json::from_slice::<IgnoredAny>(&bytes).is_ok() => format!(
            "{name} {}",
            terminal::line(&String::from_utf8_lossy(&bytes))
        ),
        None if !bytes.is_empty() => format!("{name} {}", terminal::value(&bytes)),
        Some(_) | None => name,
    }
}

/// Explains the bytes of a successful result, or returns `None` if their encoding is unknown.
pub fn success(kind: Kind, bytes: &[u8]) -> Option<String> {
    match (kind, bytes) {
        (Kind::Put, [0]) => Some("created".into()),
        (Kind::Put, [1]) => Some("updated".into()),
        (Kind::Put | Kind::Other, _) => None,
        (Kind::Worded(explain), _) => explain(bytes),
        (Kind::Ledger, _) => Some(match Done::from_bytes(bytes)? {
            Done::Effective => String::new(),
            Done::Fell => "the ballot was rejected".into(),
            Done::Open {
                ballot,
                approvals,
                needed,
            } => format!(
                "ballot {} has {approvals} of {needed} approvals",
                short(ballot)
            ),
        }),
    }
}

/// Formats the reason in a result as one line.
pub fn reason(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let reworded = wording::find(|wording| (wording.reason)(&text));
    terminal::line(reworded.as_deref().unwrap_or(&text))
}

/// Formats a submitted transaction as a table, with `result` as the description of its outcome.
pub fn table_with(submitted: &Submitted, result: Option<String>) -> String {
    pairs(&[
        ("client", submitted.client.to_string()),
        ("sequence", submitted.sequence.to_string()),
        ("height", submitted.height.to_string()),
        ("index", or_dash(submitted.index)),
        ("block", or_dash(submitted.block)),
        ("result", or_dash(result)),
        ("persistence", persistence(submitted.persistence).to_owned()),
    ])
}

pub(crate) fn persistence(wait: Wait) -> &'static str {
    match wait {
        Wait::Ordered => "ordered",
        Wait::Executed => "executed",
        Wait::Durable => "durable",
    }
}

/// Returns the failure for an `operation` that was recorded with the unsuccessful `outcome`.
pub fn rejection(operation: &[u8], outcome: &Outcome) -> Failure {
    let result = describe(Kind::of(operation), outcome);
    let what = format!("the transaction was recorded but changed nothing: {result}");

    if outcome.code == LimitRefusal::Limited.code() {
        let next = next![
            "sign with another key, or see its limit with ",
            on_ledger("client list")
        ];
        return Failure::refused(ErrorName::Limited, what, next);
    }
    Failure::refused(ErrorName::of_result(outcome.code), what, "")
}
