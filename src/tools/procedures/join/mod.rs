//! Makes the member in a directory a member of the ledger.
//!
//! A newcomer prepares its files and asks to be admitted. A member that is already listed waits
//! for its seat instead. Both save the current members, so a run also helps a member whose partners
//! all moved while it was down.

mod invitation;

use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_api::Membership;
use consortium_bootstrap::Pin;
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_datadir::Config;
use consortium_datadir::config::ConfigError;
use consortium_datadir::keys::{self, KeyError};
use consortium_datadir::member_dir::{self, DirError, FileError};
use consortium_membership::register::{self, Operation};

pub use self::invitation::{InviteError, Newcomer, invite};
use crate::address::{AddressError, reachable_in};
use crate::ledger::{Ledger, QUICK, RequestError};
use crate::members::{address_of, entry, is_in_service, voter};
use crate::procedure::{self, Procedure, Reporter};
use crate::setup::{self, OtherListener};
use crate::votes::{self, Change, Decision, VoteError};

type History = procedure::History<Step, Wait>;
type Next = procedure::Next<Step, Wait, Outcome>;

/// What the member asks for.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub name: String,
    /// The address at which the others reach it, if that is not the one in its settings.
    pub address: Option<String>,
    pub tags: Vec<String>,
    /// A genesis file to install, unless the member has one.
    pub genesis: Option<PathBuf>,
    pub pin: Option<Pin>,
}

#[derive(Clone, Debug)]
pub struct State {
    options: Options,
    me: MemberId,
    /// The members at the start of the run. It is not refreshed, so that a member that is removed
    /// while it waits for its seat does not apply again.
    list: Membership,
    /// The address in the member's settings.
    own_address: String,
    has_genesis: bool,
    /// Whether the directory has an identity key, but no consensus key and no data.
    is_from_backup: bool,
    is_running: bool,
    is_in_service: bool,
    /// The ledger's response to this run's request.
    decision: Option<Decision>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    SavePin(Pin),
    SaveContacts,
    InstallGenesis,
    /// Create the settings and the consensus key, if they are missing.
    CompleteFiles,
    Request {
        address: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The member's service may just have been started.
    Process,
    Seat,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    OtherListener(OtherListener),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub change: Change,
    pub progress: Progress,
}

/// How far the member's process has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    NotStarted,
    CatchingUp,
    InService,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The membership list cannot be read. A closed ledger shows it only to invited keys.
    #[error("{source}")]
    NoList { source: RequestError },
    #[error("this identity is already a member, but its data and its consensus key are missing")]
    LostData,
    #[error("this member has already joined with the address {listed:?}")]
    OtherAddress { listed: String, given: String },
    /// `is_given` is false if the address comes from the member's settings.
    #[error("{source}")]
    Address {
        source: AddressError,
        is_given: bool,
    },
    /// `needs_invitation` is set if the ledger is closed and does not list the member's key.
    #[error("{source}")]
    NotAccepted {
        source: VoteError,
        needs_invitation: bool,
    },
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Dir(#[from] DirError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Config(#[from] ConfigError),
}

fn next_step(state: &State, history: &History) -> Result<Next, Error> {
    let options = &state.options;
    if let Some(decision) = state.decision {
        // A member is usually started only after it has joined.
        return Ok(Next::Done(Outcome {
            change: Change::Requested(decision),
            progress: Progress::NotStarted,
        }));
    }

    if let Some(pin) = options.pin
        && !history.has_taken(&Step::SavePin(pin))
    {
        return Ok(Next::Step(Step::SavePin(pin)));
    }
    if !history.has_taken(&Step::SaveContacts) {
        return Ok(Next::Step(Step::SaveContacts));
    }

    let own = voter(&state.list, state.me);
    if let Some(own) = own {
        check_listed(state, address_of(own))?;
    }
    if !state.has_genesis && options.genesis.is_some() {
        return Ok(Next::Step(Step::InstallGenesis));
    }
    if own.is_some() {
        return Ok(await_seat(state, history));
    }

    if !history.has_taken(&Step::CompleteFiles) {
        return Ok(Next::Step(Step::CompleteFiles));
    }

    let is_given = options.address.is_some();
    let address = options.address.as_ref().unwrap_or(&state.own_address);
    match reachable_in(address, &state.list, state.me) {
        Ok(address) => Ok(Next::Step(Step::Request { address })),
        Err(source) => Err(Error::Address { source, is_given }),
    }
}

/// Fails if a member that is already `listed` at this address needs another procedure.
fn check_listed(state: &State, listed: &str) -> Result<(), Error> {
    if state.is_from_backup {
        return Err(Error::LostData);
    }

    match &state.options.address {
        Some(given) if given != listed => Err(Error::OtherAddress {
            listed: listed.into(),
            given: given.clone(),
        }),
        Some(_) | None => Ok(()),
    }
}

fn await_seat(state: &State, history: &History) -> Next {
    let (wait, progress) = match (state.is_running, state.is_in_service) {
        (false, _) => (Some(Wait::Process), Progress::NotStarted),
        (true, false) => (Some(Wait::Seat), Progress::CatchingUp),
        (true, true) => (None, Progress::InService),
    };
    if let Some(wait) = wait
        && !history.has_timed_out(&wait)
    {
        return Next::Wait(wait);
    }

    let height = state.list.height;
    let change = Change::InEffect { height };
    Next::Done(Outcome { change, progress })
}

/// The procedure for the member in one directory, which must have an identity key.
pub struct Join<'a> {
    ledger: &'a Ledger,
    dir: &'a Path,
    chain: Digest,
    state: State,
}

