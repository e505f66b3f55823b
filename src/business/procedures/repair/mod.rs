//! Makes an owner's blocked confidential spaces accept writes again.
//!
//! A reader whose name is gone is removed. If its name has a new key, that key takes its place. A
//! space that cannot be repaired is reported in the outcome, and does not hold up the others. A
//! space that a restore has rolled back first loses the readers that its owner had removed.
//!
//! Invariants:
//! - A vote or a stolen identity key can give a name to any key, so a new key becomes a reader only
//!   if the user has confirmed it, or if it is the owner's company's and on this machine. Tested by
//!   `only_a_confirmed_key_takes_a_readers_place`.

mod owed;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Signers, Submitted};
use consortium_client::ClientError;
use consortium_client::confidential::{ConfidentialError, Keyring};
use consortium_crypto::{PublicKey, SecretKey};
use consortium_records::{Who, company_readers_prefix};

use self::owed::Notes;
use crate::field_spaces;
use crate::home::{self, Home};
use crate::ledger::{Ledger, RequestError};
use crate::procedure::{self, Procedure, Reporter, RunError};
use crate::rejection::{self, Rejection};
use crate::survey::{self, Blocked, Lost, Owned, Remedy};

type History = procedure::History<Step, !>;
type Next = procedure::Next<Step, !, Repairs>;

/// A name, and the key that the user has confirmed for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewKey {
    pub who: Who,
    pub key: PublicKey,
}

/// Which spaces are repaired, and which changes the user has confirmed.
#[derive(Clone, Debug)]
pub enum Scope {
    /// All spaces. Revoked readers are removed, and the keys in `trusted` are admitted.
    All { trusted: Vec<PublicKey> },
    /// The spaces of one reader, in which only its key is exchanged.
    Accepted(NewKey),
    /// The spaces of a key that this member has just replaced. Revoked readers are removed too.
    Replaced { old: PublicKey, new: NewKey },
    /// The spaces that a restore has rolled back. Readers without a name are awaited, because their
    /// companies may not have restored them yet.
    Restored,
}

impl Scope {
    /// Other blocked spaces may be waiting for a reader to come back, so they are left alone.
    pub(crate) fn covers(&self, owned: &Owned) -> bool {
        let is_read_by = |new: &NewKey| {
            let mut readers = owned.readers.iter();
            readers.any(|(key, reader)| *key == new.key || reader.who == new.who)
        };
        match self {
            Self::All { .. } | Self::Restored => true,
            Self::Accepted(new) => is_read_by(new),
            Self::Replaced { old, new } => is_read_by(new) || owned.readers.contains_key(old),
        }
    }

    fn allows(&self, lost: &Lost) -> bool {
        match (self, lost.new) {
            (Self::All { trusted }, Some(key)) => trusted.contains(&key),
            (Self::Accepted(new) | Self::Replaced { new, .. }, Some(key)) => {
                new.who == lost.who && new.key == key
            }
            (Self::All { .. } | Self::Replaced { .. }, None) => true,
            // The new key may still be listed under the temporary name of its handover.
            (Self::Accepted(new), None) => new.key == lost.old,
            (Self::Restored, _) => false,
        }
    }
}

#[derive(Clone)]
pub struct State {
    facts: Rc<Facts>,
    /// For each space whose interrupted repair this run has resumed, whether all its readers now
    /// have grants.
    settled: BTreeMap<Bytes, Result<bool, Error>>,
    swapped: BTreeMap<Bytes, Result<(), Cause>>,
    shared: Option<Result<(), Error>>,
}

