//! Copies one of a member's checkpoints to an archive.
//!
//! Segments are named after their digests, so checkpoints share the unchanged ones, and an
//! interrupted upload resumes. The manifest is written first, so that `thinning` can tell which
//! segments belong to an upload. Readers ignore it until the marker `H.complete` exists.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consortium_checkpoint::Leaf;
use consortium_committee::{Height, ViewId};
use consortium_crypto::Digest;
use consortium_datadir::store::snapshot_store::SnapshotStore;
use consortium_host::snapshots::{Catalog, Stock, StoredSnapshot};
use consortium_storage::{Objects, ObjectsError, in_parallel};

use super::checkpoint::{count_within, read_checkpoint, views_of};
use super::extent::seal;
use super::names::{self, Listing, SEGMENTS, VIEWS};
use super::{ArchiveError, manifest};

/// New blocks are archived after each slice of this size, so a long upload does not delay them.
const SLICE_BYTES: u64 = 16 << 20;
/// A running member can delete or compact its snapshots while we open them.
const OPEN_TRIES: usize = 3;

/// An upload of one checkpoint.
pub(super) struct Upload {
    pub(super) chain: Digest,
    /// The member's snapshots. Their files stay readable even if the member deletes them.
    store: SnapshotStore,
    pub(super) snapshot: Arc<StoredSnapshot>,
    lacking: Vec<Leaf>,
}

fn unreadable(what: impl ToString) -> ObjectsError {
    ObjectsError::Refused {
        act: "read",
        name: "the member's checkpoint".into(),
        what: what.to_string(),
        next: "take a new one with `consortium checkpoint now --dir MEMBER_DIR`, or archive from \
               another member"
            .into(),
    }
}

/// Returns the distinct segments among `leaves` that the archive does not have.
pub(super) fn lacking(
    objects: &Objects,
    chain: &Digest,
    leaves: &[Leaf],
) -> Result<Vec<Leaf>, ObjectsError> {
    let named = leaves
        .iter()
        .map(|leaf| (names::segment_name(chain, &leaf.digest), *leaf));
    let mut wanted: BTreeMap<String, Leaf> = named.collect();

    let listed = objects.list_only(&names::subfolder(chain, SEGMENTS), |name| {
        wanted.contains_key(name)
    })?;
    for object in listed {
        wanted.remove(&object.name);
    }
    Ok(wanted.into_values().collect())
}

impl Upload {
    /// Opens the snapshot that `choose` picks among those in the member's directory `data`.
    pub(super) fn open(
        data: &Path,
        chain: Digest,
        choose: impl Fn(&Catalog) -> Option<&Arc<StoredSnapshot>>,
    ) -> Result<Option<Self>, ObjectsError> {
        let open = || {
            let Some(store) = SnapshotStore::read_only(data).map_err(unreadable)? else {
                return Ok(None);
            };
            let Some(snapshot) = choose(&store.catalog()).cloned() else {
                return Ok(None);
            };
            let leaves = snapshot.manifest.leaves();
            if !leaves.iter().all(|leaf| store.packs().has(&leaf.digest)) {
                return Err(unreadable("a segment is missing"));
            }

            Ok(Some(Self {
                chain,
                store,
                snapshot,
                lacking: Vec::new(),
            }))
        };

        let mut opened = open();
        for _ in 1..OPEN_TRIES {
            if opened.is_ok() {
                break;
            }
            opened = open();
        }
        opened
    }

    pub(super) fn height(&self) -> Height {
        self.snapshot.taken.height
    }

    /// Returns the distinct segments that the archive already has.
    pub(super) fn reused(&self, objects: &Objects) -> Result<Vec<Leaf>, ObjectsError> {
        let leaves = self.snapshot.manifest.leaves();
        let lacking = lacking(objects, &self.chain, leaves)?;
        let mut seen = BTreeSet::from_iter(lacking.iter().map(|leaf| leaf.digest));
        let reused = leaves.iter().filter(|leaf| seen.insert(leaf.digest));
        Ok(reused.copied().collect())
    }

    /// Reads a segment from the member's snapshot.
    pub(super) fn segment(&self, leaf: &Leaf) -> Result<Bytes, ObjectsError> {
        self.store.segment(leaf).map_err(unreadable)
    }

    /// Returns the object for the step that starts `view`.
    pub(super) fn step(&self, view: ViewId) -> Result<Bytes, ObjectsError> {
        let step = Stock::step(&self.store, view).map_err(unreadable)?;
        let step = step.ok_or_else(|| unreadable(format!("view {view} is missing")))?;
        Ok(seal(step.to_bytes()))
    }

    /// Uploads the next slice, and adds its size to `bytes`. Returns whether more work remains.
    pub(super) fn advance(
        &mut self,
        objects: &Objects,
        bytes: &mut u64,
    ) -> Result<bool, ArchiveError> {
        let chain = &self.chain;
        // This runs again before and after the marker is written, because another writer may be
        // thinning the archive.
        if self.lacking.is_empty() {
            let listing = Listing::of_checkpoints(objects, chain)?;
            *bytes += self.write_manifest(objects, &listing)? + self.write_steps(objects)?;
            self.lacking = lacking(objects, chain, self.snapshot.manifest.leaves())?;
            if self.lacking.is_empty() {
                let marker = names::complete_name(chain, self.height());
                let is_marked = listing.checkpoints.contains(&self.height());
                if is_marked {
                    return Ok(false);
                }
                return Ok(objects.create(&marker, Bytes::new())?);
            }
        }

        let count = count_within(&self.lacking, SLICE_BYTES);
        let written = in_parallel(&self.lacking[..count], |leaf| {
            let segment = self.segment(leaf)?;
            create(objects, &names::segment_name(chain, &leaf.digest), segment)
        })?;

        *bytes += written.iter().sum::<u64>();
        self.lacking.drain(..count);
        Ok(true)
    }

    fn write_manifest(&self, objects: &Objects, listing: &Listing) -> Result<u64, ArchiveError> {
        let height = self.height();
        if !listing.manifests.contains(&height) {
            let name = names::manifest_name(&self.chain, height);
            return Ok(create(objects, &name, manifest::encode(&self.snapshot))?);
        }

        if read_checkpoint(objects, &self.chain, height)?.taken != self.snapshot.taken {
            return Err(ArchiveError::Differs { height });
        }
        Ok(0)
    }

    fn write_steps(&self, objects: &Objects) -> Result<u64, ObjectsError> {
        let listed = objects.list(&names::subfolder(&self.chain, VIEWS))?;
        let steps: Vec<_> = views_of(&self.snapshot)
            .map(|view| (view, names::step_name(&self.chain, view)))
            .filter(|(_, name)| {
                listed
                    .binary_search_by(|object| object.name.cmp(name))
                    .is_err()
            })
            .collect();

        let written = in_parallel(&steps, |(view, name)| {
            create(objects, name, self.step(*view)?)
        })?;
        Ok(written.iter().sum())
    }
}

/// Creates an object unless it exists, and returns the number of bytes written.
pub(super) fn create(objects: &Objects, name: &str, bytes: Bytes) -> Result<u64, ObjectsError> {
    let length = bytes.len() as u64;
    let is_created = objects.create(name, bytes)?;
    Ok(if is_created { length } else { 0 })
}
