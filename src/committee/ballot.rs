//! Votes and the bytes that they sign.
//!
//! All four kinds of vote sign the same fields (view, leader term, height and digest) under
//! different domain tags. The `fsm` module describes how they are used, and
//! `docs/reference/formats.md` gives the byte layout.

use consortium_crypto::internal::vouch;
use consortium_crypto::{Check, Digest, SignBytes, Signature, Tag, Verified, Verifier};
use serde::{Deserialize, Serialize};

use super::{Height, Regency, Seat, View, ViewId};

/// The kind of a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The leader proposes a value (PBFT's pre-prepare).
    Propose,
    /// The signer has validated the proposal and durably stored all of its data (PBFT's prepare).
    Write,
    /// The signer has locked on a quorum of WRITEs (PBFT's commit).
    Accept,
    /// The signer has executed and durably stored the block. This vote does not depend on a leader,
    /// so its term number is always 0.
    Persist,
}

impl Kind {
    /// Returns the byte that represents the kind in a certificate's digest.
    pub const fn code(self) -> u8 {
        match self {
            Kind::Propose => 0,
            Kind::Write => 1,
            Kind::Accept => 2,
            Kind::Persist => 3,
        }
    }

    /// Returns the name in upper case, as used in messages.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Propose => "PROPOSE",
            Kind::Write => "WRITE",
            Kind::Accept => "ACCEPT",
            Kind::Persist => "PERSIST",
        }
    }

    /// Returns the domain tag for signatures of this kind.
    pub const fn tag(self) -> Tag {
        match self {
            Kind::Propose => Tag::Propose,
            Kind::Write => Tag::Write,
            Kind::Accept => Tag::Accept,
            Kind::Persist => Tag::Persist,
        }
    }
}

/// The content of a vote, without its signer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    /// The kind of vote.
    pub kind: Kind,
    /// The view in which the vote is cast.
    pub view: ViewId,
    /// The leader term in which the vote is cast, or 0 for PERSIST.
    pub regency: Regency,
    /// The height to which the vote applies.
    pub height: Height,
    /// The digest of the proposal. In a PERSIST vote, it is the digest of the block header instead.
    pub digest: Digest,
}

impl Ballot {
    /// Returns whether the vote's content is well formed. The height must be above 0, and a PERSIST
    /// vote must have leader term 0.
    pub fn is_canonical(&self) -> bool {
        let is_regency_right = self.kind != Kind::Persist || self.regency == Regency(0);
        is_regency_right && self.height > Height(0)
    }

    /// Returns the statement to sign. `chain` is the ID of the ledger.
    pub fn sign_bytes(&self, chain: &Digest) -> SignBytes {
        SignBytes::new(self.kind.tag(), chain)
            .u64(self.view.0)
            .u64(self.regency.0)
            .u64(self.height.0)
            .digest(&self.digest)
    }
}

/// A vote: its content (a [`Ballot`]) and one committee member's signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The content of the vote.
    pub ballot: Ballot,
    /// The signer's index in the committee.
    pub seat: Seat,
    /// The signature by the signer's consensus key.
    pub signature: Signature,
}

impl Vote {
    /// Returns the signature to verify, or `None` if the ballot is malformed, the view differs or
    /// the signer has no key.
    pub fn check(&self, view: &View) -> Option<Check> {
        if self.ballot.view != view.id() || !self.ballot.is_canonical() {
            return None;
        }

        let key = view.key(self.seat)?;
        let statement = self.ballot.sign_bytes(view.chain());
        Some(Check {
            key,
            statement,
            signature: self.signature,
        })
    }

    /// Verifies the vote against the keys of `view`, and returns `None` if it is invalid.
    pub fn verify(self, view: &View, verifier: &Verifier) -> Option<Verified<Vote>> {
        let check = self.check(view)?;
        let is_valid = verifier.is_valid(&check.key, &check.statement, &check.signature);
        is_valid.then(|| vouch(self))
    }
}
