//! The types that describe agreements and the inbox.

use std::collections::BTreeSet;

use consortium_crypto::Digest;
use consortium_records::Who;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::{Action, Change, Fields, HiddenField, InboxItem, Signer, Subject};

/// Changes that take effect when all parties have accepted them.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Proposal {
    pub(crate) changes: Vec<Change>,
    /// The other companies that must accept. If there are none, the changes are written as soon as
    /// enough colleagues have approved them.
    #[schemars(with = "Vec<String>")]
    pub(crate) parties: BTreeSet<Who>,
    /// All members can read it.
    pub(crate) title: Option<String>,
    /// How long the parties have, including the time for which a draft waits for approval. The
    /// default is seven days.
    pub(crate) lifetime_s: Option<u32>,
}

/// A decision on the terms that were shown.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Decision {
    /// The `digest` of the agreement as it was shown. If the terms or their records differ by now,
    /// the response is 409 `changed`.
    #[schemars(with = "String")]
    pub(crate) digest: Digest,
}

/// The state of an agreement after a request.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Decided {
    #[schemars(with = "String")]
    pub(crate) id: Digest,
    pub(crate) state: AgreementState,
    /// How many more colleagues must approve before the desk signs.
    pub(crate) approvals_missing: usize,
    /// The keys of the records, if this request has written a draft without parties.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) keys: Vec<String>,
}

/// A `draft` is our own proposal, which the desk sends once enough people have approved it. It then
/// gets a new id, unless it has no parties.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AgreementState {
    Draft,
    Open,
    Executed,
    Rejected,
    Expired,
}

/// Why an agreement or a draft has ended. The state `rejected` covers `withdrawn` too, and
/// `erased`, which ends a draft when data in it may have been erased.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Ending {
    Executed,
    Rejected,
    Withdrawn,
    Erased,
    Expired,
}

impl Ending {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Executed => "executed",
            Self::Rejected => "rejected",
            Self::Withdrawn => "withdrawn",
            Self::Erased => "ended by an erasure",
            Self::Expired => "expired",
        }
    }
}

/// An agreement or a draft that has ended. It omits what an erasure could concern.
#[skip_serializing_none]
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Ended {
    #[schemars(with = "String")]
    pub(crate) id: Digest,
    pub(crate) ending: Ending,
    /// When it ended. It is written as in RFC 3339.
    pub(crate) ended: String,
    pub(crate) closed_by: Option<Signer>,
    pub(crate) title: Option<String>,
    #[serde(flatten)]
    pub(crate) subject: Subject,
    /// Whether it tells something that not all members see, apart from its amount.
    pub(crate) is_private: bool,
    /// Whether the caller has proposed it.
    pub(crate) is_own: bool,
    /// Whether it is the caller's own, and they have not ended it themselves.
    #[serde(skip)]
    pub(crate) is_news: bool,
}

/// What every description of an agreement has.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Head {
    #[schemars(with = "String")]
    pub(crate) id: Digest,
    pub(crate) state: AgreementState,
    pub(crate) title: Option<String>,
    pub(crate) proposer: Signer,
    /// When it was proposed. It is written as in RFC 3339.
    pub(crate) proposed: String,
    /// When it expires. It is written as in RFC 3339.
    pub(crate) deadline: String,
}

/// An agreement with its decrypted terms.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Agreement {
    #[serde(flatten)]
    pub(crate) head: Head,
    pub(crate) ending: Option<Ending>,
    pub(crate) parties: Vec<Party>,
    pub(crate) closed_by: Option<Signer>,
    /// Identifies the terms and the present state of the records that they change. Send it back
    /// with the decision.
    #[schemars(with = "String")]
    pub(crate) digest: Digest,
    /// The colleagues whose approvals no longer count, because a record changed after they had
    /// approved.
    pub(crate) lapsed_approvals: BTreeSet<String>,
    /// How many different people must approve.
    pub(crate) approvers: usize,
    pub(crate) approved_by: Vec<String>,
    /// Whether the caller can approve it now.
    pub(crate) may_decide: bool,
    /// Whether the caller can reject or withdraw it.
    pub(crate) may_reject: bool,
    /// Why it cannot be accepted, or would fail now.
    pub(crate) obstacle: Option<String>,
    #[serde(flatten)]
    pub(crate) terms: Terms,
}

/// A party of an agreement.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Party {
    pub(crate) name: String,
    pub(crate) accepted_by: Option<Signer>,
}

