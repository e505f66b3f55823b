//! Describes the operations and results of `records`, also in the commands of the engine.

use consortium_cli::shared::operation_words::{Explainer, KeyUse};
use consortium_cli::shared::outcome::{self, Kind};
use consortium_cli::shared::wording::Wording;
use consortium_client::entries::StoredForm;
use consortium_records::{Effect, Operation, Update};
use serde_json::Value;

inventory::submit!(Wording {
    kind,
    kind_of_json,
    keys,
    reason,
    remark
});

pub(crate) const TRANSACT: Kind = Kind::Worded(|result| match result {
    // A put that declares a size class is sent as a transaction.
    [0 | 1] => outcome::success(Kind::Put, result),
    // The members have assigned these numbers.
    _ if result.starts_with(b"numbers ") => Some(outcome::reason(result)),
    _ => count_effects(str::from_utf8(result).ok()?),
});

/// An update or its acceptance, whose result ends with the records' new values.
const UPDATE: Kind = Kind::Worded(|result| Some(outcome::reason(Update::without_values(result))));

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

fn kind(operation: &[u8]) -> Option<Kind> {
    if let Ok(Operation::Transact(_)) = Operation::from_bytes(operation) {
        return Some(TRANSACT);
    }
    is_update(operation).then_some(UPDATE)
}

fn is_update(operation: &[u8]) -> bool {
    matches!(
        Operation::from_bytes(operation),
        Ok(Operation::Update(_) | Operation::AcceptUpdate(..))
    )
}

fn kind_of_json(operation: &Value) -> Option<Kind> {
    let bytes = operation
        .as_str()
        .and_then(|digits| hex::decode(digits).ok());
    let terms = operation.get("accept").unwrap_or(operation);
    if terms.get("update").is_some() || bytes.is_some_and(|bytes| is_update(&bytes)) {
        return Some(UPDATE);
    }
    operation.get("transact").map(|_| TRANSACT)
}

fn keys(json: &Value) -> Option<Vec<KeyUse>> {
    let name = Explainer::name(json);
    if let Some(update) = json.get("update") {
        return Some(keys_of_update(update));
    }

    // `propose` and `accept` contain a transaction, which may or may not execute.
    let mut uses = match (json[name].get("update"), json[name].get("transact")) {
        (Some(update), _) => keys_of_update(update),
        (None, Some(transaction)) => keys_of_transaction(transaction)?,
        (None, None) => return keys_of_transaction(&json[name]),
    };
    for key_use in &mut uses {
        key_use.action = format!("{name} {}", key_use.action);
    }
    Some(uses)
}

fn keys_of_transaction(transaction: &Value) -> Option<Vec<KeyUse>> {
    let is_hex = transaction["encoding"] == "hex";
    let changes = transaction["do"].as_array()?.iter();
    Some(
        changes
            .filter_map(|change| KeyUse::of(change, is_hex))
            .collect(),
    )
}

/// Returns the keys of an update. The value of a record is the object of the fields to set.
fn keys_of_update(update: &Value) -> Vec<KeyUse> {
    let mut uses = keys_of_transaction(&update["transact"]).unwrap_or_default();
    for set in update["set"].as_array().into_iter().flatten() {
        let keys = set["keys"].as_array().into_iter().flatten();
        for key in keys.filter_map(Value::as_str) {
            uses.push(KeyUse {
                action: "set".into(),
                key: match set["encoding"].as_str() {
                    Some("hex") => hex::decode(key).unwrap_or_default(),
                    Some(_) | None => key.into(),
                },
                value: set["fields"].as_str().map(Vec::from),
            });
        }
    }
    uses
}

fn reason(text: &str) -> Option<String> {
    let mut pairs = REWORDED.iter();
    pairs.find_map(|(certified, plain)| Some(format!("{}{plain}", text.strip_suffix(certified)?)))
}

/// The remark is about the form of the value alone, whichever key has it.
fn remark(value: &[u8]) -> Option<&'static str> {
    let is_digest = StoredForm::of(&[], value) == StoredForm::Digest;
    is_digest.then_some("which has the form of a forgettable value's salted digest")
}

#[cfg(test)]
mod tests {
    use consortium_api::Outcome;
    use consortium_cli::shared::outcome::describe;

    use super::*;

    #[test]
    fn results_are_described_in_words() {
        let denied = b"space a/ of bob: the signer is none of its writers";
        for (kind, code, bytes, want) in [
            (Kind::Put, 0, &[0][..], "done (created)"),
            (Kind::Put, 0, &[1], "done (updated)"),
            (Kind::Ledger, 0, &[0], "done"),
            (TRANSACT, 0, b"", "done"),
            (TRANSACT, 0, b"c1 - c1 d4", "done (2 created, 1 deleted)"),
            (Kind::Other, 0, b"paid", "done paid"),
            (Kind::Other, 0, b"(created)", r#"done "(created)""#),
            (Kind::Other, 0, b"a\n2  3/0", r#"done "a\n2  3/0""#),
            (Kind::Other, 1, b"", "absent"),
            (Kind::Other, 2, b"", "mismatch (the key does not exist)"),
            (Kind::Other, 200, b"no funds", "code 200 no funds"),
            (Kind::Other, 200, br#""late""#, r#"code 200 "late""#),
            (
                Kind::Put,
                6,
                denied,
                "denied (space a/ of bob: the signer is not one of its writers)",
            ),
        ] {
            let outcome = Outcome::new(code, bytes);
            assert_eq!(describe(kind, &outcome), want);
        }
    }
}