/// What was read at the start of the run.
struct Facts {
    scope: Scope,
    spaces: Vec<Owned>,
    /// The spaces whose last changes of readers a restore has lost. They are not among `spaces`.
    rolled_back: Vec<Owned>,
    names: Signers,
    /// The signer's key, and the client keys on this machine.
    keys: Vec<PublicKey>,
    /// The spaces that have the note of an interrupted repair.
    noted: BTreeSet<Bytes>,
    /// The list of the keys that read private fields, if it is in scope and the signer manages it.
    company_list: Option<Bytes>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Repeat the removals that a restore has lost, and start an epoch.
    Repeat { prefix: Bytes, manager: PublicKey },
    /// Make the grants that an interrupted repair still owes.
    Settle { prefix: Bytes, manager: PublicKey },
    /// Remove the lost readers, and add their successors.
    Swap { prefix: Bytes, manager: PublicKey },
    /// Give the keys on the company's list the past of its private fields.
    ShareFields { list: Bytes },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    UnreadableKey(ClientError),
    /// It names all readers, because a thief of the owner's key could have added one.
    Repaired {
        prefix: Bytes,
        owner: Who,
        readers: Vec<String>,
        lost: Vec<Lost>,
    },
    /// A rolled back space is without `removed` again. The `missing` readers were not added again.
    Repeated {
        prefix: Bytes,
        removed: Vec<Who>,
        missing: Vec<Who>,
    },
}

#[derive(Clone, Debug, Default)]
pub struct Repairs {
    pub repaired: Vec<Bytes>,
    pub remains: Vec<Remainder>,
}

/// A space that still needs a person.
#[derive(Clone, Debug)]
pub struct Remainder {
    pub prefix: Bytes,
    pub owner: Who,
    pub cause: Cause,
}

#[derive(Clone, Debug)]
pub enum Cause {
    /// The owner can no longer change the readers.
    Unrepairable(Blocked),
    /// No key on this machine can change the readers.
    NoManager,
    /// The user has not confirmed `first`, which is one of the changes in `all`.
    Unconfirmed {
        first: Box<Lost>,
        all: Vec<Lost>,
    },
    /// This owner has asked for the change. `waiting` is the ledger's text about the others.
    JointOwners {
        waiting: String,
    },
    /// An interrupted command has left a reader without grants. The ledger no longer shows how much
    /// of the past it was to get, so the owner must decide that.
    Ungranted {
        who: Who,
    },
    /// A rolled back space cannot start an epoch while this reader has no name.
    AwaitsName {
        who: Who,
    },
    /// Like `JointOwners`, for a lost removal that the other owners may not remember.
    AwaitsOwners {
        waiting: String,
        removed: Vec<Who>,
    },
    /// The restored rulebook names readers that had been removed.
    NeedsRulebook {
        removed: Vec<Who>,
    },
    /// The owner remembers another space with this prefix, which may be older or newer.
    OtherSpace,
    Failed(Error),
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    #[error("the signer is neither a member nor a named client, so it owns no confidential space")]
    Unnamed,
    #[error("nothing was changed, because {who} does not have the key {key}")]
    OtherKey { who: Who, key: PublicKey },
    #[error("the repair makes no progress at {at}")]
    Stalled { at: String },
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Confidential(#[from] ConfidentialError),
    #[error(transparent)]
    Rejected(Box<Rejection>),
}

/// Converts the error of a run that is one step of another procedure.
impl From<RunError<Self>> for Error {
    fn from(error: RunError<Self>) -> Self {
        match error {
            RunError::Failed(error) => error,
            RunError::Stalled { at } => Self::Stalled { at },
            RunError::Stopped => unreachable!("the observer of an inner run allows every step"),
        }
    }
}

impl From<field_spaces::Error> for Error {
    fn from(error: field_spaces::Error) -> Self {
        match error {
            field_spaces::Error::Request(error) => error.into(),
            field_spaces::Error::Confidential(error) => error.into(),
        }
    }
}

impl Remainder {
    pub(crate) fn of(owned: &Owned, cause: Cause) -> Self {
        Self {
            prefix: owned.prefix.clone(),
            owner: owned.owner.clone(),
            cause,
        }
    }
}

impl Repairs {
    fn record(&mut self, owned: &Owned, result: Result<(), Cause>) {
        match result {
            Ok(()) => self.repaired.push(owned.prefix.clone()),
            Err(cause) => self.remains.push(Remainder::of(owned, cause)),
        }
    }
}

fn next_step(state: &State) -> Next {
    let facts = &*state.facts;
    let mut repairs = Repairs::default();

    for owned in &facts.rolled_back {
        let prefix = owned.prefix.clone();
        let result = match (facts.manager(owned), state.swapped.get(&prefix)) {
            (Some(manager), None) => return Next::Step(Step::Repeat { prefix, manager }),
            (Some(_), Some(repeated)) => repeated.clone(),
            (None, _) => Err(Cause::NoManager),
        };
        repairs.record(owned, result);
    }

    for owned in &facts.spaces {
        let prefix = owned.prefix.clone();
        let settled = state.settled.get(&prefix);
        if settled.is_none()
            && facts.noted.contains(&prefix)
            && let Some(manager) = facts.manager(owned)
        {
            return Next::Step(Step::Settle { prefix, manager });
        }

        let cause = match settled {
            Some(Ok(true)) => {
                repairs.repaired.push(prefix);
                None
            }
            Some(Ok(false)) | None => facts.ungranted(owned),
            Some(Err(error)) => Some(Cause::Failed(error.clone())),
        };
        repairs
            .remains
            .extend(cause.map(|cause| Remainder::of(owned, cause)));
    }

    for owned in &facts.spaces {
        let Some(blocked) = owned.blocked(&facts.names) else {
            continue;
        };

        let prefix = owned.prefix.clone();
        let result = match (facts.check(owned, blocked), state.swapped.get(&prefix)) {
            (Ok(manager), None) => return Next::Step(Step::Swap { prefix, manager }),
            (Ok(_), Some(swapped)) => swapped.clone(),
            (Err(cause), _) => Err(cause),
        };
        repairs.record(owned, result);
    }

    // A key that the user has not confirmed must not get the past.
    if let Some(list) = &facts.company_list
        && repairs.remains.iter().all(|left| left.prefix != list)
    {
        match &state.shared {
            None => return Next::Step(Step::ShareFields { list: list.clone() }),
            Some(Ok(())) => {}
            Some(Err(error)) => {
                let owned = facts.spaces.iter().filter(|owned| owned.prefix == list);
                let left = owned.map(|owned| Remainder::of(owned, Cause::Failed(error.clone())));
                repairs.remains.extend(left);
            }
        }
    }

    Next::Done(repairs)
}

impl Facts {
    /// Returns the key that may change the readers and can pass on most of the past.
    fn manager(&self, owned: &Owned) -> Option<PublicKey> {
        let keys = self.keys.iter().copied();
        let managers = keys.filter(|key| owned.is_managed_by(key, &self.names));
        managers.min_by_key(|key| owned.first_epoch(key))
    }

