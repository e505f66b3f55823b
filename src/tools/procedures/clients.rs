//! Gives names to the client keys of a member, and revokes them.

use consortium_api::Signers;
use consortium_committee::Height;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_membership::register::Act;

use crate::ledger::{Ledger, RequestError};

/// A member or a partner that signs changes to its clients.
pub struct Member {
    /// The member's name on the ledger.
    pub name: String,
    pub identity: SecretKey,
    /// The names and keys of all members and clients, as they were before the change.
    pub named: Signers,
}

/// The reason why a client's name was not changed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    #[error("only the identity key of a member or a partner can manage clients")]
    NotAMember,
    /// `name` has the form `MEMBER/CLIENT`.
    #[error("{name}: the ledger refused the change with code {code}")]
    Refused { name: String, code: u16 },
    #[error("this program does not understand the result that the ledger returned")]
    Unreadable,
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl Member {
    pub async fn of(ledger: &Ledger, identity: &SecretKey) -> Result<Self, Error> {
        let named = ledger.signers().await?;
        let entry = named.entry_of(&identity.public());
        let entry = entry.filter(|entry| entry.client.is_none());

        Ok(Self {
            name: entry.ok_or(Error::NotAMember)?.member.clone(),
            identity: identity.clone(),
            named,
        })
    }

    /// Returns the key of this member's client called `name`.
    pub fn key_of(&self, name: &str) -> Option<PublicKey> {
        self.named.key_of(&self.full_name(name))
    }

    pub fn full_name(&self, client: &str) -> String {
        format!("{}/{client}", self.name)
    }

    /// Submits `act`, which names or revokes the client called `name`, and returns its height.
    pub async fn submit(&self, ledger: &Ledger, act: &Act, name: &str) -> Result<Height, Error> {
        let name = self.full_name(name);
        let submitted = ledger.submit(self.identity.clone(), act.to_bytes().into());
        let submitted = submitted.await?;

        let code = submitted.result.as_ref().ok_or(Error::Unreadable)?.code;
        if code == 0 {
            return Ok(submitted.height);
        }

        // The transaction of an interrupted command may have executed just before ours.
        let wanted = if let Act::ListClient(_, name_request) = act {
            Some(name_request.key)
        } else {
            None
        };
        if self.named.key_of(&name) == wanted || ledger.signers().await?.key_of(&name) != wanted {
            return Err(Error::Refused { name, code });
        }
        Ok(submitted.height)
    }
}
