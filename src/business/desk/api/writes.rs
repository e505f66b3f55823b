//! The types that describe writes and imports.

use std::collections::BTreeSet;

use consortium_crypto::Digest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;

use super::Fields;
use crate::problem::Problem;

/// Changes that take effect together or not at all.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Write {
    pub(crate) changes: Vec<Change>,
}

/// One change of a write.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Change {
    /// `put` stores a whole record, `set` changes some fields of one or many records, and `delete`
    /// removes a record.
    pub(crate) action: Action,
    pub(crate) space: String,
    /// The key without the space's prefix. A `put` can leave it out if the space has a key
    /// template. If the rulebook fills in a part of that key, the version must be 0.
    pub(crate) key: Option<String>,
    /// The keys of a `set` on several records.
    pub(crate) keys: Option<Vec<String>>,
    /// The version that the record must still have, or 0 if it must be new. `put` and `delete`
    /// require it. A `set` can have it if it has one key.
    pub(crate) version: Option<u64>,
    /// The fields by name. Whole and decimal numbers are strings of digits, so that no parser
    /// rounds them. A request may also give them as JSON numbers.
    #[schemars(with = "Option<Fields>")]
    pub(crate) fields: Option<Box<RawValue>>,
    /// The value of a `put` in a space without fields.
    pub(crate) text: Option<String>,
    /// For a `set`, the values that fields must still have in every record.
    #[schemars(with = "Option<Fields>")]
    pub(crate) expected: Option<Box<RawValue>>,
    /// The record's `erasures`, as the caller has read them. An erased record takes erasable values
    /// only with this number, so that no request undoes an erasure of which its caller is unaware.
    pub(crate) erasures: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    Put,
    Set,
    Delete,
}

/// A write that is durable.
#[skip_serializing_none]
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Written {
    pub(crate) height: Option<u64>,
    /// The first key of each change.
    pub(crate) keys: Vec<String>,
}

/// What a write would do now. Nothing was signed.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Trial {
    pub(crate) is_accepted: bool,
    pub(crate) problem: Option<Problem>,
    /// The first key of each change, as far as it is known.
    pub(crate) keys: Vec<String>,
    /// For each change of one record, the computed fields and defaults that it would get now.
    pub(crate) filled: Option<Vec<Fields>>,
}

/// The record whose personal data is to be erased.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Erasure {
    /// The key without the space's prefix.
    pub(crate) key: String,
    /// The version that a read of the record gives, even after its deletion. Only a closed record
    /// may lack one.
    pub(crate) version: Option<u64>,
}

/// The result of an erasure. It is complete if all properties are 0 or empty.
#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct Erased {
    /// If it is 1, nothing is erased until a second person sends the same request.
    pub(crate) approvals_missing: usize,
    /// The companies that must erase the record too, because only they can erase some of its data.
    pub(crate) other_companies: BTreeSet<String>,
    /// Sentences about anything else that stays.
    pub(crate) notes: BTreeSet<&'static str>,
}

/// How a spreadsheet would be read.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ImportLayout {
    /// Correct it, and pass it as the `layout` of a preview. `docs/use/import.md` has its settings.
    #[schemars(with = "Fields")]
    pub(crate) layout: serde_json::Value,
    /// One cell of each column.
    pub(crate) examples: Vec<String>,
}

/// What an import would do, or has done.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Import {
    pub(crate) rows: usize,
    pub(crate) created: usize,
    pub(crate) replaced: usize,
    pub(crate) unchanged: usize,
    pub(crate) kept: usize,
    /// The further rows that give no record, such as titles and subtotals. `notes` names them.
    pub(crate) skipped: u64,
    /// The first 100. If there are any, a preview cannot be imported.
    pub(crate) problems: Vec<RowProblem>,
    /// The first 100 rows.
    pub(crate) sample: Vec<ImportRow>,
    /// Identifies this preview, and what the file would change.
    #[schemars(with = "String")]
    pub(crate) digest: Digest,
    pub(crate) is_written: bool,
    /// What was assumed about the file, for a person to check.
    pub(crate) notes: Vec<String>,
    /// The first 100 fields that replaced records lose.
    pub(crate) removals: Vec<Removal>,
    /// The other companies that become readers of private fields.
    pub(crate) new_readers: Vec<NewReader>,
    /// If the only problem is that partners or a second person must sign the rows, this is the
    /// body for `POST /v1/proposals`.
    #[schemars(with = "Option<super::Proposal>")]
    pub(crate) agreement: Option<serde_json::Value>,
}

/// How far an import has come. It checks all rows before it writes the first.
#[derive(Clone, Copy, Default, Serialize, JsonSchema)]
pub(crate) struct ImportProgress {
    /// The rows that it has to write, or 0 while it reads the file.
    pub(crate) rows: usize,
    pub(crate) checked: usize,
    pub(crate) written: usize,
    pub(crate) is_cancelled: bool,
}

/// A row of a spreadsheet.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct ImportRow {
    pub(crate) line: u64,
    pub(crate) key: String,
    pub(crate) verdict: Verdict,
    /// The fields by name. Whole and decimal numbers are strings of digits, so that no parser
    /// rounds them. A request may also give them as JSON numbers.
    pub(crate) fields: Option<Fields>,
    /// The version of the record on which the row is written, if it is written.
    pub(crate) version: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    Create,
    Replace,
    Unchanged,
    Keep,
    Problem,
}

/// A field that an import removes from some records.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Removal {
    pub(crate) field: String,
    pub(crate) records: u64,
}

/// A company that an import makes a reader in some records.
#[derive(Serialize, JsonSchema)]
pub(crate) struct NewReader {
    pub(crate) company: String,
    pub(crate) fields: BTreeSet<String>,
    pub(crate) records: u64,
}

/// Why a row cannot be imported.
#[skip_serializing_none]
#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct RowProblem {
    pub(crate) line: Option<u64>,
    /// The cell that is at fault, such as `E7`.
    pub(crate) cell: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) field: Option<String>,
    pub(crate) message: String,
    pub(crate) may_be_subtotal: bool,
    /// If the row may have been imported before, the value for `imported_after` that declares it
    /// new. If it has been imported, pass a time before that import instead.
    pub(crate) new_after: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Existing {
    Stop,
    Keep,
    Update,
    Replace,
}
