//! Passes confidential spaces from a key that is being replaced to its successor.
//!
//! The ledger lets a key change a space's readers only if it has the owner's name and is a reader.
//! After a replacement, the old key lacks the name and the new key is not a reader. So the new key
//! first gets a temporary name, under which the old key adds it as a reader. Once it has the real
//! name, it removes the old key and renames itself. No third key ever learns a secret.
//!
//! Both halves are steps of the procedures that replace a key, and are safe to repeat.

use bytes::Bytes;
use consortium_client::confidential::{Change, ConfidentialError};
use consortium_crypto::{Digest, PublicKey, SecretKey};
use consortium_membership::register::{Act, NameRequest};
use consortium_procedures::handover::{Handover, Successor};
use consortium_records::unstable::successor_name;
use consortium_records::{READERS_MAX, Who};

use crate::accept::{Accept, Acceptance};
use crate::agreements::{encrypted_for, withdraw_orphans};
use crate::clients::{self, Member};
use crate::field_spaces;
use crate::home::{self, Home};
use crate::ledger::{Ledger, RequestError};
use crate::name_request::{AnnounceError, ClientNameRequest};
use crate::procedure::Reporter;
use crate::repair::{self, NewKey, judge};
use crate::survey::{self, Owned, has_reading_key};

#[derive(Debug)]
pub enum Event {
    /// An open agreement has private fields for the old identity, and must be proposed again.
    Ending {
        agreement: Digest,
        proposer: String,
    },
    Withdrawn {
        agreement: Digest,
    },
    NotAnnounced(AnnounceError),
    /// A client's new key now owns a space of the old one, with all readers and writers that a
    /// thief may have added. `key_file` is the new key's name in the keystore.
    PassedOn {
        prefix: Bytes,
        readers: Vec<String>,
        key_file: String,
    },
    Spaces(repair::Event),
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Clients(#[from] clients::Error),
    #[error(transparent)]
    Spaces(#[from] repair::Error),
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Self {
        Self::Spaces(error.into())
    }
}

impl From<ConfidentialError> for Error {
    fn from(error: ConfidentialError) -> Self {
        Self::Spaces(error.into())
    }
}

/// The state of the confidential spaces after a replacement.
#[derive(Clone, Debug)]
pub struct HandedOver {
    /// Whether the new key's holder must still announce a reading key.
    pub lacks_reading_key: bool,
    pub acceptance: Acceptance,
}

/// The handover of confidential spaces and open agreements.
#[derive(Clone)]
pub struct Spaces<'a> {
    home: &'a Home,
    name_request: Option<ClientNameRequest>,
}

impl<'a> Spaces<'a> {
    pub fn new(home: &'a Home) -> Self {
        Self {
            home,
            name_request: None,
        }
    }

    /// Also announces the reading key in the `name_request` of a client's new key.
    pub fn announcing(self, name_request: Option<ClientNameRequest>) -> Self {
        Self {
            name_request,
            ..self
        }
    }
}

impl Handover for Spaces<'_> {
    type Event = Event;
    type Outcome = HandedOver;
    type Error = Error;

    async fn stranded(
        &self,
        ledger: &Ledger,
        member: &Member,
        client: &str,
        old: &PublicKey,
        new: Option<&PublicKey>,
    ) -> Result<Option<Bytes>, Error> {
        let identity = member.identity.public();
        let is_stranded = |owned: &Owned| match new {
            None => {
                owned.is_managed_by(old, &member.named)
                    && !owned.is_managed_by(&identity, &member.named)
            }
            Some(new) => {
                // The member's identity key can pass on as much of the past as it reads itself.
                let without_old = owned.first_epoch(new).min(owned.first_epoch(&identity));
                owned.owner.to_string() == member.full_name(client)
                    && owned.first_epoch(old) < without_old
            }
        };

        let spaces = survey::spaces(ledger, Some(&[&member.name])).await?;
        Ok(spaces
            .into_iter()
            .find(is_stranded)
            .map(|owned| owned.prefix))
    }

    fn temporary_name(&self, new: &PublicKey) -> Option<String> {
        Some(successor_name(new))
    }

    async fn prepare(
        &self,
        ledger: &Ledger,
        identity: &SecretKey,
        old: &SecretKey,
        new: &SecretKey,
        report: Reporter<'_, Event>,
    ) -> Result<(), Error> {
        if old.public() == identity.public() {
            // This only informs, so a failure must not keep a stolen key in use.
            let ending = encrypted_for(ledger, &old.public())
                .await
                .unwrap_or_default();
            for (agreement, proposer) in ending {
                report(Event::Ending {
                    agreement,
                    proposer,
                });
            }
        }
        share(ledger, self.home, identity, old, new).await
    }

    async fn withdraw(
        &self,
        ledger: &Ledger,
        identity: &SecretKey,
        old: &PublicKey,
        report: Reporter<'_, Event>,
    ) -> Result<(), Error> {
        let report = |agreement| report(Event::Withdrawn { agreement });
        Ok(withdraw_orphans(ledger, identity, old, report).await?)
    }

