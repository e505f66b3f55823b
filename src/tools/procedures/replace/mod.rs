//! Passes a client's name and scopes to a new key.
//!
//! This takes several transactions, and the ledger forgets the scopes after the first. The plan is
//! therefore saved in the keystore, and a later run finishes that plan. The limit on the client's
//! writes belongs to its name, so it stays by itself.
//!
//! The old key may need its name for the application's [`Handover`], so that is prepared first.
//!
//! Invariants:
//! - The old key may have leaked, so it loses its scopes first, and is revoked even if the
//!   handover fails. Tested by `a_run_takes_only_the_steps_that_are_left`.
//! - A revoked key is never named again, because a thief would get its rights back. Tested by
//!   `a_revoked_key_is_not_named_again`.
//! - A replacement that cannot work changes nothing. Tested by
//!   `a_replacement_that_cannot_work_saves_no_plan`.

mod plan;
mod steps;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, SecretKey, Verifier};
use consortium_datadir::member_dir::FileError;
use consortium_engine_client::{ClientError, Keystore};
use consortium_membership::register::{Act, NameRequest};
use consortium_util::fs::sync_parent;

use self::plan::Plan;
use self::steps::{History, Holder, Next, next_step};
pub use self::steps::{Planned, State, Step, Unplanned};
use crate::client_changes::{Change, Record, UNKNOWN_HEIGHT};
use crate::clients::{self, Member};
use crate::handover::{Handover, Successor};
use crate::home::{Home, LocalKey, REVOKED_PREFIX};
use crate::ledger::{Ledger, RequestError};
use crate::procedure::{Procedure, Reporter};
use crate::scopes::{self, Spread};

#[derive(Debug)]
pub enum Event<E> {
    /// The plan is saved, so from now on an error leaves the replacement unfinished. `is_resumed`
    /// says that the run continues an earlier one, instead of creating another key.
    Planned {
        is_resumed: bool,
    },
    /// The name already has the key in the name request.
    AlreadyReplaced,
    /// The old key was revoked, although it has not prepared the handover.
    GaveUp,
    Granted(Spread),
    /// `path` now holds the new key, and the old one has the name `retired` in the keystore.
    FilesMoved {
        path: PathBuf,
        retired: String,
    },
    UnreadableKey(ClientError),
    Handover(E),
}

#[derive(Clone, Debug)]
pub struct Outcome<T> {
    /// The new key.
    pub key: PublicKey,
    /// A height at which the new key has the name.
    pub height: Height,
    pub handed_over: T,
}

