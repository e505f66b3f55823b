//! Cuts the power at random moments while `records` executes, evicts and saves in steps.
//!
//! The page file is real, and loses any of its unsynced blocks. The database loses any number of
//! its newest unflushed commits. Every restart must find the exact state of one commit that is not
//! older than the last flush, with all of its pages intact. Half of the seeds begin with a state so
//! large that a process never loads some of its outlines and some pages of its map. Most ledgers
//! move to format 7 on the way, so crashes also interrupt the conversion and the map's removal.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};

use consortium_application::{Application, Block, LedgerRules, Paged, Signer, Signers, kv};
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};
use consortium_datadir::store::TABLES;
use consortium_datadir::store::evictor::{Connection, Eviction, Evictor};
use consortium_datadir::store::index::META;
use consortium_datadir::store::page_store::{self, CacheOptions, PageStore};
use consortium_datadir::store::saved_state::{SavedState, StateChanges, open_pages, reopen};
use consortium_datadir::store::state_runs::StateRuns;
use consortium_datadir::store::table_writer::STANDING;
use consortium_datadir::testing::open_redb;
use consortium_records::{Records, RecordsReader};
use consortium_storage::{Batch, PAGE_FILE, PageFile, TableOptions, Tables, Tapped, open_tables};
use consortium_testing::tiered;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

/// The state is several times larger than the cache, and its keys are overwritten often.
const CACHE_BYTES: usize = 24 << 10;
const KEYS: u32 = 120;
const LARGE_STATE_KEYS: u32 = 3000;
const UNSYNCED_BYTES_MAX: usize = 64 << 10;
/// The first block of format 7, for one pair of seeds after another.
const SWITCH_HEIGHTS: [u64; 3] = [4, 16, u64::MAX];

/// What survives a crash, apart from the page file.
#[derive(Default)]
struct History {
    commits: Arc<Mutex<Vec<Batch>>>,
    flushed_commits: usize,
    flushed_height: u64,
    roots: BTreeMap<u64, Digest>,
    /// The number of further keys that the first block writes, and that change rarely.
    cold_keys: u32,
    switch_height: u64,
}

impl History {
    fn rules_at(&self, height: u64) -> LedgerRules {
        LedgerRules::new(if height < self.switch_height { 2 } else { 7 }, 0)
    }

    /// Returns a database that contains the commits so far, and records later ones.
    fn tables(&self, dir: &Path) -> Box<dyn Tables> {
        let options = TableOptions {
            tables: TABLES.map(str::to_owned).to_vec(),
            cache_bytes: 1 << 20,
        };
        let tables = open_tables(&dir.join("unused"), "memory", &options).expect("it opens");
        for batch in self.commits.lock().expect("one thread").iter() {
            tables.commit(batch.clone()).expect("committed");
        }
        let commits = Arc::clone(&self.commits);
        let commit = move |tables: &dyn Tables, batch: Batch| {
            commits.lock().expect("one thread").push(batch.clone());
            tables.commit(batch)
        };
        Box::new(Tapped { tables, commit })
    }

    fn flushed(&mut self, height: u64) {
        self.flushed_commits = self.commits.lock().expect("one thread").len();
        self.flushed_height = height;
    }

    fn lose_power(&mut self, rng: &mut ChaCha8Rng) {
        let mut commits = self.commits.lock().expect("one thread");
        let kept = rng.random_range(self.flushed_commits..=commits.len());
        commits.truncate(kept);
    }
}

/// Checks every page of both trees, and that no other page is reserved. This uses a copy of the
/// state, so that the member itself still claims its pages on first use.
fn verify(dir: &Path, tables: &dyn Tables, height: u64) {
    let (store, pages) = page_store::read_only(dir).expect("it opens");
    let mut records = Records::new();
    records.use_pages(store);
    reopen(&mut records, tables, Height(height), &|| true).expect("it reopens");
    records.claim_pages().expect("the outlines are intact");
    pages.reclaim(true).expect("all pages are intact");
    assert_eq!(pages.release_unclaimed(), 0, "pages have leaked");
}

/// One process, from its start to the crash.
struct Member {
    records: Records,
    pages: PageFile,
    tables: Box<dyn Tables>,
    state: SavedState,
    /// The evictions that wait. Without a queue, a block writes its evicted pages itself.
    queue: Option<(Connection, Receiver<Eviction>)>,
    /// The heights of the last executed block, the commit in progress and the last commit.
    executed: u64,
    begun: Option<u64>,
    committed: u64,
}

