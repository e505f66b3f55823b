//! The snapshots and the chain of views of a simulated member, like `node::store::snapshot_store`.
//!
//! Data that the real store writes atomically is durable here as soon as it is written, but fetched
//! segments are durable only after a sync. Pruning deletes nothing from the simulated log. It only
//! raises the height up to which blocks are no longer served.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use consortium_application::{Application, Registry};
use consortium_blocks::body::Checkpoint;
use consortium_blocks::{Body, Header, Step};
use consortium_bootstrap::{Held, Target};
use consortium_checkpoint::{Holding, Leaf, Manifest, Page, Section};
use consortium_committee::{Certificate, Height, Taken, ViewId};
use consortium_crypto::Digest;
use consortium_replica::ledger::Base;
use consortium_replica::snapshot::{CutError, Reader, Whole};
use consortium_replica::{Block, Ledger};
use consortium_storage::simulated::Crash;

use super::log::Root;
use super::real_packs::RealPacks;
use crate::rng::Rng;

/// The maximum number of snapshots. The snapshot from which recovery starts is never evicted.
const SNAPSHOTS_MAX: usize = 3;

/// A complete snapshot.
#[derive(Clone)]
pub(crate) struct Snapshot {
    pub(crate) taken: Taken,
    manifest: Manifest,
    segments: Vec<Bytes>,
    /// Its checkpoint block, once that is certified.
    block: Option<(Header, Checkpoint)>,
}

impl Snapshot {
    /// Takes a snapshot of a ledger and its application.
    pub(crate) fn cut(base: Base, ledger: &Ledger, app: &dyn Application) -> Self {
        let bytes = ledger.parameters().checkpoints.segment_bytes as usize;
        let pieces = app.snapshot(bytes);
        let memory: BTreeMap<u64, _> = ledger
            .all_executed()
            .map(|(name, executed)| (executed.sequence, (name, executed)))
            .collect();
        let whole = Whole {
            base,
            memory: memory.into_values(),
            pieces: pieces.chunks,
            application: pieces.digest,
        };
        let mut segments = Vec::new();
        let cut = whole.cut(bytes, |_: &Leaf, segment| {
            segments.push(segment);
            Ok::<(), CutError<io::Error>>(())
        });
        let (manifest, taken) = cut.expect("a simulated state must be within the snapshot limits");
        Self {
            taken,
            manifest,
            segments,
            block: None,
        }
    }

    /// Returns its checkpoint block, once that is certified.
    pub(crate) fn block(&self) -> Option<&(Header, Checkpoint)> {
        self.block.as_ref()
    }

    /// Returns the segment with this index.
    pub(crate) fn segment(&self, index: u32) -> Option<&Bytes> {
        self.segments.get(index as usize)
    }

    pub(crate) fn page(&self, page: u32) -> Option<Page> {
        self.manifest.page(page)
    }

    /// Returns the segment with this digest.
    fn find(&self, digest: &Digest) -> Option<&Bytes> {
        let mut leaves = self.manifest.leaves().iter();
        let place = leaves.position(|leaf| leaf.digest == *digest)?;
        self.segments.get(place)
    }

    /// Restores the ledger and the application from this snapshot.
    pub(crate) fn restore(&self, root: &Root<'_>) -> (Ledger, Box<dyn Application>) {
        let registry = Registry::standard().expect("the applications must have distinct names");
        let plugin = registry.get(&root.genesis.parameters.application);
        let mut app = (plugin
            .expect("the simulated application must be registered")
            .make)();
        let mut reader = Reader::default();
        let mut pieces = Vec::new();
        for (leaf, segment) in self.manifest.leaves().iter().zip(&self.segments) {
            match leaf.section {
                Section::Application => pieces.push(Ok(segment.clone())),
                Section::Ledger | Section::Memory => {
                    let took = reader.take(leaf.section, segment);
                    took.expect("a segment of a certified snapshot must decode");
                }
            }
        }
        let content = reader.finish(&root.genesis.chain());
        let content = content.expect("the segments of a certified snapshot must be complete");
        let restored = app.restore(&mut pieces.into_iter());
        restored.expect("the application must restore from a certified snapshot");
        let checked = content.check(&self.taken, &app.state_digest());
        checked.expect("the restored state must match the certified one");
        let tip = content.parts.tip.clone();
        if let Some(root) = tip.state {
            app.retain(tip.height.0, &root);
        }
        let register = Some(content.register);
        let ledger = Ledger::restore(root.genesis, content.parts, register, content.memory);
        (
            ledger.expect("restoring a snapshot of a valid ledger must succeed"),
            app,
        )
    }
}

