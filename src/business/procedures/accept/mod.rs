//! Accepts that a reader of confidential spaces has a new key.
//!
//! The signer's own spaces are repaired, so that the new key takes the old one's place. In every
//! space of that reader, this machine's pin then expects the new key. Changing a pin needs nothing
//! from the space's owner, so the partners can accept a key in any order.
//!
//! A pin is never replaced with what the members show. Only one key in it is exchanged, so a list
//! with any other change must pass the same checks as before.
//!
//! Invariants:
//! - Nothing changes unless the name has the key that the user has given. Tested by
//!   `a_key_is_accepted_only_for_its_own_name`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_api::{SignerEntry, Signers};
use consortium_client::ClientError;
use consortium_client::confidential::{ConfidentialError, Keyring};
use consortium_crypto::{PublicKey, SecretKey};
use consortium_records::{Who, company_readers_prefix};

use crate::field_spaces;
use crate::home::{self, Home};
use crate::ledger::{Clients, Ledger, RequestError};
use crate::procedure::{Reporter, run};
use crate::repair::{Cause, Error, Event, NewKey, Remainder, Repair, Repairs, Scope};
use crate::rights::as_owner;
use crate::survey::{self, Blocked, Owned};

/// What was read at the start of the run.
struct Facts {
    new: NewKey,
    /// The key that it replaces, if the signer's member has just done that itself.
    old: Option<PublicKey>,
    signer: SignerEntry,
    /// The spaces of the reader, whoever owns them.
    spaces: Vec<Owned>,
    names: Signers,
    /// If the reader is a member, the companies that share private fields with it.
    field_partners: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub struct Acceptance {
    pub new: NewKey,
    pub repairs: Repairs,
    /// The spaces whose pins on this machine have the new key.
    pub accepted: Vec<Bytes>,
    /// The spaces of other owners that still have an earlier key.
    pub waiting: Vec<Blocked>,
    /// The other members that own one of the spaces or write to it, and so must accept the key too.
    pub partners: BTreeSet<String>,
}

/// Returns whether `owned` keeps its pin, against which its outstanding repair is checked.
fn keeps_pin(owned: &Owned, repairs: &Repairs) -> bool {
    repairs.remains.iter().any(|left| {
        left.prefix == owned.prefix
            && matches!(left.cause, Cause::Unconfirmed { .. } | Cause::Failed(_))
    })
}

impl Facts {
    fn check_key(&self) -> Result<(), Error> {
        let NewKey { who, key } = self.new.clone();
        if self.old.is_none() && self.names.key_of(&who.to_string()) != Some(key) {
            return Err(Error::OtherKey { who, key });
        }
        Ok(())
    }

    fn waiting(&self) -> Vec<Blocked> {
        let others = self.spaces.iter().filter(|owned| {
            !owned.belongs_to(&self.signer) && !owned.readers.contains_key(&self.new.key)
        });
        others
            .filter_map(|owned| owned.blocked(&self.names))
            .collect()
    }

    fn partners(&self) -> BTreeSet<String> {
        let members = self.spaces.iter().flat_map(Owned::encrypting_members);
        let others = members
            .chain(self.field_partners.iter().map(String::as_str))
            .filter(|member| *member != self.signer.member && self.names.key_of(member).is_some());
        others.map(str::to_owned).collect()
    }
}

/// One signer and the keystores of its machine.
pub struct Accept<'a> {
    pub ledger: &'a Ledger,
    pub home: &'a Home,
    pub signer: &'a SecretKey,
}

