//! Tracks which of a member's snapshots are certified, which are served, and which can be deleted.
//!
//! A snapshot is first stored without a proof, and the member votes for it. When a checkpoint block
//! with a quorum of such votes is certified, `certify` builds the snapshot's proof. `retention`
//! then decides which older snapshots and blocks can be deleted, and `serve` offers the rest to new
//! members. The caller owns the files, and keeps a [`Catalog`] that lists them.

mod certify;
mod retention;
mod serve;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{Application, RestoreError};
use consortium_blocks::body::Checkpoint;
use consortium_blocks::{Header, LedgerRules};
use consortium_checkpoint::{Leaf, Manifest, Section};
use consortium_committee::{Certificate, Height, Taken};
use consortium_crypto::Digest;
use consortium_replica::ledger::{IdFile, Unsupported};
use consortium_replica::snapshot::{Content, ReadError, Reader};
use serde::{Deserialize, Serialize};

pub use self::certify::{CheckpointWatch, Unproved, proof_of, unproved};
pub use self::retention::{Retained, Retention};
pub use self::serve::{Server, Stock, leased_by};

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
pub struct StoredSnapshot {
    /// The summary of the snapshot that members vote on.
    pub taken: Taken,
    /// The list of the snapshot's segments.
    pub manifest: Manifest,
    /// `None` until its checkpoint block is certified.
    pub proof: Option<Proof>,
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
    Ledger(#[from] ReadError),
    /// The application rejected its segments.
    #[error(transparent)]
    Application(#[from] RestoreError),
    /// The snapshot is intact, but was taken under rules that this program does not support.
    #[error(transparent)]
    Unsupported(Unsupported),
}

impl StoredSnapshot {
    /// Restores the application's part of the snapshot into `application`, and returns the ledger's
    /// part. The callback `segment` reads a segment, or returns the reason why the read failed.
    /// `supported` gives the newest rules that this program can execute, and `id_file` takes the
    /// records of ids.
    ///
    /// # Errors
    ///
    /// Fails if a segment cannot be read, or if the restored state is not the one that the snapshot
    /// describes. The application must then be discarded.
    pub fn restore(
        &self,
        chain: &Digest,
        supported: LedgerRules,
        application: &mut dyn Application,
        id_file: Option<Arc<dyn IdFile>>,
        segment: impl Fn(&Leaf) -> Result<Bytes, String>,
    ) -> Result<Content, UnreadableError> {
        let height = self.taken.height;
        let leaves = self.manifest.leaves();
        let read = |index: usize| {
            segment(&leaves[index]).map_err(|what| UnreadableError::Segment {
                height,
                index,
                what,
            })
        };

        let own = leaves.partition_point(|leaf| leaf.section != Section::Application);
        let mut reader = Reader::new(id_file);
        let head = leaves.partition_point(|leaf| leaf.section == Section::Ledger);
        for index in 0..head {
            reader.take(Section::Ledger, &read(index)?)?;
        }
        if let Some((needed, since)) = reader.peek_rules()
            && since <= height
            && let Some(why) = Unsupported::of(needed, since, supported)
        {
            return Err(UnreadableError::Unsupported(why));
        }

        for (index, leaf) in leaves[..own].iter().enumerate().skip(head) {
            reader.take(leaf.section, &read(index)?)?;
        }
        let content = reader.finish(chain)?;

        let mut pieces = (own..leaves.len())
            .map(|index| read(index).map_err(|error| io::Error::other(error.to_string())));
        application.restore(&mut pieces)?;
        content.check(&self.taken, &application.state_digest())?;
        Ok(content)
    }
}

/// The snapshots that a member has stored, by height. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Catalog(BTreeMap<Height, Arc<StoredSnapshot>>);

impl Catalog {
    /// Iterates over all snapshots, oldest first.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Arc<StoredSnapshot>> {
        self.0.values()
    }

    /// Iterates over the certified snapshots, newest first.
    pub fn certified(&self) -> impl Iterator<Item = &Arc<StoredSnapshot>> {
        self.all().rev().filter(|stored| stored.proof.is_some())
    }

    /// Returns the snapshot at `height`.
    pub fn at(&self, height: Height) -> Option<&Arc<StoredSnapshot>> {
        self.0.get(&height)
    }

    /// Returns the snapshot whose manifest has this digest.
    pub fn with_manifest(&self, manifest: &Digest) -> Option<&Arc<StoredSnapshot>> {
        self.all().find(|stored| stored.taken.manifest == *manifest)
    }

    /// Returns a copy of the snapshot that `proof` certifies, with the proof attached, or `None` if
    /// we lack that snapshot. The caller makes the proof durable and then inserts the copy.
    pub fn proved_by(&self, proof: &Proof) -> Option<StoredSnapshot> {
        let taken = proof.body.taken();
        let stored = self
            .at(taken.height)
            .filter(|stored| stored.taken == taken)?;
        Some(StoredSnapshot {
            taken,
            manifest: stored.manifest.clone(),
            proof: Some(proof.clone()),
        })
    }

    /// Adds a snapshot that is durable, replacing any other at its height.
    pub fn insert(&mut self, snapshot: StoredSnapshot) {
        self.0.insert(snapshot.taken.height, Arc::new(snapshot));
    }

    /// Returns the heights of the snapshots that are not in `retained`, oldest first.
    pub fn other_than(&self, retained: &BTreeSet<Height>) -> Vec<Height> {
        let heights = self.0.keys().copied();
        heights
            .filter(|height| !retained.contains(height))
            .collect()
    }

    /// Removes the snapshot at `height`.
    pub fn remove(&mut self, height: Height) {
        self.0.remove(&height);
    }

    /// Returns the digests of all segments that are still in use. Snapshots share unchanged
    /// segments, so a segment may be deleted only if it is not in this set.
    pub fn segments(&self) -> BTreeSet<Digest> {
        let leaves = self.all().flat_map(|stored| stored.manifest.leaves());
        leaves.map(|leaf| leaf.digest).collect()
    }
}