/// Each `name` has the form `MEMBER/CLIENT`.
#[derive(Debug, thiserror::Error)]
pub enum Error<E> {
    #[error("this is not a request for the name {name} on this ledger")]
    NoConsent { name: String },
    #[error("there is no client {name}")]
    NoClient { name: String },
    #[error("nothing was changed, because this key already has the name {name}")]
    AlreadyNamed { name: String },
    #[error("nothing was changed, because passing on {} needs both keys", prefix.escape_ascii())]
    NeedsBothKeys { prefix: Bytes },
    /// `file` is the old key's name in the keystore.
    #[error("only the revoked key of {name} can pass on {}", prefix.escape_ascii())]
    NeedsOldKey {
        name: String,
        prefix: Bytes,
        file: String,
    },
    #[error("the key of {name} is not in $CONSORTIUM_HOME")]
    NoOldKey { name: String },
    #[error("the new key is not here")]
    NoNewKey,
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Clients(#[from] clients::Error),
    #[error(transparent)]
    Scopes(#[from] scopes::Error),
    #[error("{0}")]
    Handover(E),
    #[error(transparent)]
    File(#[from] FileError),
}

/// The procedure for one client of one member.
pub struct ReplaceClient<'a, H: Handover> {
    ledger: &'a Ledger,
    handover: H,
    keystore: &'a Keystore,
    chain: Digest,
    member: Member,
    name: &'a str,
    given: Option<NameRequest>,
    local: Vec<LocalKey>,
    plan_path: PathBuf,
    /// The plan that this run follows.
    plan: Option<Plan>,
    /// The plan of an earlier run, if it no longer fits.
    abandoned: Option<Plan>,
    /// The state, unless a step has made it out of date.
    state: Option<State<H::Outcome>>,
    /// The reason why the handover could not be prepared.
    failure: Option<Error<H::Error>>,
    outcome: Option<Outcome<H::Outcome>>,
}

impl<'a, H: Handover> ReplaceClient<'a, H> {
    /// Prepares to replace the key of the client `name` with that in the name request that is
    /// `given`, or else with a new key in the keystore.
    pub async fn new(
        ledger: &'a Ledger,
        home: &'a Home,
        handover: H,
        member: Member,
        name: &'a str,
        given: Option<NameRequest>,
        report: Reporter<'_, Event<H::Event>>,
    ) -> Result<Self, Error<H::Error>> {
        let chain = ledger.chain().await?;
        let keystore = home.keystore().map_err(RequestError::from)?;
        let local = home.keys(|error| report(Event::UnreadableKey(error)));
        let full_name = member.full_name(name);

        // The ledger checks the name request too, but that would be too late to keep the old key.
        let statement = NameRequest::statement(&chain, &member.name, name);
        if let Some(NameRequest { key, signature }) = &given
            && !Verifier::ed25519().is_valid(key, &statement, signature)
        {
            return Err(Error::NoConsent { name: full_name });
        }

        let plan_path = Plan::path(keystore, &chain, &full_name).map_err(RequestError::from)?;
        let mut abandoned = Plan::load(&plan_path)?;
        let given_key = given.map(|name_request| name_request.key);
        let plan = abandoned.take_if(|plan| plan.fits(member.key_of(name), given_key));
        if plan.is_some() {
            report(Event::Planned { is_resumed: true });
        }

        Ok(Self {
            ledger,
            handover,
            keystore,
            chain,
            member,
            name,
            given,
            local,
            plan_path,
            plan,
            abandoned,
            state: None,
            failure: None,
            outcome: None,
        })
    }

    fn plan(&self) -> &Plan {
        let plan = self.plan.as_ref();
        plan.expect("the plan must have been saved before this step")
    }

    fn given_key(&self) -> Option<PublicKey> {
        self.given.map(|given| given.key)
    }

    fn local(&self, key: &PublicKey) -> Option<&LocalKey> {
        // If a key has several files, the application probably uses the one with the client's name.
        let files = self.local.iter();
        let files = files.filter(|local| local.secret.public() == *key);
        files.max_by_key(|local| local.file == self.name)
    }

    fn secret(&self, key: &PublicKey) -> &SecretKey {
        let local = self.local(key);
        &local
            .expect("this step is chosen only for a key that is here")
            .secret
    }

    async fn stranded(
        &self,
        old: &PublicKey,
        new: Option<&PublicKey>,
    ) -> Result<Option<Bytes>, Error<H::Error>> {
        let found = self
            .handover
            .stranded(self.ledger, &self.member, self.name, old, new);
        found.await.map_err(Error::Handover)
    }

    async fn unplanned(&self) -> Result<Unplanned, Error<H::Error>> {
        let member = &self.member;
        let old = member.key_of(self.name);
        let given = self.given_key();
        let is_remote = |key: PublicKey| self.local(&key).is_none();

        let mut stranded = None;
        if let Some(old) = old
            && (is_remote(old) || given.is_some_and(is_remote))
        {
            stranded = self.stranded(&old, None).await?;
        }

        let other = given.and_then(|key| member.named.entry_of(&key));
        Ok(Unplanned {
            name: member.full_name(self.name),
            is_named: old.is_some(),
            other_name: other.map(|entry| entry.name.clone()),
            stranded,
            has_successor: given.is_some() || !old.is_none_or(is_remote),
        })
    }

    /// Fails if the revoked key has something left to pass on. Only the operator can decide whether
    /// to give that up, or to trust the key with its name for a moment.
    async fn check_nothing_stranded(&self, plan: &Plan) -> Result<(), Error<H::Error>> {
        let Some((old, _)) = self.local(&plan.old).zip(self.local(&plan.new)) else {
            return Ok(());
        };
        let Some(prefix) = self.stranded(&plan.old, Some(&plan.new)).await? else {
            return Ok(());
        };

        Err(Error::NeedsOldKey {
            name: self.member.full_name(self.name),
            prefix,
            file: old.file.clone(),
        })
    }

    async fn planned(&self, plan: &Plan) -> Result<Planned, Error<H::Error>> {
        let member = &self.member;
        let holder = match member.key_of(self.name) {
            Some(key) if key == plan.new => Holder::New,
            Some(_) => Holder::Old,
            None => {
                self.check_nothing_stranded(plan).await?;
                Holder::Nobody
            }
        };

        let temporary = self.handover.temporary_name(&plan.new);
        Ok(Planned {
            holder,
            has_temporary_name: temporary.is_some_and(|name| member.key_of(&name).is_some()),
            has_old_secret: self.local(&plan.old).is_some(),
            has_new_secret: self.local(&plan.new).is_some(),
            has_name_request: self.given.is_some(),
            has_scopes: plan.scopes.is_some(),
            has_file: plan.file.is_some(),
            has_failed: false,
        })
    }

    async fn save_plan(&mut self) -> Result<(), Error<H::Error>> {
        let old = self.member.key_of(self.name);
        let old = old.expect("this step is chosen only for a client that has a key");
        let scopes = scopes::of(self.ledger, &self.member.full_name(self.name)).await?;
        // An abandoned attempt may already have taken the scopes from the old key.
        let abandoned = self.abandoned.take().filter(|earlier| earlier.old == old);
        let scopes = scopes.or(abandoned.and_then(|earlier| earlier.scopes));

        let (new, file) = match self.given_key() {
            Some(new) => (new, None),
            None => {
                // If a revoked key has got its name again, both keys keep their files.
                let new = self.create_key(&old)?;
                let is_revoked = self.local(&old).is_some_and(LocalKey::is_revoked);
                let place = self.local(if is_revoked { &new } else { &old });
                (new, place.map(|local| local.file.clone()))
            }
        };

        // This comes before the revocation, which a run that is interrupted may never see.
        let record = Record {
            client: self.member.full_name(self.name),
            change: Change::Replaced(old),
            height: UNKNOWN_HEIGHT,
        };
        record.save(self.keystore, &self.chain)?;

        let plan = Plan {
            old,
            new,
            scopes,
            file,
        };
        plan.save(&self.plan_path)?;
        self.plan = Some(plan);
        Ok(())
    }

    /// Creates the successor of `old` in the keystore, or takes that of an earlier attempt.
    fn create_key(&mut self, old: &PublicKey) -> Result<PublicKey, RequestError> {
        let file = format!("replaces-{:.12}", old.to_string());
        let secret = self.keystore.key(&file)?;
        let key = secret.public();
        self.local.push(LocalKey { file, secret });
        Ok(key)
    }

    async fn name_new_key(&self) -> Result<(), Error<H::Error>> {
        let key = &self.plan().new;
        let name_request = match &self.given {
            Some(given) if given.key == *key => *given,
            _ => NameRequest::make(&self.chain, &self.member.name, self.name, self.secret(key)),
        };

        let act = Act::ListClient(self.name.into(), name_request);
        self.member.submit(self.ledger, &act, self.name).await?;
        Ok(())
    }

    async fn revoke(&self, name: &str) -> Result<(), Error<H::Error>> {
        let act = Act::StrikeClient(name.into());
        self.member.submit(self.ledger, &act, name).await?;
        Ok(())
    }

    async fn read_names(&mut self) -> Result<(), Error<H::Error>> {
        self.member = Member::of(self.ledger, &self.member.identity).await?;
        self.state = None;
        Ok(())
    }

    async fn prepare_handover(
        &mut self,
        report: Reporter<'_, Event<H::Event>>,
    ) -> Result<(), Error<H::Error>> {
        let plan = self.plan();
        let old = self.secret(&plan.old);
        let new = self.secret(&plan.new);

        let report = &mut |event| report(Event::Handover(event));
        let prepared = self
            .handover
            .prepare(self.ledger, &self.member.identity, old, new, report);
        prepared.await.map_err(Error::Handover)?;
        self.read_names().await
    }

    /// Keeps the error of a step after which the old key must still be revoked.
    fn defer(&mut self, result: Result<(), Error<H::Error>>) {
        if let Err(error) = result
            && let Some(State::Planned(state)) = &mut self.state
        {
            state.has_failed = true;
            self.failure = Some(error);
        }
    }

    async fn give_up(
        &mut self,
        report: Reporter<'_, Event<H::Event>>,
    ) -> Result<(), Error<H::Error>> {
        self.read_names().await?;
        if self.member.key_of(self.name).is_some() {
            self.revoke(self.name).await?;
        }

        // The next run does this again, so the first error is the one to report.
        self.withdraw(report).await.ok();
        report(Event::GaveUp);
        Err(self.failure.take().expect("this step follows a failure"))
    }

    async fn withdraw(&self, report: Reporter<'_, Event<H::Event>>) -> Result<(), Error<H::Error>> {
        let report = &mut |event| report(Event::Handover(event));
        let identity = &self.member.identity;
        let withdrawn = self
            .handover
            .withdraw(self.ledger, identity, &self.plan().old, report);
        withdrawn.await.map_err(Error::Handover)
    }

    /// Puts the new key into the old one's file. The old key is kept for other ledgers that use it.
    fn move_files(&self) -> Result<Event<H::Event>, FileError> {
        let plan = self.plan();
        let file = plan.file.as_ref().expect("this step needs a file");
        let retired = format!("{REVOKED_PREFIX}{:.12}", plan.old.to_string());

        let path = |name: &str| self.keystore.key_path(name);
        for (key, to) in [(&plan.old, path(&retired)), (&plan.new, path(file))] {
            if let Some(from) = self.local(key) {
                let moved = fs::rename(path(&from.file), &to).and_then(|()| sync_parent(&to));
                moved.map_err(FileError::at(&to))?;
            }
        }

        let path = path(file);
        Ok(Event::FilesMoved { path, retired })
    }

    /// Finishes the handover to `key`. There is no plan if an earlier run has already done that.
    async fn finish_handover(
        &self,
        key: PublicKey,
        report: Reporter<'_, Event<H::Event>>,
    ) -> Result<Outcome<H::Outcome>, Error<H::Error>> {
        let plan = self.plan.as_ref();
        let local = self.local(&key);
        let moved_to = plan.and_then(|plan| plan.file.as_deref());
        let new = Successor {
            client: Some(self.name),
            key,
            secret: local.map(|local| &local.secret),
            file: moved_to.or(local.map(|local| local.file.as_str())),
        };

        let report = &mut |event| report(Event::Handover(event));
        let old = plan.map(|plan| plan.old);
        let finished = self
            .handover
            .finish(self.ledger, &self.member.identity, old, new, report);
        let handed_over = finished.await.map_err(Error::Handover)?;

        let height = self.ledger.signers().await?.height;
        Ok(Outcome {
            key,
            height,
            handed_over,
        })
    }
}

impl<H: Handover> Procedure for ReplaceClient<'_, H> {
    type State = State<H::Outcome>;
    type Step = Step;
    type Wait = !;
    type Event = Event<H::Event>;
    type Outcome = Outcome<H::Outcome>;
    type Error = Error<H::Error>;

    async fn observe(
        &mut self,
        _: &History,
        _: Reporter<'_, Event<H::Event>>,
    ) -> Result<State<H::Outcome>, Error<H::Error>> {
        let state = match (self.state.take(), &self.plan) {
            (Some(state), _) => state,
            (None, Some(plan)) => State::Planned(self.planned(plan).await?),
            (None, None) => State::Unplanned(self.unplanned().await?),
        };
        Ok(self.state.insert(state).clone())
    }

    fn next_step(
        state: &State<H::Outcome>,
        history: &History,
    ) -> Result<Next<H::Outcome>, Error<H::Error>> {
        next_step(state, history)
    }

    async fn execute(
        &mut self,
        step: &Step,
        report: Reporter<'_, Event<H::Event>>,
    ) -> Result<(), Error<H::Error>> {
        let ledger = self.ledger;
        match step {
            Step::SavePlan => {
                self.save_plan().await?;
                self.state = None;
                report(Event::Planned { is_resumed: false });
            }
            Step::RepeatHandover => {
                report(Event::AlreadyReplaced);
                let key = self.given_key().expect("this step needs a name request");
                let outcome = self.finish_handover(key, report).await?;
                self.state = Some(State::Finished(Box::new(outcome)));
            }
            Step::RemoveOldScopes => {
                let removed = scopes::grant(ledger, &self.member.identity, self.plan().old, None);
                let removed = removed.await.map(|mut spread| {
                    // The grant to the new key reports whether scopes are in use.
                    spread.is_unused = false;
                    report(Event::Granted(spread));
                });
                self.defer(removed.map_err(Error::from));
            }
            Step::PrepareHandover => {
                let prepared = self.prepare_handover(report).await;
                self.defer(prepared);
            }
            Step::GiveUp => self.give_up(report).await?,
            Step::RevokeOldKey => self.revoke(self.name).await?,
            Step::RevokeTemporaryName => {
                let name = self.handover.temporary_name(&self.plan().new);
                self.revoke(&name.expect("the new key has this name"))
                    .await?;
            }
            Step::NameNewKey => self.name_new_key().await?,
            Step::GrantScopes => {
                let Plan { new, scopes, .. } = self.plan().clone();
                let spread = scopes::grant(ledger, &self.member.identity, new, scopes).await?;
                report(Event::Granted(spread));
            }
            Step::MoveFiles => report(self.move_files()?),
            Step::WithdrawRequests => self.withdraw(report).await?,
            Step::FinishHandover => {
                self.outcome = Some(self.finish_handover(self.plan().new, report).await?);
            }
            Step::RemovePlan => {
                fs::remove_file(&self.plan_path).map_err(FileError::at(&self.plan_path))?;
                let outcome = self.outcome.take().expect("the handover is finished first");
                self.state = Some(State::Finished(Box::new(outcome)));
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
