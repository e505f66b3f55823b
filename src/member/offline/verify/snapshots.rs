//! Verifies the snapshots in a member's directory, without reading its log.
//!
//! A snapshot is valid if every segment matches the manifest and the restored state has the
//! recorded digest. For a certified snapshot, the proof is also verified from genesis.

use std::time::Instant;

use consortium_application::RestoreError;
use consortium_blocks::ViewChain;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::store::id_file;
use consortium_datadir::store::snapshot_store::{SNAPSHOTS, SnapshotStore};
use consortium_host::snapshots::{StoredSnapshot, UnreadableError};
use consortium_storage::Store;
use serde::Serialize;

use super::checkpoints::{VerifiedSnapshots, file, names, prove};
use super::files::owner;
use super::findings::{Findings, Place};
use super::{FAULTS_MAX, VerifyDir, VerifyError, context};

/// The maximum number of verification attempts. A retry may be needed because a running member can
/// delete a snapshot while we are reading it.
const LOOKS_MAX: usize = 3;

/// The result of verifying a member's snapshots.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SnapshotsVerdict {
    /// Whether no fault was found.
    pub ok: bool,
    /// The result for each snapshot, oldest first.
    pub checkpoints: Vec<SnapshotVerdict>,
    /// The number of signatures verified.
    pub signatures: u64,
    /// The duration of the verification.
    pub seconds: f64,
    /// The faults, at most [`FAULTS_MAX`].
    pub faults: Vec<SnapshotFault>,
    /// Observations that are not faults.
    pub notes: Vec<String>,
    /// Whether the application in this program cannot decode a snapshot whose segments are intact.
    #[serde(skip)]
    pub suspects_program: bool,
}

/// The result for one snapshot.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SnapshotVerdict {
    /// The height of the last block that the snapshot includes.
    pub height: Height,
    /// The digest of that block's header.
    pub digest: Digest,
    /// The digest of the whole state.
    pub state_digest: Digest,
    /// The total size of its segments.
    pub bytes: u64,
    /// The number of segments.
    pub segments: u32,
    /// Whether the member has stored a quorum's votes for it.
    pub certified: bool,
    /// Whether no fault was found in it.
    pub ok: bool,
}

/// A fault in the snapshot store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SnapshotFault {
    /// The path of the file or directory, relative to the member's directory.
    pub file: String,
    /// The height of the snapshot, if the fault concerns one.
    pub height: Option<Height>,
    /// The index of the segment, if the fault concerns one.
    pub segment: Option<u32>,
    /// What is wrong.
    pub what: String,
}

/// Verifies every snapshot in a member's directory. The member may be running.
///
/// # Errors
///
/// Fails if the settings or the genesis file are invalid, or if there is no data directory. Invalid
/// snapshots are reported in the verdict.
pub fn verify_snapshots(options: VerifyDir<'_>) -> Result<SnapshotsVerdict, VerifyError> {
    let started = Instant::now();
    let VerifyDir {
        dir,
        genesis,
        progress,
    } = options;
    let (context, name) = context(&dir, genesis)?;
    let data = dir.join(&name);

    let mut verdict = None;
    for _ in 0..LOOKS_MAX {
        let is_running = Store::is_owned(&data);
        let mut findings = Findings::default();
        let mut attempt = Attempt::default();
        if is_running {
            findings.note(format!("{} runs on this directory", owner(&data)));
        } else {
            names(&data, &mut findings);
        }

        match SnapshotStore::read_only(&data) {
            Ok(Some(snapshot_store)) => {
                attempt.snapshot_store(&context, &snapshot_store, &mut findings, progress)
            }
            Ok(None) => findings.note("there are no snapshots"),
            Err(error) => findings.add(file(&data, &error), Place::Tip, error.to_string()),
        }

        let found = attempt.verdict(&name, findings);
        let is_over = found.ok || !is_running;
        verdict = Some(found);
        if is_over {
            break;
        }
    }

    let mut verdict = verdict.expect("at least one verification attempt must have run");
    verdict.seconds = started.elapsed().as_secs_f64();
    Ok(verdict)
}

/// The results of one attempt.
#[derive(Default)]
struct Attempt {
    checkpoints: Vec<SnapshotVerdict>,
    signatures: u64,
    faults: Vec<SnapshotFault>,
    suspects_program: bool,
}

