//! Stores a member's snapshots and reconfiguration blocks, which both outlive the pruning of the
//! log.
//!
//! A snapshot is split into segments, which are stored in pack files in `snapshots/`. For a
//! snapshot at height H, that directory also contains `H.snapshot` with its description and
//! manifest, and `H.checkpoint` with its proof. `views/` contains one file, called a *step*, for
//! each view after view 0. A step is the certified reconfiguration block that started the view.
//!
//! Invariants:
//! - A snapshot becomes available only after all of its segments are durable.
//! - A snapshot has a proof only if a quorum has certified it.
//! - Pruning never deletes a step.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_application::{Application, RestoreError};
use consortium_blocks::body::Checkpoint;
use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_blocks::{Header, Step};
use consortium_checkpoint::{LEAF_BYTES, Leaf, Manifest, Section};
use consortium_committee::{Certificate, Height, Taken, ViewId};
use consortium_crypto::Digest;
use consortium_replica::Executed;
use consortium_replica::ledger::Name;
use consortium_replica::snapshot::{Content, CutError, Reader, Whole};
use consortium_storage::{PackError, Packs, SealedError, read_sealed, write_sealed};
use serde::{Deserialize, Serialize};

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

/// The proof that a quorum certified a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    /// The headers from the checkpoint block to the certified block, in order. If the certified
    /// block's header refers directly to the checkpoint block, the headers between the two may be
    /// omitted.
    pub headers: Vec<Header>,
    /// The body of the checkpoint block.
    pub body: Checkpoint,
    /// The certificate of the last header.
    pub certificate: Certificate,
}

impl Proof {
    /// Returns the height of the checkpoint block.
    pub fn height(&self) -> Height {
        self.headers
            .first()
            .map_or(Height(0), |header| header.height)
    }
}

/// A snapshot that is stored completely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    pub taken: Taken,
    pub manifest: Manifest,
    /// `None` until its checkpoint block is certified.
    pub proof: Option<Proof>,
}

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