impl Member {
    fn start(dir: &Path, cache: CacheOptions, history: &mut History) -> Self {
        let (tables, mut records) = (history.tables(dir), Records::new());
        let pages = PageFile::open(dir).expect("it opens");
        records.use_pages(Arc::new(PageStore::with_cache(pages.clone(), cache)));
        let standing = tables.get(META, STANDING).expect("readable");
        let height = standing.map_or(0, |it| u64::from_be_bytes(it.try_into().expect("8 bytes")));
        assert!(height >= history.flushed_height, "a flush was lost");
        if height > 0 {
            reopen(&mut records, &*tables, Height(height), &|| true).expect("it reopens");
            assert_eq!(records.state_digest(), history.roots[&height]);
            verify(dir, &*tables, height);
        }
        pages.reclaim(true).expect("the claimed pages are intact");
        let mut state = SavedState::new(StateRuns::open(&*tables).expect("intact"));
        let used = state.use_pages(&mut records, pages.clone(), &*tables);
        used.expect("saved");
        pages.limit_unsynced(UNSYNCED_BYTES_MAX);
        history.flushed(height);
        Self {
            records,
            pages,
            tables,
            state,
            queue: None,
            executed: height,
            begun: None,
            committed: height,
        }
    }

    fn execute(&mut self, rng: &mut ChaCha8Rng, history: &mut History) {
        let all_keys = KEYS + history.cold_keys;
        let mut numbers = Vec::from_iter((0..6).map(|_| rng.random_range(0..KEYS)));
        if self.executed == 0 {
            numbers.extend(KEYS..all_keys);
        } else if rng.random_bool(0.2) {
            numbers.push(rng.random_range(0..all_keys));
        }

        let put = |number: u32| {
            let key = &number.to_be_bytes();
            let bytes_max = if rng.random_bool(0.05) { 9000 } else { 1500 };
            let value = &vec![rng.random(); rng.random_range(1..bytes_max)];
            let operation = if rng.random_bool(0.1) {
                kv::Operation::Delete { key }
            } else {
                kv::Operation::Put { key, value }
            };
            operation.to_bytes().expect("within bounds")
        };
        let puts = Vec::from_iter(numbers.into_iter().map(put));
        self.executed += 1;
        let height = self.executed;
        let block = Block {
            height,
            timestamp_us: height,
            operations: &Vec::from_iter(puts.iter().map(Vec::as_slice)),
            sealed: true,
        };
        let signer = Signer::Key(PublicKey(Digest([1; 32])));
        let signers = Signers::new(vec![signer; puts.len()], Arc::default());
        self.records
            .execute_signed(&block, &signers.under(history.rules_at(height)));
        self.records.release(height);
        history.roots.insert(height, self.records.state_digest());
        let changes = StateChanges::drain(&mut self.records, |_| ());
        self.state.changed(Height(height), changes);
        self.state.join_images(Height(height));
    }

    /// Returns whether the next block converts pages.
    fn is_converting(&self, history: &History) -> bool {
        let rules = history.rules_at(self.executed + 1);
        self.records.reader().converted_percent(rules).is_some()
    }

    /// Runs up to `count` of the queued evictions.
    fn evict(&self, count: usize) {
        if let Some((_, evictions)) = &self.queue {
            let oldest = evictions.try_iter().take(count);
            oldest.for_each(|eviction| eviction());
        }
    }

    /// Begins a commit, writes some of its pages, or finishes it.
    fn save(&mut self, rng: &mut ChaCha8Rng) {
        let Some(height) = self.begun else {
            let ready = self.state.ready(Height(self.executed));
            self.begun = ready.inspect(|at| self.state.begin(*at)).map(|at| at.0);
            return;
        };
        // A member that is stopping finishes its commit early.
        if self.state.unwritten_bytes() > 0 && rng.random_bool(0.9) {
            let written = self.state.write_pages(rng.random_range(1..16 << 10));
            return written.expect("written");
        }
        let mut batch = Batch::new();
        self.state.put(&*self.tables, &mut batch).expect("written");
        batch.put(META, STANDING, height.to_be_bytes());
        self.tables.commit(batch).expect("committed");
        (self.begun, self.committed) = (None, height);
    }

    fn step(&mut self, evictor: &Evictor, rng: &mut ChaCha8Rng, to: &mut History) {
        match rng.random_range(0..10) {
            0..3 => {
                // Evictions wait at most until the next block, so that their queue never fills.
                self.evict(usize::MAX);
                self.queue = None;

                // A block that converts a large state can evict more than the queue holds.
                if to.cold_keys == 0 || !self.is_converting(to) {
                    self.queue = Some(evictor.connect());
                }
                self.execute(rng, to);
            }
            3 => self.evict(1),
            4 => {
                to.flushed(self.committed);
                self.state.flushed();
            }
            5 => self.state.runs.tidy(&*self.tables).expect("merged"),
            _ => self.save(rng),
        }
    }
}

