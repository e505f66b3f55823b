//! The simulated log of one member, and its recovery after a restart.
//!
//! Most simulations model the log as a list of records, of which a prefix is durable. Simulations
//! with real keys also write the records through the real log (see `real_log`).
//!
//! Invariants:
//! - A record is durable only after a sync that covers it has completed.
//! - After a restart, the durable records are read back in order, or the damage is detected.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use consortium_application::Application;
use consortium_blocks::{BatchRef, CheckedBatch, Genesis, Group, Parameters};
use consortium_committee::{Certificate, Height, MemberId, View};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, Domain, SecretKey, Verified, Verifier};
use consortium_replica::log_replay::{self, Beside, LogReplay};
use consortium_replica::serve::{self, Archive};
use consortium_replica::{
    Applied, Block, Decided, Execute, Execution, Ledger, Outcome, Record, Restored, log_records,
};
use consortium_storage::simulated::Crash;

use super::keyring::Keyring;
use super::real_log::RealLog;
use super::snapshot_store::{Snapshot, SnapshotStore};
use crate::actors::checkpoint_hints::Retention;
use crate::rng::Rng;

/// The probability, in thousandths, that a power loss destroys the member's stored state, so that
/// it has to replay its log.
const TABLES_LOST: u64 = 20;

/// A member's log, stored state and snapshots.
#[derive(Default)]
pub(crate) struct Disk {
    records: Vec<Record>,
    /// The number of records that are durable.
    durable: usize,
    /// The real log, if this run uses it.
    stored: Option<RealLog>,
    tables: Option<Tables>,
    /// The index of a record that a flipped bit has damaged.
    flipped: Option<usize>,
    /// Whether the next sync fails.
    fails: bool,
    blocks: BTreeMap<Height, usize>,
    certificates: BTreeMap<Height, usize>,
    batches: BTreeMap<Digest, usize>,
    snapshot_store: SnapshotStore,
    /// What is retained below the newest checkpoint, or `None` if everything there is pruned.
    retention: Option<Retention>,
    /// For each durable record, the total size of the log up to that record. It is tracked only if
    /// `retention` is set.
    offsets: Vec<u64>,
}

/// The ledger state that a real member stores in its local database, so that it need not replay the
/// whole log when it starts. The simulator saves this state each time the member starts. A power
/// loss sometimes destroys the state, which forces a full replay.
struct Tables {
    ledger: Ledger,
    rows: Vec<(Bytes, Bytes)>,
    /// The number of log records that this state already includes.
    folded: usize,
    /// The stored batches that no block has included yet.
    open: Vec<Verified<CheckedBatch>>,
}

impl Tables {
    fn new(root: &Root<'_>) -> Self {
        Self {
            ledger: Ledger::genesis(root.genesis).with_verifier(root.verifier),
            rows: Vec::new(),
            folded: 0,
            open: Vec::new(),
        }
    }

    /// Returns the stored state that `snapshot` restores.
    fn of(root: &Root<'_>, snapshot: &Snapshot) -> Self {
        let (ledger, app) = snapshot.restore(root);
        Self {
            ledger: ledger.with_verifier(root.verifier),
            rows: app.entries().collect(),
            folded: 0,
            open: Vec::new(),
        }
    }

    /// Loads the stored state into the application.
    fn load(&self, app: &mut dyn Application) {
        let height = self.ledger.height();
        if height > Height(0) {
            let loaded = app.load(&mut self.rows.iter().cloned().map(Ok), height.0);
            loaded.expect("an application must be able to load its own stored entries");
            if let Some(root) = self.ledger.tip().state {
                assert!(
                    app.retain(height.0, &root),
                    "the loaded state must match the state root in its header"
                );
            }
        }
    }
}

/// Why a member cannot start from its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    /// The member detected damage that was injected.
    Damaged(String),
    /// The log lost or changed synced records, and the member did not detect any damage. The
    /// simulator reports this as a bug.
    Deceived(String),
}

impl Disk {
    /// Returns a disk that uses the real log.
    pub(crate) fn stored(number: usize) -> Self {
        Self {
            stored: Some(RealLog::new(number)),
            ..Self::default()
        }
    }

    /// Sets what the member retains below its newest checkpoint.
    pub(crate) fn keeping(self, retention: Option<Retention>) -> Self {
        Self { retention, ..self }
    }

    /// Returns what the member retains below its newest checkpoint.
    pub(crate) fn retention(&self) -> Option<Retention> {
        self.retention
    }

    /// Prunes the blocks up to the snapshot at `height`, except those that the member is configured
    /// to retain.
    pub(crate) fn prune(&mut self, height: Height) {
        let kept = self.retention.map_or(Some(1), Retention::checkpoints);
        self.snapshot_store.prune(height, kept);
    }

