//! A queue of chunks of ids, with an index by name.
//!
//! Ids are added at the end and forgotten from the start, a chunk at a time. The chunks between do
//! not change, so snapshots and the database share them with the ledger and write them only once.
//!
//! A chunk is *due* after its lifetime in block time, and its accounts then get their room back.
//! Block time can jump, for example when a correct leader follows one with a slow clock, and the
//! ledger cannot tell a jump from a pause. From format 5, a due chunk is therefore *held* until the
//! promised time has passed even without the longest pause. Only then does its grace period begin.
//! A ledger that fills a chunk every hour has no such pause, and needs no more memory for this.
//!
//! From format 7, a chunk ages in the same way, but at the end it loses only its named writes.
//!
//! Invariants:
//! - The chunks have consecutive numbers. Asserted in `drop_due_before`.
//! - The chunks that are due come first. Asserted in `mark_due`.
//! - Of those, the held ones come last. Asserted in `release`.
//! - No chunk is empty. Asserted in `change`.
//! - No two records have the same name. Enforced by `append`, and for stored chunks by `restore`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use consortium_committee::Height;
use consortium_crypto::PublicKey;

use super::chunk::{
    Account, HELD, IdChunk, InheritedKey, NamedWrite, fingerprint, owner_fingerprint,
};
use super::index::IdIndex;
use super::records::{CHUNK_RECORDS, Fingerprint, IdFile, IdRecord};
use super::signers::{IDS_PER_SIGNER, IdSigner, SignerIndex};
use super::twin_index::TwinIndex;
use super::{IdChange, IdScope, LIFETIME_US, PROMISED_US};
use crate::ledger::Name;

/// The most chunks that one block marks as due, releases or drops. It bounds the work of the first
/// blocks after a pause.
const CHUNKS_PER_BLOCK: usize = 16;

/// The place of a named write, counted from the start of chunk 0, modulo 2^32. The chunks that have
/// named writes are the newest ones, and have far fewer places than that.
type Position = u32;

/// How long a table keeps its ids, and charges their accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retention {
    Day,
    Always,
}

/// The entry that a block adds to a table for one transaction.
pub(super) struct NewId {
    pub(super) account: Account,
    pub(super) record: IdRecord,
    pub(super) write: Option<NamedWrite>,
    /// It is added only if the table lacks it.
    pub(super) signer: Option<IdSigner>,
}

#[derive(Clone, Debug)]
pub(super) struct IdTable {
    scope: IdScope,
    chunks: VecDeque<Arc<IdChunk>>,
    index: IdIndex,
    twins: TwinIndex,
    /// Only a table that drops no chunk has signers.
    signers: SignerIndex,
    /// The chunks of inherited keys.
    key_chunks: VecDeque<Arc<IdChunk>>,
    /// The number of ids for which each account pays in the chunks that are not due. No count is
    /// zero.
    recent_accounts: BTreeMap<Account, u64>,
    /// The same for all chunks. No count is zero.
    all_accounts: BTreeMap<Account, u64>,
    /// The chunks with a lower number have no named writes. This only saves a search.
    writes_from: u64,
    /// The number of all records.
    len: u64,
    /// The number of all named writes.
    writes: u64,
    file: Option<Arc<dyn IdFile>>,
}

fn position(chunk: &IdChunk, offset: usize) -> Position {
    let first = (chunk.number as u32).wrapping_mul(CHUNK_RECORDS as u32);
    first + offset as u32
}

fn write_at(chunks: &VecDeque<Arc<IdChunk>>, at: Position) -> NamedWrite {
    chunk_at(chunks, at).writes[at as usize % CHUNK_RECORDS]
}

fn chunk_at(chunks: &VecDeque<Arc<IdChunk>>, at: Position) -> &IdChunk {
    let last = chunks.len() - 1;
    let end = position(&chunks[last], CHUNK_RECORDS - 1);
    &chunks[last - end.wrapping_sub(at) as usize / CHUNK_RECORDS]
}

fn charge(accounts: &mut BTreeMap<Account, u64>, chunk: &IdChunk) {
    for (account, count) in chunk.charges() {
        *accounts.entry(account).or_default() += count;
    }
}

fn refund(accounts: &mut BTreeMap<Account, u64>, chunk: &IdChunk) {
    for (account, count) in chunk.charges() {
        *accounts.entry(account).or_default() -= count;
    }
    accounts.retain(|_, count| *count > 0);
}

