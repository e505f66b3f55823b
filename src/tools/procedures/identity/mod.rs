//! Replaces the identity key of a running member.
//!
//! The member keeps its directory, and so its settings, certificate, tokens and data. The files of
//! `keys::succession` record the progress, so a run continues an unfinished replacement instead of
//! starting another.
//!
//! Invariants:
//! - The ledger learns of the new key only after the member has loaded it, and after the
//!   application's [`Handover`] is prepared. Enforced by `before_announcement`.
//! - The old key is retired last, so an unfinished replacement stays recognisable. Enforced by
//!   `after_switch`.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_api::{MemberEntry, Membership};
use consortium_committee::{Height, KeyProof, MemberId, ViewId};
use consortium_crypto::{Digest, PublicKey, SecretKey};
use consortium_datadir::config::{CONFIG_FILE, Config, ConfigError};
use consortium_datadir::keys::{self, KeyError, succession};
use consortium_datadir::member_dir::{self, DirError, FileError};
use consortium_membership::register::{Deed, Operation};

use crate::handover::{Handover, Successor};
use crate::ledger::{Ledger, QUICK, RequestError};
use crate::members::{Obstacle, entry, is_in_service, obstacle, voter};
use crate::procedure::{self, Procedure, Reporter};
use crate::setup;
use crate::votes::{self, VoteError};

/// How long the member may take to load the new key, which may involve a key management service.
const ACCEPT_MAX: Duration = Duration::from_secs(15);

type History = procedure::History<Step, Wait>;
type Next<T> = procedure::Next<Step, Wait, Outcome<T>>;

/// The members that a new connection must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    AnyMembers,
    OwnMember,
}

/// Opens a new connection. The member's credentials change when it restarts with its new key, so
/// one connection does not last for the whole procedure. The error says what is wrong.
pub type Connect<'a> = &'a dyn Fn(Reach) -> Result<Ledger, String>;

#[derive(Clone, Debug)]
pub enum State<T> {
    /// The member has not been seen running.
    Stopped,
    Unannounced(Box<Unannounced>),
    /// The ledger has the new key, but the member does not serve with it yet.
    Switching {
        announced_at: Option<Height>,
    },
    Switched(Switched<T>),
}

/// The state while the ledger knows only the old key.
#[derive(Clone, Debug)]
pub struct Unannounced {
    me: MemberId,
    list: Membership,
    obstacle: Option<Obstacle>,
    /// A founder's name, if only the genesis file has it. That file does not list the new key.
    unsaved_name: Option<String>,
    /// Whether the member has yet to load a key that it was offered.
    is_offered: bool,
}

/// The state once the member serves with the new key.
#[derive(Clone, Debug)]
pub struct Switched<T> {
    id: MemberId,
    /// A height at which the ledger has the new key.
    height: Height,
    /// The consensus key of the old identity, as long as the new one votes with it.
    inherited_key: Option<PublicKey>,
    /// Whether a new view, and with it a new consensus key, was already due.
    is_view_due: bool,
    /// The outcome of the handover, once this run has finished it.
    handed_over: Option<Box<T>>,
    /// The file to which this run has moved the old key.
    retired: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    SaveName(String),
    /// Create the new key, or take that of an earlier attempt, and offer it to the member.
    OfferKey,
    WithdrawOffer,
    PrepareHandover,
    Announce,
    RenewConsensusKey,
    WithdrawRequests,
    FinishHandover,
    RetireOldKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The member's service may just have been started.
    Process,
    Acceptance,
    Switch,
    ConsensusKey,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event<E> {
    /// The run continues an earlier replacement, instead of creating another key.
    Resuming,
    Handover(E),
}

#[derive(Clone, Debug)]
pub enum Outcome<T> {
    /// The member switches when the next view starts, and another run must then finish.
    Unfinished { announced_at: Option<Height> },
    Replaced {
        id: MemberId,
        height: Height,
        /// The file that now has the old key.
        retired: PathBuf,
        handed_over: Box<T>,
    },
}

/// The reason why a member's identity cannot be replaced at the moment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Hindrance {
    #[error("nothing was changed, because {id} is not a member of the ledger")]
    NotAMember { id: MemberId },
    #[error("nothing was changed, because {obstacle}")]
    MembersDown { obstacle: Obstacle },
}