    /// Appends a record, which is not durable yet.
    pub(crate) fn write(&mut self, record: Record) {
        self.records.push(record);
    }

    /// Returns the number of records written.
    pub(crate) fn written(&self) -> usize {
        self.records.len()
    }

    /// Returns the number of durable records.
    pub(crate) fn durable(&self) -> usize {
        self.durable
    }

    /// Returns the records that are written but not durable.
    pub(crate) fn unsynced(&self) -> &[Record] {
        &self.records[self.durable..]
    }

    /// Returns whether the block with this header digest is durable.
    pub(crate) fn holds(&self, height: Height, header: &Digest) -> bool {
        let record = self.blocks.get(&height).map(|index| &self.records[*index]);
        matches!(record, Some(Record::Block(block)) if block.header.digest() == *header)
    }

    /// Makes the next sync fail.
    pub(crate) fn fail_sync(&mut self) {
        self.fails = true;
        self.stored.iter_mut().for_each(RealLog::fail_sync);
    }

    /// Completes a sync that started when `upto` records had been written. Returns `false` if it
    /// failed, in which case the contents of the disk are unknown.
    pub(crate) fn synced(&mut self, upto: usize) -> bool {
        let logged = self
            .stored
            .as_mut()
            .map(|stored| stored.sync(&self.records, upto));
        if std::mem::take(&mut self.fails) || logged.is_some_and(|result| result.is_err()) {
            return false;
        }
        self.take(upto);
        true
    }

    /// Marks the first `upto` records as durable, and indexes them so that they can be served.
    fn take(&mut self, upto: usize) {
        for index in self.durable..upto {
            if self.retention.is_some() {
                let (_, payload) = log_records::encode(self.records[index].clone());
                let before = self.offsets.last().copied().unwrap_or_default();
                self.offsets.push(before + payload.len() as u64);
            }
            match &self.records[index] {
                Record::Block(block) => drop(self.blocks.insert(block.header.height, index)),
                Record::Certificate(certificate) => {
                    let height = certificate.ballot.height;
                    self.certificates.insert(height, index);
                    if let Some(block) = self.held(height) {
                        self.snapshot_store.step_of(&block, certificate);
                    }
                }
                Record::Batch(bytes) => {
                    self.batches.insert(Digest::of(Domain::Batch, bytes), index);
                }
                Record::Voter(..) | Record::Payload(..) => {}
                Record::Decision(_) | Record::Engine(..) | Record::Fault(_) => {}
            }
        }
        self.durable = self.durable.max(upto);
    }

    /// Loses power. `how` decides which unsynced records survive.
    pub(crate) fn crash(&mut self, how: Crash, rng: &mut Rng) {
        self.fails = false;
        if rng.chance(TABLES_LOST) {
            self.tables = None;
        }
        self.snapshot_store.crash(how, rng);
        let open = self.records.len() - self.durable;
        match &mut self.stored {
            Some(stored) => stored.crash(&self.records, how, rng),
            None => {
                // Recovery stops at the first missing record. Losing a random subset of the records
                // therefore has the same effect as keeping only a prefix.
                let kept = match how {
                    Crash::Lose => 0,
                    Crash::Keep => open,
                    Crash::Prefix | Crash::Subset => rng.index(open + 1),
                };
                self.records.truncate(self.durable + kept);
                self.take(self.records.len());
            }
        }
    }

    /// Shuts down cleanly, which makes every record durable.
    pub(crate) fn close(&mut self) {
        self.fails = false;
        self.snapshot_store.close();
        self.stored
            .iter_mut()
            .for_each(|stored| stored.close(&self.records));
        self.take(self.records.len());
    }

    /// Discards the stored state, as if a power loss had left it incomplete. The next start
    /// rebuilds it from the log.
    pub(crate) fn lose_tables(&mut self) {
        self.tables = None;
    }

    /// Replaces the disk with an older copy that has only the first `kept` records.
    pub(crate) fn roll_back(&mut self, kept: usize) {
        let mut records = std::mem::take(&mut self.records);
        records.truncate(kept);
        let stored = self.stored.take().map(|stored| stored.again(&records));
        let snapshot_store = std::mem::take(&mut self.snapshot_store).rolled_back(kept);
        *self = Self {
            records,
            stored,
            snapshot_store,
            retention: self.retention,
            ..Self::default()
        };
        self.take(kept);
    }

    /// Flips a bit of a durable record, if there is one.
    pub(crate) fn flip(&mut self, rng: &mut Rng) {
        if self.durable > 0 {
            self.flipped = Some(rng.index(self.durable));
            self.stored.iter_mut().for_each(|stored| stored.flip(rng));
        }
    }

