//! The result codes with which `records` rejects an operation.

use bytes::Bytes;
use consortium_application::{Outcome, kv};

use super::space::Space;

/// The rejection codes that `records` adds to [`kv::Code`]. The result bytes give the reason as
/// text. If the key is in a space (an owned key prefix), the text also names the space and its
/// owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u16)]
#[non_exhaustive]
pub enum Code {
    /// The signer is not permitted to do this.
    Denied = 6,
    /// The entry already exists, and its key prefix is write-once or append-only, which forbids
    /// this change.
    Fixed = 7,
    /// A condition of the transaction does not hold.
    Unmet = 8,
    /// A space (owned key prefix) cannot be created, because its prefix overlaps another space or
    /// already has entries.
    Occupied = 9,
    /// The change loosens the space's rules, so it requires a vote of the members.
    NeedsVote = 10,
    /// The rules are invalid, for example because they leave no writer or name an unknown member.
    BadRules = 11,
    /// No space (owned key prefix) has this prefix, or the key to erase is not in a space that
    /// allows erasure.
    NoSpace = 12,
    /// The operation writes a plain value under a key prefix whose values must be erasable. Such a
    /// prefix accepts only salted digests of values.
    Forgettable = 13,
    /// The operation touches too many keys or too much stored data. It has to be split.
    Costly = 14,
    /// The ledger reserves the prefix, the signing key or the form of the value for another use, or
    /// a removal in progress holds it. The text says what to do instead.
    Reserved = 15,
    /// A business rule of the space is not satisfied. The text has the rule's message.
    Rule = 16,
    /// The operation breaks a rule of confidential spaces, for example by writing a plain value.
    Confidential = 17,
    /// The value is not encrypted for the confidential space's current epoch.
    StaleEpoch = 18,
    /// The agreement is invalid, does not exist, or is no longer open.
    Agreement = 19,
    /// The key or prefix is closed, so it cannot be written again. Once the members have begun to
    /// drop it, operations cannot read it either.
    Closed = 20,
    /// The rulebook has edition 2, and the key lies in none of its spaces.
    Undeclared = 21,
    /// The record has been erased, and the write does not state that its author knew this.
    Erased = 22,
}

const CODES: [(Code, &str); 17] = [
    (Code::Denied, "denied"),
    (Code::Fixed, "fixed"),
    (Code::Unmet, "unmet"),
    (Code::Occupied, "occupied"),
    (Code::NeedsVote, "needs_vote"),
    (Code::BadRules, "bad_rules"),
    (Code::NoSpace, "no_space"),
    (Code::Forgettable, "forgettable"),
    (Code::Costly, "costly"),
    (Code::Reserved, "reserved"),
    (Code::Rule, "rule"),
    (Code::Confidential, "confidential"),
    (Code::StaleEpoch, "stale_epoch"),
    (Code::Agreement, "agreement"),
    (Code::Closed, "closed"),
    (Code::Undeclared, "undeclared"),
    (Code::Erased, "erased"),
];

impl TryFrom<u16> for Code {
    type Error = u16;

    fn try_from(code: u16) -> Result<Self, u16> {
        let found = CODES.iter().find(|(known, _)| *known as u16 == code);
        found.map(|(known, _)| *known).ok_or(code)
    }
}

/// Returns the name of a result code of `records` or `kv`, in snake case.
pub fn code_name(code: u16) -> Option<&'static str> {
    match CODES.iter().find(|(known, _)| *known as u16 == code) {
        Some((_, name)) => Some(name),
        None => kv::Code::try_from(code).ok().map(kv::Code::name),
    }
}

pub(crate) fn refused(code: Code, why: impl Into<Bytes>) -> Outcome {
    Outcome {
        code: code as u16,
        bytes: why.into(),
    }
}

/// Returns the rejection of an operation that touches the closed `prefix`.
pub(crate) fn closed(prefix: &[u8]) -> Outcome {
    refused(Code::Closed, [b"prefix ", prefix, b" is closed"].concat())
}

impl Space {
    /// Returns a rejection with the text `space PREFIX of OWNER: WHY`.
    pub(crate) fn refused(&self, code: Code, why: &str) -> Outcome {
        let rest = format!(" of {}: {why}", self.owner);
        refused(
            code,
            [b"space ", &self.prefix[..], rest.as_bytes()].concat(),
        )
    }
}