/// One member's snapshots and chain of views.
#[derive(Default)]
pub(crate) struct SnapshotStore {
    snapshots: BTreeMap<Height, Snapshot>,
    /// The height of the snapshot from which recovery starts, or 0 for genesis.
    base: Height,
    /// Blocks up to this height are no longer served. It is never above `base`.
    floor: Height,
    /// The checkpoints whose blocks are retained, oldest first.
    kept: Vec<Height>,
    /// The height that the member must reach to finish catching up after a bootstrap, or `None`
    /// once it has reached it. The height comes from the recent certified block that the member
    /// obtained during the bootstrap.
    awaited: Option<Height>,
    /// The fetched snapshots, each with the length of the log when it was fetched. They are needed
    /// to reconstruct an older copy of the disk.
    origins: Vec<(usize, Snapshot)>,
    /// The certified reconfiguration block that started each view.
    steps: BTreeMap<ViewId, Step>,
    /// The member's own ledger height if it needs to fetch a checkpoint, or `None` if it does not.
    wanted: Option<Height>,
    target: Option<Box<Target>>,
    pages: Vec<Page>,
    /// The segments fetched so far.
    packed: RealPacks,
}

impl SnapshotStore {
    pub(crate) fn base(&self) -> Height {
        self.base
    }

    pub(crate) fn floor(&self) -> Height {
        self.floor
    }

    /// Returns the height that the member has yet to reach after a bootstrap.
    pub(crate) fn awaited(&self) -> Option<Height> {
        self.awaited
    }

    /// Records the height that the member must reach after its bootstrap.
    pub(crate) fn await_block(&mut self, height: Height) {
        self.awaited = Some(height);
    }

    /// Notes that the member has reached `height`.
    pub(crate) fn came_to(&mut self, height: Height) {
        self.awaited.take_if(|awaited| *awaited <= height);
    }

    pub(crate) fn at(&self, height: Height) -> Option<&Snapshot> {
        self.snapshots.get(&height)
    }