    /// Reads the log at a start.
    ///
    /// # Errors
    ///
    /// Returns [`Unreadable`] if the member must not start.
    pub(crate) fn open(&mut self) -> Result<(), Unreadable> {
        let flipped = self.flipped.take();
        let Some(stored) = &mut self.stored else {
            let damage =
                |index| Unreadable::Damaged(format!("record {index} has a wrong checksum"));
            return flipped.map_or(Ok(()), |index| Err(damage(index)));
        };
        let read = match stored.open() {
            Ok(read) => read,
            Err(error) if flipped.is_some() => return Err(Unreadable::Damaged(error.to_string())),
            Err(error) => return Err(Unreadable::Deceived(error.to_string())),
        };
        let durable = self.durable;
        if read.get(..durable) != Some(&self.records[..durable]) {
            let what = format!(
                "the {} records read from the log differ from the {durable} synced records",
                read.len()
            );
            return Err(Unreadable::Deceived(what));
        }
        self.records = read;
        self.take(self.records.len());
        Ok(())
    }

    /// Recovers a replica's state and brings `app` to the same height.
    pub(crate) fn recover(&mut self, root: &Root<'_>, mut app: Box<dyn Application>) -> Recovered {
        let base = self.snapshot_store.base();
        let tables = self
            .tables
            .take()
            .filter(|tables| tables.ledger.height() >= base);
        let tables = tables.unwrap_or_else(|| match self.snapshot_store.at(base) {
            Some(snapshot) => Tables::of(root, snapshot),
            None => Tables::new(root),
        });
        tables.load(&mut *app);
        let Tables {
            mut ledger,
            mut open,
            folded,
            ..
        } = tables;
        let from = ledger.height();
        let mut applied = Vec::new();
        let mut log_replay = LogReplay::default();
        // The certificates of views below the snapshot come from the stored reconfiguration blocks,
        // and the rest come from the log.
        let steps = self.snapshot_store.steps();
        let below = steps.filter(|step| step.header.height <= base);
        below.for_each(|step| log_replay.take(&Record::Certificate(step.certificate.clone())));
        for (index, record) in self.records.iter().enumerate() {
            log_replay.take(record);
            match record {
                Record::Batch(bytes) if index >= folded => open.push(root.batch(bytes)),
                Record::Block(block) if index >= folded && block.header.height <= base => {
                    let named: Vec<Digest> = block.body.batches().map(BatchRef::digest).collect();
                    open.retain(|held| !named.contains(&held.digest));
                }
                Record::Block(block) if index >= folded => {
                    applied.push(self.replay(root, block, &open, (&mut ledger, &mut *app)));
                    let named: Vec<Digest> = block.body.batches().map(BatchRef::digest).collect();
                    open.retain(|held| !named.contains(&held.digest));
                }
                Record::Batch(_) | Record::Block(_) | Record::Certificate(_) => {}
                Record::Voter(..) | Record::Payload(..) | Record::Decision(_) => {}
                Record::Engine(..) | Record::Fault(_) => {}
            }
        }
        self.tables = Some(Tables {
            ledger: ledger.clone(),
            rows: app.entries().collect(),
            folded: self.records.len(),
            open: open.clone(),
        });
        let recent = self.recent(log_replay.certified(), ledger.parameters());
        let restored = log_replay.finish(Beside {
            ledger,
            recent,
            batches: open,
            founders: root.view,
            block: &|height| self.block(height),
            secret: &|view| root.secret(view),
        });
        let restored = restored.expect("each block that starts a view must already be applied");
        Recovered {
            restored,
            app,
            from,
            applied,
        }
    }

    /// Executes a stored block again, and asserts that it gives the same result.
    fn replay(
        &self,
        root: &Root<'_>,
        block: &Block,
        open: &[Verified<CheckedBatch>],
        (ledger, app): (&mut Ledger, &mut dyn Application),
    ) -> Applied {
        let mut groups: Vec<Group> = Vec::new();
        for batch in block.body.batches() {
            match batch {
                BatchRef::Inline(bytes) => groups.extend(root.batch(bytes).into_inner().groups),
                BatchRef::Named(digest) => {
                    let held = open.iter().find(|batch| batch.digest == *digest).cloned();
                    let stored = || Some(root.batch(&self.batch(digest)?));
                    let batch = held.or_else(stored);
                    let batch =
                        batch.expect("a batch must be durable before a block that refers to it");
                    groups.extend(batch.into_inner().groups);
                }
            }
        }
        let execute = ledger.begin(Decided::replay(block.clone(), groups));
        let applied = ledger.finish(run(app, &execute));
        let applied = applied.expect("an application must return one outcome per operation");
        let name = root.me;
        assert_eq!(
            applied.block, *block,
            "member {name} got a different block when it replayed its log"
        );
        applied
    }

