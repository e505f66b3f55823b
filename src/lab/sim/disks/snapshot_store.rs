//! The simulated files with a member's snapshots, its chain of views and its bootstrap's progress.
//!
//! Data that the real store writes atomically is durable here as soon as it is written, but fetched
//! segments are durable only after a sync. What is stored and deleted is decided in `host`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use consortium_application::Application;
use consortium_blocks::{BlockRef, Body, Step};
use consortium_bootstrap::{Held, Target};
use consortium_checkpoint::{Leaf, Manifest, Page};
use consortium_committee::{Certificate, Height, Taken, ViewId};
use consortium_crypto::Digest;
use consortium_host::bootstrap::Write;
use consortium_host::snapshots::{Catalog, Proof, StoredSnapshot};
use consortium_replica::ledger::Base;
use consortium_replica::snapshot::{CutError, Whole};
use consortium_replica::{Block, Ledger};

use super::real_packs::RealPacks;

/// One member's snapshots and chain of views.
#[derive(Default)]
pub(crate) struct SnapshotStore {
    catalog: Catalog,
    /// The segments of the stored snapshots.
    segments: BTreeMap<Digest, Bytes>,
    /// The snapshots that were ever fetched. They are needed to reconstruct an older copy of the
    /// disk.
    fetched: Vec<Fetched>,
    /// The certified reconfiguration block that started each view.
    steps: BTreeMap<ViewId, Step>,
    /// The member's own ledger height if it needs to fetch a checkpoint, or `None` if it does not.
    pub(crate) wanted: Option<Height>,
    /// The recent block that the member must reach after the bootstrap.
    pub(crate) anchor: Option<BlockRef>,
    target: Option<Box<Target>>,
    pages: Vec<Page>,
    /// The segments of the snapshot that is being fetched.
    pub(crate) packs: RealPacks,
}

struct Fetched {
    /// The number of records in the log when the snapshot was fetched.
    log_records: usize,
    snapshot: StoredSnapshot,
    segments: BTreeMap<Digest, Bytes>,
}

impl SnapshotStore {
    pub(crate) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Returns the height of the newest certified snapshot.
    pub(crate) fn newest_certified(&self) -> Option<Height> {
        Some(self.catalog.certified().next()?.taken.height)
    }

    pub(crate) fn steps(&self) -> impl DoubleEndedIterator<Item = &Step> {
        self.steps.values()
    }

    /// Returns the reconfiguration block that started `view`.
    pub(crate) fn step(&self, view: ViewId) -> Option<&Step> {
        self.steps.get(&view)
    }

    /// Returns the reconfiguration block at `height`.
    pub(crate) fn step_at(&self, height: Height) -> Option<&Step> {
        self.steps().find(|step| step.header.height == height)
    }

    /// Adds a certified block to the chain of views if it is a reconfiguration.
    pub(crate) fn on_certified(&mut self, block: &Block, certificate: &Certificate) {
        if let Body::Reconfiguration(body) = &block.body {
            let step = Step {
                header: block.header.clone(),
                body: body.clone(),
                certificate: certificate.clone(),
            };
            self.steps.entry(body.next).or_insert(step);
        }
    }

    /// Stores a snapshot of a ledger and its application.
    pub(crate) fn take(&mut self, base: Base, ledger: &Ledger, app: &dyn Application) -> Taken {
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

        let cut = whole.cut(bytes, |leaf: &Leaf, segment| {
            self.segments.insert(leaf.digest, segment);
            Ok::<(), CutError<io::Error>>(())
        });
        let (manifest, taken) = cut.expect("a simulated state must be within the snapshot limits");
        self.list(taken, manifest);
        taken
    }

    fn list(&mut self, taken: Taken, manifest: Manifest) {
        self.catalog.insert(StoredSnapshot {
            taken,
            manifest,
            proof: None,
        });
    }

