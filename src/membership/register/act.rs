//! The operations that only a ledger of version 2 knows, their one encoding, and their refusals.
//!
//! Source: `docs/reference/formats.md`, 'Operations of the ledger'. In: bytes. Out: [`Act`]s, and
//! back. Holds: the first byte is 0 and the second is no [`Operation`](super::Operation)'s, so on a
//! ledger of version 1 they are malformed; what decodes is within every bound.
//! Elsewhere: what they do (`draft`, `absence`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::absence::Absence;
use super::names::is_signer_name;
use super::operation::{MalformedError, Motion, OWN, Reader, Writer, is_own};
use crate::blocks::NAME_BYTES_MAX;
use crate::crypto::{Digest, Domain, PublicKey, SecretKey, SignBytes, Signature};

/// Bytes of an operation of the application that is put to the vote, at most.
pub const MOVED_BYTES_MAX: usize = 16 << 10;

/// What a member does with its identity key on a ledger of version 2.
///
/// ```
/// use consortium::membership::register::Act;
///
/// let moved = Act::MoveApplication(b"\x01an operation"[..].into());
/// assert_eq!(Act::from_bytes(&moved.to_bytes()), Ok(moved));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Act {
    /// It lists a key as its client of this name.
    ListClient(String, Consent),
    /// It strikes off its client of this name.
    StrikeClient(String),
    /// It moves that the application executes this operation in the name of all members, and
    /// approves; where that was moved before, it approves.
    MoveApplication(Bytes),
    /// It moves that a member is excluded, with evidence that it is gone, and approves; where the
    /// exclusion was moved before, it approves.
    MoveAbsence(Absence),
}

/// A key's word that it is a member's client of one name, on one chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consent {
    /// The client's key.
    pub key: PublicKey,
    /// Its signature of [`Consent::statement`].
    pub signature: Signature,
}

impl Consent {
    /// What the key signs to be `member`'s client `name`.
    pub fn statement(chain: &Digest, member: &str, name: &str) -> SignBytes {
        SignBytes::of_client(chain)
            .bytes(member.as_bytes())
            .bytes(name.as_bytes())
    }

    /// The consent of `secret` to be `member`'s client `name`.
    pub fn make(chain: &Digest, member: &str, name: &str, secret: &SecretKey) -> Self {
        Self {
            key: secret.public(),
            signature: secret.sign(&Self::statement(chain, member, name)),
        }
    }
}

impl Act {
    /// Its name in output, in snake case.
    pub const fn name(&self) -> &'static str {
        match self {
            Act::ListClient(..) => "list_client",
            Act::StrikeClient(_) => "strike_client",
            Act::MoveApplication(_) => "application",
            Act::MoveAbsence(_) => "gone",
        }
    }

    /// What names the ballot that it opens. None where it opens none.
    pub fn ballot(&self) -> Option<Digest> {
        match self {
            Act::ListClient(..) | Act::StrikeClient(_) => None,
            Act::MoveApplication(_) => Some(Digest::of(Domain::Operation, &self.to_bytes())),
            Act::MoveAbsence(absence) => Some(Motion::Exclude(absence.member()).ballot()),
        }
    }

    /// The encoding that `docs/reference/formats.md` describes. What is out of bounds is written
    /// all the same and refused by [`Act::from_bytes`].
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Writer(vec![OWN]);
        match self {
            Act::ListClient(name, Consent { key, signature }) => {
                out.u8(19).bytes(name.as_bytes());
                out.digest(&key.0).raw(&signature.0)
            }
            Act::StrikeClient(name) => out.u8(20).bytes(name.as_bytes()),
            Act::MoveApplication(operation) => out.u8(21).bytes(operation),
            Act::MoveAbsence(absence) => absence.write(out.u8(22)),
        };
        out.0
    }

    /// Reads what [`Act::to_bytes`] wrote.
    ///
    /// Errors: [`MalformedError`] for everything else.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, MalformedError> {
        Self::read(bytes).ok_or(MalformedError)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let act = match reader.array()? {
            [OWN, 19] => {
                let name = reader.text(NAME_BYTES_MAX, is_signer_name)?;
                let (key, signature) = (reader.public()?, Signature(reader.array()?));
                Self::ListClient(name, Consent { key, signature })
            }
            [OWN, 20] => Self::StrikeClient(reader.text(NAME_BYTES_MAX, is_signer_name)?),
            [OWN, 21] => {
                let operation = reader.bytes(MOVED_BYTES_MAX);
                let operation = operation.filter(|it| !it.is_empty() && !is_own(it))?;
                Self::MoveApplication(Bytes::copy_from_slice(operation))
            }
            [OWN, 22] => Self::MoveAbsence(Absence::read(&mut reader)?),
            _ => return None,
        };
        reader.0.is_empty().then_some(act)
    }
}

/// Why a client was not listed or struck off, where no [`Refusal`](super::Refusal) says it. The
/// signer is at fault; nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[repr(u16)]
#[non_exhaustive]
pub enum ClientRefusal {
    /// One name, one key.
    #[error("the member lists another key under this name")]
    NameTaken = 281,
    /// There is nothing to strike off.
    #[error("the member lists no client of this name")]
    NoClient = 282,
    /// Nobody lists a key that it does not hold.
    #[error("the key did not consent to this name of this member on this chain")]
    NoConsent = 283,
}

impl ClientRefusal {
    /// Every one, by code.
    pub const ALL: &'static [Self] = &[Self::NameTaken, Self::NoClient, Self::NoConsent];

    /// The code of its outcome.
    pub const fn code(self) -> u16 {
        self as u16
    }

    /// The refusal of that code.
    pub fn of(code: u16) -> Option<Self> {
        Self::ALL.iter().copied().find(|known| known.code() == code)
    }
}
