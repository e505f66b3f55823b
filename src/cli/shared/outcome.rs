//! Describes the result of a transaction for people, for example `done (created)`.
//!
//! A result is a code and some bytes whose meaning depends on the operation. When the `records`
//! application rejects an operation, its reason is part of the certified result, so that text can
//! never change. This module rewords such reasons for display only. JSON output always contains the
//! original result.

use serde_json::Value;

use crate::api::{Outcome, Submitted, Wait};
use crate::application::{code_name, kv};
use crate::cli::shared::operation_words;
use crate::cli::shell::output::{or_dash, pairs, short};
use crate::cli::shell::terminal;
use crate::membership::register::upgrade::Payload;
use crate::membership::register::{self, Done, LimitRefusal, Refusal};
use consortium_records::{self as records, Effect};

/// Clearer wording for some rejection reasons. If a stored reason ends with the first text of a
/// pair, that ending is displayed as the second text.
const REWORDED: [(&str, &str); 13] = [
    (
        "the signer is none of its writers",
        "the signer is not one of its writers",
    ),
    (
        "only a member, or a client that it lists, makes a space",
        "only a member or one of its named clients can create a space",
    ),
    ("spaces do not overlap", "spaces must not overlap"),
    (" is no writer", " is not a writer"),
    (
        "loosening takes the members' vote",
        "relaxing the rules of a space requires a ballot",
    ),
    (
        "nobody could have its values erased",
        "the space has records, and nobody could erase their values if the space were removed",
    ),
    (
        "the key is in no forgettable space",
        "the key is not in a forgettable space",
    ),
    ("nobody could write", "the space would have no writer"),
    ("everybody cannot own", "'everybody' cannot be the owner"),
    (
        "a salted digest cannot grow",
        "a forgettable space cannot be append-only",
    ),
    (
        "it takes salted digests, no values",
        "it is forgettable and accepts only salted digests",
    ),
    ("its entries only grow", "its values are append-only"),
    (
        "each member makes its space _tables/MEMBER/, and transactions write there",
        "a member can write there only with 'transact', in its own space _tables/MEMBER/",
    ),
];

/// The kinds of operation whose successful result has a known encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Put,
    Transact,
    /// An update or its acceptance, whose result ends with the records' new values.
    Update,
    /// An operation of the ledger itself, such as a vote.
    Ledger,
    Other,
}

impl Kind {
    /// Classifies an encoded operation.
    pub(crate) fn of(operation: &[u8]) -> Self {
        if register::is_own(operation) {
            Self::Ledger
        } else if let Ok(kv::Operation::Put { .. }) = kv::Operation::from_bytes(operation) {
            Self::Put
        } else if let Ok(records::Operation::Transact(_)) =
            records::Operation::from_bytes(operation)
        {
            Self::Transact
        } else if let Ok(records::Operation::Update(_) | records::Operation::AcceptUpdate(..)) =
            records::Operation::from_bytes(operation)
        {
            Self::Update
        } else {
            Self::Other
        }
    }

    /// Classifies an operation in the JSON form that members serve.
    pub(crate) fn of_json(operation: &Value) -> Self {
        let bytes = operation
            .as_str()
            .and_then(|digits| hex::decode(digits).ok());
        let has_update = operation
            .get("accept")
            .unwrap_or(operation)
            .get("update")
            .is_some();
        if has_update || bytes.is_some_and(|bytes| Self::of(&bytes) == Self::Update) {
            return Self::Update;
        }

        let kinds = [
            ("ledger", Self::Ledger),
            ("put", Self::Put),
            ("transact", Self::Transact),
        ];
        let found = kinds.iter().find(|(name, _)| operation.get(name).is_some());
        found.map_or(Self::Other, |(_, kind)| *kind)
    }
}

/// Formats an ordered operation and its result, if it has one, for `tail` and `block`.
///
/// The transactions of an upgrade get a label, because they would look like failed accusations.
pub(crate) fn describe_ordered(operation: &Value, outcome: Option<&Outcome>) -> [String; 2] {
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
    let bytes = operation.get("ledger").and(operation.get("bytes"))?;
    Payload::from_operation(&hex::decode(bytes.as_str()?).ok()?)
}