    async fn finish(
        &self,
        ledger: &Ledger,
        identity: &SecretKey,
        old: Option<PublicKey>,
        new: Successor<'_>,
        report: Reporter<'_, Event>,
    ) -> Result<HandedOver, Error> {
        let member = Member::of(ledger, identity).await?.name;
        let who = match new.client {
            Some(client) => Who::Client(member, client.into()),
            None => Who::Member(member),
        };
        let new_key = NewKey {
            who: who.clone(),
            key: new.key,
        };

        let Some(old) = old else {
            let report = &mut |event| report(Event::Spaces(event));
            return repeat(ledger, self.home, identity, new_key, report).await;
        };

        // The holder can still announce it, and the outcome says whether that is needed.
        if let Some(name_request) = &self.name_request
            && let Err(error) = name_request.announce_reading_key(ledger).await
            && !matches!(error, AnnounceError::NotCarried)
        {
            report(Event::NotAnnounced(error));
        }

        let mut lacks_reading_key = false;
        if has_reading_key(ledger, old).await? {
            if let Some(secret) = new.secret {
                home::keyring(self.home, ledger, secret)
                    .await?
                    .announce()
                    .await?;
            } else {
                lacks_reading_key = !has_reading_key(ledger, new.key).await?;
            }
        }

        let report = &mut |event| match (event, new.file.or(new.client)) {
            (
                repair::Event::Repaired {
                    prefix,
                    owner,
                    readers,
                    ..
                },
                Some(key_file),
            ) if owner == who => report(Event::PassedOn {
                prefix,
                readers,
                key_file: key_file.to_owned(),
            }),
            (event, _) => report(Event::Spaces(event)),
        };
        let accept = Accept {
            ledger,
            home: self.home,
            signer: identity,
        };

        Ok(HandedOver {
            lacks_reading_key,
            acceptance: Box::pin(accept.run(new_key, Some(old), report)).await?,
        })
    }
}

/// Makes `new` a reader of the spaces that `old` manages, while `old` still has its name.
/// `identity` is the current key of their member.
async fn share(
    ledger: &Ledger,
    home: &Home,
    identity: &SecretKey,
    old: &SecretKey,
    new: &SecretKey,
) -> Result<(), Error> {
    let member = Member::of(ledger, identity).await?;
    let mut spaces = survey::spaces(ledger, Some(&[&member.name])).await?;
    // One joint owner cannot add a reader. `finish` reports that such a space must be handed over.
    spaces.retain(|owned| {
        !owned.owner.is_joint() && owned.is_managed_by(&old.public(), &member.named)
    });
    // Only the identity key passes private fields on, so its successor needs them now.
    let is_identity = old.public() == identity.public();
    let has_fields = is_identity
        && !field_spaces::companies_with(ledger, &member.name)
            .await?
            .is_empty();
    if spaces.is_empty() && !has_fields {
        return Ok(());
    }

    let name = successor_name(&new.public());
    if member.key_of(&name) != Some(new.public()) {
        let name_request = NameRequest::make(&ledger.chain().await?, &member.name, &name, new);
        let act = Act::ListClient(name.clone(), name_request);
        member.submit(ledger, &act, &name).await?;
    }
    home::keyring(home, ledger, new).await?.announce().await?;

    let keyring = home::keyring(home, ledger, old).await?;
    let change = Change::default().add(Who::Key(new.public()));
    for owned in spaces {
        // Anyone can hand us a space that we cannot pass on, and that must not keep a key in use.
        if owned.readers.len() == READERS_MAX && !owned.readers.contains_key(&new.public()) {
            continue;
        }

        match keyring.change_readers(&owned.prefix, &change).await {
            Err(error) if error.is_about_content() => {}
            submitted => judge(&keyring, &submitted?).await?,
        }
    }

    if !has_fields {
        return Ok(());
    }
    let successor = [Who::Client(member.name.clone(), name)];
    match field_spaces::share(ledger, home, identity, &member.name, &successor).await {
        Err(error) if !error.is_about_one_space() => Err(Error::Spaces(error.into())),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Accepts `new` again after a finished replacement, whose old key is no longer known.
async fn repeat(
    ledger: &Ledger,
    home: &Home,
    identity: &SecretKey,
    new: NewKey,
    report: Reporter<'_, repair::Event>,
) -> Result<HandedOver, Error> {
    let key = new.key;
    let accept = Accept {
        ledger,
        home,
        signer: identity,
    };
    let acceptance = Box::pin(accept.run(new, None, report)).await?;

    let is_awaited = !acceptance.waiting.is_empty() || !acceptance.repairs.remains.is_empty();
    Ok(HandedOver {
        lacks_reading_key: is_awaited && !has_reading_key(ledger, key).await?,
        acceptance,
    })
}

#[cfg(test)]
mod tests;