    /// Returns the blocks from height `certified` on. Each is given by its height, its header's
    /// digest, and a flag that says whether the committee signs its header.
    fn recent(&self, certified: Height, parameters: &Parameters) -> Vec<(Height, Digest, bool)> {
        let blocks = self.blocks.range(certified..);
        let blocks = blocks.filter_map(|(_, index)| match &self.records[*index] {
            Record::Block(block) => Some(log_replay::recent(block, parameters)),
            Record::Voter(..) | Record::Payload(..) | Record::Decision(_) => None,
            Record::Batch(_) | Record::Certificate(_) => None,
            Record::Engine(..) | Record::Fault(_) => None,
        });
        blocks.collect()
    }
}

impl Disk {
    /// Returns the member's snapshots and chain of views.
    pub(crate) fn snapshot_store(&self) -> &SnapshotStore {
        &self.snapshot_store
    }

    pub(crate) fn snapshot_store_mut(&mut self) -> &mut SnapshotStore {
        &mut self.snapshot_store
    }

    /// Returns the block at `height`. This also works for a pruned block, because simulated pruning
    /// deletes nothing.
    fn held(&self, height: Height) -> Option<Block> {
        let Record::Block(block) = &self.records[*self.blocks.get(&height)?] else {
            return None;
        };
        Some(block.clone())
    }

    /// Returns the number of the log file that would contain block `height` if each file had a size
    /// of `file_bytes`.
    fn file_of(&self, height: Height, file_bytes: u64) -> Option<u64> {
        let offset = self.offsets.get(*self.blocks.get(&height)?)?;
        Some(offset / file_bytes)
    }
}

impl Archive for Disk {
    fn block(&self, height: Height) -> Option<Block> {
        let is_pruned = height <= self.snapshot_store.floor();
        let held = self.held(height).filter(|_| !is_pruned);
        held.or_else(|| self.snapshot_store.block(height))
    }

    fn certificate_at_or_after(&self, height: Height) -> Option<Certificate> {
        if let Some(certificate) = self.snapshot_store.certificate(height) {
            return Some(certificate);
        }
        let (_, index) = self.certificates.range(height..).next()?;
        let Record::Certificate(certificate) = &self.records[*index] else {
            return None;
        };
        Some(certificate.clone())
    }

    fn first(&self) -> Height {
        self.snapshot_store.floor().next()
    }

    fn shorter(&self, from: Height) -> Option<Height> {
        let file_bytes = self.retention?.file_bytes();
        let taken = self.snapshot_store.newest_certified()?;
        let file = |height| Ok::<_, Infallible>(self.file_of(height, file_bytes));
        let shorter = serve::shorter(from, &taken, file_bytes, file);
        shorter.unwrap_or_else(|never| match never {})
    }

    fn batch(&self, digest: &Digest) -> Option<Bytes> {
        let Record::Batch(bytes) = &self.records[*self.batches.get(digest)?] else {
            return None;
        };
        Some(bytes.clone())
    }
}

/// The result of recovering from a disk.
pub(crate) struct Recovered {
    pub(crate) restored: Restored,
    pub(crate) app: Box<dyn Application>,
    /// The height of the stored state from which recovery started.
    pub(crate) from: Height,
    /// The blocks that were replayed from the log, above the height `from`.
    pub(crate) applied: Vec<Applied>,
}

/// What recovery needs to know in addition to the disk.
pub(crate) struct Root<'a> {
    pub(crate) genesis: &'a Genesis,
    pub(crate) view: &'a View,
    pub(crate) me: MemberId,
    /// The member's consensus keys that have not been erased.
    pub(crate) keys: &'a Keyring,
    /// The simulation's signature scheme.
    pub(crate) verifier: Verifier,
}

impl Root<'_> {
    /// Returns the member's key in `view`, if it is on the committee and has not erased the key.
    fn secret(&self, view: &View) -> Option<SecretKey> {
        self.keys.secret(view, &self.me).cloned()
    }

    fn batch(&self, bytes: &Bytes) -> Verified<CheckedBatch> {
        let bounds = self.genesis.parameters.bounds();
        let decoded = CheckedBatch::decode(bytes.clone(), self.view.chain(), &bounds);
        let (batch, _) =
            decoded.expect("a batch must be valid, because it was checked before it was logged");
        vouch(batch)
    }
}

/// Executes a block on an application.
pub(crate) fn run(app: &mut dyn Application, block: &Execute) -> Execution {
    let operations: Vec<&[u8]> = block.operations.iter().map(|bytes| &bytes[..]).collect();
    let asked = consortium_application::Block {
        height: block.height.0,
        timestamp_us: block.timestamp_us,
        operations: &operations,
        sealed: block.is_sealed,
    };
    let executed = app.execute_signed(&asked, &block.signers);
    let outcomes = executed.results.into_iter().map(|one| Outcome {
        code: one.code,
        bytes: one.bytes,
    });
    Execution {
        height: block.height,
        outcomes: outcomes.collect(),
        state: executed.state_root,
    }
}
