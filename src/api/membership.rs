//! The JSON types that describe a ledger's members, their keys, their committees and their faults.

use std::collections::BTreeMap;

use consortium_blocks::evidence::FaultKind;
use consortium_blocks::{Step, ViewRules};
use consortium_committee::{Height, MemberId, Regency, ViewId};
use consortium_crypto::{Digest, PublicKey};
use serde::{Deserialize, Serialize};

/// One page of the protocol violations that a member has recorded about other members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Faults {
    /// The number of faults whose evidence the member retains.
    pub faults_count: u32,
    /// The number of faults seen of each kind, including those that are not retained.
    pub seen: BTreeMap<FaultKind, u64>,
    /// The requested page of faults, in the order in which they were detected.
    pub faults: Vec<FaultEntry>,
}

/// A protocol violation with its evidence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultEntry {
    /// The accused member.
    pub who: MemberId,
    /// The kind of violation.
    pub kind: FaultKind,
    /// The height at which it happened.
    pub height: Height,
    /// The leader term in which the violation happened.
    pub regency: Regency,
    /// The canonical encoding of the evidence, in hex. `consortium verify --evidence` verifies it,
    /// and says whether it proves a fault even if the chain has forked.
    pub evidence: String,
}

/// The maximum number of views (epochs) in one response to `GET /v1/views`.
pub const PAGE_VIEWS_MAX: u32 = 100;

/// One page of the history of views (epochs). Taken together, all pages list every committee from
/// the founders in the genesis file to the current committee.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Views {
    /// The newest view that the member can prove.
    pub newest: ViewId,
    /// The requested views, in ascending order.
    pub views: Vec<ViewEntry>,
}

/// A view (epoch), with the proof that the previous view's committee approved it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewEntry {
    /// The number of the view.
    pub view: ViewId,
    /// The height of the reconfiguration block that started the view.
    pub height: Height,
    /// The digest of that block's header.
    pub digest: Digest,
    /// The members of the committee, ordered by their index in it.
    pub committee: Vec<MemberId>,
    /// The reconfiguration block and its certificate. In JSON, they are canonical encodings in hex.
    pub step: Step,
}

/// The membership list, with the open ballots and the rules for choosing committees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The height of the state that was read.
    pub height: Height,
    /// The current view.
    pub view: u64,
    /// The number of members that may vote on ballots.
    pub voters: u32,
    /// The number of approvals that a ballot needs to pass.
    pub votes_needed: u32,
    /// Whether a new view (epoch) must start because the members, their keys or the rules have
    /// changed.
    pub changed: bool,
    /// The rules for choosing and rotating committees, which apply from the next view on.
    pub parameters: ViewRules,
    /// The number of client keys that are allowed to submit, or `None` if any client may submit.
    pub clients_count: Option<u32>,
    /// The members, in ascending order of ID.
    pub members: Vec<MemberEntry>,
    /// The open ballots.
    pub ballots: Vec<BallotEntry>,
    /// The invitations that partners have not accepted yet. [`Signers`] has those that have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub invited_partners: Vec<InvitedPartner>,
    /// The newest entries of the audit trail, oldest first. Empty unless they were requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<HistoryEntry>,
}

/// An entry of the membership list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberEntry {
    /// The member's ID.
    pub id: MemberId,
    /// The member's display name.
    pub name: String,
    /// One of `invited`, `joining`, `caught_up`, `seated`, `leaving` and `excluded`.
    pub status: String,
    /// The member's weight when a committee is drawn at random.
    pub weight: u32,
    /// Free-form labels that describe the member.
    pub tags: Vec<String>,
    /// The addresses at which other members connect to it.
    pub addresses: Vec<String>,
    /// Whether it is on the current committee.
    pub seated: bool,
    /// Its identity key.
    pub identity: PublicKey,
    /// The member's consensus key, as recorded on the ledger.
    pub consensus: Option<PublicKey>,
    /// The height at which the member was admitted. If it has not joined yet, the height at which
    /// it was invited.
    pub admitted: Height,
    /// Whether it has joined but has never caught up, so that it has no vote yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub newcomer: bool,
}

/// An invitation to join as a partner, which is a company without a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitedPartner {
    /// The name under which it may join.
    pub name: String,
    /// Its identity key.
    pub key: PublicKey,
    /// The member that has invited it, and will bear its quota.
    pub sponsor: String,
}

/// The standing of a partner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartnerEntry {
    /// The name of its last sponsor.
    pub sponsor: String,
    /// Whether it may write, because that sponsor is still a member and has not suspended it.
    pub sponsored: bool,
    /// The member that it has asked to become its sponsor.
    pub asked: Option<String>,
}

/// A proposed change that is waiting for the members' votes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BallotEntry {
    /// The ID by which votes refer to the ballot.
    pub id: Digest,
    /// The kind of change, for example `invite`, `exclude`, `replace`, `weight`, `client` or
    /// `parameters`.
    pub kind: String,
    /// A description of the change, including the proposed value.
    pub what: String,
    /// The member that the ballot concerns. For a ballot on admitting a member, this is the
    /// candidate.
    pub member: Option<MemberId>,
    /// The name that the new member chose.
    pub name: Option<String>,
    /// The height at which the ballot was opened.
    pub opened: Height,
    /// The members that approved it.
    pub approvals: Vec<MemberId>,
    /// The members that rejected it.
    pub rejections: Vec<MemberId>,
}

/// An entry of the audit trail of membership changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// The position of the entry in the whole trail, starting at 0.
    pub place: u64,
    /// The height of the block that made the change.
    pub height: Height,
    /// The member that signed the change, or `None` if the ledger made it automatically.
    pub by: Option<MemberId>,
    /// The member that the change concerns.
    pub member: Option<MemberId>,
    /// A description of the change.
    pub what: String,
}

/// The members and partners, and the client keys that they have registered under a name, from
/// `GET /v1/signers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signers {
    /// The height of the state that was read.
    pub height: Height,
    /// The keys, grouped by member. Each member's identity key comes before its clients.
    pub signers: Vec<SignerEntry>,
}

impl Signers {
    /// Returns the key that has the full name `name`.
    pub fn key_of(&self, name: &str) -> Option<PublicKey> {
        let found = self.signers.iter().find(|signer| signer.name == name);
        found.map(|signer| signer.key)
    }

    /// Returns the entry of `key`, if it has a name.
    pub fn entry_of(&self, key: &PublicKey) -> Option<&SignerEntry> {
        self.signers.iter().find(|signer| signer.key == *key)
    }
}

/// A named key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignerEntry {
    /// The full name, for example `alice` or `alice/billing`.
    pub name: String,
    /// The name of the member that is responsible for the key.
    pub member: String,
    /// The name that the member gave the client, or `None` for the member's identity key.
    pub client: Option<String>,
    /// The public key.
    pub key: PublicKey,
    /// The first height at which the key could sign under this name.
    pub since: Height,
    /// Present if this is the identity key of a partner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partner: Option<PartnerEntry>,
    /// Whether this is the identity key of a member that has joined but has never caught up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub newcomer: bool,
}

impl SignerEntry {
    /// Returns whether this is the identity key of a voting member.
    pub fn has_vote(&self) -> bool {
        self.client.is_none() && self.partner.is_none() && !self.newcomer
    }
}