impl IdTable {
    pub(super) fn new(scope: IdScope) -> Self {
        Self {
            scope,
            chunks: VecDeque::new(),
            index: IdIndex::default(),
            twins: TwinIndex::default(),
            signers: SignerIndex::default(),
            key_chunks: VecDeque::new(),
            recent_accounts: BTreeMap::new(),
            all_accounts: BTreeMap::new(),
            writes_from: 0,
            len: 0,
            writes: 0,
            file: None,
        }
    }

    /// Builds a table from stored chunks. The error is the number of the first chunk that breaks an
    /// invariant.
    pub(super) fn restore(
        scope: IdScope,
        chunks: impl IntoIterator<Item = Arc<IdChunk>>,
    ) -> Result<Self, u64> {
        let mut table = Self::new(scope);
        for chunk in chunks {
            let continues = |last: &Arc<IdChunk>| {
                last.number.checked_add(1) == Some(chunk.number)
                    && (last.due.is_some() || chunk.due.is_none())
                    && (!last.is_promised() || chunk.is_promised())
            };
            if !table.chunks.back().is_none_or(continues) {
                return Err(chunk.number);
            }

            table.chunks.push_back(Arc::clone(&chunk));
            if !chunk.keys.is_empty() {
                table.key_chunks.push_back(Arc::clone(&chunk));
            }
            let records = chunk.records.read();
            for (offset, record) in records.iter().enumerate() {
                if table.is_repeated(record.name(), chunk.number, &records[..offset]) {
                    return Err(chunk.number);
                }
                table.add_to_index(record.name(), chunk.number);
            }
            for offset in 0..chunk.writes.len() {
                table.add_to_twins(position(&chunk, offset));
            }
            for signer in &chunk.signers {
                table.signers.insert(signer);
            }

            charge(&mut table.all_accounts, &chunk);
            if chunk.due.is_none() {
                charge(&mut table.recent_accounts, &chunk);
            }
        }
        Ok(table)
    }