    fn ungranted(&self, owned: &Owned) -> Option<Cause> {
        let (_, reader) = owned.readers.iter().find(|(key, reader)| {
            reader.first_epoch == 0 && self.names.key_of(&reader.who.to_string()) == Some(**key)
        })?;
        let who = reader.who.clone();
        Some(Cause::Ungranted { who })
    }

    /// Returns the key that repairs the space, or the reason why it must stay blocked.
    fn check(&self, owned: &Owned, blocked: Blocked) -> Result<PublicKey, Cause> {
        if blocked.remedy != Remedy::Repair {
            return Err(Cause::Unrepairable(blocked));
        }
        let manager = self.manager(owned).ok_or(Cause::NoManager)?;

        let is_own = |lost: &Lost| {
            lost.who.member() == owned.owner.member()
                && lost.new.is_some_and(|new| self.keys.contains(&new))
        };
        let mut changes = blocked.lost.iter();
        match changes.find(|lost| !is_own(lost) && !self.scope.allows(lost)) {
            Some(first) => Err(Cause::Unconfirmed {
                first: Box::new(first.clone()),
                all: blocked.lost,
            }),
            None => Ok(manager),
        }
    }
}

/// The procedure for the spaces of one signer. A member also uses the local keys of its clients.
pub struct Repair<'a> {
    ledger: &'a Ledger,
    home: &'a Home,
    notes: Notes<'a>,
    /// The signer's key comes first.
    secrets: Vec<SecretKey>,
    state: State,
}

