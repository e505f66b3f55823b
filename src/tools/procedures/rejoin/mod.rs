//! Brings back a member that has lost its data or its consensus key.
//!
//! A member that has forgotten its votes must not use the same consensus key again, because it
//! could contradict them. The procedure therefore creates a new key, and asks the ledger to use it
//! in the next committee. See `docs/operate/recover.md`.
//!
//! Invariants:
//! - A usable key or data is discarded only if the ledger can continue without it. Enforced by
//!   `check_quorum_remains`.
//! - A run that follows an interrupted one uses the same new key. Tested by
//!   `an_interrupted_rejoin_moves_the_data_once_and_asks_once`.

mod quorum;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_api::{MemberEntry, Membership};
use consortium_bootstrap::Pin;
use consortium_committee::{KeyProof, MemberId};
use consortium_crypto::Digest;
use consortium_datadir::Config;
use consortium_datadir::config::{CONFIG_FILE, ConfigError};
use consortium_datadir::keys::{self, KeyError, succession};
use consortium_datadir::member_dir::{self, DirError, FileError, LockedData};
use consortium_membership::register::Operation;
use consortium_util::fs::create_file;

use self::quorum::Committee;
pub use self::quorum::QuorumError;
use crate::ledger::{Ledger, RequestError};
use crate::members::{address_of, entry, representative, voter};
use crate::procedure::{self, Procedure, Reporter};
use crate::setup::{self, OtherListener, SettingsError};
use crate::votes::{self, Change, VoteError};

/// The highest port that needs a privilege, and that a member therefore does not serve itself.
const PRIVILEGED_PORT_MAX: u16 = 1023;

type History = procedure::History<Step, !>;
type Next = procedure::Next<Step, !, Outcome>;

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Replace the consensus key even though its data exists.
    pub replaces_key: bool,
    /// Move the data aside, and replace the consensus key.
    pub replaces_data: bool,
    /// A genesis file to install, unless the member has one.
    pub genesis: Option<PathBuf>,
    pub pin: Option<Pin>,
}

#[derive(Clone, Debug)]
pub struct State {
    options: Options,
    list: Membership,
    committee: Committee,
    files: Files,
    /// The data directory, once this run has locked it.
    data: Option<Data>,
    /// The consensus key, once this run has made sure that it has never voted.
    fresh_key: Option<KeyProof>,
    /// The result of this run's request.
    change: Option<Change>,
}

/// The contents of the member's directory.
#[derive(Clone, Copy, Debug)]
struct Files {
    me: MemberId,
    /// The identity to which the member was about to switch.
    next: Option<MemberId>,
    has_genesis: bool,
    has_settings: bool,
    has_started: bool,
    is_observer: bool,
}

#[derive(Clone, Copy, Debug)]
struct Data {
    exists: bool,
    /// Whether it belongs to a key that has never voted, because an earlier attempt created both.
    is_of_fresh_key: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    InstallGenesis,
    /// Complete a replacement of the identity key, during which the member failed.
    SwitchIdentity,
    /// Keep the member from starting until the run ends.
    LockData,
    /// Unlock the data without moving it.
    KeepData,
    MoveData,
    /// Replace the consensus key, unless it has never voted.
    RenewKey,
    SaveContacts,
    RestoreSettings,
    CheckListener,
    SavePin(Pin),
    Request(KeyProof),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    DataKept,
    DataMoved {
        to: PathBuf,
    },
    SettingsCreated {
        listen_p2p: SocketAddr,
        listen_api: SocketAddr,
        serves_ledger_keys: bool,
    },
    OtherListener(OtherListener),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Member(Change),
    /// An observer does not vote, so it needs no request.
    Observer,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("nothing was changed, because {id} is not a member of the ledger")]
    NotAMember { id: MemberId },
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Vote(#[from] VoteError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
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
    let State { list, files, .. } = state;
    if let Some(change) = state.change {
        return Ok(Next::Done(Outcome::Member(change)));
    }
    if !files.has_genesis && state.options.genesis.is_some() {
        return Ok(Next::Step(Step::InstallGenesis));
    }

    let is_listed = |id| entry(list, id).is_some();
    if files.next.is_some_and(is_listed) && !is_listed(files.me) {
        return Ok(Next::Step(Step::SwitchIdentity));
    }
    let own = voter(list, files.me);
    if own.is_none() && !files.is_observer {
        return Err(Error::NotAMember { id: files.me });
    }

    let Some(key) = state.fresh_key else {
        return Ok(Next::Step(towards_fresh_key(state, history)?));
    };

    if !history.has_taken(&Step::SaveContacts) {
        return Ok(Next::Step(Step::SaveContacts));
    }
    if own.is_some() && !files.has_settings {
        return Ok(Next::Step(Step::RestoreSettings));
    }
    if own.is_some() && !history.has_taken(&Step::CheckListener) {
        return Ok(Next::Step(Step::CheckListener));
    }
    if let Some(pin) = state.options.pin
        && !history.has_taken(&Step::SavePin(pin))
    {
        return Ok(Next::Step(Step::SavePin(pin)));
    }

    let height = list.height;
    Ok(match own {
        None => Next::Done(Outcome::Observer),
        Some(own) if own.consensus != Some(key.key) => Next::Step(Step::Request(key)),
        Some(_) => Next::Done(Outcome::Member(Change::InEffect { height })),
    })
}

