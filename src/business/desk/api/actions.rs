//! The types that describe actions, and the work that waits in the inbox.

use std::collections::BTreeSet;

use consortium_crypto::Digest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;

use super::{AgreementState, Fields};

/// An action that is open to our company on one record.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct OpenAction {
    pub(crate) name: String,
    /// The deadline. It is written as in RFC 3339.
    pub(crate) due: Option<String>,
    /// The date, if the deadline is the end of a day in the rulebook's time zone.
    pub(crate) due_date: Option<String>,
    /// The right that the caller lacks.
    pub(crate) obstacle: Option<String>,
}

/// The inputs of an action.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ActionRequest {
    /// The record on which the action is open, without the space's prefix.
    pub(crate) key: String,
    /// The version that it must still have. An action that changes it requires this.
    pub(crate) version: Option<u64>,
    /// The fields that the action asks for, and any that a dry run has returned in `filled`.
    #[schemars(with = "Option<Fields>")]
    pub(crate) fields: Option<Box<RawValue>>,
    /// As in a `Change`.
    pub(crate) erasures: Option<u64>,
}

/// What has become of an action.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Performed {
    /// It is `open` if partners must accept, and `draft` if colleagues must approve.
    pub(crate) state: AgreementState,
    /// The key that was written, if the state is `executed`.
    pub(crate) keys: Vec<String>,
    pub(crate) height: Option<u64>,
    /// The agreement or the draft.
    #[schemars(with = "Option<String>")]
    pub(crate) id: Option<Digest>,
    pub(crate) approvals_missing: Option<usize>,
}

/// Something that waits for our company.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct InboxItem {
    /// The id of the agreement, draft or closing. A task's id follows from its record and action.
    #[schemars(with = "String")]
    pub(crate) id: Digest,
    pub(crate) kind: ItemKind,
    /// It can be a partner's text.
    pub(crate) title: String,
    #[serde(flatten)]
    pub(crate) subject: Subject,
    pub(crate) action: Option<String>,
    /// Our own draft or open agreement that would perform this task.
    #[schemars(with = "Option<String>")]
    pub(crate) proposal: Option<Digest>,
    /// When it was proposed, or its record was last written. It is written as in RFC 3339.
    pub(crate) since: Option<String>,
    /// The deadline. It is written as in RFC 3339.
    pub(crate) due: Option<String>,
    /// The date, if the deadline is the end of a day in the rulebook's time zone.
    pub(crate) due_date: Option<String>,
    #[serde(skip)]
    pub(crate) due_s: Option<i64>,
    /// Why it would fail now, or the right that the caller lacks for a task.
    pub(crate) obstacle: Option<String>,
    /// Whether the caller can perform or approve it.
    pub(crate) may_act: bool,
    /// Whether it tells something that not all members see, apart from its amount and its obstacle.
    pub(crate) is_private: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ItemKind {
    Task,
    Agreement,
    Draft,
    Closing,
}

/// What an entry of the inbox is about.
#[skip_serializing_none]
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Subject {
    /// The space of the record, or of a closing.
    pub(crate) space: Option<String>,
    /// The record's key. In a draft, `…` stands for a number that is assigned later.
    pub(crate) key: Option<String>,
    /// How many further records an agreement changes.
    pub(crate) more_records: usize,
    /// The other companies.
    pub(crate) parties: BTreeSet<String>,
    /// An agreement has it if exactly one of its records has an amount.
    pub(crate) amount: Option<Amount>,
}

/// The figure that stands for a record.
#[skip_serializing_none]
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Amount {
    pub(crate) value: String,
    pub(crate) unit: Option<String>,
    pub(crate) is_private: bool,
}
