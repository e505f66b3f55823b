//! The simulated log of one member, and the blocks that the member can read from it.
//!
//! Most simulations model the log as a list of records, of which a prefix is durable. Simulations
//! with real keys also write the records through the real log (see `real_log`). Pruning deletes no
//! records. It only raises the height up to which blocks can no longer be read.
//!
//! Invariants:
//! - While the member runs, a record counts as durable only after a sync that covers it has
//!   succeeded. Records that survive a shutdown or a power loss are durable too.
//!   Enforced by `synced`.
//! - After a restart, the durable records are read back in order, or the damage is detected.
//!   Enforced by `open`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_blocks::{Body, Header, Step};
use consortium_checkpoint::Leaf;
use consortium_committee::{Ballot, Certificate, Height, Kind, Lock, Regency, ViewId, VoterRecord};
use consortium_crypto::{Digest, Domain};
use consortium_host::StoredChain;
use consortium_host::snapshots::{Retained, Retention, Stock};
use consortium_replica::serve::{self, Archive};
use consortium_replica::{Block, Record, log_records};
use consortium_storage::simulated::Crash;

use super::real_log::RealLog;
use super::recovery::Tables;
use super::snapshot_store::SnapshotStore;
use crate::actors::checkpoint_hints::History;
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
    /// The local database, or `None` if it is empty.
    pub(super) tables: Option<Tables>,
    /// The index of a record that a flipped bit has damaged.
    flipped: Option<usize>,
    /// Whether the next sync fails.
    fails: bool,
    blocks: BTreeMap<Height, usize>,
    certificates: BTreeMap<Height, usize>,
    batches: BTreeMap<Digest, usize>,
    /// The votes whose records are durable.
    votes: BTreeSet<Ballot>,
    /// Blocks up to this height have been pruned, or were skipped by fetching a snapshot.
    floor: Height,
    pub(crate) snapshot_store: SnapshotStore,
    /// What is retained below the newest checkpoint, or `None` if everything there is pruned.
    history: Option<History>,
    /// For each durable record, the total size of the log up to that record. The sizes are tracked
    /// only if the member retains blocks below its newest checkpoint.
    offsets: Vec<u64>,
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
    pub(crate) fn with_history(self, history: Option<History>) -> Self {
        Self { history, ..self }
    }

    /// Returns the member's retention settings.
    pub(crate) fn retention(&self) -> Retention {
        let least = Retention {
            checkpoints: 1,
            blocks: Some(0),
        };
        self.history.map_or(least, |history| history.retention)
    }

    /// Deletes the snapshots and blocks that the member no longer retains.
    pub(crate) fn prune(&mut self, retained: &Retained) {
        self.snapshot_store.retain(&retained.snapshots);
        self.floor = self.floor.max(retained.floor.unwrap_or_default());

        // A real member updates its database before it prunes. The simulator does so only at
        // startup, so it discards an outdated database, and the next start restores a snapshot.
        self.tables
            .take_if(|tables| tables.ledger.height() < self.floor);
    }

    /// Notes that the state was restored from the snapshot at `height`. If the log does not reach
    /// that height, the member has skipped blocks, and serves none below the snapshot.
    pub(super) fn skip_to(&mut self, height: Height) {
        if !self.blocks.contains_key(&height) {
            self.floor = height;
        }
    }

    /// Returns the height up to which blocks have been pruned or skipped.
    pub(crate) fn floor(&self) -> Height {
        self.floor
    }

    /// Returns the height of the newest durable certificate.
    pub(crate) fn certified(&self) -> Height {
        self.certificates
            .keys()
            .next_back()
            .copied()
            .unwrap_or_default()
    }

    /// Returns the header that the newest durable certificate signs.
    pub(crate) fn certified_header(&self) -> Option<Header> {
        Some(Archive::block(self, self.certified())?.header)
    }

    /// Appends records, which are not durable yet.
    pub(crate) fn write(&mut self, records: Vec<Record>) {
        self.records.extend(records);
    }

    /// Returns all records, in the order in which they were written.
    pub(super) fn records(&self) -> &[Record] {
        &self.records
    }

    /// Returns the number of records written.
    pub(crate) fn written(&self) -> usize {
        self.records.len()
    }

    /// Returns the number of durable records.
    pub(crate) fn durable(&self) -> usize {
        self.durable
    }

    /// Returns whether the block with this header digest is durable, either in the log or as the
    /// last block of a certified snapshot.
    pub(crate) fn holds(&self, height: Height, header: &Digest) -> bool {
        let record = self.blocks.get(&height).map(|index| &self.records[*index]);
        let snapshot = self.snapshot_store.catalog().at(height);
        matches!(record, Some(Record::Block(block)) if block.header.digest() == *header)
            || snapshot
                .is_some_and(|stored| stored.proof.is_some() && stored.taken.header == *header)
    }

    /// Returns whether the record of this vote is durable.
    pub(crate) fn has_vote(&self, ballot: &Ballot) -> bool {
        self.votes.contains(ballot)
    }

    /// Makes the next sync fail.
    pub(crate) fn fail_sync(&mut self) {
        self.fails = true;
        if let Some(stored) = &mut self.stored {
            stored.fail_sync();
        }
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
            if self.history.is_some() {
                let (_, payload) = log_records::encode(self.records[index].clone());
                let before = self.offsets.last().copied().unwrap_or_default();
                self.offsets.push(before + payload.len() as u64);
            }

            match &self.records[index] {
                Record::Block(block) => drop(self.blocks.insert(block.header.height, index)),
                Record::Certificate(certificate) => {
                    let height = certificate.ballot.height;
                    self.certificates.insert(height, index);
                    if let Some(block) = self.logged_block(height) {
                        self.snapshot_store.on_certified(&block, certificate);
                    }
                }
                Record::Batch(bytes) => {
                    self.batches.insert(Digest::of(Domain::Batch, bytes), index);
                }
                Record::Voter(view, record) => self.votes.extend(vote_in(*view, record)),
                Record::Payload(..) | Record::Decision(_) => {}
                Record::Engine(..) | Record::Fault(_) => {}
            }
        }

        self.durable = self.durable.max(upto);
    }

    /// Loses power. `how` decides which unsynced records survive.
    pub(crate) fn crash(&mut self, how: Crash, rng: &mut Rng) {
        self.fails = false;
        if rng.per_mille(TABLES_LOST) {
            self.tables = None;
        }
        self.snapshot_store.packs.crash(how, rng);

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
        self.snapshot_store.packs.close();
        if let Some(stored) = &mut self.stored {
            stored.close(&self.records);
        }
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
            floor: snapshot_store.newest_certified().unwrap_or_default(),
            snapshot_store,
            history: self.history,
            ..Self::default()
        };
        self.take(kept);
    }

    /// Flips a bit of a durable record, if there is one.
    pub(crate) fn flip(&mut self, rng: &mut Rng) {
        if self.durable == 0 {
            return;
        }

        self.flipped = Some(rng.index(self.durable));
        if let Some(stored) = &mut self.stored {
            stored.flip(rng);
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
            return match flipped {
                Some(index) => Err(Unreadable::Damaged(format!(
                    "record {index} has a wrong checksum"
                ))),
                None => Ok(()),
            };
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

    /// Returns the block at `height`. This also works for a pruned block, because simulated pruning
    /// deletes nothing.
    fn logged_block(&self, height: Height) -> Option<Block> {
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

/// Returns the vote that `record` allows a member to send, if there is one.
fn vote_in(view: ViewId, record: &VoterRecord) -> Option<Ballot> {
    let ballot = |kind, height: &Height, Lock { regency, digest }| Ballot {
        kind,
        view,
        regency,
        height: *height,
        digest,
    };

    match record {
        VoterRecord::Proposed(height, lock) => Some(ballot(Kind::Propose, height, *lock)),
        VoterRecord::Written(height, lock) => Some(ballot(Kind::Write, height, *lock)),
        VoterRecord::Locked(writes) => Some(Ballot {
            kind: Kind::Accept,
            ..writes.ballot
        }),
        VoterRecord::Persisted(height, digest) => {
            let lock = Lock {
                regency: Regency(0),
                digest: *digest,
            };
            Some(ballot(Kind::Persist, height, lock))
        }
        VoterRecord::Installed(_) | VoterRecord::Stopped(..) => None,
        VoterRecord::Forgotten(_) | VoterRecord::Lapsed(_) => None,
    }
}

impl Archive for Disk {
    fn block(&self, height: Height) -> Option<Block> {
        if height > self.floor
            && let Some(block) = self.logged_block(height)
        {
            return Some(block);
        }

        let step = self.snapshot_store.step_at(height)?;
        Some(Block {
            header: step.header.clone(),
            body: Body::Reconfiguration(step.body.clone()),
        })
    }

    fn certificate_at_or_after(&self, height: Height) -> Option<Certificate> {
        if let Some(step) = self.snapshot_store.step_at(height) {
            return Some(step.certificate.clone());
        }

        let (_, index) = self.certificates.range(height..).next()?;
        let Record::Certificate(certificate) = &self.records[*index] else {
            return None;
        };
        Some(certificate.clone())
    }

    fn first(&self) -> Height {
        self.floor.next()
    }

    fn shorter(&self, from: Height) -> Option<Height> {
        let file_bytes = self.history?.file_bytes;
        let taken = self.snapshot_store.catalog().certified().next()?.taken;
        let file = |height| Ok::<_, !>(self.file_of(height, file_bytes));
        let Ok(shorter) = serve::shorter(from, &taken, file_bytes, file);
        shorter
    }

    fn batch(&self, digest: &Digest) -> Option<Bytes> {
        let Record::Batch(bytes) = &self.records[*self.batches.get(digest)?] else {
            return None;
        };
        Some(bytes.clone())
    }
}

impl StoredChain for Disk {
    type Error = !;

    fn block_at(&self, height: Height) -> Result<Option<Block>, !> {
        Ok(Archive::block(self, height))
    }

    fn certificate_from(&self, height: Height) -> Result<Option<Certificate>, !> {
        Ok(self.certificate_at_or_after(height))
    }

    fn batch_of(&self, digest: &Digest) -> Result<Option<Bytes>, !> {
        Ok(self.batch(digest))
    }

    fn first_block(&self) -> Result<Option<Height>, !> {
        Ok(self
            .blocks
            .range(self.first()..)
            .next()
            .map(|(height, _)| *height))
    }
}

impl Stock for Disk {
    type Error = !;

    fn newest_view(&self) -> ViewId {
        let newest = self.snapshot_store.steps().next_back();
        newest.map_or(ViewId(0), |step| step.body.next)
    }

    fn step(&self, view: ViewId) -> Result<Option<Step>, !> {
        Ok(self.snapshot_store.step(view).cloned())
    }

    fn block(&self, height: Height) -> Option<Block> {
        Archive::block(self, height)
    }

    fn segment(&self, leaf: &Leaf) -> Option<Bytes> {
        self.snapshot_store.segment(leaf)
    }
}
