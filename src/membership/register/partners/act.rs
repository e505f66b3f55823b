//! The operations on partners, and their encoding.

use std::fmt;

use consortium_blocks::NAME_BYTES_MAX;
use consortium_crypto::{Digest, Domain, PublicKey, SecretKey, Signature};
use consortium_util::{Malformed, Reader};

use crate::register::operation::{Writer, read_public, read_text};
use crate::register::{Act, NameRequest, is_signer_name};

/// What a key's request has in place of a member's name. No member can have this name, so the
/// request is never valid for a client.
pub(super) const KEY_REQUEST: &str = "partner#key";

/// An operation that admits or changes a partner. `name` is always the partner's name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PartnerAct {
    /// Lets the holder of a key join as a partner. The sponsor signs this. It opens a ballot only
    /// if the name may have had rights on a predecessor ledger.
    Invite {
        /// The name under which it may join.
        name: String,
        /// Its identity key.
        key: PublicKey,
        /// The name of the member that will bear its quota.
        sponsor: String,
    },
    /// Withdraws the signer's invitation before it is accepted.
    Withdraw {
        /// The name in the invitation.
        name: String,
        /// The invited key.
        key: PublicKey,
    },
    /// Accepts an invitation. The invited key signs this.
    Join {
        /// The name in the invitation.
        name: String,
    },
    /// Asks a member to become the signer's sponsor. Naming the present one withdraws the request.
    AskSponsor {
        /// The member's name.
        sponsor: String,
    },
    /// Makes the signer the sponsor of a partner that has asked for it, or ends the signer's own
    /// suspension of the partner.
    Sponsor {
        /// The partner's name.
        name: String,
    },
    /// Stops the writes of a partner that the signer sponsors.
    Suspend {
        /// The partner's name.
        name: String,
    },
    /// Replaces the identity key of the partner that signs this.
    ReplaceKey {
        /// The new key, from [`PartnerAct::key_request`].
        name_request: NameRequest,
    },
    /// Proposes to replace a partner's lost or stolen identity key, and votes in favour.
    MoveKey {
        /// The partner's name.
        name: String,
        /// The new key, from [`PartnerAct::key_request`].
        name_request: NameRequest,
    },
    /// Proposes to remove a partner, and votes in favour. Its name is never given again.
    MoveRemoval {
        /// The partner's name.
        name: String,
    },
}

impl PartnerAct {
    /// Signs the request of `secret` to become the identity key of the partner `name`.
    pub fn key_request(chain: &Digest, name: &str, secret: &SecretKey) -> NameRequest {
        NameRequest::make(chain, KEY_REQUEST, name, secret)
    }

    /// Returns the operation's `snake_case` name, as used in output.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Invite { .. } => "partner_invite",
            Self::Withdraw { .. } => "partner_withdraw",
            Self::Join { .. } => "partner_join",
            Self::AskSponsor { .. } => "partner_ask",
            Self::Sponsor { .. } => "partner_sponsor",
            Self::Suspend { .. } => "partner_suspend",
            Self::ReplaceKey { .. } => "partner_identity",
            Self::MoveKey { .. } => "partner_key",
            Self::MoveRemoval { .. } => "partner_removal",
        }
    }

    /// Returns whether the operation always needs a ballot.
    pub const fn is_motion(&self) -> bool {
        matches!(self, Self::MoveKey { .. } | Self::MoveRemoval { .. })
    }

    /// Returns the id that a ballot on this operation has.
    pub fn ballot(&self) -> Digest {
        Digest::of(Domain::Operation, &Act::Partner(self.clone()).to_bytes())
    }

    pub(in crate::register) fn write<'a>(&self, out: &'a mut Writer) -> &'a mut Writer {
        match self {
            Self::Invite { name, key, sponsor } => {
                out.u8(0).bytes(name.as_bytes());
                out.digest(&key.0).bytes(sponsor.as_bytes())
            }
            Self::Withdraw { name, key } => out.u8(1).bytes(name.as_bytes()).digest(&key.0),
            Self::Join { name } => out.u8(2).bytes(name.as_bytes()),
            Self::AskSponsor { sponsor } => out.u8(3).bytes(sponsor.as_bytes()),
            Self::Sponsor { name } => out.u8(4).bytes(name.as_bytes()),
            Self::Suspend { name } => out.u8(5).bytes(name.as_bytes()),
            Self::ReplaceKey { name_request } => write_name_request(name_request, out.u8(6)),
            Self::MoveKey { name, name_request } => {
                write_name_request(name_request, out.u8(7).bytes(name.as_bytes()))
            }
            Self::MoveRemoval { name } => out.u8(8).bytes(name.as_bytes()),
        }
    }

    pub(in crate::register) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match reader.u8()? {
            0 => Self::Invite {
                name: read_name(reader)?,
                key: read_public(reader)?,
                sponsor: read_sponsor(reader)?,
            },
            1 => Self::Withdraw {
                name: read_name(reader)?,
                key: read_public(reader)?,
            },
            2 => Self::Join {
                name: read_name(reader)?,
            },
            3 => Self::AskSponsor {
                sponsor: read_sponsor(reader)?,
            },
            4 => Self::Sponsor {
                name: read_name(reader)?,
            },
            5 => Self::Suspend {
                name: read_name(reader)?,
            },
            6 => Self::ReplaceKey {
                name_request: read_name_request(reader)?,
            },
            7 => Self::MoveKey {
                name: read_name(reader)?,
                name_request: read_name_request(reader)?,
            },
            8 => Self::MoveRemoval {
                name: read_name(reader)?,
            },
            _ => return Err(Malformed),
        })
    }
}

/// Describes the operation in the imperative.
impl fmt::Display for PartnerAct {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invite { name, key, sponsor } => {
                write!(
                    f,
                    "invite the key {key} as the partner {name:?} of {sponsor:?}"
                )
            }
            Self::Withdraw { name, key } => {
                write!(f, "withdraw the invitation of the key {key} as {name:?}")
            }
            Self::Join { name } => write!(f, "join as the partner {name:?}"),
            Self::AskSponsor { sponsor } => write!(f, "ask {sponsor:?} to be the sponsor"),
            Self::Sponsor { name } => write!(f, "sponsor the partner {name:?}"),
            Self::Suspend { name } => write!(f, "suspend the partner {name:?}"),
            Self::ReplaceKey { name_request } => {
                write!(f, "change the identity key to {}", name_request.key)
            }
            Self::MoveKey { name, name_request } => {
                write!(f, "give the partner {name:?} the key {}", name_request.key)
            }
            Self::MoveRemoval { name } => write!(f, "remove the partner {name:?}"),
        }
    }
}

fn write_name_request<'a>(name_request: &NameRequest, out: &'a mut Writer) -> &'a mut Writer {
    out.digest(&name_request.key.0)
        .raw(&name_request.signature.0)
}

fn read_name_request(reader: &mut Reader<'_>) -> Result<NameRequest, Malformed> {
    Ok(NameRequest {
        key: read_public(reader)?,
        signature: Signature(reader.array()?),
    })
}

pub(super) fn read_name(reader: &mut Reader<'_>) -> Result<String, Malformed> {
    read_text(reader, NAME_BYTES_MAX, is_signer_name)
}

/// Reads a member's name, which can also have the form `member#NUMBER`.
pub(super) fn read_sponsor(reader: &mut Reader<'_>) -> Result<String, Malformed> {
    read_text(reader, NAME_BYTES_MAX, consortium_blocks::is_name)
}