    /// Returns whether `name` is in a chunk before `number`, or among the `earlier` records of that
    /// chunk. The chunk itself has the name in any case, so [`IdTable::find`] cannot tell.
    fn is_repeated(&self, name: Fingerprint, number: u64, earlier: &[IdRecord]) -> bool {
        self.index.candidates(name).any(|candidate| {
            if candidate == number {
                return earlier.iter().any(|record| record.name() == name);
            }
            self.find_in(candidate, name).is_some()
        })
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = &Arc<IdChunk>> {
        self.chunks.iter()
    }

    /// Returns the chunks whose ids a retry that is signed now must find.
    pub(super) fn promised(&self, retention: Retention) -> impl Iterator<Item = &Arc<IdChunk>> {
        match retention {
            Retention::Day => self.chunks.range(self.first_promised()..),
            Retention::Always => self.chunks.range(..),
        }
    }

    fn first_promised(&self) -> usize {
        self.chunks.partition_point(|chunk| !chunk.is_promised())
    }

    /// Returns the keys of predecessor ledgers, in the order in which they lost their names.
    pub(super) fn inherited_keys(
        &self,
        retention: Retention,
    ) -> impl DoubleEndedIterator<Item = &InheritedKey> {
        let oldest = self.promised(retention).next();
        let oldest = oldest.map_or(u64::MAX, |chunk| chunk.number);
        let chunks = self.key_chunks.iter();
        chunks
            .filter(move |chunk| chunk.number >= oldest)
            .flat_map(|chunk| &chunk.keys)
    }

    /// Returns the keys that have used ids under `name` from format 7, oldest first.
    pub(super) fn signers_of(&self, name: &str) -> &[PublicKey] {
        self.signers.keys_of(&owner_fingerprint(name))
    }

    /// Returns the number of ids for which each account pays. A chunk that is due and will be
    /// dropped is free, because a quiet ledger can take long to produce the blocks until then.
    pub(super) fn accounts(&self, retention: Retention) -> &BTreeMap<Account, u64> {
        match retention {
            Retention::Day => &self.recent_accounts,
            Retention::Always => &self.all_accounts,
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn writes(&self) -> u64 {
        self.writes
    }

    pub(super) fn get(&self, name: &Name) -> Option<IdRecord> {
        // A ledger without ids need not hash anything.
        if self.chunks.is_empty() {
            return None;
        }
        self.find(fingerprint(name))
    }

    fn find(&self, name: Fingerprint) -> Option<IdRecord> {
        let mut candidates = self.index.candidates(name);
        candidates.find_map(|number| self.find_in(number, name))
    }

    fn find_in(&self, number: u64, name: Fingerprint) -> Option<IdRecord> {
        let index = number.checked_sub(self.chunks.front()?.number)?;
        let records = self.chunks.get(index as usize)?.records.read();
        records.iter().find(|record| record.name() == name).copied()
    }

    /// Returns the newest chunk in which another key has the name and the operation of `write`.
    pub(super) fn chunk_of_twin(&self, write: NamedWrite) -> Option<&IdChunk> {
        let twin = self.twins.find(write, |at| write_at(&self.chunks, at))?;
        Some(chunk_at(&self.chunks, twin))
    }

    fn add_to_twins(&mut self, at: Position) {
        self.twins.insert(at, |at| write_at(&self.chunks, at));
        self.writes += 1;
    }

    fn add_to_index(&mut self, name: Fingerprint, number: u64) {
        self.index.insert(name, number, self.chunks.len());
        self.len += 1;
    }

    /// Keeps the records of all full chunks in `file`, now and from now on.
    pub(super) fn use_file(&mut self, file: Arc<dyn IdFile>) {
        for chunk in &mut self.chunks {
            Arc::make_mut(chunk).move_to(&*file);
        }
        self.file = Some(file);
    }

    pub(super) fn file(&self) -> Option<Arc<dyn IdFile>> {
        self.file.clone()
    }

    /// Adds the records of a block with the time `now_us`. A name that is already present keeps its
    /// first record, which happens if a retry executes again before format 4. With `merges_writes`,
    /// a chunk gets no named write that it already has.
    pub(super) fn append(
        &mut self,
        records: impl Iterator<Item = NewId>,
        now_us: u64,
        merges_writes: bool,
        changes: &mut Vec<IdChange>,
    ) {
        let mut first_changed = None;
        for NewId {
            account,
            record,
            write,
            signer,
        } in records
        {
            if self.find(record.name()).is_some() {
                continue;
            }

            let last = self.chunks.back();
            let has_room = |chunk: &Arc<IdChunk>| {
                chunk.due.is_none() && chunk.keys.is_empty() && chunk.records.len() < CHUNK_RECORDS
            };
            if !last.is_some_and(has_room) {
                let number = last.map_or(0, |chunk| chunk.number + 1);
                self.chunks.push_back(Arc::new(IdChunk::new(number)));
            }

            let last = self.chunks.len() - 1;
            first_changed.get_or_insert(last);
            let chunk = Arc::make_mut(&mut self.chunks[last]);
            let number = chunk.number;
            let write = write.filter(|write| !merges_writes || !chunk.writes.contains(write));
            let write_position = position(chunk, chunk.writes.len());
            chunk.records.push(record);
            chunk.writes.extend(write);
            if chunk.records.len() == CHUNK_RECORDS {
                chunk.writes.shrink_to_fit();
                if let Some(file) = &self.file {
                    chunk.move_to(&**file);
                }
            }
            chunk.last_us = now_us;

            // The block took room only for its ids. If its signers overdraw an account, that gets
            // no further id, and so no further signer.
            let mut cost = 1;
            if let Some(signer) = signer
                && self.signers.lacks(&signer)
            {
                self.signers.insert(&signer);
                chunk.signers.push(signer);
                cost += IDS_PER_SIGNER;
            }

            *chunk.accounts.entry(account).or_default() += 1;
            *self.recent_accounts.entry(account).or_default() += cost;
            *self.all_accounts.entry(account).or_default() += cost;
            self.add_to_index(record.name(), number);
            if write.is_some() {
                self.add_to_twins(write_position);
            }
        }

        if let Some(first) = first_changed {
            changes.extend((first..self.chunks.len()).map(|index| self.change(index)));
        }
    }

    /// Marks the chunks whose lifetime is over in the block at `height`, whose time is `now_us`.
    /// With [`HELD`] in place of the height, they wait for [`IdTable::release`].
    pub(super) fn mark_due(&mut self, now_us: u64, height: Height, changes: &mut Vec<IdChange>) {
        let first = self.chunks.partition_point(|chunk| chunk.due.is_some());
        let mut pause_us = None;
        for index in (first..self.chunks.len()).take(CHUNKS_PER_BLOCK) {
            if now_us.saturating_sub(self.chunks[index].last_us) < LIFETIME_US {
                break;
            }

            let mut last_us = self.chunks[index].last_us;
            if height == HELD {
                let pause_us = pause_us.get_or_insert_with(|| self.longest_pause_us(first, now_us));
                last_us = last_us.saturating_add(*pause_us).min(now_us);
            }

            let chunk = Arc::make_mut(&mut self.chunks[index]);
            assert!(chunk.due.is_none(), "due chunks must come first");
            chunk.due = Some(height);
            chunk.last_us = last_us;
            refund(&mut self.recent_accounts, chunk);
            changes.push(self.change(index));
        }
    }

    /// Returns the longest step from one chunk's time to the next, or from the last to `now_us`,
    /// starting at the index `first`. No jump of the block time since then can have been longer.
    fn longest_pause_us(&self, first: usize, now_us: u64) -> u64 {
        let times_us = self.chunks.range(first..).map(|chunk| chunk.last_us);
        let later_us = times_us.clone().skip(1).chain([now_us]);
        let pairs = times_us.zip(later_us);
        let pauses_us = pairs.map(|(from_us, to_us)| to_us.saturating_sub(from_us));
        pauses_us.max().unwrap_or(0)
    }

    /// Begins the grace period of the held chunks whose promised time is over in the block at
    /// `height`, whose time is `now_us`.
    pub(super) fn release(&mut self, now_us: u64, height: Height, changes: &mut Vec<IdChange>) {
        for index in (self.first_promised()..self.chunks.len()).take(CHUNKS_PER_BLOCK) {
            let chunk = &mut self.chunks[index];
            assert!(chunk.is_promised(), "released chunks must come first");
            if chunk.due.is_none() || now_us.saturating_sub(chunk.last_us) < PROMISED_US {
                break;
            }

            Arc::make_mut(chunk).due = Some(height);
            changes.push(self.change(index));
        }
    }

    /// Forgets the named writes of the chunks that became due below `height`.
    pub(super) fn drop_writes_due_before(&mut self, height: Height, changes: &mut Vec<IdChange>) {
        let first_number = self.chunks.front().map_or(0, |chunk| chunk.number);
        let mut index = self.writes_from.saturating_sub(first_number) as usize;
        let mut changed = 0;
        while changed < CHUNKS_PER_BLOCK
            && let Some(chunk) = self.chunks.get(index).cloned()
            && chunk.due.is_some_and(|due| due < height)
        {
            if !chunk.writes.is_empty() {
                self.remove_from_twins(&chunk);
                Arc::make_mut(&mut self.chunks[index]).writes = Vec::new();
                changes.push(self.change(index));
                changed += 1;
            }
            self.writes_from = chunk.number + 1;
            index += 1;
        }
    }

    fn remove_from_twins(&mut self, chunk: &IdChunk) {
        for offset in 0..chunk.writes.len() {
            let oldest = position(chunk, offset);
            self.twins.remove(oldest, |at| write_at(&self.chunks, at));
        }
        self.writes -= chunk.writes.len() as u64;
    }

    /// Forgets the chunks that became due below `height`.
    pub(super) fn drop_due_before(&mut self, height: Height, changes: &mut Vec<IdChange>) {
        let is_over = |chunk: &Arc<IdChunk>| chunk.due.is_some_and(|due| due < height);
        for _ in 0..CHUNKS_PER_BLOCK {
            let Some(chunk) = self.chunks.front().cloned().filter(is_over) else {
                return;
            };

            self.remove_from_twins(&chunk);
            self.key_chunks
                .pop_front_if(|keys| keys.number == chunk.number);
            self.chunks.pop_front();
            if let Some(next) = self.chunks.front() {
                let step = next.number.wrapping_sub(chunk.number);
                assert_eq!(step, 1, "chunks must have consecutive numbers");
            }

            self.index.forget_below(chunk.number.saturating_add(1));
            refund(&mut self.all_accounts, &chunk);
            self.len -= chunk.records.len() as u64;
            changes.push(IdChange {
                scope: self.scope,
                number: chunk.number,
                chunk: None,
            });

            if self.chunks.is_empty() {
                // The next chunk gets the number 0 again, so the indexes must start afresh.
                *self = Self {
                    file: self.file.take(),
                    ..Self::new(self.scope)
                };
            }
        }
    }

    fn change(&self, index: usize) -> IdChange {
        let chunk = &self.chunks[index];
        assert!(
            !chunk.records.is_empty() || !chunk.keys.is_empty(),
            "a chunk must not be empty"
        );

        IdChange {
            scope: self.scope,
            number: chunk.number,
            chunk: Some(Arc::clone(chunk)),
        }
    }
}
