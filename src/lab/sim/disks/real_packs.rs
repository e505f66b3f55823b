//! Stores the segments that a bootstrapping member fetches in the real pack files, on a simulated
//! disk.
//!
//! A synced segment must be read back unchanged, even if a power loss tore the data next to it.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_checkpoint::Leaf;
use consortium_crypto::Digest;
use consortium_storage::Packs;
use consortium_storage::simulated::{Crash, SimulatedDisk};
use rand::SeedableRng;
use rand::rngs::ChaCha12Rng;

use crate::rng::Rng;

/// The pack files are synced after this many bytes. The value is small, like the simulated snapshot
/// segments, so that a power loss leaves both synced and unsynced segments.
const SYNC_BYTES: usize = 6 << 10;
/// The message for operations that cannot fail, because no faults are injected into them.
const WORKS: &str = "a disk without injected faults must not fail";

/// The pack files of one bootstrapping member.
#[derive(Default)]
pub(crate) struct RealPacks {
    disk: SimulatedDisk,
    /// `None` while the member is down or is not fetching a snapshot.
    packs: Option<Packs<SimulatedDisk>>,
    /// The segments that were synced, or that survived a power loss.
    durable: BTreeSet<Digest>,
    /// Whether power was lost since the packs were last opened.
    is_shaken: bool,
    unsynced: usize,
}

impl RealPacks {
    /// Opens the packs.
    ///
    /// # Errors
    ///
    /// Fails if a durable segment is missing or has changed.
    pub(crate) fn open(&mut self) -> Result<(), String> {
        let packs = Packs::open_on(self.disk.clone()).map_err(|error| error.to_string())?;
        let damaged = packs.forget_damaged(&|| true);
        damaged.map_err(|error| error.to_string())?;

        for digest in &self.durable {
            let read = packs.read(digest).map_err(|error| error.to_string())?;
            if read.is_none_or(|bytes| Leaf::digest_of(&bytes) != *digest) {
                return Err(format!(
                    "durable segment {digest} is missing or has changed"
                ));
            }
        }

        if std::mem::take(&mut self.is_shaken) {
            self.durable = packs.digests();
        }
        self.packs = Some(packs);
        self.unsynced = 0;
        Ok(())
    }

    /// Stores a segment. Returns `false` if it was already present.
    pub(crate) fn add(&mut self, digest: &Digest, bytes: &[u8]) -> bool {
        let packs = self
            .packs
            .as_ref()
            .expect("the pack files must be open before a segment is added");
        let is_new = packs.append(digest, bytes).expect(WORKS);

        self.unsynced += bytes.len();
        if self.unsynced >= SYNC_BYTES {
            self.sync();
        }
        is_new
    }

    /// Makes all stored segments durable.
    pub(crate) fn sync(&mut self) {
        self.unsynced = 0;
        if let Some(packs) = &self.packs {
            packs.sync().expect(WORKS);
            self.durable = packs.digests();
        }
    }

    /// Returns the first of `digests` that a power loss could destroy right now.
    pub(crate) fn at_risk(&self, mut digests: impl Iterator<Item = Digest>) -> Option<Digest> {
        let safe = Packs::open_on(self.disk.durable_copy()).expect(WORKS);
        digests.find(|digest| !matches!(safe.read(digest), Ok(Some(_))))
    }

    /// Loses power. `how` decides which unsynced data survives.
    pub(crate) fn crash(&mut self, how: Crash, rng: &mut Rng) {
        if self.packs.take().is_some() {
            let mut disk_rng = ChaCha12Rng::seed_from_u64(rng.next_u64());
            self.disk.crash(how, &mut disk_rng);
            self.is_shaken = true;
        }
    }

    /// Closes the packs without syncing them.
    pub(crate) fn close(&mut self) {
        self.packs = None;
    }

    /// Returns the digests of all stored segments.
    pub(crate) fn digests(&self) -> BTreeSet<Digest> {
        let packs = self.packs.as_ref();
        packs.map(Packs::digests).unwrap_or_default()
    }

    /// Reads a segment.
    pub(crate) fn read(&self, digest: &Digest) -> Option<Bytes> {
        self.packs.as_ref()?.read(digest).expect(WORKS)
    }
}
