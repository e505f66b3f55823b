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
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{SignerEntry, Signers};
use consortium_client::ClientError;
use consortium_client::confidential::{ConfidentialError, Keyring};
use consortium_crypto::{PublicKey, SecretKey};
use consortium_records::{Who, company_readers_prefix};

use crate::field_spaces;
use crate::home::{self, Home};
use crate::ledger::{Clients, Ledger, RequestError};
use crate::procedure::{self, Procedure, Reporter, run};
use crate::repair::{Cause, Error, Event, NewKey, Remainder, Repair, Repairs, Scope};
use crate::rights::as_owner;
use crate::survey::{self, Blocked, Owned};

type History = procedure::History<Step, !>;
type Next = procedure::Next<Step, !, Acceptance>;

#[derive(Clone)]
pub struct State {
    facts: Rc<Facts>,
    /// The result of repairing the signer's own spaces, once this run has done that.
    repairs: Option<Repairs>,
    /// For each space that this run has dealt with, in the order of the survey, whether it has a
    /// pin on this machine.
    pins: Vec<(Bytes, Result<bool, Error>)>,
}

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

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    RepairOwnSpaces,
    /// `is_listed` says whether the space already had the new key, so that it can be checked now.
    UpdatePin {
        prefix: Bytes,
        is_listed: bool,
    },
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

fn next_step(state: &State) -> Result<Next, Error> {
    let facts = &*state.facts;
    let NewKey { who, key } = &facts.new;
    if facts.old.is_none() && facts.names.key_of(&who.to_string()) != Some(*key) {
        let NewKey { who, key } = facts.new.clone();
        return Err(Error::OtherKey { who, key });
    }

    let Some(repairs) = &state.repairs else {
        return Ok(Next::Step(Step::RepairOwnSpaces));
    };
    let mut repairs = repairs.clone();

    // A space that must still be repaired here keeps its pin, against which that repair is checked.
    let is_unrepaired = |owned: &Owned| {
        let mut remains = repairs.remains.iter();
        remains.any(|left| {
            left.prefix == owned.prefix
                && matches!(left.cause, Cause::Unconfirmed { .. } | Cause::Failed(_))
        })
    };
    let spaces = Vec::from_iter(facts.spaces.iter().filter(|owned| !is_unrepaired(owned)));
    if let Some(owned) = spaces.get(state.pins.len()) {
        return Ok(Next::Step(Step::UpdatePin {
            prefix: owned.prefix.clone(),
            is_listed: owned.readers.contains_key(key),
        }));
    }

    let mut accepted = Vec::new();
    for (owned, (prefix, pin)) in spaces.iter().zip(&state.pins) {
        match pin {
            Ok(true) => accepted.push(prefix.clone()),
            Ok(false) => {}
            Err(error) => {
                let cause = Cause::Failed(error.clone());
                repairs.remains.push(Remainder::of(owned, cause));
            }
        }
    }

    Ok(Next::Done(Acceptance {
        new: facts.new.clone(),
        repairs,
        accepted,
        waiting: facts.waiting(),
        partners: facts.partners(),
    }))
}

impl Facts {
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

fn scope(new: &NewKey, old: Option<PublicKey>) -> Scope {
    let new = new.clone();
    match old {
        Some(old) => Scope::Replaced { old, new },
        None => Scope::Accepted(new),
    }
}

/// The procedure for one signer and the keystores of its machine.
pub struct Accept<'a> {
    ledger: &'a Ledger,
    home: &'a Home,
    signer: &'a SecretKey,
    state: State,
}

impl<'a> Accept<'a> {
    /// Reads the spaces of the reader in `new`. `old` is its former key if the signer has just
    /// replaced that itself.
    pub async fn new(
        ledger: &'a Ledger,
        home: &'a Home,
        signer: &'a SecretKey,
        new: NewKey,
        old: Option<PublicKey>,
    ) -> Result<Self, Error> {
        let scope = scope(&new, old);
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

        let state = State {
            facts: Rc::new(facts),
            repairs: None,
            pins: Vec::new(),
        };
        Ok(Self {
            ledger,
            home,
            signer,
            state,
        })
    }

    async fn repair(&self, report: Reporter<'_, Event>) -> Result<Repairs, Error> {
        let facts = &self.state.facts;
        // Writers of private fields remember a member's key even if it reads none of their spaces.
        if let Who::Member(company) = &facts.new.who {
            self.update_pin(&company_readers_prefix(company), false)
                .await?;

            // A member that still had its old key has passed its fields on itself.
            if facts.old.is_none() && facts.field_partners.contains(&facts.signer.member) {
                let keyring = home::keyring(self.home, self.ledger, self.signer).await?;
                Box::pin(keyring.admit_identity(company, facts.new.key)).await?;
            }
        }

        let scope = scope(&facts.new, facts.old);
        let repair = Repair::new(self.ledger, self.home, self.signer, scope, report).await?;
        Ok(run(repair, &mut |event| report(event)).await?)
    }

    /// Returns whether the space has a pin on this machine.
    async fn update_pin(&self, prefix: &[u8], is_listed: bool) -> Result<bool, Error> {
        let NewKey { who, key } = &self.state.facts.new;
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
                ConfidentialError::Changed { .. } | ConfidentialError::Client(_)
            )
        {
            return Err(error.into());
        }
        Ok(has_pin || has_services_pin)
    }
}

impl Procedure for Accept<'_> {
    type State = State;
    type Step = Step;
    type Wait = !;
    type Event = Event;
    type Outcome = Acceptance;
    type Error = Error;

    async fn observe(&mut self, _: &History, _: Reporter<'_, Event>) -> Result<State, Error> {
        Ok(self.state.clone())
    }

    fn next_step(state: &State, _: &History) -> Result<Next, Error> {
        next_step(state)
    }

    async fn execute(&mut self, step: &Step, report: Reporter<'_, Event>) -> Result<(), Error> {
        match step {
            Step::RepairOwnSpaces => self.state.repairs = Some(self.repair(report).await?),
            Step::UpdatePin { prefix, is_listed } => {
                let updated = self.update_pin(prefix, *is_listed).await;
                self.state.pins.push((prefix.clone(), updated));
            }
        }
        Ok(())
    }

    fn timeout(&self) -> Duration {
        self.ledger.limit
    }
}

#[cfg(test)]
mod tests;
