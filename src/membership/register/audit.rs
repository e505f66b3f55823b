//! The audit trail of the membership, which records who changed what and when.
//!
//! Entries are in chain order and have permanent sequence numbers. Only the latest 1,024 are
//! retained. Older changes can be found in the blocks.

use std::collections::VecDeque;
use std::fmt;

use consortium_blocks::Clients;
use consortium_blocks::evidence::FaultKind;
use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::{Digest, PublicKey};
use serde::{Deserialize, Serialize};

use super::member::Status;

/// The number of audit entries that are retained.
pub const AUDIT_MAX: usize = 1024;

/// An event in the life of a ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Say {
    /// A member opened the ballot, which also counts as its approval.
    Opened,
    /// A member voted in favour.
    Approved,
    /// A member voted against.
    Rejected,
    /// The ballot reached the required number of approvals.
    Passed,
    /// The ballot failed, because too many members voted against it or because the request to join
    /// that it was about has ended.
    Fell,
}

impl Say {
    /// Returns the name used in output.
    pub const fn name(self) -> &'static str {
        match self {
            Say::Opened => "opened",
            Say::Approved => "approved",
            Say::Rejected => "rejected",
            Say::Passed => "passed",
            Say::Fell => "fell",
        }
    }
}

/// The change that an audit entry records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Deed {
    /// The ballot with this id was opened, voted on or closed.
    Ballot(Digest, Say),
    /// A prospective member asked to join.
    Requested,
    /// The member's status changed to this one.
    Status(Status),
    /// The member was excluded on evidence of this kind of fault.
    Convicted(FaultKind),
    /// The member was removed from the register.
    Dropped,
    /// The member requested a new consensus key, which triggers a view change.
    Renewal,
    /// The member's weight changed to this value.
    Weight(u32),
    /// The member's address changed.
    Address,
    /// The member changed its identity key and now has this id.
    Identity(MemberId),
    /// The member's certified consensus key changed to this one.
    Key(PublicKey),
    /// A client was added to the list of clients that may submit transactions (`true`), or removed
    /// from that list (`false`).
    Client(PublicKey, bool),
    /// The rules for the next view changed.
    Rules,
    /// This view began.
    View(ViewId),
}

impl fmt::Display for Deed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Deed::Ballot(ballot, say) => write!(f, "{} {ballot}", say.name()),
            Deed::Requested => f.write_str("requested"),
            Deed::Status(status) => f.write_str(status.name()),
            Deed::Convicted(kind) => write!(f, "excluded {}", kind.name()),
            Deed::Dropped => f.write_str("dropped"),
            Deed::Renewal => f.write_str("key_wanted"),
            Deed::Weight(weight) => write!(f, "weight {weight}"),
            Deed::Address => f.write_str("address"),
            Deed::Identity(member) => write!(f, "identity {member}"),
            Deed::Key(key) => write!(f, "key {key}"),
            Deed::Client(Clients::MEMBERS, true) => f.write_str("client_listed members"),
            Deed::Client(Clients::MEMBERS, false) => f.write_str("client_struck members"),
            Deed::Client(key, true) => write!(f, "client_listed {key}"),
            Deed::Client(key, false) => write!(f, "client_struck {key}"),
            Deed::Rules => f.write_str("parameters"),
            Deed::View(view) => write!(f, "view {view}"),
        }
    }
}

/// An entry in the audit trail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The height of the block that made the change.
    pub height: Height,
    /// The member that signed the transaction, or `None` if no member caused the change directly,
    /// as in a reconfiguration.
    pub by: Option<MemberId>,
    /// The member affected, if any.
    pub member: Option<MemberId>,
    /// The change that was made.
    pub deed: Deed,
}

/// The most recent entries of the audit trail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    /// The total number of entries so far, which is the sequence number of the next one.
    next: u64,
    entries: VecDeque<Entry>,
}

impl Audit {
    /// Returns the total number of entries, including those that are no longer retained.
    pub fn count(&self) -> u64 {
        self.next
    }

    /// Iterates over the retained entries, oldest first, each with its sequence number.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = (u64, &Entry)> {
        let first = self.next - self.entries.len() as u64;
        let count = self.entries.len();
        (0..count).map(move |index| (first + index as u64, &self.entries[index]))
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.next += 1;
        self.entries.push_back(entry);
        if self.entries.len() > AUDIT_MAX {
            self.entries.pop_front();
        }
    }
}
