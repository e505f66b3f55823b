//! Verifies a member's directory offline, by replaying its log and checking every file in `data/`.
//!
//! The replay starts from genesis, or from a certified snapshot if the log has been pruned. `walk`
//! reads the log, `replay` executes the blocks, and `compare` checks the local database against the
//! result.
//!
//! Invariants:
//! - Nothing in the directory is written. Copies go to the system's temporary directory. Tested by
//!   `a_whole_directory_is_ok_and_is_not_written`.
//! - Every fault names a file and a height. Enforced by `Fault`.
//! - Memory use is limited to the application's keys, the transactions that the ledger remembers,
//!   bounded caches, and a few dozen bytes per batch and certificate. The values of `records` are
//!   in a temporary file, if one can be created. Enforced by `Batches` and `Context`.

mod archive;
mod archive_walk;
mod archived_checkpoints;
mod batches;
mod checkpoints;
mod compare;
mod context;
mod files;
mod findings;
mod forgettable;
mod group;
mod locate;
mod long_results;
mod meter;
mod on_disk;
mod read;
mod receipt_tiles;
mod replay;
mod row_differences;
mod saved_image;
mod signatures;
mod snapshot_base;
mod snapshots;
mod views;
mod votes;
mod walk;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use consortium_application::RegistryError;
use consortium_blocks::{Clients, Genesis, GenesisError, Parameters, Predecessor};
use consortium_committee::{Height, ViewError};
use consortium_crypto::{Digest, PublicKey};
use consortium_datadir::config::ConfigError;
use consortium_datadir::store::snapshot_store::{SNAPSHOTS, has_checkpoint};
use consortium_datadir::{Config, PredecessorState, PredecessorStateError, keys};
use consortium_storage::{LogError, ObjectsError, Store, TableError};
use serde::Serialize;

pub use self::archive::{ArchiveAudit, audit_archive, newest_legacy};
pub use self::archive::{VerifyArchive, archive_legacy};
use self::checkpoints::VerifiedSnapshots;
use self::compare::{Compare, Opened};
pub use self::files::owner as process_on;
use self::files::{Folder, Scratch};
use self::findings::{Findings, Place};
pub use self::group::GroupSeen;
pub use self::read::{ArchiveReader, ArchivedTransaction, CertifiedState, ReadArchiveError};
pub(crate) use self::read::{invalid, unfetched};
pub use self::snapshots::{SnapshotFault, SnapshotVerdict, SnapshotsVerdict, verify_snapshots};

use self::context::Context;
use self::meter::{Meter, OnBytes};
use self::walk::Walked;

/// The options for verifying a member's directory.
pub struct VerifyDir<'a> {
    /// The member's directory.
    pub dir: PathBuf,
    /// The genesis file of the chain.
    pub genesis: Genesis,
    /// Receives the number of bytes processed and the total.
    pub progress: &'a mut dyn FnMut(u64, u64),
}

/// The result of a verification. The field names are also those of the JSON output.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Verdict {
    /// Whether no fault was found.
    pub ok: bool,
    /// How blocks become final: `certificate` if signatures of a quorum prove it, or
    /// `probabilistic` if the members use a probabilistic protocol.
    pub finality: &'static str,
    /// The height of the last block that was verified.
    pub height: Height,
    /// The digest of that block's header.
    pub digest: Digest,
    /// The digest of the application's state after that block.
    pub state_digest: Digest,
    /// The number of blocks read.
    pub blocks: u64,
    /// The number of views, including view 0.
    pub views: u64,
    /// The number of checkpoint blocks read.
    pub checkpoints: u64,
    /// The number of signatures verified.
    pub signatures: u64,
    /// The duration of the verification.
    pub seconds: f64,
    /// The faults, at most [`FAULTS_MAX`].
    pub faults: Vec<Fault>,
    /// Observations that are not faults.
    pub notes: Vec<String>,
    /// Whether the faults may lie in this program and not in the data, because its application
    /// computes other results than the stored ones or cannot decode an intact snapshot.
    #[serde(skip)]
    pub suspects_program: bool,
}

