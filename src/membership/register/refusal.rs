//! The reasons for rejecting a ledger operation.
//!
//! A transaction's outcome contains only the numeric code. Codes start at 256, above those of
//! applications, and never change their meaning. They are listed in
//! `docs/reference/ledger-operations.md`.

use bytes::Bytes;
use consortium_blocks::Outcome;
use serde::{Deserialize, Serialize};

macro_rules! refusals {
    ($($(#[$doc:meta])* $name:ident = $code:literal, $text:literal;)*) => {
        /// The reason why a ledger operation was rejected. A rejected operation changes nothing.
        #[derive(
            Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize,
            thiserror::Error,
        )]
        #[serde(rename_all = "snake_case")]
        #[repr(u16)]
        pub enum Refusal {
            $($(#[$doc])* #[error($text)] $name = $code,)*
        }

        impl Refusal {
            /// All variants.
            pub const ALL: &'static [Refusal] = &[$(Refusal::$name,)*];
        }
    };
}

refusals! {
    /// The operation is malformed or exceeds a size limit.
    Malformed = 256, "the bytes are not a valid ledger operation";
    /// The signer is not on the membership list.
    NotListed = 257, "the signer is not a listed member";
    /// The member has already asked to leave.
    Leaving = 258, "the member is leaving";
    /// The member has been excluded.
    Excluded = 259, "the member is excluded";
    /// The operation names a member that is not on the membership list.
    NoMember = 260, "no such member is listed";
    /// The identity key already belongs to a member, or the name in an invitation is taken.
    AlreadyListed = 261, "this identity key already belongs to a member";
    /// The identity key has already been invited. For a request to join, the invitation has another
    /// name.
    AlreadyInvited = 262, "this identity key is already invited, so its holder can join";
    /// The key is already in use as an identity key, consensus key or client key.
    KeyUsed = 263, "this key is already in use";
    /// A signature in the key proof is invalid.
    BadProof = 264, "the consensus key's proofs are not valid for this chain and identity";
    /// The ballot does not exist, or has closed or expired.
    NoBallot = 265, "no such ballot is open";
    /// The member has already voted, and a vote cannot be changed.
    AlreadyVoted = 266, "this member has already voted on the ballot";
    /// The operation would exceed a size limit of the membership state.
    Full = 267, "the change would exceed a limit on members, ballots or clients";
    /// The member has reached its limit of open ballots.
    TooManyBallots = 268, "this member has reached its limit of open ballots";
    /// No member would remain eligible for a committee.
    LastMember = 269, "no member would remain eligible for the committee";
    /// The operation would have no effect.
    NoChange = 270, "the operation would change nothing";
    /// The weight exceeds 256.
    BadWeight = 271, "a weight must be between 0 and 256";
    /// The evidence does not prove a fault in the current view.
    BadEvidence = 272, "the evidence does not prove a fault in the current view";
    /// A joining member cited a block to show that it has caught up, but the height and digest
    /// match none of the recently recorded blocks.
    BadMark = 273, "no recent block at that height has this digest";
    /// The member has no consensus key.
    NoKey = 274, "the member has no consensus key: it must rejoin with one";
    /// The rules are invalid, or no committee can be drawn under them.
    BadRules = 275, "no committee can be drawn under these parameters";
    /// The ledger accepts all clients, so it has no client list.
    ClientsOpen = 276, "any client may submit on this ledger, so it has no client list to change";
    /// The member tried to change its identity key during a ballot to exclude or replace it. This
    /// is rejected so that it cannot escape the vote.
    UnderBallot = 277, "a ballot to exclude or replace this member is open";
    /// The signer's contribution to a threshold key is not expected. Either no key generation is at
    /// the stage that needs it, or the signer has already made it.
    NotAsked = 280, "no threshold key generation expects this contribution from this member";
    /// Only a committee member can request a new consensus key.
    NoSeat = 278, "the member has no seat in the current view";
    /// The signer is a partner, or a newcomer whose member has never caught up.
    NoVote = 288, "this company has no vote, because no member of it has caught up";
    /// The signer belongs to a partner whose sponsor has left or has suspended it.
    NoSponsor = 289, "no member sponsors this partner";
    /// The key is not invited as this partner, or the partner has not asked for this sponsor.
    NotInvited = 290, "there is no such invitation or request for a sponsor";
    /// Another company has, had or is about to get the name.
    NameUsed = 291, "this name belongs to another company";
}

impl Refusal {
    /// Returns the code that appears in the transaction's outcome.
    pub const fn code(self) -> u16 {
        self as u16
    }

    /// Returns the variant with this code, if there is one.
    pub fn of(code: u16) -> Option<Self> {
        Self::ALL.iter().copied().find(|known| known.code() == code)
    }
}

/// The reasons for a rejection that formats 4 and 5 added. A rejected operation changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[repr(u16)]
#[non_exhaustive]
pub enum LimitRefusal {
    /// The member has used up its allowance of views. The result is the time, in RFC 3339 format,
    /// from which it can try again.
    #[error("this member has started too many views without a vote")]
    TooManyViews = 284,
    /// The key was invited with another address, which is the result.
    #[error("this key was invited with another address")]
    OtherAddress = 285,
    /// The signer is a client whose limit does not permit the operation.
    #[error("the signer is read-only, or is limited to other prefixes")]
    Limited = 286,
    /// From format 5, the transaction has an id, and its key's name has passed to another key.
    #[error("this key was replaced, so repeat the write with the new key and the same id")]
    Replaced = 287,
}

impl LimitRefusal {
    /// All variants, in order of code.
    pub const ALL: &'static [Self] = &[
        Self::TooManyViews,
        Self::OtherAddress,
        Self::Limited,
        Self::Replaced,
    ];

    /// Returns the code that appears in the transaction's outcome.
    pub const fn code(self) -> u16 {
        self as u16
    }

    /// Returns the variant with this code, if there is one.
    pub fn of(code: u16) -> Option<Self> {
        Self::ALL.iter().copied().find(|known| known.code() == code)
    }

    /// Returns the outcome with this code and the result `bytes`.
    pub fn with(self, bytes: impl Into<Bytes>) -> Outcome {
        Outcome {
            code: self.code(),
            bytes: bytes.into(),
        }
    }
}