/// Chooses among the steps that discard something, which the ledger must be able to survive.
fn towards_fresh_key(state: &State, history: &History) -> Result<Step, QuorumError> {
    let State {
        options,
        committee,
        files,
        ..
    } = state;

    let Some(data) = state.data else {
        if !files.has_started {
            committee.check_others_can_decide(files.me)?;
        } else if options.replaces_key && !options.replaces_data {
            committee.check_quorum_remains(files.me)?;
        }

        if options.replaces_data {
            return Ok(Step::LockData);
        }
        return Ok(Step::RenewKey);
    };

    if history.has_taken(&Step::KeepData) || history.has_taken(&Step::MoveData) {
        return Ok(Step::RenewKey);
    }

    // An earlier attempt may already have begun to download the data for its new key.
    if data.is_of_fresh_key && !options.replaces_key {
        return Ok(Step::KeepData);
    }
    if data.exists {
        committee.check_quorum_remains(files.me)?;
    }
    Ok(Step::MoveData)
}

impl Files {
    fn read(dir: &Path) -> Result<Self, Error> {
        Ok(Self {
            has_genesis: member_dir::genesis_file(dir)?.exists(),
            next: succession::next(dir)?.map(|key| MemberId::of(&key.public())),
            me: keys::member(dir)?,
            has_settings: member_dir::has_settings(dir),
            has_started: member_dir::has_started(dir),
            is_observer: Config::load(dir)?.observer,
        })
    }
}

/// The procedure for the stopped member in one directory.
pub struct Rejoin<'a> {
    ledger: &'a Ledger,
    dir: &'a Path,
    chain: Digest,
    state: State,
    lock: Option<LockedData>,
}

impl<'a> Rejoin<'a> {
    /// Reads the members and their committee from `ledger`, which must reach other members.
    pub async fn new(ledger: &'a Ledger, dir: &'a Path, options: Options) -> Result<Self, Error> {
        let chain = ledger.chain().await?;
        let list = ledger.last_known_membership(false).await?;

        // Several members are asked, because a single one may be partitioned.
        let statuses = ledger.every(async |api, limit| api.status(limit).await);
        let statuses = ledger.responses(statuses.await)?;
        let status = representative(statuses.iter()).expect("a member must have responded");
        let committee = Committee {
            order: status.order.clone(),
            views: status.views.clone(),
        };

        let state = State {
            options,
            list,
            committee,
            files: Files::read(dir)?,
            data: None,
            fresh_key: None,
            change: None,
        };
        Ok(Self {
            ledger,
            dir,
            chain,
            state,
            lock: None,
        })
    }

    fn own(&self) -> &MemberEntry {
        let own = entry(&self.state.list, self.state.files.me);
        own.expect("this step must be chosen only for a listed member")
    }

