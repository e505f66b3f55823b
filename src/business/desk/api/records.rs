//! The types that describe records, their lists and their feed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::{Fields, OpenAction};

/// One version of a record.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Record {
    /// The key without the space's prefix.
    pub(crate) key: String,
    pub(crate) state: RecordState,
    /// The fields by name. Whole and decimal numbers are strings of digits, so that no parser
    /// rounds them. A request may also give them as JSON numbers.
    pub(crate) fields: Option<Fields>,
    /// The value, if the space has no fields or the value is not a JSON object.
    pub(crate) text: Option<String>,
    /// Rows of a list lack it, so read the record before you edit it. It is 0 for a key that was
    /// never written.
    pub(crate) version: Option<u64>,
    /// How often it has been erased, if ever. Only a read of one record has it.
    pub(crate) erasures: Option<u64>,
    /// The `at` of each of its documents that has been erased. Rows of a list lack it.
    pub(crate) erased_documents: Option<Vec<String>>,
    pub(crate) height: Option<u64>,
    /// When it was written. It is written as in RFC 3339.
    pub(crate) time: Option<String>,
    pub(crate) signers: Vec<Signer>,
    pub(crate) hidden_fields: Vec<HiddenField>,
    /// The private rule that the record breaks. If the text begins with `not checked: `, the rule
    /// needs a value that is closed, erased or missing. Either way, the record is `unreadable`
    /// until a correction replaces it.
    pub(crate) breach: Option<String>,
    /// The details of `breach`. Only a read of one record has them, and only if no hidden field is
    /// involved.
    pub(crate) dispute: Option<Dispute>,
    /// The rulebook's totals over the records that refer to this one, as far as the caller may read
    /// those. Only a read of one record has them.
    pub(crate) totals: Option<Vec<Total>>,
    /// The actions that are open to our company. Only a read of one record has them.
    pub(crate) actions: Option<Vec<OpenAction>>,
}

/// A record in breach. To correct it, `put` the whole record, or propose that to its parties.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Dispute {
    /// The version that is at fault, which can be an earlier one than the record's.
    pub(crate) version: Option<u64>,
    /// The signers of that version.
    pub(crate) signers: Vec<Signer>,
    /// When it was written. It is written as in RFC 3339.
    pub(crate) time: Option<String>,
    /// Whether the rule cannot be checked, and may also be met.
    pub(crate) is_unchecked: bool,
    /// The record's present fields. Use them only to prepare the correction.
    pub(crate) fields: Option<Fields>,
}

/// A sum or a count of the records that refer to a record, or a formula over those.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Total {
    pub(crate) name: String,
    /// It is missing if the company cannot read all those records, or if they are still counted.
    pub(crate) value: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RecordState {
    Present,
    Absent,
    Forgotten,
    Unreadable,
    Closed,
    Withheld,
}

/// Who signed.
#[skip_serializing_none]
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Signer {
    /// The key's name on the ledger, such as `hospital/desk`.
    pub(crate) name: String,
    /// The name or pseudonym of the person who acted, as that company states it.
    pub(crate) person: Option<String>,
    /// The real names behind `person`, if it is of our own company.
    pub(crate) person_name: Option<String>,
}

/// A private field that the company cannot read.
#[derive(Serialize, JsonSchema)]
pub(crate) struct HiddenField {
    pub(crate) name: String,
    pub(crate) reason: HiddenReason,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum HiddenReason {
    NotParty,
    NoKey,
    Forgotten,
    Withheld,
    Unavailable,
    Unreadable,
}

/// Versions of a record, newest first.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct History {
    pub(crate) versions: Vec<Record>,
    /// Pass it as `from` to get older versions.
    pub(crate) next: Option<u64>,
    /// Present if the record is closed, so that it can no longer be changed.
    pub(crate) is_closed: Option<bool>,
}

/// The value for a field of the type `document`. Whoever has it can decrypt the file.
#[skip_serializing_none]
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Document {
    pub(crate) name: String,
    pub(crate) size: u64,
    pub(crate) sha256: String,
    pub(crate) id: Option<String>,
    pub(crate) secret: Option<String>,
    /// Where the members store it.
    pub(crate) at: Option<String>,
}

/// The next changes, in the ledger's order.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Changes {
    pub(crate) changes: Vec<FeedItem>,
    /// Whether the response ends before the changes that preceded the request, so that the caller
    /// should ask again at once.
    pub(crate) has_more: bool,
    /// Pass it as `after` in the next request.
    pub(crate) cursor: String,
}

/// One change.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct FeedItem {
    /// `record` is a write. `reload` means that the space has changed in a way that has no events,
    /// so list it again. `agreement` means that the inbox may have changed.
    pub(crate) kind: FeedKind,
    pub(crate) space: Option<String>,
    /// With `reload`, the record whose erasable private fields have been erased. Erase them in your
    /// copy, because a list no longer has a closed record.
    pub(crate) erased_key: Option<String>,
    pub(crate) record: Option<Record>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FeedKind {
    Record,
    Reload,
    Agreement,
}