/// The part of an agreement that its digest covers.
#[skip_serializing_none]
#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct Terms {
    /// Equal changes in words. Show these first.
    pub(crate) summary: Vec<Summary>,
    /// Every change. Together with `conditions`, this is all that is signed.
    pub(crate) terms: Vec<Term>,
    /// What must hold when it executes, in words.
    pub(crate) conditions: Vec<String>,
    pub(crate) documents: Vec<AgreementDocument>,
    /// How many of those records have been written since the proposal. It is absent once the
    /// agreement is closed.
    pub(crate) records_changed: Option<usize>,
}

/// Changes that are equal in several records.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Summary {
    pub(crate) line: String,
    /// What the records hold now, in the fields whose old value the line leaves open.
    pub(crate) present_values: Vec<String>,
    pub(crate) count: usize,
}

/// One change of an agreement.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Term {
    pub(crate) action: Action,
    /// It is missing for keys outside the rulebook, which are then whole keys.
    pub(crate) space: Option<String>,
    pub(crate) keys: Vec<String>,
    /// The fields by name. Whole and decimal numbers are strings of digits, so that no parser
    /// rounds them. A request may also give them as JSON numbers.
    pub(crate) fields: Option<Fields>,
    /// The value or the set as it is written, in place of `fields`, if that form could not show it
    /// exactly.
    pub(crate) text: Option<String>,
    /// The values that a `set` requires.
    pub(crate) expected: Option<Fields>,
    /// The fields that the record has now, for a term with one key of an open agreement.
    pub(crate) old: Option<Fields>,
    /// For a `put`, the private fields that `old` lacks because the desk cannot read them.
    pub(crate) old_hidden_fields: Option<Vec<HiddenField>>,
    pub(crate) hidden_fields: Vec<HiddenField>,
}

/// A document in an agreement's terms.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct AgreementDocument {
    /// Its number for the download.
    pub(crate) index: usize,
    pub(crate) key: String,
    pub(crate) field: Option<String>,
    pub(crate) name: String,
    pub(crate) size: u64,
    pub(crate) sha256: String,
}

/// What waits for the caller.
#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct Inbox {
    /// The actions that are tasks, the `agreements` and the `closings`, earliest deadline first.
    pub(crate) items: Vec<InboxItem>,
    /// The less urgent tasks beyond 200 of one action on one company's records.
    pub(crate) items_left_out: usize,
    /// It is always true, because an inbox that is not current is an error.
    pub(crate) is_complete: bool,
    /// Those that wait for our company, and that the caller may read.
    pub(crate) agreements: Vec<AgreementSummary>,
    /// Open ones that our company has signed, and that wait for partners.
    pub(crate) sent: Vec<AgreementSummary>,
    /// Up to 100 agreements and drafts that have ended within 14 days, and that the caller may
    /// read. The caller's own come first, and then the newest.
    pub(crate) ended: Vec<Ended>,
    /// The closings that wait for our company, in the spaces where the caller may approve.
    pub(crate) closings: Vec<super::Closing>,
    /// Only administrators get these.
    pub(crate) tasks: Vec<Task>,
    /// Lasting faults that hide some items, such as a partner whose records do not fit into the
    /// desk's memory. They do not keep the desk from listing the other items.
    pub(crate) problems: BTreeSet<String>,
}

/// An agreement in a list.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct AgreementSummary {
    #[serde(flatten)]
    pub(crate) head: Head,
    pub(crate) spaces: BTreeSet<String>,
    /// A few lines such as `holder: maker → haulier, 600 packs`.
    pub(crate) summary: Vec<String>,
    pub(crate) waiting_for: Vec<String>,
    #[serde(flatten)]
    pub(crate) subject: Subject,
    /// Why it would have failed when the desk last tried it.
    pub(crate) obstacle: Option<String>,
    /// Whether the caller can approve it now.
    pub(crate) may_decide: bool,
    /// The colleagues who have approved it so far.
    pub(crate) approved_by: Vec<String>,
}

/// A decision that needs the company's identity key, which the desk does not have.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Task {
    pub(crate) kind: TaskKind,
    pub(crate) title: String,
    pub(crate) details: Vec<String>,
    /// The command that shows and decides it.
    pub(crate) command: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TaskKind {
    Rulebook,
    Ballot,
    Upgrade,
    Closing,
    Space,
}
