//! Compares the paged map with the map in memory, across old versions, crashes and faulty stores.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard};

use consortium_application::map::{Map, value_digest};
use consortium_application::{PageAddress, Store, Stored, UnstoredPages};
use consortium_testing::tiered;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::page::PAGE_BYTES_MAX;
use super::*;
use crate::merkle::saving::{References, Unstored};
use crate::with_workers;

const CACHE_BYTES: usize = 128 << 10;

#[derive(Debug, Default)]
struct File {
    pages: BTreeMap<PageAddress, Bytes>,
    claimed: BTreeSet<PageAddress>,
    writes: u128,
    reads: usize,
    /// The number of writes after which the disk is full.
    writes_max: Option<u128>,
    is_unreadable: bool,
}

/// A store that loses a page when its handle is dropped, and rejects a second claim.
#[derive(Clone, Debug, Default)]
struct Disk(Arc<Mutex<File>>);

#[derive(Debug)]
struct Handle(Disk, PageAddress);

impl Disk {
    fn file(&self) -> MutexGuard<'_, File> {
        self.0.lock().expect("not poisoned")
    }

    fn cache(&self) -> MapCache {
        MapCache::new(Arc::new(self.clone()))
    }
}

impl Store for Disk {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        let mut file = self.file();
        if file.writes_max == Some(file.writes) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        file.writes += 1;
        let address = file.writes.to_le_bytes();
        file.pages.insert(address, Bytes::copy_from_slice(bytes));
        Ok(Box::new(Handle(self.clone(), address)))
    }

    fn claim(&self, address: PageAddress) -> Option<Box<dyn Stored>> {
        let is_first = self.file().claimed.insert(address);
        assert!(is_first);
        Some(Box::new(Handle(self.clone(), address)))
    }

    fn cache_bytes(&self) -> Option<usize> {
        Some(CACHE_BYTES)
    }
}

impl Stored for Handle {
    fn read(&self) -> io::Result<Bytes> {
        let mut file = self.0.file();
        file.reads += 1;
        match file.pages.get(&self.1) {
            Some(page) if !file.is_unreadable => Ok(page.clone()),
            Some(_) | None => Err(io::Error::other("damaged")),
        }
    }

    fn address(&self) -> Option<PageAddress> {
        Some(self.1)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.file().pages.remove(&self.1);
    }
}

/// A member's record of the last saved version.
#[derive(Clone, Default)]
struct Database {
    disk: Disk,
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    used: BTreeSet<PageAddress>,
    map: Option<PagedMap>,
}

impl Database {
    fn save(&mut self, map: &PagedMap) -> io::Result<()> {
        let mut entries = self.entries.clone();
        let mut references = References::default();
        let mut put = |key: &[u8], value: Option<&[u8]>| {
            match value {
                Some(value) => entries.insert(key.into(), value.into()),
                None => entries.remove(key),
            };
        };
        let saved = self.map.as_ref();
        PagedMap::save(Some(map), saved, &self.disk, &mut references, &mut put)?;

        for address in references.removed {
            assert!(self.used.remove(&address));
        }
        for address in references.added {
            assert!(self.used.insert(address));
        }
        self.entries = entries;
        self.map = Some(map.clone());
        Ok(())
    }

    /// Moves the reported pages to a new disk, and reopens the map there.
    fn restart(&mut self) -> PagedMap {
        let mut pages = self.disk.file().pages.clone();
        pages.retain(|address, _| self.used.contains(address));
        assert_eq!(pages.len(), self.used.len());
        let writes = self.disk.file().writes;
        self.disk = Disk::default();
        self.disk.file().pages = pages;
        self.disk.file().writes = writes;

        let map = self.reopen().expect("the groups are complete");
        self.map.insert(map).clone()
    }

    fn reopen(&self) -> Result<PagedMap, consortium_application::ReadError> {
        let store: Arc<dyn Store> = Arc::new(self.disk.clone());
        let mut groups = SavedGroups::default();
        for (key, value) in &self.entries {
            groups.add(&key[1..], value, &store).expect("it decodes");
        }
        groups.finish(self.map.as_ref().expect("it is saved").bytes())
    }
}

fn key(number: u32) -> Bytes {
    format!("key {number}").into()
}

/// Values have 32 bytes, so that both maps count the same size.
fn puts(numbers: std::ops::Range<u32>, value: u8) -> Vec<Change> {
    let put = |number| (key(number), Some(vec![value; 32].into()));
    numbers.map(put).collect()
}

/// Returns keys for several groups. With an odd seed, their paths leave many subtrees empty.
fn keys(seed: u64) -> Vec<Bytes> {
    let mask = [0, 0b0101_0010][seed as usize % 2];
    let keys = (0..).map(key).filter(|key| key_path(key).0[0] & mask == 0);
    keys.take(3000).collect()
}

