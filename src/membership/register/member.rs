//! A member's entry in the register.
//!
//! A member has a vote from the time it first catches up until it leaves or is excluded. Below
//! format 7, it has one as soon as it joins. To be eligible for a committee, it must have caught up
//! with its present consensus key, and have a nonzero weight.

use consortium_blocks::{Feature, LedgerRules, body};
use consortium_committee::{Height, KeyProof, ViewId};
use consortium_crypto::{Digest, PublicKey};
use serde::{Deserialize, Serialize};

use super::invitation::Terms;
use super::operation::Request;

/// The stage of a member's life cycle, as recorded on the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// The members have voted to admit this member, but it has not asked to join yet, so it is not
    /// on the membership list.
    Invited,
    /// The member is on the membership list, but has not yet shown that it has caught up.
    Joining,
    /// The member has caught up and is eligible for committees, but is not on the current one.
    CaughtUp,
    /// The member is on the current committee.
    Seated,
    /// The member has asked to leave. It has no vote, and the next view is formed without it.
    Leaving,
    /// The member was excluded. It has no vote, and the next view is formed without it.
    Excluded,
}

impl Status {
    /// Returns the name used in output.
    pub const fn name(self) -> &'static str {
        match self {
            Status::Invited => "invited",
            Status::Joining => "joining",
            Status::CaughtUp => "caught_up",
            Status::Seated => "seated",
            Status::Leaving => "leaving",
            Status::Excluded => "excluded",
        }
    }

    /// Returns whether a member with this status has joined, and is not leaving or excluded.
    pub const fn has_joined(self) -> bool {
        matches!(self, Status::Joining | Status::CaughtUp | Status::Seated)
    }

    /// Returns whether a member with this status has caught up and is not leaving or excluded.
    pub const fn is_ready(self) -> bool {
        matches!(self, Status::CaughtUp | Status::Seated)
    }
}

/// A member's consensus key as recorded on the chain. The signatures that prove ownership of the
/// key also cover a view and a block digest, so both are stored here for verifying those
/// signatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certified {
    /// The key and its proofs.
    pub proof: KeyProof,
    /// The view for which the key's proofs were signed. It is 0 for a key given at admission.
    pub view: ViewId,
    /// The digest of the block that announced the committee for which this key was created. The
    /// key's proofs sign this digest. It is zero for a key that the member supplied when it was
    /// admitted.
    pub assemble: Digest,
}

impl Certified {
    /// Wraps a key that was given at admission.
    pub fn admitted(proof: KeyProof) -> Self {
        Self {
            proof,
            view: ViewId(0),
            assemble: Digest::ZERO,
        }
    }
}

/// Everything that the register records about one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The member's identity key. Its digest is the member's id.
    pub identity: PublicKey,
    /// A serial number that is assigned when the member is admitted. It survives a change of
    /// identity key, so votes are recorded under it.
    pub number: u32,
    /// The name that the member chose. While the member is only invited, it is the name that the
    /// invitation fixed, or empty if any name will do.
    pub name: String,
    /// The `host:port` at which other members reach this member. May be empty. While the member is
    /// only invited, it is the address that the invitation fixed, if any.
    pub address: String,
    /// The member's on-chain tags, sorted.
    pub tags: Vec<String>,
    /// The member's weight when a committee is drawn. A higher weight makes the member more likely
    /// to be selected.
    pub weight: u32,
    /// The member's certified consensus key, if it has one.
    pub key: Option<Certified>,
    /// The height at which the member was admitted or invited.
    pub admitted: Height,
    /// The member's current status.
    pub status: Status,
    /// Whether the member is on the current committee, even if it is leaving or excluded.
    pub is_seated: bool,
    /// The existing member that this one replaces. That member leaves once this one has caught up.
    pub replaces: Option<consortium_committee::MemberId>,
    /// Whether the member joined from format 7 on, and has never caught up. A member that
    /// rejoins is no newcomer. The flag is stored apart, with the other additions of that format.
    #[serde(skip)]
    pub is_newcomer: bool,
}

impl Member {
    /// Creates the entry for an invited member, whose name and address are not yet known.
    pub(super) fn invited(identity: PublicKey, number: u32, height: Height) -> Self {
        Self {
            identity,
            number,
            name: String::new(),
            address: String::new(),
            tags: Vec::new(),
            weight: 1,
            key: None,
            admitted: height,
            status: Status::Invited,
            is_seated: false,
            replaces: None,
            is_newcomer: false,
        }
    }

    /// Records what an invitation requires of this member's request to join.
    pub(super) fn set_terms(&mut self, terms: Option<Terms>) {
        if let Some(Terms { name, address }) = terms {
            self.name = name;
            if !address.is_empty() {
                self.address = address;
            }
        }
    }

    /// Returns whether the invitation of this member permits the name `name`.
    pub(super) fn may_join_as(&self, name: &str) -> bool {
        self.name.is_empty() || self.name == name
    }

    /// Returns whether the invitation of this member permits `address`.
    pub(super) fn may_join_at(&self, address: &str) -> bool {
        self.address.is_empty() || self.address == address
    }

    /// Fills in the details from a request to join, and sets the status to joining.
    pub(super) fn join(&mut self, request: Request, height: Height, rules: LedgerRules) {
        let Request {
            name,
            address,
            tags,
            key,
        } = request;

        self.name = name;
        self.address = address;
        self.tags = tags;
        self.key = Some(Certified::admitted(key));
        self.admitted = height;
        self.status = Status::Joining;
        self.is_newcomer = rules.has(Feature::EarnedVotes);
    }

    /// Returns whether the member may vote, and counts towards the n of every n − f.
    pub fn has_vote(&self) -> bool {
        self.status.has_joined() && !self.is_newcomer
    }

    /// Returns whether other members communicate with this one. They do so from the time it joins
    /// until the last view that includes it ends.
    pub fn is_met(&self) -> bool {
        self.is_seated || self.status.has_joined()
    }

    /// Returns the member's consensus key.
    pub fn consensus(&self) -> Option<PublicKey> {
        self.key.map(|certified| certified.proof.key)
    }

    /// Returns whether the member is eligible for a committee: it has caught up and has a consensus
    /// key and a nonzero weight.
    pub fn is_drawable(&self) -> bool {
        self.status.is_ready() && self.key.is_some() && self.weight > 0
    }

    /// Returns the member's entry for a reconfiguration block, or `None` if it has no vote or no
    /// key. A group engine counts everybody in that block, so a newcomer must not be in it.
    pub fn listed(&self) -> Option<body::Listed> {
        if !self.has_vote() {
            return None;
        }

        let certified = self.key?;
        Some(body::Listed {
            identity: self.identity,
            name: self.name.clone(),
            address: self.address.clone(),
            weight: self.weight,
            admitted: certified.proof,
        })
    }

    /// Returns the size of the member's entry in a reconfiguration block, plus its tags.
    pub(super) fn bytes(&self) -> usize {
        let tags: usize = self.tags.iter().map(|tag| 8 + tag.len()).sum();
        LISTED_BYTES + self.name.len() + self.address.len() + tags
    }
}

/// The fixed part of an entry's size: two keys, two signatures, the weight and two lengths.
const LISTED_BYTES: usize = 32 + 160 + 8 + 8 + 8;