impl<'a> Join<'a> {
    /// Reads the membership list, and checks that the member's files belong to that ledger.
    pub async fn new(ledger: &'a Ledger, dir: &'a Path, options: Options) -> Result<Self, Error> {
        let me = keys::member(dir)?;
        // A member whose partners have moved must find them even if the quorum needs it.
        let list = ledger.last_known_membership(false).await;
        let list = list.map_err(|source| Error::NoList { source })?;

        let chain = ledger.chain().await?;
        let has_genesis = member_dir::genesis_file(dir)?.exists();
        if has_genesis {
            member_dir::check_ledger(dir, &chain)?;
        }

        let state = State {
            options,
            me,
            own_address: String::new(),
            has_genesis,
            is_from_backup: member_dir::is_from_backup(dir),
            is_running: false,
            is_in_service: is_in_service(&list, me),
            list,
            decision: None,
        };
        Ok(Self {
            ledger,
            dir,
            chain,
            state,
        })
    }

    async fn request(&self, address: &str) -> Result<Decision, Error> {
        let State {
            options, list, me, ..
        } = &self.state;
        let mut tags = options.tags.clone();
        tags.sort_unstable();
        tags.dedup();

        let operation = Operation::Join(register::Request {
            name: options.name.clone(),
            address: address.into(),
            tags,
            key: member_dir::admission(self.dir, &self.chain)?,
        });

        let decision = votes::submit(self.ledger, &[self.dir.into()], &operation).await;
        decision.map_err(|source| Error::NotAccepted {
            source,
            needs_invitation: list.clients_count.is_some() && entry(list, *me).is_none(),
        })
    }
}

impl Procedure for Join<'_> {
    type State = State;
    type Step = Step;
    type Wait = Wait;
    type Event = Event;
    type Outcome = Outcome;
    type Error = Error;

    async fn observe(&mut self, history: &History, _: Reporter<'_, Event>) -> Result<State, Error> {
        let state = &mut self.state;
        state.has_genesis = member_dir::genesis_file(self.dir)?.exists();
        state.own_address = member_dir::p2p_address(self.dir)?;

        // A member that catches up may restart, so that ends neither the wait nor the run.
        state.is_running |= setup::is_running(self.dir);
        if history.is_waiting_for(&Wait::Seat)
            && let Ok(list) = self.ledger.membership(false).await
        {
            state.is_in_service = is_in_service(&list, state.me);
        }

        Ok(state.clone())
    }

    fn next_step(state: &State, history: &History) -> Result<Next, Error> {
        next_step(state, history)
    }

    async fn execute(&mut self, step: &Step, report: Reporter<'_, Event>) -> Result<(), Error> {
        let dir = self.dir;
        match step {
            Step::SavePin(pin) => Config::settle_pin(dir, pin)?,
            Step::SaveContacts => setup::save_contacts(dir, self.chain, &self.state.list)?,
            Step::InstallGenesis => {
                setup::install_genesis(dir, self.state.options.genesis.as_deref())?;
            }
            Step::CompleteFiles => member_dir::prepare_to_join(dir, None)?,
            Step::Request { address } => {
                self.state.decision = Some(self.request(address).await?);
                if let Some(other) = setup::other_listener(dir, address)? {
                    report(Event::OtherListener(other));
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
            Wait::Seat => self.ledger.limit,
        }
    }
}

#[cfg(test)]
mod tests;
