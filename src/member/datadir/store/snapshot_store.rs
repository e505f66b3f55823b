//! Stores a member's snapshots and reconfiguration blocks, which both outlive the pruning of the
//! log.
//!
//! A snapshot is split into segments, which are stored in pack files in `snapshots/`. For a
//! snapshot at height H, that directory also contains `H.snapshot` with its description and
//! manifest, and `H.checkpoint` with its proof. `views/` contains one file, called a *step*, for
//! each view after view 0. A step is the certified reconfiguration block that started the view.
//!
//! Invariants:
//! - A snapshot becomes available only after all of its segments are durable. Enforced by `list`.
//! - A snapshot has a proof only if that proof describes exactly this snapshot. The store relies on
//!   its caller to have verified the quorum's certificate. Enforced by `proved_by`.
//! - Pruning never deletes a step. Enforced by `keep`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_application::{Application, Piece};
use consortium_blocks::Step;
use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_checkpoint::{LEAF_BYTES, Leaf, Manifest, Section};
use consortium_committee::{Height, Taken, ViewId};
use consortium_crypto::Digest;
use consortium_host::snapshots::{Catalog, Proof, Stock, StoredSnapshot, UnreadableError};
use consortium_replica::ledger::{IdFile, Name};
use consortium_replica::snapshot::{Content, CutError, Segment, Whole};
use consortium_replica::{Block, Executed};
use consortium_storage::{
    PackError, Packs, SealedError, read_sealed, remove_if_present, unless_absent, write_sealed,
};

use super::disk_usage::DiskUsage;

/// The suffix of the file that contains a snapshot's proof.
const CHECKPOINT: &str = ".checkpoint";
/// The directory of snapshots within the data directory.
pub const SNAPSHOTS: &str = "snapshots";
/// The directory of reconfiguration blocks within the data directory.
pub const VIEWS: &str = "views";

/// A snapshot is written in slices of this size. Each is followed by a sync and a pause.
const SLICE_BYTES: usize = 4 << 20;
/// The pause after a slice, as a multiple of the time that the slice took.
const RESTS: u32 = 4;
/// The longest pause after writing one slice of a snapshot.
const REST_MAX: Duration = Duration::from_millis(200);
/// The maximum total duration of the pauses while one snapshot is written.
const RESTS_MAX: Duration = Duration::from_secs(300);