impl Accept<'_> {
    /// Accepts `new`. `old` is the reader's former key if the signer has just replaced that itself.
    /// It is safe to repeat.
    pub async fn run(
        &self,
        new: NewKey,
        old: Option<PublicKey>,
        report: Reporter<'_, Event>,
    ) -> Result<Acceptance, Error> {
        let Self { ledger, signer, .. } = self;
        let scope = match old {
            Some(old) => Scope::Replaced {
                old,
                new: new.clone(),
            },
            None => Scope::Accepted(new.clone()),
        };
        let mut spaces = survey::spaces(ledger, None).await?;
        spaces.retain(|owned| scope.covers(owned));

        let names = ledger.signers().await?;
        let own = names.entry_of(&signer.public()).ok_or(Error::Unnamed)?;
        let mut field_partners = BTreeSet::new();
        if let Who::Member(company) = &new.who {
            field_partners = field_spaces::companies_with(ledger, company).await?;
        }

        let facts = Facts {
            field_partners,
            new,
            old,
            signer: own.clone(),
            spaces,
            names,
        };
        facts.check_key()?;
        let mut repairs = Box::pin(self.repair(&facts, scope, report)).await?;

        let mut accepted = Vec::new();
        for owned in &facts.spaces {
            if keeps_pin(owned, &repairs) {
                continue;
            }

            let is_listed = owned.readers.contains_key(&facts.new.key);
            match self.update_pin(&facts.new, &owned.prefix, is_listed).await {
                Ok(true) => accepted.push(owned.prefix.clone()),
                Ok(false) => {}
                Err(error) => repairs
                    .remains
                    .push(Remainder::of(owned, Cause::Failed(error))),
            }
        }

        Ok(Acceptance {
            repairs,
            accepted,
            waiting: facts.waiting(),
            partners: facts.partners(),
            new: facts.new,
        })
    }

    async fn repair(
        &self,
        facts: &Facts,
        scope: Scope,
        report: Reporter<'_, Event>,
    ) -> Result<Repairs, Error> {
        // Writers of private fields remember a member's key even if it reads none of their spaces.
        if let Who::Member(company) = &facts.new.who {
            self.update_pin(&facts.new, &company_readers_prefix(company), false)
                .await?;

            // A member that still had its old key has passed its fields on itself.
            if facts.old.is_none() && facts.field_partners.contains(&facts.signer.member) {
                let keyring = home::keyring(self.home, self.ledger, self.signer).await?;
                Box::pin(keyring.admit_identity(company, facts.new.key)).await?;
            }
        }

        let repair = Repair::new(self.ledger, self.home, self.signer, scope, report).await?;
        Ok(run(repair, &mut |event| report(event)).await?)
    }

    /// Returns whether the space has a pin on this machine. If it `is_listed` with the new key
    /// already, it is checked at once.
    async fn update_pin(
        &self,
        new: &NewKey,
        prefix: &[u8],
        is_listed: bool,
    ) -> Result<bool, Error> {
        let NewKey { who, key } = new;
        let client = self.ledger.records_client(self.signer.clone()).await?;
        let keystore = self.home.keystore().map_err(RequestError::from)?;
        let keyring = Keyring::new(&client, Some(keystore.clone()));
        let has_pin = keyring.accept_key(prefix, who, *key);
        let has_pin = has_pin.map_err(RequestError::from)?;

        let mut has_services_pin = false;
        if let Some(keystore) = self.home.services() {
            let keyring = Keyring::new(&client, Some(keystore.clone()));
            let path = keystore.folder();
            let accepted = as_owner(path, || keyring.accept_key(prefix, who, *key));
            let accepted = accepted.unwrap_or_else(|error| {
                let reason = error.to_string();
                let path = path.into();
                Err(ClientError::Home { path, reason })
            });
            has_services_pin = accepted.map_err(RequestError::from)?;
        }

        // The user should learn of any other change now, and not from the next write.
        if has_pin
            && is_listed
            && let Err(error) = keyring.sealer(prefix).await
            && matches!(
                error,
                ConfidentialError::Changed { .. }
                    | ConfidentialError::RolledBack { .. }
                    | ConfidentialError::Client(_)
            )
        {
            return Err(error.into());
        }
        Ok(has_pin || has_services_pin)
    }
}

#[cfg(test)]
mod tests;
