//! Verifies the snapshot store, which contains the view chain and the snapshots.
//!
//! A snapshot is trusted if certificates lead from genesis to its checkpoint, a quorum voted for
//! it, and every segment matches its manifest. A pruned log is replayed from such a snapshot.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use consortium_blocks::{BlockRef, Step, ViewChain};
use consortium_committee::{Height, ViewId};
use consortium_crypto::Verifier;
use consortium_datadir::store::snapshot_store::{
    SNAPSHOTS, SnapshotStore, SnapshotStoreError, VIEWS, parse_checkpoint, parse_snapshot,
    parse_step,
};
use consortium_host::snapshots::{Proof, StoredSnapshot};
use consortium_storage::is_pack_name;

use super::context::Context;
use super::findings::{Findings, Place};
use super::meter::OnBytes;

/// The verified contents of the snapshot store.
#[derive(Default)]
pub(super) struct VerifiedSnapshots {
    /// `None` if the store does not exist or cannot be opened.
    pub(super) snapshot_store: Option<SnapshotStore>,
    /// The valid prefix of the stored view chain.
    pub(super) steps: Vec<Step>,
    /// The trusted snapshots, oldest first.
    pub(super) bases: Vec<Arc<StoredSnapshot>>,
    /// The number of signatures that were verified.
    pub(super) signatures: u64,
}

impl VerifiedSnapshots {
    /// Verifies the snapshot store in the data directory. If the member is running, missing or
    /// damaged segments are not reported here, because the member may be deleting them.
    pub(super) fn look(
        context: &Context,
        data: &Path,
        is_running: bool,
        findings: &mut Findings,
        on_bytes: OnBytes<'_>,
    ) -> Self {
        if !is_running {
            names(data, findings);
        }

        let snapshot_store = match SnapshotStore::read_only(data) {
            Ok(Some(snapshot_store)) => snapshot_store,
            Ok(None) => return Self::default(),
            Err(error) => {
                findings.add(file(data, &error), Place::Tip, error.to_string());
                return Self::default();
            }
        };

        let mut kept = Self::default();
        let chain = kept.views(context, &snapshot_store, findings);

        // Snapshots share most segments, so each is read only once.
        let packs = snapshot_store.packs();
        let mut intact = BTreeSet::new();
        for held in snapshot_store.held() {
            let height = held.taken.height;
            let place = Place::Height(height);
            let mut leaves = held.manifest.leaves().iter().enumerate();
            let damage = leaves.find_map(|(index, leaf)| {
                if is_running || intact.contains(&leaf.digest) {
                    return None;
                }
                on_bytes(leaf.bytes.into());
                match snapshot_store.segment(leaf) {
                    Ok(_) => {
                        intact.insert(leaf.digest);
                        None
                    }
                    Err(what) => Some(format!("segment {index}: {what}")),
                }
            });
            if let Some(what) = damage {
                findings.add(SNAPSHOTS, place, format!("snapshot {height}: {what}"));
                continue;
            }

            let Some(proof) = &held.proof else {
                findings.note(format!("snapshot {height} is not certified yet"));
                continue;
            };
            let Some(chain) = &chain else {
                continue;
            };
            match prove(chain, proof) {
                Ok(signatures) => {
                    kept.signatures += signatures;
                    kept.bases.push(held);
                }
                Err(what) => {
                    let name = format!("{SNAPSHOTS}/{:020}.checkpoint", height.0);
                    findings.add(name, place, what);
                }
            }
        }

        if !is_running && packs.digests() != intact {
            for problem in packs.problems() {
                findings.add(SNAPSHOTS, Place::Tip, problem.to_string());
            }
        }

        kept.snapshot_store = Some(snapshot_store);
        kept
    }

    pub(super) fn views(
        &mut self,
        context: &Context,
        snapshot_store: &SnapshotStore,
        findings: &mut Findings,
    ) -> Option<ViewChain> {
        let mut chain = ViewChain::of(&context.genesis).ok()?;
        let mut steps = snapshot_store.steps();
        steps.sort_by_key(|(_, view)| *view);

        for (height, view) in steps {
            let name = format!("{VIEWS}/{:020}-{:020}.step", view.0, height.0);
            let step = match snapshot_store.step(height) {
                Ok(Some(step)) => step,
                Ok(None) => continue,
                Err(error) => {
                    findings.add(name, Place::Height(height), error.to_string());
                    return None;
                }
            };

            let walked = chain.walk(std::slice::from_ref(&step), &Verifier::ed25519());
            let is_named = step.header.height == height && step.body.next == view;
            match walked {
                Ok(()) if is_named => self.steps.push(step),
                Ok(()) => {
                    findings.add(
                        name,
                        Place::Height(height),
                        "its contents do not match its name",
                    );
                    return None;
                }
                Err(error) => {
                    findings.add(name, Place::Height(height), error.to_string());
                    return None;
                }
            }
        }

        self.signatures += chain.signatures();
        Some(chain)
    }