pub(crate) fn is_upgrade_consent(operation: &Value) -> bool {
    matches!(upgrade_payload(operation), Some(Payload::Consent(..)))
}

/// Formats an operation's result as one line. `kind` says what kind of operation it was.
pub(crate) fn describe(kind: Kind, outcome: &Outcome) -> String {
    describe_as(kind, outcome, code_name(outcome.code))
}

/// Like [`describe`]. `known` is the name of the result code, or `None` if the code does not belong
/// to a built-in application.
fn describe_as(kind: Kind, outcome: &Outcome, known: Option<&str>) -> String {
    if let Some(refusal) = Refusal::of(outcome.code) {
        return refusal.to_string();
    }
    if let Some(refusal) = LimitRefusal::of(outcome.code) {
        return refusal.to_string();
    }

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
        None if !bytes.is_empty() => format!("{name} {}", terminal::value(&bytes)),
        Some(_) | None => name,
    }
}

/// Explains the bytes of a successful result, or returns `None` if their encoding is unknown.
fn success(kind: Kind, bytes: &[u8]) -> Option<String> {
    match (kind, bytes) {
        // A put that declares a size class is sent as a transaction.
        (Kind::Put | Kind::Transact, [0]) => Some("created".into()),
        (Kind::Put | Kind::Transact, [1]) => Some("updated".into()),
        (Kind::Put | Kind::Other, _) => None,
        (Kind::Transact, _) => count_effects(str::from_utf8(bytes).ok()?),
        (Kind::Update, _) => Some(reason(records::Update::without_values(bytes))),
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

/// Counts the rows that a write to shared tables created, updated and deleted. `effects` is the
/// result of the write. It has one word per row, and the word's first letter gives the kind of
/// change. For example, `c1 c1 u2` means two created rows and one updated row.
fn count_effects(effects: &str) -> Option<String> {
    let mut created = 0;
    let mut updated = 0;
    let mut deleted = 0;
    for effect in effects.split_whitespace() {
        match effect.parse().ok()? {
            Effect::Created(_) => created += 1,
            Effect::Updated(_) => updated += 1,
            Effect::Deleted(_) => deleted += 1,
            Effect::Nothing => {}
        }
    }

    let counts = [
        (created, "created"),
        (updated, "updated"),
        (deleted, "deleted"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let counts: Vec<String> = counts
        .map(|(count, how)| format!("{count} {how}"))
        .collect();
    Some(counts.join(", "))
}

fn reason(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let reworded = REWORDED
        .iter()
        .find_map(|(certified, plain)| Some(format!("{}{plain}", text.strip_suffix(certified)?)));
    terminal::line(reworded.as_deref().unwrap_or(&text))
}

/// Formats a submitted transaction as a table, with `result` as the description of its outcome.
pub(crate) fn table_with(submitted: &Submitted, result: Option<String>) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_described_in_words() {
        let denied = b"space a/ of bob: the signer is none of its writers";
        for (kind, code, bytes, want) in [
            (Kind::Put, 0, &[0][..], "done (created)"),
            (Kind::Put, 0, &[1], "done (updated)"),
            (Kind::Ledger, 0, &[0], "done"),
            (Kind::Transact, 0, b"", "done"),
            (
                Kind::Transact,
                0,
                b"c1 - c1 d4",
                "done (2 created, 1 deleted)",
            ),
            (Kind::Other, 0, b"paid", "done paid"),
            (Kind::Other, 0, b"(created)", r#"done "(created)""#),
            (Kind::Other, 0, b"a\n2  3/0", r#"done "a\n2  3/0""#),
            (Kind::Other, 1, b"", "absent"),
            (Kind::Other, 2, b"", "mismatch (the key does not exist)"),
            (Kind::Other, 200, b"no funds", "code 200 no funds"),
            (
                Kind::Put,
                6,
                denied,
                "denied (space a/ of bob: the signer is not one of its writers)",
            ),
        ] {
            let outcome = Outcome::new(code, bytes);
            assert_eq!(describe_as(kind, &outcome, records::code_name(code)), want);
        }
    }
}