impl<'a> Repair<'a> {
    /// Reads the spaces in `scope` that belong to `signer`.
    pub async fn new(
        ledger: &'a Ledger,
        home: &'a Home,
        signer: &SecretKey,
        scope: Scope,
        report: Reporter<'_, Event>,
    ) -> Result<Self, Error> {
        let names = ledger.signers().await?;
        let own = names.entry_of(&signer.public()).ok_or(Error::Unnamed)?;
        let mut spaces = survey::spaces(ledger, Some(&[&own.member])).await?;
        spaces.retain(|owned| owned.belongs_to(own) && scope.covers(owned));

        let mut rolled_back = Vec::new();
        if matches!(scope, Scope::All { .. } | Scope::Restored) {
            rolled_back = take_rolled_back(ledger, home, signer, &mut spaces).await?;
        }
        if matches!(scope, Scope::Restored) {
            spaces.clear();
        }

        let mut secrets = vec![signer.clone()];
        if !spaces.is_empty() || !rolled_back.is_empty() {
            let local = home.keys(|error| report(Event::UnreadableKey(error)));
            let current = local.into_iter().filter(|key| !key.is_revoked());
            secrets.extend(current.map(|key| key.secret));
        }

        let chain = ledger.chain().await?;
        let notes = Notes { home, chain };
        let noted = spaces.iter().filter(|owned| notes.read(owned).is_some());
        let list = company_readers_prefix(&own.member);
        let has_list = own.client.is_none() && spaces.iter().any(|owned| owned.prefix == list);
        let facts = Facts {
            company_list: has_list.then_some(list),
            scope,
            // With names that are older than the spaces, a new reader would look revoked.
            names: ledger.signers().await?,
            keys: secrets.iter().map(SecretKey::public).collect(),
            noted: noted.map(|owned| owned.prefix.clone()).collect(),
            spaces,
            rolled_back,
        };

        let state = State {
            facts: Rc::new(facts),
            settled: BTreeMap::new(),
            swapped: BTreeMap::new(),
            shared: None,
        };
        Ok(Self {
            ledger,
            home,
            notes,
            secrets,
            state,
        })
    }

    fn space(&self, prefix: &Bytes) -> &Owned {
        let facts = &self.state.facts;
        let mut spaces = facts.spaces.iter().chain(&facts.rolled_back);
        let found = spaces.find(|owned| owned.prefix == prefix);
        found.expect("a step names a space of the survey")
    }

    async fn keyring(&self, manager: &PublicKey) -> Result<Keyring, RequestError> {
        let secret = self.secrets.iter().find(|key| key.public() == *manager);
        let secret = secret.expect("a step names a key on this machine");
        home::keyring(self.home, self.ledger, secret).await
    }

    async fn repeat(&self, prefix: &Bytes, manager: &PublicKey) -> Result<Event, Cause> {
        let keyring = self.keyring(manager).await;
        let keyring = keyring.map_err(|error| Cause::Failed(error.into()))?;

        let removes_unnamed = !matches!(self.state.facts.scope, Scope::Restored);
        let repeated = match keyring.repeat_lost_changes(prefix, removes_unnamed).await {
            Ok(repeated) => repeated,
            Err(ConfidentialError::RevokedReader { who, .. }) => {
                return Err(Cause::AwaitsName { who });
            }
            Err(error) => return Err(Cause::Failed(error.into())),
        };

        if repeated.is_other_space {
            return Err(Cause::OtherSpace);
        }

        let removed = repeated.removed;
        if let Some(last) = repeated.last {
            judge(&keyring, &last).await.map_err(Cause::Failed)?;
            if let Some(waiting) = waiting_text(last) {
                return Err(Cause::AwaitsOwners { waiting, removed });
            }
        }

        if repeated.needs_rulebook {
            return Err(Cause::NeedsRulebook { removed });
        }
        Ok(Event::Repeated {
            prefix: prefix.clone(),
            removed,
            missing: repeated.missing,
        })
    }

    /// Returns whether every reader now has grants.
    async fn settle(&self, owned: &Owned, manager: &PublicKey) -> Result<bool, Error> {
        let Some(note) = self.notes.read(owned) else {
            return Ok(false);
        };

        let keyring = self.keyring(manager).await?;
        // The owner confirmed exactly these keys before the interruption.
        let space = keyring.trust(&owned.prefix).await?;

        for (key, &first) in &note.first_epochs {
            if first > 0
                && owned.readers[key].first_epoch == 0
                && let Some(submitted) = keyring.grant_since(&space, key, first).await?
            {
                judge(&keyring, &submitted).await?;
            }
        }

        self.notes.remove(owned);
        Ok(note.first_epochs.values().all(|first| *first > 0))
    }