    pub(crate) fn newest_taken(&self) -> Option<Taken> {
        let (_, snapshot) = self.snapshots.last_key_value()?;
        Some(snapshot.taken)
    }

    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.steps.values()
    }

    /// Adds a certified block to the chain of views if it is a reconfiguration.
    pub(crate) fn step_of(&mut self, block: &Block, certificate: &Certificate) {
        if let Body::Reconfiguration(body) = &block.body {
            let step = Step {
                header: block.header.clone(),
                body: body.clone(),
                certificate: certificate.clone(),
            };
            self.steps.entry(body.next).or_insert(step);
        }
    }

    /// Returns the block at `height` if it is one of the stored reconfiguration blocks.
    pub(crate) fn block(&self, height: Height) -> Option<Block> {
        let step = self
            .steps
            .values()
            .find(|step| step.header.height == height)?;
        Some(Block {
            header: step.header.clone(),
            body: Body::Reconfiguration(step.body.clone()),
        })
    }

    /// Returns the certificate of the reconfiguration block at exactly `height`.
    pub(crate) fn certificate(&self, height: Height) -> Option<Certificate> {
        let step = self
            .steps
            .values()
            .find(|step| step.header.height == height)?;
        Some(step.certificate.clone())
    }

    pub(crate) fn put(&mut self, snapshot: Snapshot) {
        self.snapshots.insert(snapshot.taken.height, snapshot);
        let base = self.base;
        while self.snapshots.len() > SNAPSHOTS_MAX {
            let oldest = self.snapshots.keys().find(|height| **height != base);
            let Some(oldest) = oldest.copied() else { break };
            self.snapshots.remove(&oldest);
        }
    }

    /// Attaches a certified checkpoint block to its snapshot. Returns `false` if that snapshot is
    /// not here.
    pub(crate) fn certify(&mut self, header: &Header, body: &Checkpoint) -> bool {
        let held = self.snapshots.get_mut(&body.height);
        let Some(held) = held.filter(|held| held.taken == body.taken()) else {
            return false;
        };
        held.block = Some((header.clone(), body.clone()));
        true
    }

    /// Makes the snapshot at `height` the starting point for recovery. Retains the blocks of the
    /// last `kept` checkpoints, or all blocks if `kept` is `None`.
    pub(crate) fn prune(&mut self, height: Height, kept: Option<usize>) {
        if height > self.base && self.snapshots.contains_key(&height) {
            self.base = height;
            self.snapshots.retain(|held, _| *held >= height);
            if let Some(kept) = kept {
                self.kept.push(height);
                self.kept.drain(..self.kept.len().saturating_sub(kept));
                self.floor = self.kept.first().map_or(height, |oldest| *oldest);
            }
        }
        assert!(
            self.floor <= self.base,
            "recovery starts from a snapshot, so all later blocks must be retained"
        );
    }

    /// Returns the newest snapshot that has a certified checkpoint.
    pub(crate) fn newest_certified(&self) -> Option<Taken> {
        let mut held = self.snapshots.values().rev();
        Some(held.find(|held| held.block.is_some())?.taken)
    }

    /// Returns the snapshot store as it was when the log had `kept` records. Anything that was
    /// fetched later is dropped.
    pub(crate) fn rolled_back(self, kept: usize) -> Self {
        let mut older = Self::default();
        let origins = self.origins.into_iter();
        older.origins = origins.filter(|(records, _)| *records < kept).collect();
        if let Some((_, snapshot)) = older.origins.last().cloned() {
            older.steps = self.steps;
            older
                .steps
                .retain(|_, step| step.header.height <= snapshot.taken.height);
            older.base = snapshot.taken.height;
            older.floor = older.base;
            older.kept = vec![older.base];
            older.put(snapshot);
        }
        older
    }

    pub(crate) fn wanted(&self) -> Option<Height> {
        self.wanted
    }

    pub(crate) fn want(&mut self, local: Option<Height>) {
        self.wanted = local;
    }

    /// Returns the data that an interrupted bootstrap had already stored, so that the next attempt
    /// can reuse it.
    pub(crate) fn to_go_on(&self) -> Held {
        let own = self.snapshots.values();
        let own = own.flat_map(|held| held.manifest.leaves().iter().map(|leaf| leaf.digest));
        Held {
            steps: self.steps.values().cloned().collect(),
            target: self.target.clone(),
            pages: self.pages.clone(),
            segments: own.chain(self.packed.digests()).collect(),
        }
    }

    /// Opens the segments of an earlier bootstrap attempt.
    ///
    /// # Errors
    ///
    /// Fails if a durable segment is missing.
    pub(crate) fn open(&mut self) -> Result<(), String> {
        self.packed.open()
    }

    /// Loses power.
    pub(crate) fn crash(&mut self, how: Crash, rng: &mut Rng) {
        self.packed.crash(how, rng);
    }

    /// Shuts down cleanly.
    pub(crate) fn close(&mut self) {
        self.packed.close();
    }

    pub(crate) fn add_step(&mut self, step: Step) {
        self.steps.insert(step.body.next, step);
    }

    pub(crate) fn aim(&mut self, target: Box<Target>) {
        self.target = Some(target);
        self.pages.clear();
    }

    pub(crate) fn add_page(&mut self, page: Page) {
        self.pages.push(page);
    }

    /// Stores a fetched segment, and returns whether it is new.
    pub(crate) fn add_segment(&mut self, digest: &Digest, bytes: &[u8]) -> bool {
        self.packed.add(digest, bytes)
    }

    /// Returns a segment from the member's snapshots or from those fetched so far.
    pub(crate) fn find(&self, digest: &Digest) -> Option<Bytes> {
        let mut held = self.snapshots.values();
        let own = held.find_map(|held| held.find(digest).cloned());
        own.or_else(|| self.packed.read(digest))
    }

    /// Syncs a completely fetched snapshot. If any of its segments is still not durable afterwards,
    /// which would be a bug, returns that segment.
    pub(crate) fn sync(&mut self, manifest: &Manifest) -> Option<Digest> {
        self.packed.sync();
        let own = |digest: &Digest| {
            let mut held = self.snapshots.values();
            held.any(|held| held.find(digest).is_some())
        };
        let leaves = manifest.leaves().iter().map(|leaf| leaf.digest);
        self.packed.at_risk(leaves.filter(|digest| !own(digest)))
    }

    /// Makes the fetched snapshot the starting point for recovery. `records` is the current length
    /// of the log.
    pub(crate) fn assemble(&mut self, target: &Target, manifest: &Manifest, records: usize) {
        let segments = manifest.leaves().iter().map(|leaf| {
            let segment = self.find(&leaf.digest);
            segment.expect("every segment must be on disk when a download is complete")
        });
        let snapshot = Snapshot {
            taken: target.taken(),
            manifest: manifest.clone(),
            segments: segments.collect(),
            block: Some((target.checkpoint.clone(), target.body.clone())),
        };
        self.packed = RealPacks::default();
        self.base = snapshot.taken.height;
        // The member skipped some of the blocks below the fetched snapshot, so it serves none of
        // them.
        self.floor = self.base;
        self.kept = vec![self.base];
        self.snapshots.clear();
        self.origins.push((records, snapshot.clone()));
        self.put(snapshot);
        self.target = None;
        self.pages.clear();
    }

    /// Returns the oldest certified snapshot other than the one with this manifest.
    pub(crate) fn other(&self, manifest: &Digest) -> Option<&Snapshot> {
        let mut held = self.snapshots.values();
        held.find(|held| held.block.is_some() && held.taken.manifest != *manifest)
    }

    fn of(&self, manifest: &Digest) -> Option<&Snapshot> {
        let mut held = self.snapshots.values();
        held.find(|held| held.block.is_some() && held.taken.manifest == *manifest)
    }

    /// Describes the certified snapshot with this manifest, if it is here.
    pub(crate) fn taken_of(&self, manifest: &Digest) -> Option<Taken> {
        Some(self.of(manifest)?.taken)
    }

    pub(crate) fn newest_view(&self) -> ViewId {
        self.steps
            .last_key_value()
            .map_or(ViewId(0), |(view, _)| *view)
    }

    pub(crate) fn step(&self, view: ViewId) -> Option<&Step> {
        self.steps.get(&view)
    }

    pub(crate) fn checkpoint(&self, height: Height) -> Option<(Header, Checkpoint)> {
        let blocks = self
            .snapshots
            .values()
            .filter_map(|held| held.block.as_ref());
        let mut blocks = blocks.filter(|(header, _)| header.height == height);
        blocks.next().cloned()
    }

    pub(crate) fn holding(&self, manifest: &Digest) -> Holding {
        match self.of(manifest) {
            Some(_) => Holding::All,
            None => Holding::Nothing,
        }
    }

    pub(crate) fn page(&self, manifest: &Digest, page: u32) -> Option<Page> {
        self.of(manifest)?.manifest.page(page)
    }

    pub(crate) fn segment(&self, manifest: &Digest, index: u32) -> Option<Bytes> {
        self.of(manifest)?.segments.get(index as usize).cloned()
    }
}