/// Returns changes under which a map grows, shrinks, becomes empty, and grows again.
fn changes(rng: &mut ChaCha8Rng, keys: &[Bytes], round: u8) -> Vec<Change> {
    let removal_rate = match round {
        60..90 => 0.98,
        90 => return keys.iter().map(|key| (key.clone(), None)).collect(),
        _ => 0.1,
    };

    let count = [1, 3, 10, 30, 100, 1200][rng.random_range(0..6)];
    let change = |_| {
        let key = keys[rng.random_range(0..keys.len())].clone();
        let value = Bytes::from(vec![rng.random(); 32]);
        (key, (!rng.random_bool(removal_rate)).then_some(value))
    };
    (0..count).map(change).collect()
}

fn assert_same(map: &PagedMap, oracle: &Map, rng: &mut ChaCha8Rng) {
    assert_eq!(map.root(), oracle.root());
    assert_eq!((map.len(), map.bytes()), (oracle.len(), oracle.bytes()));
    for key in (0..10).map(|_| key(rng.random_range(0..3000))) {
        assert_eq!(map.prove_with(&key, oracle.read(&key)), oracle.prove(&key));
    }
}

fn seeded(seed: u64) -> ChaCha8Rng {
    println!("seed {seed}");
    ChaCha8Rng::seed_from_u64(seed)
}

fn filled(count: u32, cache: &MapCache) -> PagedMap {
    let mut map = PagedMap::default();
    map.apply(&puts(0..count, 0), cache);
    map
}

#[test]
fn every_version_has_the_roots_and_proofs_of_the_map_in_memory() {
    for seed in 0..tiered(4, 40) {
        let mut rng = seeded(seed);
        let keys = keys(seed);
        let cache = Disk::default().cache();
        let mut map = PagedMap::default();
        let mut oracle = Map::new();
        let mut versions = Vec::new();

        with_workers(if seed % 4 < 2 { 1 } else { 4 }, || {
            for round in 0..100 {
                let changes = changes(&mut rng, &keys, round);
                map.apply(&changes, &cache);
                oracle.change_all(&changes);
                assert_same(&map, &oracle, &mut rng);
                versions.push((map.clone(), oracle.clone()));

                // An old version is read, and then changed as a dry run would change it.
                if versions.len() > 5 {
                    let (mut map, mut oracle) = versions.remove(rng.random_range(0..5));
                    assert_same(&map, &oracle, &mut rng);
                    map.apply(&changes, &MapCache::default());
                    oracle.change_all(&changes);
                    assert_same(&map, &oracle, &mut rng);
                }
            }
        });
    }
}

#[test]
fn a_map_survives_crashes_and_failed_saves_with_only_the_reported_pages() {
    for seed in 0..tiered(4, 100) {
        let mut rng = seeded(seed);
        let keys = keys(seed);
        let mut database = Database::default();
        let mut cache = database.disk.cache();
        let mut map = PagedMap::default();
        let mut oracle = Map::new();
        let mut saved_oracle = Map::new();
        database.save(&map).expect("there is room");

        for round in 0..100 {
            let writes_max = database.disk.file().writes + rng.random_range(0..5);
            database.disk.file().writes_max = rng.random_bool(0.2).then_some(writes_max);
            let changes = changes(&mut rng, &keys, round);
            map.apply(&changes, &cache);
            oracle.change_all(&changes);

            if rng.random_bool(0.7) && database.save(&map).is_ok() {
                saved_oracle = oracle.clone();
                let pages = BTreeSet::from_iter(database.disk.file().pages.keys().copied());
                assert_eq!(pages, database.used);

                let mut copy = database.clone();
                let reopened = copy.restart();
                assert_same(&reopened, &oracle, &mut rng);
                reopened.claim_all().expect("the journals are intact");
                assert_eq!(std::mem::take(&mut copy.disk.file().claimed), copy.used);
            }

            if rng.random_bool(0.15) {
                map = database.restart();
                cache = database.disk.cache();
                oracle = saved_oracle.clone();
            }
            assert_eq!(map.root(), oracle.root());
        }
    }
}

#[test]
fn reopening_reads_nothing_and_a_change_reads_one_group_and_rewrites_no_page() {
    let mut database = Database::default();
    let map = filled(6000, &database.disk.cache());
    database.save(&map).expect("there is room");
    let mut map = database.restart();
    assert_eq!(database.disk.file().reads, 0);

    let writes = database.disk.file().writes;
    map.apply(&puts(0..1, 1), &database.disk.cache());
    database.save(&map).expect("there is room");
    assert_eq!(database.disk.file().reads, 2, "a journal and a page");
    assert_eq!(database.disk.file().writes, writes + 1, "a patch");
}