    /// Returns the ledger's text about the joint owners that have yet to agree, if there are any.
    async fn swap(&self, owned: &Owned, manager: &PublicKey) -> Result<Option<String>, Error> {
        let names = &self.state.facts.names;
        let lost = owned.lost(names).into_iter();
        let successors = lost.map(|lost| (lost.old, lost.new)).collect();

        let keyring = self.keyring(manager).await?;
        self.notes.write(owned, names);
        let submitted = keyring.replace_readers(&owned.prefix, &successors).await?;
        judge(&keyring, &submitted).await?;
        self.notes.remove(owned);
        Ok(waiting_text(submitted))
    }

    fn repaired(&self, owned: &Owned) -> Event {
        let names = &self.state.facts.names;
        let readers = owned.readers.values().map(|reader| reader.who.to_string());
        let mut readers = Vec::from_iter(readers.filter(|name| names.key_of(name).is_some()));
        readers.sort();

        Event::Repaired {
            prefix: owned.prefix.clone(),
            owner: owned.owner.clone(),
            readers,
            lost: owned.lost(names),
        }
    }
}

/// Takes the spaces that a restore has rolled back out of `spaces`.
async fn take_rolled_back(
    ledger: &Ledger,
    home: &Home,
    signer: &SecretKey,
    spaces: &mut Vec<Owned>,
) -> Result<Vec<Owned>, Error> {
    let mut rolled_back = Vec::new();
    let genesis = ledger.need_genesis();
    if !genesis.is_ok_and(|genesis| genesis.successor_of.is_some()) {
        return Ok(rolled_back);
    }

    let keyring = home::keyring(home, ledger, signer).await?;
    for owned in std::mem::take(spaces) {
        if keyring.is_rolled_back(&owned.prefix).await? {
            rolled_back.push(owned);
        } else {
            spaces.push(owned);
        }
    }
    Ok(rolled_back)
}

/// Returns what the ledger says about the joint owners for which an accepted change waits.
fn waiting_text(submitted: Submitted) -> Option<String> {
    let text = submitted.result.map(|result| result.value);
    text.filter(|text| !text.is_empty())
}

/// Fails if the ledger has rejected a change of readers.
pub(crate) async fn judge(keyring: &Keyring, submitted: &Submitted) -> Result<(), Error> {
    let judged = rejection::judge(keyring.client(), &[], submitted).await;
    judged.map_err(|rejection| Error::Rejected(Box::new(rejection)))
}

impl Procedure for Repair<'_> {
    type State = State;
    type Step = Step;
    type Wait = !;
    type Event = Event;
    type Outcome = Repairs;
    type Error = Error;

    async fn observe(&mut self, _: &History, _: Reporter<'_, Event>) -> Result<State, Error> {
        Ok(self.state.clone())
    }

    fn next_step(state: &State, _: &History) -> Result<Next, Error> {
        Ok(next_step(state))
    }

    async fn execute(&mut self, step: &Step, report: Reporter<'_, Event>) -> Result<(), Error> {
        match step {
            Step::Repeat { prefix, manager } => {
                let repeated = self.repeat(prefix, manager).await.map(report);
                self.state.swapped.insert(prefix.clone(), repeated);
            }
            Step::Settle { prefix, manager } => {
                let settled = self.settle(self.space(prefix), manager).await;
                self.state.settled.insert(prefix.clone(), settled);
            }
            Step::Swap { prefix, manager } => {
                let owned = self.space(prefix);
                let swapped = match self.swap(owned, manager).await {
                    Ok(None) => {
                        report(self.repaired(owned));
                        Ok(())
                    }
                    Ok(Some(waiting)) => Err(Cause::JointOwners { waiting }),
                    Err(error) => Err(Cause::Failed(error)),
                };
                self.state.swapped.insert(prefix.clone(), swapped);
            }
            Step::ShareFields { list } => {
                let company = self.space(list).owner.to_string();
                let identity = &self.secrets[0];
                let shared = field_spaces::share(self.ledger, self.home, identity, &company, &[]);
                self.state.shared = Some(shared.await.map_err(Error::from));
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