#[derive(Debug, thiserror::Error)]
pub enum Error<E> {
    #[error("this member is not running, so it could not take over its seat with a new key")]
    NotRunning,
    #[error(transparent)]
    Hindered(#[from] Hindrance),
    #[error("nothing was changed, because the running member did not load the new key")]
    NotLoaded,
    /// The identity was replaced, but the request for a new consensus key failed.
    #[error("{source}")]
    NotRenewed { source: VoteError },
    #[error("the system's random number generator failed: {source}")]
    NoRandomness { source: io::Error },
    #[error("{reason}")]
    NotConnected { reason: String },
    #[error("{0}")]
    Handover(E),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Vote(#[from] VoteError),
    #[error(transparent)]
    Dir(#[from] DirError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Config(#[from] ConfigError),
}

fn next_step<T: Clone, E>(state: &State<T>, history: &History) -> Result<Next<T>, Error<E>> {
    match state {
        State::Stopped if history.has_timed_out(&Wait::Process) => Err(Error::NotRunning),
        State::Stopped => Ok(Next::Wait(Wait::Process)),
        State::Unannounced(state) => before_announcement(state, history),
        &State::Switching { announced_at } if history.has_timed_out(&Wait::Switch) => {
            Ok(Next::Done(Outcome::Unfinished { announced_at }))
        }
        State::Switching { .. } => Ok(Next::Wait(Wait::Switch)),
        State::Switched(state) => Ok(after_switch(state, history)),
    }
}

fn before_announcement<T, E>(state: &Unannounced, history: &History) -> Result<Next<T>, Error<E>> {
    check(&state.list, state.me, state.obstacle.clone())?;

    if let Some(name) = &state.unsaved_name {
        return Ok(Next::Step(Step::SaveName(name.clone())));
    }
    // The member may have restarted since an earlier offer, so each run has it load the key.
    if !history.has_taken(&Step::OfferKey) {
        return Ok(Next::Step(Step::OfferKey));
    }

    if history.has_taken(&Step::WithdrawOffer) {
        return Err(Error::NotLoaded);
    }
    if history.has_timed_out(&Wait::Acceptance) {
        return Ok(Next::Step(Step::WithdrawOffer));
    }
    if state.is_offered {
        return Ok(Next::Wait(Wait::Acceptance));
    }

    if !history.has_taken(&Step::PrepareHandover) {
        return Ok(Next::Step(Step::PrepareHandover));
    }
    Ok(Next::Step(Step::Announce))
}

fn after_switch<T: Clone>(state: &Switched<T>, history: &History) -> Next<T> {
    // A thief of the identity key probably has the consensus key too.
    if state.inherited_key.is_some() && !history.has_timed_out(&Wait::ConsensusKey) {
        if state.is_view_due || history.has_taken(&Step::RenewConsensusKey) {
            return Next::Wait(Wait::ConsensusKey);
        }
        return Next::Step(Step::RenewConsensusKey);
    }

    if !history.has_taken(&Step::WithdrawRequests) {
        return Next::Step(Step::WithdrawRequests);
    }
    let Some(handed_over) = &state.handed_over else {
        return Next::Step(Step::FinishHandover);
    };
    let Some(retired) = &state.retired else {
        return Next::Step(Step::RetireOldKey);
    };

    Next::Done(Outcome::Replaced {
        id: state.id,
        height: state.height,
        retired: retired.clone(),
        handed_over: handed_over.clone(),
    })
}

/// Checks that the identity of the member `me` can be replaced now, and returns its entry.
pub(crate) fn check(
    list: &Membership,
    me: MemberId,
    obstacle: Option<Obstacle>,
) -> Result<&MemberEntry, Hindrance> {
    let own = voter(list, me).ok_or(Hindrance::NotAMember { id: me })?;
    match obstacle {
        Some(obstacle) => Err(Hindrance::MembersDown { obstacle }),
        None => Ok(own),
    }
}

/// The procedure for the member in one directory.
pub struct ReplaceIdentity<'a, H: Handover> {
    ledger: Ledger,
    connect: Connect<'a>,
    handover: H,
    dir: &'a Path,
    /// The keys are read once, because each reading may call a key management service.
    old: SecretKey,
    new: Option<SecretKey>,
    /// Whether the member had already exchanged its key files when they were read.
    has_switched: bool,
    state: State<H::Outcome>,
}

impl<'a, H: Handover> ReplaceIdentity<'a, H> {
    /// Reads the identity keys of the member in `dir`.
    pub fn new(
        ledger: &Ledger,
        connect: Connect<'a>,
        handover: H,
        dir: &'a Path,
    ) -> Result<Self, KeyError> {
        // The member may switch at any moment, so look for its previous key last.
        let mut old = keys::identity(dir)?;
        let mut new = succession::next(dir)?;
        let previous = succession::previous(dir)?;

        let has_switched = previous.is_some();
        if let Some(previous) = previous {
            old = previous;
            new = Some(new.map_or_else(|| keys::identity(dir), Ok)?);
        }

        Ok(Self {
            ledger: ledger.clone(),
            connect,
            handover,
            dir,
            old,
            new,
            has_switched,
            state: State::Stopped,
        })
    }

    fn new_key(&self) -> &SecretKey {
        let new = self.new.as_ref();
        new.expect("the new key must have been offered before this step")
    }

    fn reconnect(&mut self) -> Result<(), Error<H::Error>> {
        let connected = (self.connect)(Reach::AnyMembers);
        self.ledger = connected.map_err(|reason| Error::NotConnected { reason })?;
        Ok(())
    }

    /// Finds out how far an earlier run has come.
    async fn first_state(&mut self) -> Result<State<H::Outcome>, Error<H::Error>> {
        if self.has_switched {
            return Ok(State::Switching { announced_at: None });
        }

        self.reconnect()?;
        let list = self.ledger.last_known_membership(false).await?;
        if let Some(new) = &self.new
            && entry(&list, MemberId::of(&new.public())).is_some()
        {
            let announced_at = Some(list.height);
            return Ok(State::Switching { announced_at });
        }

        let member = member_dir::identify(self.dir)?;
        let is_saved = member.config.name == member.name;
        Ok(State::Unannounced(Box::new(Unannounced {
            me: MemberId::of(&self.old.public()),
            list,
            obstacle: obstacle(&self.ledger, None).await,
            unsaved_name: (!is_saved).then_some(member.name),
            is_offered: false,
        })))
    }

    /// Returns whether the member runs with its new key, and does its part.
    async fn serves_with_new_key(&self) -> bool {
        let id = MemberId::of(&self.new_key().public());
        let Ok(own) = (self.connect)(Reach::OwnMember) else {
            return false;
        };

        let health = own.first(async |api, _| api.health(QUICK).await).await;
        if !health.is_ok_and(|health| health.member == id && health.ready) {
            return false;
        }
        let list = own.membership(false).await;
        list.is_ok_and(|list| is_in_service(&list, id))
    }

    async fn switched(
        &mut self,
        announced_at: Option<Height>,
    ) -> Result<State<H::Outcome>, Error<H::Error>> {
        self.reconnect()?;
        let id = MemberId::of(&self.new_key().public());
        let list = self.ledger.last_known_membership(true).await?;

        // The audit trail records the inherited key, but not one that a view change has created.
        let is_inherited = |key: &PublicKey| {
            let announced = Deed::Key(*key).to_string();
            list.history.iter().any(|record| record.what == announced)
        };

        Ok(State::Switched(Switched {
            id,
            height: announced_at.unwrap_or(list.height),
            inherited_key: voting_key(&list, id).filter(is_inherited),
            is_view_due: list.changed,
            handed_over: None,
            retired: None,
        }))
    }

    fn save_name(&self, name: &str) -> Result<(), Error<H::Error>> {
        let text = Config::text_with(self.dir, &[("name", name)])?;
        member_dir::write_file(&self.dir.join(CONFIG_FILE), text.as_bytes())?;
        Ok(())
    }

    /// Puts the new key on the ledger, and returns the height of that transaction.
    async fn announce(&self) -> Result<Height, Error<H::Error>> {
        // The new identity inherits the consensus key, so it can vote even if it misses the request
        // for a fresh one. A member outside the committee may have none, and creates one when it is
        // drawn.
        let consensus = match keys::consensus(self.dir) {
            Err(KeyError::Missing { .. }) => {
                let seed = keys::entropy().map_err(|source| Error::NoRandomness { source })?;
                SecretKey::from_seed(seed)
            }
            held => held?.secret,
        };

        let new = self.new_key();
        let chain = self.ledger.chain().await?;
        let proof = KeyProof::make(&chain, ViewId(0), &Digest::ZERO, new, &consensus);
        let operation = Operation::Identity(new.public(), proof);
        let decision = votes::submit_signed(&self.ledger, self.old.clone(), &operation).await?;
        Ok(decision.height)
    }
}

/// Returns the consensus key of the member `id`, if it is on the committee.
fn voting_key(list: &Membership, id: MemberId) -> Option<PublicKey> {
    entry(list, id).filter(|member| member.seated)?.consensus
}

impl<H: Handover> Procedure for ReplaceIdentity<'_, H> {
    type State = State<H::Outcome>;
    type Step = Step;
    type Wait = Wait;
    type Event = Event<H::Event>;
    type Outcome = Outcome<H::Outcome>;
    type Error = Error<H::Error>;

    async fn observe(
        &mut self,
        history: &History,
        report: Reporter<'_, Event<H::Event>>,
    ) -> Result<State<H::Outcome>, Self::Error> {
        if matches!(self.state, State::Stopped) && setup::is_running(self.dir) {
            if self.new.is_some() {
                report(Event::Resuming);
            }
            self.state = self.first_state().await?;
        }

        if let State::Unannounced(state) = &mut self.state {
            state.is_offered = succession::is_offered(self.dir);
        }

        // The member restarts for the switch, so a failed request during a wait means "not yet".
        if let State::Switching { announced_at } = self.state
            && history.is_waiting_for(&Wait::Switch)
            && self.serves_with_new_key().await
        {
            self.state = self.switched(announced_at).await?;
        }
        if let State::Switched(state) = &mut self.state
            && history.is_waiting_for(&Wait::ConsensusKey)
            && let Ok(list) = self.ledger.last_known_membership(false).await
            && voting_key(&list, state.id) != state.inherited_key
        {
            state.inherited_key = None;
        }

        Ok(self.state.clone())
    }

    fn next_step(
        state: &State<H::Outcome>,
        history: &History,
    ) -> Result<Next<H::Outcome>, Self::Error> {
        next_step(state, history)
    }

    async fn execute(
        &mut self,
        step: &Step,
        report: Reporter<'_, Event<H::Event>>,
    ) -> Result<(), Self::Error> {
        let ledger = &self.ledger;
        let old = self.old.public();
        let report = &mut |event| report(Event::Handover(event));
        match step {
            Step::SaveName(name) => {
                self.save_name(name)?;
                if let State::Unannounced(state) = &mut self.state {
                    state.unsaved_name = None;
                }
            }
            Step::OfferKey => self.new = Some(succession::offer(self.dir)?),
            Step::WithdrawOffer => succession::withdraw(self.dir)?,
            Step::PrepareHandover => {
                let prepared =
                    self.handover
                        .prepare(ledger, &self.old, &self.old, self.new_key(), report);
                prepared.await.map_err(Error::Handover)?;
            }
            Step::Announce => {
                let announced_at = Some(self.announce().await?);
                self.state = State::Switching { announced_at };
            }
            Step::RenewConsensusKey => {
                let new = self.new_key().clone();
                let renewed = votes::submit_signed(ledger, new, &Operation::Renew).await;
                renewed.map_err(|source| Error::NotRenewed { source })?;
            }
            Step::WithdrawRequests => {
                let withdrawn = self.handover.withdraw(ledger, self.new_key(), &old, report);
                withdrawn.await.map_err(Error::Handover)?;
            }
            Step::FinishHandover => {
                let identity = self.new_key();
                let new = Successor {
                    client: None,
                    key: identity.public(),
                    secret: Some(identity),
                    file: None,
                };
                let finished = self
                    .handover
                    .finish(ledger, identity, Some(old), new, report);
                let handed_over = finished.await.map_err(Error::Handover)?;
                if let State::Switched(state) = &mut self.state {
                    state.handed_over = Some(Box::new(handed_over));
                }
            }
            Step::RetireOldKey => {
                let retired = succession::retire(self.dir, &MemberId::of(&old))?;
                if let State::Switched(state) = &mut self.state {
                    state.retired = Some(retired);
                }
            }
        }
        Ok(())
    }

    fn timeout(&self) -> Duration {
        self.ledger.limit
    }

    fn patience(&self, wait: &Wait) -> Duration {
        match wait {
            Wait::Process => QUICK,
            Wait::Acceptance => ACCEPT_MAX,
            Wait::Switch | Wait::ConsensusKey => self.ledger.limit,
        }
    }
}

#[cfg(test)]
mod tests;