/// A fault that a verification found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fault {
    /// The path of the file, relative to the member's directory.
    pub file: String,
    /// The height of the block that contains the fault. For a fault in any other log record, this
    /// is the height of the next block in the log. For a fault in a file that belongs to no block,
    /// it is the height of the last valid block.
    pub height: u64,
    /// What is wrong, and where in the file.
    pub what: String,
}

/// The maximum number of reported faults. A note gives the number of further ones.
pub const FAULTS_MAX: usize = 1000;

/// How often the directory of a running member is read before faults that keep changing are
/// reported.
const PASSES_MAX: u32 = 5;

/// The reason why a verification could not be carried out. Nothing was changed in the directory.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// The member's settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The directory has no data to verify.
    #[error("{dir} does not contain a member's data")]
    NoData {
        /// The expected data directory.
        dir: PathBuf,
    },
    /// The genesis file is invalid.
    #[error(transparent)]
    Genesis(#[from] GenesisError),
    /// The application that the genesis file names is not available.
    #[error(transparent)]
    Application(#[from] RegistryError),
    /// This ledger continues another one, and the file with its initial state is missing or does
    /// not match the genesis file.
    #[error(transparent)]
    Carried(#[from] PredecessorStateError),
    /// The archive cannot be read.
    #[error(transparent)]
    Objects(#[from] ObjectsError),
    /// The archive contains nothing of this chain.
    #[error("the archive contains nothing of chain {chain}")]
    NothingArchived {
        /// The chain id of the genesis file.
        chain: Digest,
    },
    /// The log of a running member could not be read. Stop the member, or try again.
    #[error("cannot read the log in {dir} while {process} is running there: {source}")]
    Running {
        /// A description of the member's process.
        process: String,
        /// The data directory.
        dir: PathBuf,
        /// The error from reading the log.
        source: LogError,
    },
    /// The log's directory cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The local database cannot be read or copied.
    #[error(transparent)]
    Tables(#[from] TableError),
    /// A file operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The path of the file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
}

impl From<ViewError> for VerifyError {
    fn from(error: ViewError) -> Self {
        GenesisError::from(error).into()
    }
}

/// Verifies a member's directory. Also returns the statistics of the group engine, the protocol by
/// which all members agree that a block is final.
///
/// If the member is running, a consistent prefix of the log is verified and the local database is
/// skipped. A note says so and names the process. Because the member may be pruning, the directory
/// is read again if there are faults, and `progress` then starts again from zero.
///
/// # Errors
///
/// Fails if the directory cannot be read. Invalid data is not an error, and is reported in the
/// [`Verdict`].
pub fn verify_group(options: VerifyDir<'_>) -> Result<(Verdict, GroupSeen), VerifyError> {
    look(options).map(|(verdict, walked)| (verdict, walked.group))
}

/// The data from which a new ledger (a successor) can continue this one.
#[derive(Debug)]
pub struct Legacy {
    /// The description of this ledger's last block and state, to be included in the new ledger's
    /// genesis file.
    pub predecessor: Predecessor,
    /// The height of the newest certificate.
    pub certified: Height,
    /// Whether a member was running on the directory.
    pub is_running: bool,
    /// The parameters, including the changes made by vote.
    pub parameters: Parameters,
    /// The consensus keys that this ledger has certified or used on a committee. A successor must
    /// not reuse them.
    pub keys: BTreeSet<PublicKey>,
    /// The application's state, and the client key and sequence number of each unexpired
    /// transaction.
    pub carried: PredecessorState,
}

/// Like [`verify_group`], but also returns the final state, from which a new ledger (a successor)
/// could start.
///
/// # Errors
///
/// Fails for the same reasons as [`verify_group`].
pub fn verify_legacy(options: VerifyDir<'_>) -> Result<(Verdict, Legacy), VerifyError> {
    let genesis = options.genesis.clone();
    let (verdict, walked) = look(options)?;
    Ok((verdict, legacy(&genesis, walked)))
}

/// Extracts from the replayed ledger the data that a new ledger needs in order to continue it.
fn legacy(genesis: &Genesis, walked: Walked) -> Legacy {
    let (ledger, application) = walked.replay.into_parts();
    let application = Arc::from(application);
    let register = ledger.register();
    let carried = PredecessorState::capture(&ledger, Arc::clone(&application));

    let mut parameters = genesis.parameters.clone();
    let state_digest = carried.digest(parameters.application_name(), &*application);
    parameters.set_application_revision(ledger.rules_in_effect().revision());
    parameters.views = *register.rules();
    if let Some(clients) = register.clients() {
        parameters.clients = Clients::Listed(clients.iter().copied().collect());
    }

    let members = register
        .members()
        .filter_map(|(_, member)| member.consensus());
    let seats = register.seats().iter().filter_map(|seat| seat.key);
    let founders = genesis.founders.iter();
    let founders = founders.filter_map(|founder| founder.consensus.map(|proof| proof.key));

    Legacy {
        predecessor: Predecessor {
            chain: genesis.chain(),
            height: walked.height,
            digest: walked.digest,
            state_digest,
        },
        certified: walked.certified.unwrap_or_default(),
        is_running: walked.is_running,
        keys: members.chain(seats).chain(founders).collect(),
        parameters,
        carried,
    }
}

/// Verifies a directory, and returns the verdict and the replayed state.
fn look(options: VerifyDir<'_>) -> Result<(Verdict, Walked), VerifyError> {
    let started = Instant::now();
    let VerifyDir {
        dir,
        genesis,
        progress,
    } = options;
    let (context, name) = context(&dir, genesis)?;
    let data = dir.join(&name);
    let verification = Verification {
        context: &context,
        dir: &dir,
        data: &data,
        name: &name,
    };

    let is_running = Store::is_owned(&data);
    let (mut verdict, mut walked) = verification.verdict(is_running, progress)?;
    if !is_running && !verdict.ok && Store::is_owned(&data) {
        // The member was started while we were reading, so its writes may have looked like faults.
        (verdict, walked) = verification.verdict(true, progress)?;
    }

    // A running member may delete files between two of our reads, which looks like missing data.
    // Real damage is found again by the next pass.
    let mut passes = 1;
    while walked.is_running && !verdict.ok {
        if passes == PASSES_MAX {
            verdict.notes.push(format!(
                "each of {passes} passes found different faults, possibly because the member is \
                 pruning. Stop the member and verify again"
            ));
            break;
        }

        let earlier = verdict.faults;
        drop(walked); // Its state can be large.
        (verdict, walked) = verification.verdict(true, progress)?;
        passes += 1;

        // The heights are not compared, because some of them follow the end of the log.
        let recurs = |fault: &Fault| {
            let is_same = |other: &Fault| other.file == fault.file && other.what == fault.what;
            earlier.iter().any(is_same)
        };
        if verdict.faults.iter().all(recurs) {
            break;
        }
    }

    verdict.seconds = started.elapsed().as_secs_f64();
    Ok((verdict, walked))
}

/// Returns the context for verifying the member in `dir`, and the name of its data directory.
fn context(dir: &Path, genesis: Genesis) -> Result<(Context, PathBuf), VerifyError> {
    let config = Config::load(dir)?;
    let data = dir.join(&config.data);
    if !data.is_dir() {
        return Err(VerifyError::NoData { dir: data });
    }

    let context = Context::new(genesis, &dir.join(&config.genesis))?;
    Ok((context, config.data))
}

/// The paths and context of one verification.
struct Verification<'a> {
    context: &'a Context,
    dir: &'a Path,
    data: &'a Path,
    /// The data directory's path as it appears in faults.
    name: &'a Path,
}

impl Verification<'_> {
    fn verdict(
        &self,
        is_running: bool,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(Verdict, Walked), VerifyError> {
        let meter = Meter::new(self.bytes(is_running), progress);
        let on_bytes = &|bytes| meter.add(bytes);
        self.context.prepare(Height(0), on_bytes)?;

        let mut findings = Findings::default();
        let folder = Folder {
            dir: self.dir,
            data: self.data,
            is_running,
        };
        let store = folder.look(&mut findings)?;
        forgettable::folder(self.data, &mut findings)?;

        let process = files::owner(self.data);
        if is_running {
            findings.note(format!(
                "{process} runs on this directory, so the log was read up to its current end and \
                 the local database was not checked"
            ));
        }

        let scratch = Scratch::new()?;
        let compare = if is_running {
            None
        } else {
            self.tables(&scratch, &mut findings, on_bytes)?
        };

        let kept =
            VerifiedSnapshots::look(self.context, self.data, is_running, &mut findings, on_bytes);
        let mut walked = match store {
            None => Walked::nothing(self.context),
            Some(store) => {
                let log = walk::Log {
                    dir: self.data.join("log"),
                    store,
                    is_running,
                };
                let walked =
                    walk::walk(self.context, &log, compare, &kept, &mut findings, on_bytes);
                let walked = walked.map_err(|source| self.unreadable(source, is_running))?;
                locate::places(&log, &mut findings)
                    .map_err(|source| self.unreadable(source, is_running))?;
                walked
            }
        };

        walked.replay.check_supported(self.data)?;
        walked.replay.inherit(self.context, on_bytes)?;
        meter.finish();

        walked.is_running = is_running;
        let verdict = settle(self.context, &walked, findings, self.name);
        Ok((verdict, walked))
    }

    /// Estimates how many bytes a verification reads.
    fn bytes(&self, is_running: bool) -> u64 {
        let bytes_in = |name: &str| files::bytes_in(&self.data.join(name));
        let log = bytes_in("log");
        let snapshots = bytes_in(SNAPSHOTS);
        let tables = bytes_in("tables");

        let checked = if is_running { 0 } else { snapshots + tables };
        let start = if walk::is_pruned(&self.data.join("log")) {
            snapshots + self.context.carried_bytes(Height(1))
        } else {
            self.context.carried_bytes(Height(0))
        };
        checked + start + log
    }

    /// Checks the local database's files, and opens a copy if they are intact.
    fn tables(
        &self,
        scratch: &Scratch,
        findings: &mut Findings,
        on_bytes: OnBytes<'_>,
    ) -> Result<Option<Compare>, VerifyError> {
        let tables = self.data.join("tables");
        let has_snapshot = has_checkpoint(self.data);
        let make = self.context.make;
        let opened = compare::open(&tables, has_snapshot, make, scratch, findings, on_bytes)?;

        Ok(match opened {
            Opened::Ready(compare) => Some(*compare),
            Opened::Damaged => {
                findings.note(
                    "the rows of the local database were not compared, because its files are \
                     damaged",
                );
                None
            }
            Opened::Unfilled => {
                findings.note(
                    "the local database was only partly restored. The next start restores it again",
                );
                None
            }
            Opened::Absent => {
                findings
                    .note("there is no local database. The next start rebuilds it from the log");
                None
            }
        })
    }

    fn unreadable(&self, source: LogError, is_running: bool) -> VerifyError {
        if !is_running {
            return source.into();
        }
        VerifyError::Running {
            process: files::owner(self.data),
            dir: self.data.into(),
            source,
        }
    }
}

/// Builds the verdict. The paths in `findings` are relative to `folder`.
fn settle(context: &Context, walked: &Walked, findings: Findings, folder: &Path) -> Verdict {
    let (found, mut notes) = findings.into_parts();
    let tip = walked.height;
    if let Some(certified) = walked.certified
        && certified < tip
    {
        let first = certified.next();
        notes.push(format!(
            "heights {first} to {tip} have no certificate of their own yet"
        ));
    }

    let faults: Vec<Fault> = found
        .into_iter()
        .map(|finding| Fault {
            file: folder.join(&finding.file).display().to_string(),
            height: match finding.place {
                Place::Height(height) => height.0,
                Place::Tip | Place::At(_) | Place::Batch(..) => tip.0,
            },
            what: finding.what,
        })
        .collect();

    Verdict {
        ok: faults.is_empty(),
        suspects_program: !faults.is_empty() && walked.replay.disagrees(),
        finality: walked.group.finality(&context.genesis),
        height: tip,
        digest: walked.digest,
        state_digest: walked.replay.state_digest(),
        blocks: walked.blocks,
        views: walked.views,
        checkpoints: walked.checkpoints,
        signatures: walked.signatures,
        seconds: 0.0,
        faults,
        notes,
    }
}

#[cfg(test)]
mod tests;
