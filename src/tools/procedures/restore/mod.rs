//! Creates a new ledger (a successor) to continue one that can no longer commit.
//!
//! The procedure verifies one member's directory or an archive. It then writes the old ledger's
//! last state, and a new genesis file that names the old ledger's last block. Once the successor
//! runs, each member brings its [`clients`] back.
//!
//! Until the genesis file exists, a marker beside the state file has that state's digest. A later
//! run reuses only a state file with such a marker, because any other may belong to a ledger.
//!
//! Invariants:
//! - Nothing is written if the source fails verification. Enforced by `next_step`.
//! - No genesis file or state file is overwritten. Enforced by `check_unused`.
//! - An earlier list of clients is never lost. Enforced by `write_keeping`.
//! - What the founders would lose is reported before anything is written. Enforced by `next_step`.
//! - A successor is never dated before its predecessor's last block. Enforced by `founded_us`.
//! - The genesis file is written last, so it never exists without its state. Tested by
//!   `an_interrupted_restore_and_the_return_of_its_clients_are_finished`.

pub mod clients;
mod dating;
mod former_clients;
mod losses;

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use consortium_blocks::{Founder, Genesis};
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_datadir::access::files::replace_with_mode;
use consortium_datadir::forgettable::files::{Name, Place};
use consortium_datadir::member_dir::{self, FileError};
use consortium_datadir::{Config, PredecessorState, PredecessorStateError, keys};
use consortium_membership::register::Register;
use consortium_offline::forgettable_successor::{self, Carried, Origin};
use consortium_offline::{FAULTS_MAX, Legacy};
use consortium_storage::{Access, Objects, ObjectsError};
use consortium_util::fs::create_file;
use futures_util::FutureExt;

pub use self::dating::Clock;
use self::former_clients::FormerClients;
pub use self::former_clients::ListError;
pub use self::losses::{FindLosses, Loss, Succession};
use crate::founders::{self, InvalidGenesis};
use crate::procedure::{History, Next, Observer, Procedure, Reporter, RunError, run};
use crate::rights::{SwitchError, as_owner, writing};

/// Where the old ledger is stored.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    Member(&'a Path),
    Archive { url: &'a str },
}

/// Who founds the successor.
#[derive(Clone, Debug)]
pub enum Founders<'a> {
    Listed(Vec<Founder>),
    /// The member in this directory, which gets keys if it has none.
    Sole(&'a Path),
}

/// What to restore, and where to write it.
pub struct Request<'a> {
    pub source: Source<'a>,
    pub founders: Founders<'a>,
    /// The name of the successor.
    pub name: &'a str,
    /// The path of the new genesis file. The other files are written beside it.
    pub out: &'a Path,
    /// Whether the successor may lack forgettable values that the source does not have.
    pub allows_missing_values: bool,
    /// Formats a key prefix in the description of a [`Loss`].
    pub show: fn(&[u8]) -> String,
    /// Finds the losses in the application's state, if it can have any.
    pub find_losses: Option<FindLosses>,
}

/// A fault that the verification has found in the source.
#[derive(Clone, Debug)]
pub struct Damage {
    pub file: String,
    pub what: String,
}

impl Damage {
    /// Returns whether the file holds one forgettable value, on which nothing else depends.
    pub fn is_of_value(&self) -> bool {
        let parts = Vec::from_iter(self.file.split('/'));
        let [.., shard, key, name] = parts[..] else {
            return false;
        };
        Place::parse(&format!("{shard}/{key}")).is_some()
            && matches!(Name::parse(name), Some(Name::Value(..)))
    }

    /// Returns the first of `faults` that prevents a restore. A damaged value only loses itself.
    fn fatal(faults: &[Self]) -> Option<&Self> {
        let other = faults.iter().find(|damage| !damage.is_of_value());
        if other.is_none() && faults.len() >= FAULTS_MAX {
            // The list is incomplete, and may lack a fault in the blocks.
            return faults.first();
        }
        other
    }
}