    /// Returns the oldest snapshot from which replay can start if the log's first block is at
    /// height `first`.
    pub(super) fn base_for(&self, first: Height) -> Option<Arc<StoredSnapshot>> {
        let mut bases = self.bases.iter();
        bases
            .find(|held| held.taken.height.next() >= first)
            .cloned()
    }
}

/// Verifies a checkpoint's proof against the view chain, and returns the number of signatures.
pub(super) fn prove(chain: &ViewChain, proof: &Proof) -> Result<u64, String> {
    let [first, ..] = &proof.headers[..] else {
        return Err("it contains no header".into());
    };

    for pair in proof.headers.windows(2) {
        let digest = pair[0].digest();
        let block_ref = BlockRef {
            height: pair[0].height,
            digest,
        };
        // If the proof was downloaded during a bootstrap, it skips the intermediate headers. The
        // later header must then refer directly to the checkpoint block.
        if pair[1].checkpoint != block_ref {
            let followed = pair[1].follows(&pair[0], &digest);
            followed.map_err(|error| error.to_string())?;
        }
    }

    let last = proof.headers.last().unwrap_or(first);
    let ballot = &proof.certificate.ballot;
    if (ballot.height, ballot.digest) != (last.height, last.digest()) {
        return Err("its certificate is for a different block".into());
    }

    let body = consortium_blocks::Body::Checkpoint(proof.body.clone());
    if body.root() != first.body || proof.body.height >= first.height {
        return Err("its body does not match its header".into());
    }

    let view = |id: ViewId, height: Height| {
        let seated = chain.certifier(id, height);
        seated.ok_or_else(|| {
            format!(
                "the stored history of committee changes does not prove the committee of view {id}"
            )
        })
    };

    let certifier = &view(ballot.view, ballot.height)?.view;
    let checks = proof.certificate.checks(certifier);
    let mut checks = checks.map_err(|error| error.to_string())?;
    let voters = &view(first.view, first.height)?.view;
    let votes = proof.body.checks(voters);
    checks.extend(votes.map_err(|error| error.to_string())?);

    if !Verifier::ed25519().all_valid(&checks) {
        return Err("a signature is invalid".into());
    }
    Ok(checks.len() as u64)
}

/// Reports unexpected files in the snapshot store.
pub(super) fn names(data: &Path, findings: &mut Findings) {
    for folder in [SNAPSHOTS, VIEWS] {
        let entries = fs::read_dir(data.join(folder)).into_iter().flatten();
        for name in entries.flatten().map(|entry| entry.file_name()) {
            let name = name.to_string_lossy();
            let is_ours = match folder {
                VIEWS => parse_step(&name).is_some(),
                _ => {
                    let small = parse_snapshot(&name).or(parse_checkpoint(&name));
                    small.is_some() || is_pack_name(&name)
                }
            };

            if name.ends_with(".tmp") {
                findings.note(format!(
                    "{folder}/{name} is left over from an interrupted write, and is not used"
                ));
            } else if !is_ours {
                let file = format!("{folder}/{name}");
                findings.add(file, Place::Tip, "unexpected file");
            }
        }
    }
}

/// Returns the path that an error refers to, relative to the data directory.
pub(super) fn file(data: &Path, error: &SnapshotStoreError) -> String {
    let path = match error {
        SnapshotStoreError::Sealed(
            consortium_storage::SealedError::Damaged { path }
            | consortium_storage::SealedError::Io { path, .. },
        )
        | SnapshotStoreError::Wrong { path, .. }
        | SnapshotStoreError::Io { path, .. } => path.clone(),
        SnapshotStoreError::Packs(_) | SnapshotStoreError::Cut(_) => data.join(SNAPSHOTS),
    };
    path.strip_prefix(data)
        .unwrap_or(&path)
        .display()
        .to_string()
}
