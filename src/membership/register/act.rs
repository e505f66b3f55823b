//! The ledger operations that were added in format version 2, with their encoding and rejection
//! codes.
//!
//! An encoded [`Act`] starts with 0, like an [`Operation`](super::Operation), but its second byte
//! has a value that no `Operation` uses. A version 1 ledger therefore rejects it as malformed.
//! Decoding enforces all size limits. The encoding is specified in
//! `docs/reference/ledger-operations.md`.

use bytes::Bytes;
use consortium_blocks::{Feature, NAME_BYTES_MAX, WriteLimit};
use consortium_crypto::{Digest, Domain, PublicKey, SecretKey, SignBytes, Signature};
use consortium_util::{Malformed, Reader};
use serde::{Deserialize, Serialize};

use super::absence::Absence;
use super::invitation::Invitation;
use super::names::is_signer_name;
use super::operation::{
    MalformedError, Motion, OWN, Writer, is_own, read_bytes, read_public, read_text,
};
use super::partners::PartnerAct;
use super::quotas::ShareChange;
use super::write_limits;

/// The maximum size of an application operation that is put to a vote.
pub const MOVED_BYTES_MAX: usize = 16 << 10;

/// An operation that a member signs with its identity key on a version 2 ledger.
///
/// ```
/// use consortium_membership::register::Act;
///
/// let moved = Act::MoveApplication(b"\x01an operation"[..].into());
/// assert_eq!(Act::from_bytes(&moved.to_bytes()), Ok(moved));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Act {
    /// Registers a client's key under the given name. The client belongs to the member that signs
    /// this operation.
    ListClient(String, NameRequest),
    /// Revokes the signer's client with the given name.
    StrikeClient(String),
    /// Proposes a vote on this application operation, and casts the signer's vote in favour. If the
    /// vote passes, the application executes the operation on behalf of all members. If the ballot
    /// is already open, this only casts the vote.
    MoveApplication(Bytes),
    /// Proposes to exclude an unresponsive member, and casts the signer's vote in favour. The field
    /// is the evidence that the member does not respond. If the ballot is already open, this only
    /// casts the vote.
    MoveAbsence(Absence),
    /// Proposes to change an account's shares, and casts the signer's vote in favour. If the ballot
    /// is already open, this only casts the vote. It requires format 3.
    MoveShares(ShareChange),
    /// Proposes to invite a key under a fixed name, and casts the signer's vote in favour. If the
    /// ballot is already open, this only casts the vote. It requires format 3, or format 4 if the
    /// invitation has an address.
    MoveInvitation(Invitation),
    /// Sets or lifts the limit of the signer's client with the given name, from the next block. The
    /// name need not have a key yet. It requires format 4.
    LimitClient(String, Option<WriteLimit>),
    /// Admits or changes a company without a member. It requires format 7.
    Partner(PartnerAct),
}

/// A client's signed request for a name. It is valid only for one client name, one
/// registering member and one chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NameRequest {
    /// The client's public key.
    pub key: PublicKey,
    /// The client's signature over [`NameRequest::statement`].
    pub signature: Signature,
}

impl NameRequest {
    /// Returns the bytes that a client signs to request a name. The request allows `member` to
    /// register the client under `name`.
    pub fn statement(chain: &Digest, member: &str, name: &str) -> SignBytes {
        SignBytes::of_client(chain)
            .bytes(member.as_bytes())
            .bytes(name.as_bytes())
    }

    /// Creates a client's name request, signed with the client's key `secret`. It allows
    /// `member` to register the client under `name`.
    pub fn make(chain: &Digest, member: &str, name: &str, secret: &SecretKey) -> Self {
        Self {
            key: secret.public(),
            signature: secret.sign(&Self::statement(chain, member, name)),
        }
    }
}