/// Verifies the source, and returns its last state and its faults.
pub type Verify<'a, E> = &'a dyn Fn() -> Result<(Legacy, Vec<Damage>), E>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Verify,
    ReportLosses,
    PrepareFounder,
    DraftGenesis,
    WriteState,
    CopyValues,
    WriteClients,
    WriteGenesis,
}

#[derive(Debug)]
pub enum Event {
    Loss(Loss),
    /// This machine's `clock` disagrees with the time of the old ledger's last block.
    Clock {
        clock: Clock,
        end_us: u64,
    },
    Founder(founders::Event),
    /// So many bytes of the state file have been written.
    Writing {
        done: u64,
        total: u64,
    },
    StateWritten,
    /// The forgettable values have been copied to `folder`.
    Copied {
        folder: PathBuf,
        values: Carried,
    },
    /// Another list of clients was in the way, and now has this path.
    SetAside {
        path: PathBuf,
    },
}

/// The successor.
#[derive(Clone, Debug)]
pub struct Restored {
    pub genesis: Genesis,
    /// The height of the old ledger's last certified block.
    pub certified: Height,
    /// The old ledger's named clients.
    pub clients: Vec<String>,
    pub losses: Vec<Loss>,
}

/// The reason why the output files cannot be written.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OutputError {
    #[error("'restore' needs the name {} for another file", path.display())]
    Reserved { path: PathBuf },
    #[error("{} already exists and will not be overwritten", path.display())]
    GenesisExists { path: PathBuf },
    #[error("{} already exists and will not be overwritten", path.display())]
    StateExists { path: PathBuf },
    #[error("the founder in {} would use {} of another ledger", dir.display(), path.display())]
    OtherLedger { dir: PathBuf, path: PathBuf },
}