    /// Stores a proof, if we have the snapshot that it certifies.
    pub(crate) fn certify(&mut self, proof: &Proof) {
        if let Some(proved) = self.catalog.proved_by(proof) {
            self.catalog.insert(proved);
        }
    }

    /// Deletes all snapshots but those at the given heights, and the segments that become unused.
    pub(crate) fn retain(&mut self, retained: &BTreeSet<Height>) {
        for height in self.catalog.other_than(retained) {
            self.catalog.remove(height);
        }
        let used = self.catalog.segments();
        self.segments.retain(|digest, _| used.contains(digest));
    }

    /// Returns a segment from the member's snapshots or from those fetched so far.
    pub(crate) fn segment(&self, leaf: &Leaf) -> Option<Bytes> {
        let own = self.segments.get(&leaf.digest).cloned();
        own.or_else(|| self.packs.read(&leaf.digest))
    }

    /// Returns the snapshot store as it was when the log had `kept` records. It contains only the
    /// last snapshot that had been fetched by then.
    pub(crate) fn rolled_back(mut self, kept: usize) -> Self {
        self.fetched.retain(|fetched| fetched.log_records < kept);

        let mut older = Self::default();
        if let Some(last) = self.fetched.last() {
            let height = last.snapshot.taken.height;
            older.steps = self.steps;
            older.steps.retain(|_, step| step.header.height <= height);
            older.catalog.insert(last.snapshot.clone());
            older.segments = last.segments.clone();
        }

        older.fetched = self.fetched;
        older
    }

    /// Returns the data that an interrupted bootstrap had already stored, so that the next attempt
    /// can reuse it.
    pub(crate) fn progress(&self) -> Held {
        let own = self.segments.keys().copied();
        Held {
            steps: self.steps().cloned().collect(),
            target: self.target.clone(),
            pages: self.pages.clone(),
            segments: own.chain(self.packs.digests()).collect(),
        }
    }

    /// Carries out a write of the bootstrap. `log_records` is the current length of the log.
    ///
    /// # Errors
    ///
    /// Fails if a snapshot is listed although a power loss could still destroy one of its segments.
    pub(crate) fn write(&mut self, write: Write, log_records: usize) -> Result<(), String> {
        match write {
            Write::Step(step) => drop(self.steps.insert(step.body.next, *step)),
            Write::ForgetSteps(first) => self.steps.retain(|view, _| *view < first),
            Write::Target(target) => self.target = Some(target),
            Write::Page(page) => self.pages.push(*page),
            Write::ForgetTarget => {
                self.target = None;
                self.pages.clear();
            }
            Write::Snapshot(taken, manifest) => {
                self.adopt_segments(&manifest)?;
                self.list(*taken, (*manifest).clone());
            }
            Write::Proof(proof) => {
                self.certify(&proof);
                let snapshot = self.catalog.proved_by(&proof);
                self.fetched.push(Fetched {
                    log_records,
                    snapshot: snapshot.ok_or("it stored the proof of an unlisted snapshot")?,
                    segments: self.segments.clone(),
                });
            }
            Write::Anchor(anchor) => self.anchor = Some(anchor),
            Write::Finish => {
                self.wanted = None;
                self.packs.close();
            }
        }
        Ok(())
    }

    /// Syncs the fetched segments, and makes those that the manifest lists the member's own.
    fn adopt_segments(&mut self, manifest: &Manifest) -> Result<(), String> {
        self.packs.sync();

        let digests = manifest.leaves().iter().map(|leaf| leaf.digest);
        let fetched: Vec<Digest> = digests
            .filter(|digest| !self.segments.contains_key(digest))
            .collect();
        if let Some(digest) = self.packs.at_risk(fetched.iter().copied()) {
            return Err(format!("it used a snapshot before {digest} was durable"));
        }

        let packs = std::mem::take(&mut self.packs);
        let read = |digest| Some((digest, packs.read(&digest)?));
        self.segments.extend(fetched.into_iter().filter_map(read));
        Ok(())
    }
}