    /// Writes a new `member.toml`, because the old one was lost with the disk.
    async fn restore_settings(&self) -> Result<Event, Error> {
        let own = self.own();
        let mut settings = setup::new_settings(self.dir, &own.name, address_of(own))?;
        let genesis = self.ledger.genesis.as_ref();
        let is_scratch_pad = genesis.is_some_and(|genesis| genesis.parameters.is_scratch_pad());
        settings.api_ledger_keys = !is_scratch_pad;
        if let Some(port) = self.published_port().await {
            settings.listen_api = (settings.listen_p2p.ip(), port).into();
            settings.api_ledger_keys = true;
        }

        let path = self.dir.join(CONFIG_FILE);
        create_file(&path, settings.to_toml().as_bytes()).map_err(FileError::at(&path))?;
        Ok(Event::SettingsCreated {
            listen_p2p: settings.listen_p2p,
            listen_api: settings.listen_api,
            serves_ledger_keys: settings.api_ledger_keys,
        })
    }

    /// Returns the port on which the member served the ledger's keys before it lost its settings.
    /// Another host or a privileged port indicates a proxy, whose set-up cannot be guessed.
    async fn published_port(&self) -> Option<u16> {
        let own = self.own();
        let directory = self
            .ledger
            .first(async |api, limit| api.access(limit).await);
        let mut members = directory.await.ok()?.members.into_iter();
        let url = members
            .find(|member| member.identity == own.identity)?
            .url?;

        let (host, _) = address_of(own).rsplit_once(':')?;
        let port = url.strip_prefix(&format!("https://{host}:"))?;
        port.parse().ok().filter(|port| *port > PRIVILEGED_PORT_MAX)
    }

    async fn request(&self, key: KeyProof) -> Result<Change, VoteError> {
        let operation = Operation::Rejoin(key);
        let error = match votes::submit(self.ledger, &[self.dir.into()], &operation).await {
            Ok(decision) => return Ok(Change::Requested(decision)),
            Err(error) => error,
        };

        // The request of an interrupted run may have executed since the list was read.
        if let Ok(list) = self.ledger.membership(false).await
            && let Some(own) = entry(&list, self.state.files.me)
            && own.consensus == Some(key.key)
        {
            let height = list.height;
            return Ok(Change::InEffect { height });
        }
        Err(error)
    }
}

impl Procedure for Rejoin<'_> {
    type State = State;
    type Step = Step;
    type Wait = !;
    type Event = Event;
    type Outcome = Outcome;
    type Error = Error;

    async fn observe(&mut self, _: &History, _: Reporter<'_, Event>) -> Result<State, Error> {
        let state = &mut self.state;
        state.files = Files::read(self.dir)?;
        if state.files.has_genesis || state.options.genesis.is_none() {
            member_dir::check_ledger(self.dir, &self.chain)?;
        }
        Ok(state.clone())
    }

    fn next_step(state: &State, history: &History) -> Result<Next, Error> {
        next_step(state, history)
    }

    async fn execute(&mut self, step: &Step, report: Reporter<'_, Event>) -> Result<(), Error> {
        let dir = self.dir;
        match step {
            Step::InstallGenesis => {
                setup::install_genesis(dir, self.state.options.genesis.as_deref())?;
            }
            Step::SwitchIdentity => {
                let _stopped = LockedData::lock(dir)?;
                succession::switch(dir)?;
            }
            Step::LockData => {
                let lock = self.lock.insert(LockedData::lock(dir)?);
                self.state.data = Some(Data {
                    exists: lock.exists(),
                    is_of_fresh_key: lock.belongs_to_unused_key(dir)?,
                });
            }
            Step::KeepData => {
                self.lock = None;
                report(Event::DataKept);
            }
            Step::MoveData => {
                let lock = self.lock.as_ref().expect("the data must be locked first");
                if let Some(to) = lock.set_aside()? {
                    report(Event::DataMoved { to });
                }
            }
            Step::RenewKey => {
                let replaces = self.state.options.replaces_key;
                let key = member_dir::fresh_admission(dir, &self.chain, replaces)?;
                self.state.fresh_key = Some(key);
            }
            Step::SaveContacts => setup::save_contacts(dir, self.chain, &self.state.list)?,
            Step::RestoreSettings => report(self.restore_settings().await?),
            Step::CheckListener => {
                if let Some(other) = setup::other_listener(dir, address_of(self.own()))? {
                    report(Event::OtherListener(other));
                }
            }
            Step::SavePin(pin) => Config::settle_pin(dir, pin)?,
            Step::Request(key) => self.state.change = Some(self.request(*key).await?),
        }
        Ok(())
    }

    fn timeout(&self) -> Duration {
        self.ledger.limit
    }
}

#[cfg(test)]
mod tests;