#[derive(Debug, thiserror::Error)]
pub enum Error<E> {
    #[error("{0}")]
    Unverified(E),
    #[error("a member is still running in the source")]
    Running,
    #[error("{}: {}", .0.file, .0.what)]
    Damaged(Damage),
    #[error("the source lacks the contents of {count} forgettable values")]
    MissingValues { count: u64 },
    #[error("founder '{name}' reuses a consensus key of the old ledger")]
    ReusedKey { name: String },
    #[error(transparent)]
    Output(#[from] OutputError),
    #[error(transparent)]
    Founder(#[from] founders::Error),
    #[error(transparent)]
    Genesis(#[from] InvalidGenesis),
    #[error(transparent)]
    State(#[from] PredecessorStateError),
    #[error(transparent)]
    Archive(#[from] ObjectsError),
    #[error("cannot read the forgettable values: {0}")]
    Values(io::Error),
    #[error(transparent)]
    List(#[from] ListError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Rights(#[from] SwitchError),
}

#[derive(Clone, Debug, Default)]
pub struct State {
    /// Why the output files cannot be written, if that is so.
    obstacle: Option<OutputError>,
    is_running: bool,
    damage: Option<Damage>,
    has_founders: bool,
    /// A founder whose consensus key has voted on the old ledger.
    reuser: Option<String>,
    draft: Option<Restored>,
    has_state_file: bool,
}

pub struct Restore<'a, E> {
    request: Request<'a>,
    verify: Verify<'a, E>,
    legacy: Option<Legacy>,
    faults: Vec<Damage>,
    losses: Vec<Loss>,
    founders: Vec<Founder>,
    draft: Option<Restored>,
}

/// Fails if the files of a successor cannot be written beside its genesis file `out`.
pub fn check_unused(out: &Path) -> Result<(), OutputError> {
    let state = PredecessorState::path(out);
    let clients = PredecessorState::clients_path(out);
    if out == state || out == clients || out == forgettable_successor::folder(out) {
        return Err(OutputError::Reserved { path: out.into() });
    }
    if out.exists() {
        return Err(OutputError::GenesisExists { path: out.into() });
    }
    // Genesis files that differ only in their extension have the same state file.
    if state.exists() && !marker_path(out).exists() {
        return Err(OutputError::StateExists { path: state });
    }
    Ok(())
}

/// Fails if the member in `dir` would start with the genesis file or the data of another ledger,
/// for example because its settings were copied from a running member and have absolute paths.
fn check_new_member(dir: &Path) -> Result<(), OutputError> {
    // Invalid settings are reported when the founder is prepared.
    let Ok(config) = Config::load(dir) else {
        return Ok(());
    };

    let paths = [dir.join(config.genesis), dir.join(config.data).join("log")];
    match paths.into_iter().find(|path| path.exists()) {
        Some(path) => Err(OutputError::OtherLedger {
            dir: dir.into(),
            path,
        }),
        None => Ok(()),
    }
}

fn marker_path(out: &Path) -> PathBuf {
    PredecessorState::path(out).with_added_extension("unfinished")
}

fn marker_text(legacy: &Legacy) -> String {
    format!("{}\n", legacy.predecessor.state_digest)
}

fn register(legacy: &Legacy) -> &Register {
    let register = legacy.carried.register();
    register.expect("a replayed ledger must have a membership list")
}

/// Returns the name of the only founder in `dir`, and its identity unless that will be new. A saved
/// identity without settings gets the name that it had on the old ledger.
fn sole_founder(
    dir: &Path,
    old: &Register,
) -> Result<(String, Option<PublicKey>), founders::Error> {
    let identity = member_dir::has_keys(dir).then(|| keys::identity(dir));
    let identity = identity.transpose()?.map(|secret| secret.public());

    let mut signers = old.named().into_iter().map(|named| named.signer);
    let former = signers
        .find(|signer| signer.key() == identity.as_ref())
        .and_then(|signer| signer.name());

    match former {
        Some(name) if !member_dir::has_settings(dir) => Ok((name, identity)),
        _ => Ok((member_dir::member_name(dir)?, identity)),
    }
}

impl<'a, E> Restore<'a, E> {
    pub fn new(request: Request<'a>, verify: Verify<'a, E>) -> Self {
        let founders = match &request.founders {
            Founders::Listed(founders) => founders.clone(),
            Founders::Sole(_) => Vec::new(),
        };
        Self {
            request,
            verify,
            legacy: None,
            faults: Vec::new(),
            losses: Vec::new(),
            founders,
            draft: None,
        }
    }

    /// Runs the procedure on this thread. It needs no runtime, and an archive brings its own.
    pub fn run_blocking(
        self,
        observer: &mut impl Observer<Self>,
    ) -> Result<Restored, RunError<Error<E>>> {
        let result = run(self, observer).now_or_never();
        result.expect("no step of a restore waits")
    }

    fn legacy(&self) -> &Legacy {
        self.legacy.as_ref().expect("the source is verified first")
    }

    fn obstacle(&self) -> Option<OutputError> {
        let out = self.request.out;
        if let Err(error) = check_unused(out) {
            return Some(error);
        }
        if let Founders::Sole(dir) = self.request.founders
            && let Err(error) = check_new_member(dir)
        {
            return Some(error);
        }

        let path = PredecessorState::path(out);
        let own = marker_text(self.legacy.as_ref()?);
        let is_own = fs::read_to_string(marker_path(out)).is_ok_and(|text| text == own);
        (path.exists() && !is_own).then_some(OutputError::StateExists { path })
    }

    fn find_losses(&self) -> Result<Vec<Loss>, Error<E>> {
        let legacy = self.legacy();
        let founders = match &self.request.founders {
            Founders::Sole(dir) => [sole_founder(dir, register(legacy))?].into(),
            // If two founders ask for one name, the first gets it.
            Founders::Listed(founders) => founders
                .iter()
                .rev()
                .map(|founder| (founder.name.clone(), Some(founder.identity)))
                .collect(),
        };

        let succession = Succession::new(register(legacy), founders, self.request.show);
        let mut losses = succession.of_members();

        if let Some(find) = self.request.find_losses {
            let found = self.with_origin(|origin| find(&succession, legacy, origin))?;
            losses.extend(found.map_err(Error::Values)?);
        }

        losses.extend(
            self.faults
                .iter()
                .map(|damage| Loss::of_value(&damage.file)),
        );
        Ok(losses)
    }

    /// Opens the source of the forgettable values, and passes it to `read`.
    fn with_origin<T>(&self, read: impl FnOnce(&Origin<'_>) -> T) -> Result<T, ObjectsError> {
        Ok(match self.request.source {
            Source::Member(dir) => read(&Origin::Member(dir)),
            Source::Archive { url } => read(&Origin::Archive(&Objects::open(url, Access::Read)?)),
        })
    }

    fn prepare_founder(&self, report: Reporter<'_, Event>) -> Result<Founder, Error<E>> {
        let Founders::Sole(dir) = self.request.founders else {
            return Err(InvalidGenesis::because("the successor has no founders").into());
        };

        let (name, identity) = sole_founder(dir, register(self.legacy()))?;
        let founder = as_owner(dir, || {
            if identity.is_none() || member_dir::is_from_backup(dir) {
                let report = &mut |event| report(Event::Founder(event));
                founders::generate(dir, &name, "", None, report)
            } else {
                founders::public(dir, &name, "")
            }
        })?;
        Ok(founder?)
    }

    fn draft_genesis(&self, report: Reporter<'_, Event>) -> Result<Restored, InvalidGenesis> {
        let legacy = self.legacy();
        let parameters = legacy.parameters.clone();
        let new = founders::new_genesis(self.founders.clone(), self.request.name, parameters)?;

        let clock_us = new.founded_us;
        let end_us = legacy.carried.end_us();
        let end_us = end_us.expect("a replayed ledger must have a last block");
        if let Some(clock) = Clock::compare(end_us, clock_us) {
            report(Event::Clock { clock, end_us });
        }

        let genesis = Genesis {
            version: register(legacy).rules_in_effect().format(),
            founded_us: dating::founded_us(end_us, clock_us),
            successor_of: Some(legacy.predecessor),
            ..new
        };
        genesis.check().map_err(InvalidGenesis::because)?;

        Ok(Restored {
            genesis,
            certified: legacy.certified,
            clients: FormerClients::of(register(legacy)).names(),
            losses: self.losses.clone(),
        })
    }

    fn write_state(&self, report: Reporter<'_, Event>) -> Result<(), Error<E>> {
        let out = self.request.out;
        if let Some(folder) = out.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            fs::create_dir_all(folder).map_err(FileError::at(folder))?;
        }

        // If the marker cannot be written, the state's error says more about the cause.
        let marker = marker_path(out);
        replace_with_mode(&marker, &marker_text(self.legacy()), 0o644).ok();

        let state = &self.legacy().carried;
        let total = state.bytes();
        let mut done = 0;
        report(Event::Writing { done, total });
        let written = state.write(&PredecessorState::path(out), &mut |bytes| {
            done = total.min(done + bytes);
            report(Event::Writing { done, total });
        });
        written.inspect_err(|_| drop(fs::remove_file(&marker)))?;

        report(Event::StateWritten);
        Ok(())
    }

    /// Copies the forgettable values, which are stored outside the state.
    fn copy_values(&self, report: Reporter<'_, Event>) -> Result<(), Error<E>> {
        let out = self.request.out;
        let folder = forgettable_successor::folder(out);
        let values =
            self.with_origin(|origin| forgettable_successor::carry(origin, self.legacy(), out))?;
        let values = values.map_err(FileError::at(&folder))?;
        let count = values.lacking;
        report(Event::Copied { folder, values });

        if count > 0 && !self.request.allows_missing_values {
            return Err(Error::MissingValues { count });
        }
        Ok(())
    }

    fn write_clients(&self, report: Reporter<'_, Event>) -> Result<(), Error<E>> {
        let clients = FormerClients::of(register(self.legacy()));
        let aside = clients.write_keeping(&PredecessorState::clients_path(self.request.out))?;
        if let Some(path) = aside {
            report(Event::SetAside { path });
        }
        Ok(())
    }

    fn write_genesis(&self) -> Result<(), Error<E>> {
        let out = self.request.out;
        let draft = self.draft.as_ref().expect("it is drafted first");
        match create_file(out, draft.genesis.to_json().as_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(OutputError::GenesisExists { path: out.into() }.into());
            }
            created => created.map_err(FileError::at(out))?,
        }

        // The successor is complete, so a marker that stays behind must not fail the command.
        fs::remove_file(marker_path(out)).ok();
        Ok(())
    }
}

impl<E> Procedure for Restore<'_, E> {
    type State = State;
    type Step = Step;
    type Wait = !;
    type Event = Event;
    type Outcome = Restored;
    type Error = Error<E>;

    async fn observe(
        &mut self,
        _: &History<Step, Self::Wait>,
        _: Reporter<'_, Event>,
    ) -> Result<State, Error<E>> {
        let legacy = self.legacy.as_ref();
        let has_voted = |key: &PublicKey| legacy.is_some_and(|legacy| legacy.keys.contains(key));
        let reuser = self.founders.iter().find(|founder| {
            let consensus = founder.consensus;
            consensus.is_some_and(|consensus| has_voted(&consensus.key))
        });

        Ok(State {
            obstacle: self.obstacle(),
            is_running: legacy.is_some_and(|legacy| legacy.is_running),
            damage: Damage::fatal(&self.faults).cloned(),
            has_founders: !self.founders.is_empty(),
            reuser: reuser.map(|founder| founder.name.clone()),
            draft: self.draft.clone(),
            has_state_file: PredecessorState::path(self.request.out).exists(),
        })
    }

    fn next_step(
        state: &State,
        history: &History<Step, Self::Wait>,
    ) -> Result<Next<Step, Self::Wait, Restored>, Error<E>> {
        let has_taken = |step| history.has_taken(&step);
        // Once this run has written the state, the files in the way are its own.
        let has_written = has_taken(Step::WriteState) || has_taken(Step::WriteGenesis);
        if !has_written && let Some(obstacle) = &state.obstacle {
            return Err(obstacle.clone().into());
        }

        if !has_taken(Step::Verify) {
            return Ok(Next::Step(Step::Verify));
        }
        if state.is_running {
            return Err(Error::Running);
        }
        if let Some(damage) = &state.damage {
            return Err(Error::Damaged(damage.clone()));
        }
        if !has_taken(Step::ReportLosses) {
            return Ok(Next::Step(Step::ReportLosses));
        }

        if !state.has_founders {
            return Ok(Next::Step(Step::PrepareFounder));
        }
        if let Some(name) = &state.reuser {
            return Err(Error::ReusedKey { name: name.clone() });
        }
        let Some(draft) = &state.draft else {
            return Ok(Next::Step(Step::DraftGenesis));
        };

        if !state.has_state_file && !has_taken(Step::WriteState) {
            return Ok(Next::Step(Step::WriteState));
        }
        let mut rest = [Step::CopyValues, Step::WriteClients, Step::WriteGenesis].into_iter();
        Ok(match rest.find(|step| !has_taken(*step)) {
            Some(step) => Next::Step(step),
            None => Next::Done(draft.clone()),
        })
    }

    async fn execute(&mut self, step: &Step, report: Reporter<'_, Event>) -> Result<(), Error<E>> {
        let out = self.request.out;
        match step {
            Step::Verify => {
                let (legacy, faults) = (self.verify)().map_err(Error::Unverified)?;
                self.legacy = Some(legacy);
                self.faults = faults;
            }
            Step::ReportLosses => {
                self.losses = self.find_losses()?;
                for loss in &self.losses {
                    report(Event::Loss(loss.clone()));
                }
            }
            Step::PrepareFounder => self.founders = vec![self.prepare_founder(report)?],
            Step::DraftGenesis => self.draft = Some(self.draft_genesis(report)?),
            Step::WriteState => writing(out, || self.write_state(report))??,
            Step::CopyValues => writing(out, || self.copy_values(report))??,
            Step::WriteClients => writing(out, || self.write_clients(report))??,
            Step::WriteGenesis => writing(out, || self.write_genesis())??,
        }
        Ok(())
    }

    fn timeout(&self) -> Duration {
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests;