impl Attempt {
    fn snapshot_store(
        &mut self,
        context: &super::context::Context,
        snapshot_store: &SnapshotStore,
        findings: &mut Findings,
        progress: &mut dyn FnMut(u64, u64),
    ) {
        let mut kept = VerifiedSnapshots::default();
        let chain = kept.views(context, snapshot_store, findings);
        self.signatures = kept.signatures;

        let held = snapshot_store.held();
        // Each snapshot is read twice: once segment by segment, and once to restore its state.
        let total: u64 = held.iter().map(|held| 2 * held.taken.bytes).sum();
        let mut done = 0;
        for held in held {
            let before = self.faults.len();
            let mut on_bytes = |bytes: u64| {
                done += bytes;
                progress(done, total);
            };

            self.segments(snapshot_store, &held, &mut on_bytes);
            self.proof(chain.as_ref(), &held);
            if self.faults.len() == before {
                self.state(context, snapshot_store, &held);
            }
            on_bytes(held.taken.bytes);

            let taken = held.taken;
            self.checkpoints.push(SnapshotVerdict {
                height: taken.height,
                digest: taken.header,
                state_digest: taken.state,
                bytes: taken.bytes,
                segments: taken.segments,
                certified: held.proof.is_some(),
                ok: self.faults.len() == before,
            });
        }

        // Also check the segments that no snapshot refers to any more.
        for problem in snapshot_store.packs().problems() {
            let what = problem.to_string();
            if !self.faults.iter().any(|fault| fault.what == what) {
                findings.add(SNAPSHOTS, Place::Tip, what);
            }
        }
    }

    fn segments(
        &mut self,
        snapshot_store: &SnapshotStore,
        held: &StoredSnapshot,
        on_bytes: &mut dyn FnMut(u64),
    ) {
        for (index, leaf) in (0..).zip(held.manifest.leaves()) {
            if let Err(what) = snapshot_store.segment(leaf) {
                self.fault(held, Some(index), SNAPSHOTS.into(), what);
            }
            on_bytes(leaf.bytes.into());
        }
    }

    /// Verifies a snapshot's proof. Does nothing if the chain of views is invalid, because that
    /// fault has already been reported.
    fn proof(&mut self, chain: Option<&ViewChain>, held: &StoredSnapshot) {
        let Some((chain, proof)) = chain.zip(held.proof.as_ref()) else {
            return;
        };
        match prove(chain, proof) {
            Ok(signatures) => self.signatures += signatures,
            Err(what) => {
                let file = format!("{SNAPSHOTS}/{:020}.checkpoint", held.taken.height.0);
                self.fault(held, None, file, what);
            }
        }
    }

    fn state(
        &mut self,
        context: &super::context::Context,
        snapshot_store: &SnapshotStore,
        held: &StoredSnapshot,
    ) {
        let mut application = context.application();
        let chain = context.genesis.chain();
        let ids = id_file::scratch();
        if let Err(error) = snapshot_store.restore(held, &chain, &mut *application, ids, &|_| true)
        {
            let segment = match &error {
                UnreadableError::Segment { index, .. } => u32::try_from(*index).ok(),
                UnreadableError::Ledger(_) | UnreadableError::Application(_) => None,
                // This is not damage. The replay reports that a newer program is needed.
                UnreadableError::Unsupported(_) => return,
            };
            if let UnreadableError::Application(RestoreError::Machine(_)) = error {
                self.suspects_program = true;
            }
            self.fault(held, segment, SNAPSHOTS.into(), error.to_string());
        }
    }

    fn fault(&mut self, held: &StoredSnapshot, segment: Option<u32>, file: String, what: String) {
        if self.faults.len() < FAULTS_MAX {
            self.faults.push(SnapshotFault {
                file,
                height: Some(held.taken.height),
                segment,
                what,
            });
        }
    }

    fn verdict(self, name: &std::path::Path, findings: Findings) -> SnapshotsVerdict {
        let (found, notes) = findings.into_parts();
        let general = found.into_iter().map(|finding| SnapshotFault {
            file: finding.file,
            height: match finding.place {
                Place::Height(height) => Some(height),
                Place::Tip | Place::At(_) | Place::Batch(..) => None,
            },
            segment: None,
            what: finding.what,
        });
        let faults = general.chain(self.faults).map(|fault| SnapshotFault {
            file: name.join(&fault.file).display().to_string(),
            ..fault
        });

        let faults: Vec<SnapshotFault> = faults.collect();
        SnapshotsVerdict {
            ok: faults.is_empty(),
            checkpoints: self.checkpoints,
            signatures: self.signatures,
            seconds: 0.0,
            suspects_program: self.suspects_program,
            faults,
            notes,
        }
    }
}