/// An error of the snapshot store.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotStoreError {
    /// A file of snapshot segments could not be read or written.
    #[error(transparent)]
    Packs(#[from] PackError),
    /// A file with a manifest, a proof or a reconfiguration block could not be read or written.
    #[error(transparent)]
    Sealed(#[from] SealedError),
    /// The state could not be cut into segments, or they could not be stored.
    #[error(transparent)]
    Cut(#[from] CutError<PackError>),
    /// A file's contents are invalid or do not match its name.
    #[error("{path}: {what}")]
    Wrong {
        /// The path of the file.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// A file operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The path of the file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

#[derive(Default)]
struct Known {
    catalog: Catalog,
    /// The height of each reconfiguration block, and the view that it starts.
    steps: BTreeMap<Height, ViewId>,
    /// The manifest entry for each [`Piece::id`] in the last snapshot that this process took.
    pieces: HashMap<Digest, Leaf>,
}

/// The snapshot store, which any thread can read.
pub struct SnapshotStore {
    /// Whether a damaged snapshot is an error. Otherwise it is logged and ignored.
    is_strict: bool,
    snapshots: PathBuf,
    views: PathBuf,
    packs: Packs,
    known: RwLock<Known>,
    disk_usage: DiskUsage,
}

impl SnapshotStore {
    /// Opens the store in the data directory `data`. Fails with [`PackError::Ended`] if
    /// `should_continue` returns false while the packs are being read.
    pub fn open(
        data: &Path,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<Self, SnapshotStoreError> {
        let packs = Packs::open(&data.join(SNAPSHOTS), should_continue)?;
        Self::with(data, packs, false)
    }

    /// Opens the store without ever writing to it. Returns `None` if it does not exist.
    pub fn read_only(data: &Path) -> Result<Option<Self>, SnapshotStoreError> {
        let dir = data.join(SNAPSHOTS);
        if !dir.is_dir() {
            return Ok(None);
        }
        Self::with(data, Packs::read_only(&dir)?, true).map(Some)
    }

    fn with(data: &Path, packs: Packs, is_strict: bool) -> Result<Self, SnapshotStoreError> {
        let mut snapshot_store = Self {
            is_strict,
            snapshots: data.join(SNAPSHOTS),
            views: data.join(VIEWS),
            packs,
            known: RwLock::default(),
            disk_usage: DiskUsage::new(data),
        };

        let known = snapshot_store.read_directories()?;
        snapshot_store.known = RwLock::new(known);
        Ok(snapshot_store)
    }

    fn read_directories(&self) -> Result<Known, SnapshotStoreError> {
        let mut known = Known::default();
        for name in names(&self.views)? {
            if let Some((view, height)) = parse_step(&name) {
                known.steps.insert(height, view);
            }
        }

        for name in names(&self.snapshots)? {
            let Some(height) = parse_snapshot(&name) else {
                continue;
            };
            match self.read_stored(&name, height) {
                Ok(Some(stored)) => known.catalog.insert(stored),
                Ok(None) => {}
                Err(error) if self.is_strict => return Err(error),
                Err(error) => {
                    tracing::error!(
                        %error, "ignoring a damaged snapshot"
                    )
                }
            }
        }

        Ok(known)
    }

    fn read_stored(
        &self,
        name: &str,
        height: Height,
    ) -> Result<Option<StoredSnapshot>, SnapshotStoreError> {
        let Some(bytes) = read_sealed(&self.snapshots, name)? else {
            return Ok(None);
        };

        let path = self.snapshots.join(name);
        let (taken, manifest) = match read_snapshot(&bytes) {
            Some((taken, manifest)) if taken.height == height => (taken, manifest),
            Some(_) | None => {
                return Err(wrong(
                    &path,
                    "the file does not describe a snapshot of this height",
                ));
            }
        };

        let proof = self.proof(&taken)?;
        Ok(Some(StoredSnapshot {
            taken,
            manifest,
            proof,
        }))
    }

    fn proof(&self, taken: &Taken) -> Result<Option<Proof>, SnapshotStoreError> {
        let name = checkpoint_name(taken.height);
        let Some(bytes) = read_sealed(&self.snapshots, &name)? else {
            return Ok(None);
        };

        let path = self.snapshots.join(&name);
        let proof: Proof = codec::decode(&bytes, ENCODED_BYTES_MAX)
            .map_err(|error| wrong(&path, &error.to_string()))?;

        if proof.body.taken() != *taken {
            return Err(wrong(&path, "the proof belongs to a different snapshot"));
        }

        Ok(Some(proof))
    }

    /// Returns the pack files, which contain the segments of all snapshots.
    pub fn packs(&self) -> &Packs {
        &self.packs
    }

    /// Returns the snapshots that are stored now.
    pub fn catalog(&self) -> Catalog {
        self.read().catalog.clone()
    }

    /// Returns all stored snapshots, oldest first.
    pub fn held(&self) -> Vec<Arc<StoredSnapshot>> {
        self.read().catalog.all().cloned().collect()
    }

    /// Returns the snapshot at `height`.
    pub fn at(&self, height: Height) -> Option<Arc<StoredSnapshot>> {
        self.read().catalog.at(height).cloned()
    }

    /// Returns the newest certified snapshot.
    pub fn newest(&self) -> Option<Arc<StoredSnapshot>> {
        self.read().catalog.certified().next().cloned()
    }

    /// Cuts the state into segments, stores them, and makes the snapshot available once it is
    /// durable. A piece that the previous snapshot also had is not read again.
    ///
    /// `rests` limits the total time spent pausing. The callback `should_continue` is called every
    /// few megabytes, and the method fails with [`SnapshotStoreError::Cut`] if it returns false.
    pub fn take<M, P>(
        &self,
        whole: Whole<M, P>,
        segment_bytes: usize,
        rests: Duration,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<Taken, SnapshotStoreError>
    where
        M: Iterator<Item = (Name, Executed)>,
        P: Iterator<Item: Into<Piece>>,
    {
        let mut ids = Vec::new();
        let whole = Whole {
            base: whole.base,
            memory: whole.memory,
            pieces: whole.pieces.map(|piece| {
                let piece: Piece = piece.into();
                let id = piece.id();
                ids.push(id);

                let leaf = id.and_then(|id| self.read().pieces.get(&id).copied());
                match leaf.filter(|leaf| self.packs.has(&leaf.digest)) {
                    Some(leaf) => Segment::Stored(leaf),
                    None => Segment::New(piece.into_bytes()),
                }
            }),
            application: whole.application,
        };

        let mut begun = Instant::now();
        let mut cut = 0;
        let mut is_synced = true;
        let mut rests_left = rests.min(RESTS_MAX);
        let (manifest, taken) = whole.cut(segment_bytes, |leaf, segment| {
            let is_new = self.packs.append(&leaf.digest, &segment)?;
            is_synced &= !is_new;
            cut += segment.len();
            if cut >= SLICE_BYTES {
                if !is_synced {
                    self.packs.sync()?;
                }

                // Leave processor time and disk bandwidth for votes, especially because all members
                // take their snapshots at the same time.
                let rest = (begun.elapsed() * RESTS).min(REST_MAX).min(rests_left);
                thread::park_timeout(rest);
                rests_left -= rest;

                if !should_continue() {
                    return Err(PackError::Ended);
                }

                begun = Instant::now();
                cut = 0;
                is_synced = true;
            }
            Ok(())
        })?;

        // The application's pieces are the last segments.
        let pieces = ids.into_iter().rev().zip(manifest.leaves().iter().rev());
        let pieces = pieces.filter_map(|(id, leaf)| Some((id?, *leaf))).collect();
        self.write().pieces = pieces;

        self.list(taken, manifest)?;
        Ok(taken)
    }

    /// Makes a snapshot available once all of its segments have been stored. Syncs the segments
    /// first, and then writes the snapshot's manifest.
    pub fn list(&self, taken: Taken, manifest: Manifest) -> Result<(), SnapshotStoreError> {
        self.packs.sync()?;

        let bytes = write_snapshot(&taken, &manifest);
        write_sealed(&self.snapshots, &snapshot_name(taken.height), &bytes)?;

        self.write().catalog.insert(StoredSnapshot {
            taken,
            manifest,
            proof: None,
        });
        Ok(())
    }

    /// Reads a segment and checks it against the manifest.
    ///
    /// Unless the store is read-only, a damaged segment is removed from the index of stored
    /// segments, because later snapshots would otherwise reuse it.
    pub fn segment(&self, leaf: &Leaf) -> Result<Bytes, String> {
        match self.packs.read(&leaf.digest) {
            Ok(Some(segment)) if leaf.is_of(&segment) => Ok(segment),
            Ok(Some(_)) => Err("it does not match the manifest".into()),
            Ok(None) => Err("it is missing".into()),
            Err(error) => {
                if !self.is_strict {
                    self.packs.forget_if_damaged(&leaf.digest);
                }
                Err(error.to_string())
            }
        }
    }

    /// Restores the application's part of a snapshot into `application`, and returns the ledger's
    /// part.
    ///
    /// `should_continue` is called with the size of each segment, and cancels by returning false.
    /// After an error, `application` must be discarded.
    pub fn restore(
        &self,
        snapshot: &StoredSnapshot,
        chain: &Digest,
        application: &mut dyn Application,
        id_file: Arc<dyn IdFile>,
        should_continue: &dyn Fn(u64) -> bool,
    ) -> Result<Content, UnreadableError> {
        let supported = consortium_application::newest_rules(application);
        snapshot.restore(chain, supported, application, Some(id_file), |leaf| {
            if should_continue(leaf.bytes.into()) {
                self.segment(leaf)
            } else {
                Err("the restore was cancelled".into())
            }
        })
    }

    /// Returns the height of each stored reconfiguration block, and the view that it starts.
    pub fn steps(&self) -> Vec<(Height, ViewId)> {
        let known = self.read();
        let steps = known.steps.iter();
        steps.map(|(height, view)| (*height, *view)).collect()
    }

    /// Returns the stored reconfiguration block at `height`, with its certificate.
    pub fn step(&self, height: Height) -> Result<Option<Step>, SnapshotStoreError> {
        let Some(view) = self.read().steps.get(&height).copied() else {
            return Ok(None);
        };

        let name = step_name(view, height);
        let Some(bytes) = read_sealed(&self.views, &name)? else {
            return Ok(None);
        };

        let step = Step::from_bytes(&bytes).map(Some);
        step.map_err(|error| wrong(&self.views.join(name), &error.to_string()))
    }

    fn read(&self) -> RwLockReadGuard<'_, Known> {
        self.known.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Known> {
        self.known.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the cache of the member's disk usage.
pub fn disk_usage(store: &SnapshotStore) -> &DiskUsage {
    &store.disk_usage
}

/// Stores the proof of a snapshot. Returns false if we have no matching snapshot.
pub fn certify(store: &SnapshotStore, proof: &Proof) -> Result<bool, SnapshotStoreError> {
    let Some(proved) = store.catalog().proved_by(proof) else {
        return Ok(false);
    };

    let name = checkpoint_name(proved.taken.height);
    write_sealed(&store.snapshots, &name, &codec::encode(proof))?;

    store.write().catalog.insert(proved);
    Ok(true)
}

/// Deletes the snapshots whose heights are not in `keep`, and the segments that no remaining
/// snapshot uses. Returns the number of bytes freed.
pub fn keep(store: &SnapshotStore, keep: &BTreeSet<Height>) -> Result<u64, SnapshotStoreError> {
    for height in store.catalog().other_than(keep) {
        store.write().catalog.remove(height);
        // Delete the proof before the snapshot. A crash in between then leaves a snapshot
        // without a proof, which is harmless because such a snapshot is never trusted.
        for name in [checkpoint_name(height), snapshot_name(height)] {
            let path = store.snapshots.join(name);
            remove_if_present(&path).map_err(|source| SnapshotStoreError::Io { path, source })?;
        }
    }

    // The deletions must be durable before the segments are removed.
    consortium_util::fs::sync_dir(&store.snapshots).map_err(|source| SnapshotStoreError::Io {
        path: store.snapshots.clone(),
        source,
    })?;
    Ok(store.packs.retain(&store.catalog().segments())?)
}

/// Writes each manifest and proof again from memory if its file is damaged or missing.
pub fn repair_descriptions(store: &SnapshotStore) -> Result<(), SnapshotStoreError> {
    for held in store.held() {
        let height = held.taken.height;
        let proof = held.proof.as_ref();
        let manifest = (
            snapshot_name(height),
            write_snapshot(&held.taken, &held.manifest),
        );
        let proof = proof.map(|proof| (checkpoint_name(height), codec::encode(proof).to_vec()));

        for (name, bytes) in std::iter::once(manifest).chain(proof) {
            if !matches!(read_sealed(&store.snapshots, &name), Ok(Some(_))) {
                tracing::error!(name, "a file of a snapshot is damaged; writing it again");
                write_sealed(&store.snapshots, &name, &bytes)?;
            }
        }
    }
    Ok(())
}

/// Asks Linux to drop the files from its page cache, so that the next reads test the disk.
pub fn evict_from_cache(store: &SnapshotStore) {
    #[cfg(target_os = "linux")]
    for dir in [&store.snapshots, &store.views] {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        for file in entries.flat_map(|entry| fs::File::open(entry.path())) {
            rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).ok();
        }
    }
}

/// Durably stores a step of the view chain, which is a reconfiguration block with its
/// certificate.
pub fn add_step(store: &SnapshotStore, step: &Step) -> Result<(), SnapshotStoreError> {
    let height = step.header.height;
    let view = step.body.next;
    if store.read().steps.contains_key(&height) {
        return Ok(());
    }

    write_sealed(&store.views, &step_name(view, height), &step.to_bytes())?;
    store.write().steps.insert(height, view);
    Ok(())
}

/// Deletes the stored reconfiguration blocks that start view `first` and all later views,
/// because they belong to a chain that we have rejected.
pub fn forget_steps(store: &SnapshotStore, first: ViewId) -> Result<(), SnapshotStoreError> {
    let is_earlier = |name: &String| parse_step(name).is_some_and(|(view, _)| view < first);
    let mut names = names(&store.views)?;
    names.retain(|name| !is_earlier(name));

    // Delete the newest first, so that a crash leaves no gap.
    for name in names.into_iter().rev() {
        let path = store.views.join(name);
        fs::remove_file(&path).map_err(|source| SnapshotStoreError::Io { path, source })?;
    }

    store.write().steps.retain(|_, view| *view < first);
    Ok(())
}

/// During the bootstrap, the snapshot store is all that a member can serve.
impl Stock for SnapshotStore {
    type Error = SnapshotStoreError;

    fn newest_view(&self) -> ViewId {
        self.read()
            .steps
            .values()
            .copied()
            .max()
            .unwrap_or_default()
    }

    fn step(&self, view: ViewId) -> Result<Option<Step>, SnapshotStoreError> {
        let found = self
            .steps()
            .into_iter()
            .find(|(_, started)| *started == view);
        match found {
            Some((height, _)) => self.step(height),
            None => Ok(None),
        }
    }

    fn block(&self, _: Height) -> Option<Block> {
        None
    }

    fn segment(&self, leaf: &Leaf) -> Option<Bytes> {
        self.segment(leaf).ok()
    }
}

fn wrong(path: &Path, what: &str) -> SnapshotStoreError {
    SnapshotStoreError::Wrong {
        path: path.into(),
        what: what.into(),
    }
}

fn names(dir: &Path) -> Result<Vec<String>, SnapshotStoreError> {
    let failed = |source| SnapshotStoreError::Io {
        path: dir.into(),
        source,
    };
    let entries = unless_absent(fs::read_dir(dir)).map_err(failed)?;

    let mut names = Vec::new();
    for entry in entries.into_iter().flatten() {
        names.extend(entry.map_err(failed)?.file_name().into_string());
    }

    names.sort_unstable();
    Ok(names)
}

fn snapshot_name(height: Height) -> String {
    format!("{:020}.snapshot", height.0)
}

/// Returns whether the data directory has a certified snapshot, judging only by file names.
pub fn has_checkpoint(data: &Path) -> bool {
    let entries = fs::read_dir(data.join(SNAPSHOTS));
    let mut names = entries.into_iter().flatten().flatten();
    names.any(|entry| {
        let name = entry.file_name();
        name.to_string_lossy().ends_with(CHECKPOINT)
    })
}

fn checkpoint_name(height: Height) -> String {
    format!("{:020}{CHECKPOINT}", height.0)
}

fn step_name(view: ViewId, height: Height) -> String {
    format!("{:020}-{:020}.step", view.0, height.0)
}

/// Parses the height from the name of a snapshot file.
pub fn parse_snapshot(name: &str) -> Option<Height> {
    let height = Height(name.strip_suffix(".snapshot")?.parse().ok()?);
    (snapshot_name(height) == name).then_some(height)
}

/// Parses the height from the name of a proof file.
pub fn parse_checkpoint(name: &str) -> Option<Height> {
    let height = Height(name.strip_suffix(CHECKPOINT)?.parse().ok()?);
    (checkpoint_name(height) == name).then_some(height)
}

/// Parses the new view and the block's height from the name of the file that stores a
/// reconfiguration block.
pub fn parse_step(name: &str) -> Option<(ViewId, Height)> {
    let (view, height) = name.strip_suffix(".step")?.split_once('-')?;
    let view = ViewId(view.parse().ok()?);
    let height = Height(height.parse().ok()?);
    (step_name(view, height) == name).then_some((view, height))
}

fn write_snapshot(taken: &Taken, manifest: &Manifest) -> Vec<u8> {
    let mut bytes = codec::encode(taken);
    for leaf in manifest.leaves() {
        bytes.push(match leaf.section {
            Section::Ledger => 0,
            Section::Memory => 1,
            Section::Application => 2,
        });
        bytes.extend_from_slice(&leaf.bytes.to_le_bytes());
        bytes.extend_from_slice(leaf.digest.as_bytes());
    }

    bytes
}

fn read_snapshot(bytes: &[u8]) -> Option<(Taken, Manifest)> {
    let leaf = |bytes: &[u8; LEAF_BYTES]| {
        let section = match bytes[0] {
            0 => Section::Ledger,
            1 => Section::Memory,
            2 => Section::Application,
            _ => return None,
        };
        Some(Leaf {
            section,
            bytes: u32::from_le_bytes(bytes[1..5].try_into().ok()?),
            digest: Digest(bytes[5..].try_into().ok()?),
        })
    };

    // `Taken` has a fixed encoded length.
    let head = codec::encode(&Taken::default()).len();
    let (head, rest) = bytes.split_at_checked(head)?;
    let taken: Taken = codec::decode(head, ENCODED_BYTES_MAX).ok()?;

    let (leaves, remainder) = rest.as_chunks::<LEAF_BYTES>();
    if !remainder.is_empty() {
        return None;
    }

    let leaves: Vec<Leaf> = leaves.iter().map(leaf).collect::<Option<_>>()?;
    let manifest = Manifest::new(leaves).ok()?;
    (manifest.root() == taken.manifest).then_some((taken, manifest))
}