#[test]
fn a_crash_at_any_step_of_saving_leaves_the_whole_state_of_one_commit() {
    let mut crashes_within_a_commit = 0;
    let mut starts_within_a_conversion = 0;
    let mut ends_without_a_map = 0;
    for seed in 0..tiered(6, 300) {
        println!("seed {seed}");
        let dir = tempfile::tempdir().expect("a directory");
        let (rng, history) = (
            &mut ChaCha8Rng::seed_from_u64(seed),
            &mut History::default(),
        );
        history.cold_keys = LARGE_STATE_KEYS * (seed % 2) as u32;
        history.switch_height = SWITCH_HEIGHTS[seed as usize / 2 % SWITCH_HEIGHTS.len()];
        for _ in 0..8 {
            let cache = CacheOptions {
                bytes: Some(CACHE_BYTES),
                ..CacheOptions::default()
            };
            let mut member = Member::start(dir.path(), cache.clone(), history);
            starts_within_a_conversion += usize::from(member.is_converting(history));
            if member.executed == 0 {
                // This block can evict more than the queue holds, so it writes its pages itself.
                member.execute(rng, history);
            }
            for _ in 0..rng.random_range(1..100) {
                member.step(&cache.evictor, rng, history);
            }
            assert!(member.pages.unsynced_bytes_max() <= UNSYNCED_BYTES_MAX as u64);
            assert!(member.pages.damage().is_none());
            crashes_within_a_commit += usize::from(member.begun.is_some());
            let lost = member.pages.lose_power(|| rng.random_bool(0.7));
            lost.expect("written");
            history.lose_power(rng);
        }
        let last = Member::start(dir.path(), CacheOptions::default(), history);
        assert!(last.committed > 0, "nothing was ever committed");
        let has_switched = last.committed >= history.switch_height;
        ends_without_a_map += usize::from(has_switched && !last.is_converting(history));
    }
    assert!(crashes_within_a_commit > 0);
    assert!(starts_within_a_conversion > 0);
    assert!(ends_without_a_map > 0);
}

/// Overwrites one key in the block at `height`, and returns the changes.
fn overwrite(records: &mut Records, height: u64) -> StateChanges {
    let (key, value) = (&b"key"[..], &height.to_be_bytes()[..]);
    let put = kv::Operation::Put { key, value }.to_bytes();
    records.execute(&Block {
        height,
        timestamp_us: height,
        operations: &[&put.expect("within bounds")],
        sealed: true,
    });
    records.release(height);
    StateChanges::drain(records, |_| ())
}

#[test]
fn the_pages_of_the_last_flush_are_not_overwritten_even_after_the_writer_has_failed() {
    let dir = tempfile::tempdir().expect("a directory");
    let (tables, mut records) = (open_redb(dir.path()), Records::new());
    let pages = open_pages(&mut records, dir.path()).expect("it opens");
    let pages = pages.expect("records is paged");
    let mut state = SavedState::new(StateRuns::open(&*tables).expect("intact"));
    let saved = state.use_pages(&mut records, pages.clone(), &*tables);
    saved.expect("saved");
    let mut flushed = records.state_digest();
    for height in 1..=13 {
        state.changed(Height(height), overwrite(&mut records, height));
        let mut batch = Batch::new();
        state.begin(Height(height));
        state.put(&*tables, &mut batch).expect("written");
        // The last three commits are lost.
        if height <= 10 {
            batch.put(META, STANDING, *b"somewhere");
            tables.commit(batch).expect("committed");
            state.flushed();
            flushed = records.state_digest();
        }
    }
    // Four images have a leaf and a part of the journal each, and share the page of the map.
    let file = std::fs::metadata(dir.path().join(PAGE_FILE));
    assert_eq!(file.expect("it exists").len(), 9 * 4096, "space is reused");
    drop(state);
    let evicted = pages.write(&[&[7; 4096][..]; 4]);

    let mut records = Records::new();
    let pages = open_pages(&mut records, dir.path()).expect("it opens");
    reopen(&mut records, &*tables, Height(10), &|| true).expect("intact");
    pages.expect("paged").reclaim(true).expect("intact");
    assert_eq!(records.state_digest(), flushed);
    assert!(evicted.is_err());
}