#[test]
fn a_missing_group_is_rejected() {
    let mut database = Database::default();
    let map = filled(3000, &MapCache::default());
    database.save(&map).expect("there is room");

    database.entries.pop_last();
    let error = consortium_application::read::unknown("saved group at depth", 1);
    assert_eq!(database.reopen().err(), Some(error));
}

#[test]
fn a_journal_with_another_hash_is_rejected_before_its_pages_are_claimed() {
    let mut database = Database::default();
    let map = filled(500, &MapCache::default());
    database.save(&map).expect("there is room");

    database.entries.get_mut(&[GROUP][..]).expect("one group")[0] ^= 1;
    let error = database.restart().claim_all().expect_err("it differs");
    assert!(error.to_string().contains("does not describe"), "{error}");
    assert_eq!(database.disk.file().claimed.len(), 1, "only the journal");
}

#[test]
fn pages_stay_in_memory_while_the_disk_is_full_and_leave_it_afterwards() {
    let disk = Disk::default();
    let cache = disk.cache();
    disk.file().writes_max = Some(0);
    let mut map = filled(6000, &cache);
    assert!(cache.held_bytes() > 6000 * size_of::<Entry>());

    disk.file().writes_max = None;
    map.apply(&puts(0..500, 1), &cache);
    assert!(cache.held_bytes() <= CACHE_BYTES / 4 + PAGE_BYTES_MAX);
}

#[test]
fn a_damaged_page_or_journal_unwinds_from_a_worker_with_its_error() {
    let mut database = Database::default();
    let map = filled(3000, &database.disk.cache());
    database.save(&map).expect("there is room");
    database.disk.file().is_unreadable = true;
    let reopened = database.restart();
    database.disk.file().is_unreadable = true;

    for mut map in [map, reopened] {
        let change = AssertUnwindSafe(|| map.apply(&puts(0..500, 1), &MapCache::default()));
        let error = with_workers(4, || catch_unwind(change)).expect_err("it cannot read");
        assert_eq!(error.downcast_ref(), Some(&String::from("damaged")));
    }
}

#[test]
fn a_builder_gives_the_same_map_even_if_the_disk_fills_up() {
    let changes = puts(0..10_000, 1);
    let mut oracle = Map::new();
    oracle.change_all(&changes);

    for writes_max in [None, Some(100), Some(0)] {
        let disk = Disk::default();
        disk.file().writes_max = writes_max;
        let cache = disk.cache();
        let mut builder = Builder::new(&cache);
        for (key, _) in &changes {
            builder.push(key_path(key), value_digest(&[1; 32]));
        }
        assert_eq!(disk.file().pages.is_empty(), writes_max == Some(0));

        let map = builder
            .finish(oracle.bytes())
            .expect("the chunks are intact");
        assert_same(&map, &oracle, &mut seeded(0));
    }
}

#[test]
fn a_builder_divides_a_bin_that_has_all_the_paths() {
    let changes = puts(0..5000, 1);
    let mut edits = Edit::all(&changes);
    let cache = Disk::default().cache();
    let mut builder = Builder::new(&cache);
    for edit in &mut edits {
        edit.path.0[..2].fill(7);
        builder.push(edit.path, value_digest(edit.value));
    }
    let mut oracle = Map::new();
    oracle.apply(&edits);

    let map = builder.finish(oracle.bytes()).expect("intact");
    assert_same(&map, &oracle, &mut seeded(0));
}

#[test]
fn a_save_writes_nothing_after_the_unstored_pages_have_been_written() {
    let mut database = Database::default();
    let mut map = PagedMap::default();
    for count in [3000, 100, 6000] {
        map.apply(&puts(0..count, count as u8), &MapCache::default());
        let mut pages = Unstored::default();
        map.unstored(database.map.as_ref(), &mut pages);
        while !pages.is_empty() {
            pages.write(20_000, &database.disk).expect("there is room");
        }

        let writes = database.disk.file().writes;
        database.save(&map).expect("there is room");
        assert_eq!(database.disk.file().writes, writes);
        database.clone().restart().claim_all().expect("intact");
    }
}

#[test]
fn paths_that_differ_only_in_their_last_byte_fit_in_the_trie() {
    let mut edits = Vec::new();
    for last in 0..=u8::MAX {
        let mut path = Digest([7; 32]);
        path.0[31] = last;
        let digest = Some(value_digest(&[]));
        edits.push(Edit {
            path,
            digest,
            key: &[],
            value: &[],
        });
    }
    let mut oracle = Map::new();
    oracle.apply(&edits);

    let mut map = PagedMap::default();
    for edit in &edits {
        (map.top, _) = update::update(&map.top, 0, &[edit], &MapCache::default());
    }
    let mut database = Database::default();
    database.save(&map).expect("there is room");
    let proof = database.restart().prove_with(b"key", None);
    assert_eq!((map.root(), proof), (oracle.root(), oracle.prove(b"key")));
}