impl Act {
    /// Returns the operation's `snake_case` name, as used in output.
    pub const fn name(&self) -> &'static str {
        match self {
            Act::ListClient(..) => "list_client",
            Act::StrikeClient(_) => "strike_client",
            Act::LimitClient(..) => "limit_client",
            Act::MoveApplication(_) => "application",
            Act::MoveAbsence(_) => "gone",
            Act::MoveShares(_) => "shares",
            Act::Partner(act) => act.name(),
            Act::MoveInvitation(invitation) => invitation.motion().name(),
        }
    }

    /// Returns the lowest format in which this operation exists.
    pub const fn first_format(&self) -> u8 {
        match self {
            Act::Partner(_) => Feature::Partners.first_format(),
            Act::LimitClient(..) => 4,
            Act::MoveInvitation(invitation) if invitation.address.is_some() => 4,
            Act::MoveShares(_) | Act::MoveInvitation(_) => 3,
            Act::ListClient(..)
            | Act::StrikeClient(_)
            | Act::MoveApplication(_)
            | Act::MoveAbsence(_) => 2,
        }
    }

    /// Returns the id of the ballot that this operation opens or approves, if any.
    pub fn ballot(&self) -> Option<Digest> {
        match self {
            Act::ListClient(..) | Act::StrikeClient(_) | Act::LimitClient(..) => None,
            Act::MoveApplication(_) | Act::MoveShares(_) => {
                Some(Digest::of(Domain::Operation, &self.to_bytes()))
            }
            Act::MoveAbsence(absence) => Some(Motion::Exclude(absence.member()).ballot()),
            Act::MoveInvitation(invitation) => Some(invitation.ballot()),
            Act::Partner(act) => act.is_motion().then(|| act.ballot()),
        }
    }

    /// Encodes the operation as described in `docs/reference/ledger-operations.md`. Size limits are
    /// checked only by [`Act::from_bytes`].
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Writer(vec![OWN]);
        match self {
            Act::ListClient(name, NameRequest { key, signature }) => {
                out.u8(19).bytes(name.as_bytes());
                out.digest(&key.0).raw(&signature.0)
            }
            Act::StrikeClient(name) => out.u8(20).bytes(name.as_bytes()),
            Act::MoveApplication(operation) => out.u8(21).bytes(operation),
            Act::MoveAbsence(absence) => absence.write(out.u8(22)),
            Act::MoveShares(change) => change.write(out.u8(32)),
            Act::Partner(act) => act.write(out.u8(36)),
            Act::MoveInvitation(invitation) => {
                let tag = if invitation.address.is_some() { 34 } else { 33 };
                invitation.write(out.u8(tag))
            }
            Act::LimitClient(name, limit) => {
                write_limits::write(limit.as_ref(), out.u8(35).bytes(name.as_bytes()))
            }
        };
        out.0
    }

    /// Decodes the output of [`Act::to_bytes`].
    ///
    /// # Errors
    ///
    /// Returns [`MalformedError`] for any other input.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, MalformedError> {
        Self::read(&mut Reader::new(bytes)).or(Err(MalformedError))
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let act = match reader.array()? {
            [OWN, 19] => {
                let name = read_text(reader, NAME_BYTES_MAX, is_signer_name)?;
                let key = read_public(reader)?;
                let signature = Signature(reader.array()?);
                Self::ListClient(name, NameRequest { key, signature })
            }
            [OWN, 20] => Self::StrikeClient(read_text(reader, NAME_BYTES_MAX, is_signer_name)?),
            [OWN, 21] => {
                let operation = read_bytes(reader, MOVED_BYTES_MAX)?;
                Malformed::unless(!operation.is_empty() && !is_own(operation))?;
                Self::MoveApplication(Bytes::copy_from_slice(operation))
            }
            [OWN, 22] => Self::MoveAbsence(Absence::read(reader)?),
            [OWN, 32] => Self::MoveShares(ShareChange::read(reader)?),
            [OWN, 33] => Self::MoveInvitation(Invitation::read(reader, false)?),
            [OWN, 34] => Self::MoveInvitation(Invitation::read(reader, true)?),
            [OWN, 35] => {
                let name = read_text(reader, NAME_BYTES_MAX, is_signer_name)?;
                Self::LimitClient(name, write_limits::read(reader)?)
            }
            [OWN, 36] => Self::Partner(PartnerAct::read(reader)?),
            _ => return Err(Malformed),
        };

        Malformed::unless(reader.is_empty())?;
        Ok(act)
    }
}

/// Additional reasons for rejecting the registration or revocation of a client. The general reasons
/// are in [`Refusal`](super::Refusal). A rejected operation changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[repr(u16)]
#[non_exhaustive]
pub enum ClientRefusal {
    /// The member already has a different key under this name.
    #[error("the member already has a different key under this client name")]
    NameTaken = 281,
    /// The member has no client with this name.
    #[error("the member has no client with this name")]
    NoClient = 282,
    /// The signature of the name request is invalid. That signature is required so
    /// that a member cannot claim someone else's key.
    #[error("the key did not consent to this client name for this member and chain")]
    NoConsent = 283,
}

impl ClientRefusal {
    /// All variants, in order of code.
    pub const ALL: &'static [Self] = &[Self::NameTaken, Self::NoClient, Self::NoConsent];

    /// Returns the code that appears in the transaction's outcome.
    pub const fn code(self) -> u16 {
        self as u16
    }

    /// Returns the variant with this code, if there is one.
    pub fn of(code: u16) -> Option<Self> {
        Self::ALL.iter().copied().find(|known| known.code() == code)
    }
}
