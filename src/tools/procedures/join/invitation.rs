//! The current members' side of joining, which is one vote to admit a key.

use std::path::PathBuf;

use consortium_api::Membership;
use consortium_committee::MemberId;
use consortium_crypto::PublicKey;
use consortium_membership::Status;
use consortium_membership::register::{Act, Invitation, Motion, Operation};

use crate::ledger::Ledger;
use crate::members::{entry, has_joined};
use crate::upgrade::{StatusError, require_format};
use crate::votes::{Change, VoteError, propose, unless_overtaken};

/// The member to admit.
#[derive(Clone, Debug)]
pub struct Newcomer {
    pub key: PublicKey,
    /// The only name under which it may join.
    pub name: Option<String>,
    /// The only address with which it may join. It counts only with a name, and from format 4.
    pub address: Option<String>,
    pub replaces: Option<MemberId>,
}

#[derive(Debug, thiserror::Error)]
pub enum InviteError {
    #[error("a member cannot have the name {name:?}")]
    InvalidName { name: String },
    #[error(transparent)]
    Format(#[from] StatusError),
    #[error(transparent)]
    Vote(#[from] VoteError),
}

impl Newcomer {
    /// Returns the motion to admit the key, without the name and the address.
    pub fn operation(&self) -> Operation {
        Operation::Move(match self.replaces {
            Some(old) => Motion::Replace(old, self.key),
            None => Motion::Invite(self.key),
        })
    }

    fn is_invited(&self, list: &Membership) -> bool {
        let Some(member) = entry(list, MemberId::of(&self.key)) else {
            return false;
        };

        self.replaces.is_none()
            && (has_joined(member) || member.status == Status::Invited.name())
            && self.name.as_ref().is_none_or(|name| *name == member.name)
    }
}

/// Votes as the members in `dirs` to admit `newcomer`, unless `list` shows that it is invited.
pub async fn invite(
    ledger: &Ledger,
    list: &Membership,
    dirs: &[PathBuf],
    newcomer: &Newcomer,
) -> Result<Change, InviteError> {
    if newcomer.is_invited(list) {
        let height = list.height;
        return Ok(Change::InEffect { height });
    }

    let operation = newcomer.operation();
    let bytes = match &newcomer.name {
        Some(name) => named_invitation(ledger, newcomer, name).await?.to_bytes(),
        None => operation.to_bytes(),
    };

    let vote = propose(ledger, dirs, &operation, &bytes).await;
    Ok(unless_overtaken(ledger, vote, |list| newcomer.is_invited(list)).await?)
}

async fn named_invitation(
    ledger: &Ledger,
    newcomer: &Newcomer,
    name: &str,
) -> Result<Act, InviteError> {
    let mut invitation = Invitation::new(newcomer.key, name.into(), newcomer.replaces);
    if Act::from_bytes(&Act::MoveInvitation(invitation.clone()).to_bytes()).is_err() {
        let name = name.into();
        return Err(InviteError::InvalidName { name });
    }

    if require_format(ledger, 3).await?.format() >= 4 {
        invitation.address.clone_from(&newcomer.address);
    }
    Ok(Act::MoveInvitation(invitation))
}