/// The reason why the state cannot be restored from a stored snapshot.
#[derive(Debug, thiserror::Error)]
pub enum UnreadableError {
    /// A segment is missing or unreadable.
    #[error("snapshot {height}, segment {index}: {what}")]
    Segment {
        /// The height of the snapshot.
        height: Height,
        /// The segment's index in the manifest.
        index: usize,
        /// What is wrong with it.
        what: String,
    },
    /// The ledger's segments are invalid.
    #[error(transparent)]
    Ledger(#[from] consortium_replica::snapshot::ReadError),
    /// The application rejected its segments.
    #[error(transparent)]
    Application(#[from] RestoreError),
}

#[derive(Default)]
struct Known {
    held: BTreeMap<Height, Arc<Held>>,
    /// The height of each reconfiguration block, and the view that it starts.
    steps: BTreeMap<Height, ViewId>,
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
    /// Opens the store in the data directory `data`. Fails with [`PackError::Ended`] if `go_on`
    /// returns false while the packs are being read.
    pub fn open(data: &Path, go_on: &dyn Fn() -> bool) -> Result<Self, SnapshotStoreError> {
        let packs = Packs::open_while(&data.join(SNAPSHOTS), go_on)?;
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
        let known = snapshot_store.look()?;
        snapshot_store.known = RwLock::new(known);
        Ok(snapshot_store)
    }

    fn look(&self) -> Result<Known, SnapshotStoreError> {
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
            match self.read_held(&name, height) {
                Ok(held) => drop(held.map(|held| known.held.insert(height, Arc::new(held)))),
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

    fn read_held(&self, name: &str, height: Height) -> Result<Option<Held>, SnapshotStoreError> {
        let Some(bytes) = read_sealed(&self.snapshots, name)? else {
            return Ok(None);
        };
        let path = self.snapshots.join(name);
        let read = read_snapshot(&bytes).filter(|(taken, _)| taken.height == height);
        let (taken, manifest) = read.ok_or_else(|| {
            wrong(
                &path,
                "the file does not describe a snapshot of this height",
            )
        })?;
        let proof = self.proof(&taken)?;
        Ok(Some(Held {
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
        if proof.body.taken() == *taken {
            Ok(Some(proof))
        } else {
            Err(wrong(&path, "the proof belongs to a different snapshot"))
        }
    }

    /// Returns the pack files, which contain the segments of all snapshots.
    pub fn packs(&self) -> &Packs {
        &self.packs
    }

    /// Returns the cache of the member's disk usage.
    pub(crate) fn disk_usage(&self) -> &DiskUsage {
        &self.disk_usage
    }

    /// Returns all stored snapshots, oldest first.
    pub fn held(&self) -> Vec<Arc<Held>> {
        self.read().held.values().cloned().collect()
    }

    /// Returns the snapshot at `height`.
    pub fn at(&self, height: Height) -> Option<Arc<Held>> {
        self.read().held.get(&height).cloned()
    }

    /// Returns the newest certified snapshot.
    pub fn newest(&self) -> Option<Arc<Held>> {
        self.certified().into_iter().next()
    }

    /// Returns all certified snapshots, newest first.
    pub fn certified(&self) -> Vec<Arc<Held>> {
        let known = self.read();
        let held = known.held.values().rev();
        held.filter(|held| held.proof.is_some()).cloned().collect()
    }

    /// Cuts the state into segments, stores them, and makes the snapshot available once it is
    /// durable.
    ///
    /// It pauses for at most `rests` in total. After every few megabytes it calls `go_on`, and
    /// fails with [`SnapshotStoreError::Cut`] if that returns false.
    pub fn take<M, P>(
        &self,
        whole: Whole<M, P>,
        segment_bytes: usize,
        rests: Duration,
        go_on: &dyn Fn() -> bool,
    ) -> Result<Taken, SnapshotStoreError>
    where
        M: Iterator<Item = (Name, Executed)>,
        P: Iterator<Item = Bytes>,
    {
        let (mut begun, mut cut, mut is_synced) = (Instant::now(), 0, true);
        let mut rests_left = rests.min(RESTS_MAX);
        let (manifest, taken) = whole.cut(segment_bytes, |leaf, segment| {
            is_synced &= !self.packs.append(&leaf.digest, &segment)?;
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
                if !go_on() {
                    return Err(PackError::Ended);
                }
                (begun, cut, is_synced) = (Instant::now(), 0, true);
            }
            Ok(())
        })?;
        self.list(taken, manifest)?;
        Ok(taken)
    }

    /// Makes a snapshot available once all of its segments have been stored. Syncs the segments
    /// first, and then writes the snapshot's manifest.
    pub fn list(&self, taken: Taken, manifest: Manifest) -> Result<(), SnapshotStoreError> {
        self.packs.sync()?;
        let bytes = write_snapshot(&taken, &manifest);
        write_sealed(&self.snapshots, &snapshot_name(taken.height), &bytes)?;
        let held = Held {
            taken,
            manifest,
            proof: None,
        };
        self.write().held.insert(taken.height, Arc::new(held));
        Ok(())
    }

    /// Stores the proof of a snapshot. Returns false if we have no matching snapshot.
    pub(crate) fn certify(&self, proof: Proof) -> Result<bool, SnapshotStoreError> {
        let taken = proof.body.taken();
        let Some(held) = self.at(taken.height).filter(|held| held.taken == taken) else {
            return Ok(false);
        };
        let name = checkpoint_name(taken.height);
        write_sealed(&self.snapshots, &name, &codec::encode(&proof))?;
        let held = Held {
            proof: Some(proof),
            ..(*held).clone()
        };
        self.write().held.insert(taken.height, Arc::new(held));
        Ok(true)
    }

    /// Deletes the snapshots whose heights are not in `keep`, and the segments that no remaining
    /// snapshot uses. Returns the number of bytes freed.
    pub(crate) fn keep(&self, keep: &BTreeSet<Height>) -> Result<u64, SnapshotStoreError> {
        let gone: Vec<Height> = {
            let known = self.read();
            let heights = known.held.keys().copied();
            heights.filter(|height| !keep.contains(height)).collect()
        };
        for height in gone {
            self.write().held.remove(&height);
            // Delete the proof before the snapshot. A crash in between then leaves a snapshot
            // without a proof, which is harmless because such a snapshot is never trusted.
            for name in [checkpoint_name(height), snapshot_name(height)] {
                let path = self.snapshots.join(name);
                match fs::remove_file(&path) {
                    Err(source) if source.kind() != io::ErrorKind::NotFound => {
                        return Err(SnapshotStoreError::Io { path, source });
                    }
                    Ok(()) | Err(_) => {}
                }
            }
        }
        // The deletions must be durable before the segments are removed.
        let folder = fs::File::open(&self.snapshots).and_then(|folder| folder.sync_all());
        folder.map_err(|source| SnapshotStoreError::Io {
            path: self.snapshots.clone(),
            source,
        })?;
        let mut live = BTreeSet::new();
        for held in self.held() {
            live.extend(held.manifest.leaves().iter().map(|leaf| leaf.digest));
        }
        Ok(self.packs.retain(&live)?)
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
    /// `go_on` is called with the size of each segment, and cancels by returning false. After an
    /// error, `application` must be discarded.
    pub fn restore(
        &self,
        held: &Held,
        chain: &Digest,
        application: &mut dyn Application,
        go_on: &dyn Fn(u64) -> bool,
    ) -> Result<Content, UnreadableError> {
        let height = held.taken.height;
        let leaves = held.manifest.leaves();
        let read = |index: usize, leaf: &Leaf| {
            let segment = if go_on(leaf.bytes.into()) {
                self.segment(leaf)
            } else {
                Err("the restore was cancelled".into())
            };
            segment.map_err(|what| UnreadableError::Segment {
                height,
                index,
                what,
            })
        };
        let own = leaves.partition_point(|leaf| leaf.section != Section::Application);
        let mut reader = Reader::default();
        for (index, leaf) in leaves[..own].iter().enumerate() {
            reader.take(leaf.section, &read(index, leaf)?)?;
        }
        let content = reader.finish(chain)?;
        let pieces = leaves[own..].iter().enumerate();
        let mut pieces = pieces.map(|(index, leaf)| {
            read(own + index, leaf).map_err(|error| io::Error::other(error.to_string()))
        });
        application.restore(&mut pieces)?;
        content.check(&held.taken, &application.state_digest())?;
        Ok(content)
    }

    /// Durably stores a step of the view chain, which is a reconfiguration block with its
    /// certificate.
    pub(crate) fn add_step(&self, step: &Step) -> Result<(), SnapshotStoreError> {
        let (height, view) = (step.header.height, step.body.next);
        if self.read().steps.contains_key(&height) {
            return Ok(());
        }
        write_sealed(&self.views, &step_name(view, height), &step.to_bytes())?;
        self.write().steps.insert(height, view);
        Ok(())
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

    /// Deletes the stored reconfiguration blocks that start view `first` and all later views,
    /// because they belong to a chain that we have rejected.
    pub(crate) fn forget_steps(&self, first: ViewId) -> Result<(), SnapshotStoreError> {
        let is_earlier = |name: &String| parse_step(name).is_some_and(|(view, _)| view < first);
        let mut names = names(&self.views)?;
        names.retain(|name| !is_earlier(name));
        // Delete the newest first, so that a crash leaves no gap.
        for name in names.into_iter().rev() {
            let path = self.views.join(name);
            fs::remove_file(&path).map_err(|source| SnapshotStoreError::Io { path, source })?;
        }
        self.write().steps.retain(|_, view| *view < first);
        Ok(())
    }

    fn read(&self) -> RwLockReadGuard<'_, Known> {
        self.known.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Known> {
        self.known.write().unwrap_or_else(PoisonError::into_inner)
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
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(failed(source)),
    };
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry.map_err(failed)?.file_name().into_string());
    }
    names.sort_unstable();
    Ok(names)
}

fn snapshot_name(height: Height) -> String {
    format!("{:020}.snapshot", height.0)
}

/// Returns whether `data` contains a certified snapshot, judging only by file names.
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
    let (view, height) = (ViewId(view.parse().ok()?), Height(height.parse().ok()?));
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
    let (leaves, behind) = rest.as_chunks::<LEAF_BYTES>();
    let leaves: Option<Vec<Leaf>> = leaves.iter().map(leaf).collect();
    let manifest = Manifest::new(leaves.filter(|_| behind.is_empty())?).ok()?;
    (manifest.root() == taken.manifest).then_some((taken, manifest))
}
