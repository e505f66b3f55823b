//! Tests that an image reopens as the state from which it was saved.

use std::collections::BTreeMap;
use std::collections::btree_map;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use consortium_application::map::trie::key_path;
use consortium_application::map::value_digest;
use consortium_application::{Image, PageAddress, Paged, SavedEntries, SavedEntry, Stored};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;

/// A store in memory that loses a page as soon as its last handle is dropped.
#[derive(Debug, Default)]
struct Pages {
    pages: Mutex<Vec<std::sync::Weak<Bytes>>>,
    reads: Arc<AtomicUsize>,
}

#[derive(Debug)]
struct Handle(usize, Arc<Bytes>, Arc<AtomicUsize>);

impl Store for Pages {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        let page = Arc::new(Bytes::copy_from_slice(bytes));
        let mut pages = self.pages.lock().expect("not poisoned");
        pages.push(Arc::downgrade(&page));
        Ok(Box::new(Handle(pages.len() - 1, page, self.reads.clone())))
    }

    fn claim(&self, address: PageAddress) -> Option<Box<dyn Stored>> {
        let index = u128::from_le_bytes(address) as usize;
        let page = self.pages.lock().expect("not poisoned")[index].upgrade();
        let page = page.expect("a saved page must not have been freed");
        Some(Box::new(Handle(index, page, self.reads.clone())))
    }
}

impl Stored for Handle {
    fn read(&self) -> io::Result<Bytes> {
        self.2.fetch_add(1, Ordering::Relaxed);
        Ok(Bytes::copy_from_slice(&self.1))
    }

    fn address(&self) -> Option<PageAddress> {
        Some((self.0 as u128).to_le_bytes())
    }
}

struct Entries<'a>(btree_map::Iter<'a, Vec<u8>, Vec<u8>>);

impl SavedEntries for Entries<'_> {
    fn next_entry(&mut self) -> io::Result<Option<SavedEntry<'_>>> {
        Ok(self
            .0
            .next()
            .map(|(key, value)| (&key[..], Some(&value[..]))))
    }
}

/// The data that a member keeps between restarts.
#[derive(Default)]
pub(super) struct Disk {
    pages: Arc<Pages>,
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    pub(super) image: Option<Box<dyn Image>>,
}

impl Disk {
    pub(super) fn empty_records(&self) -> Records {
        let mut records = Records::new();
        records.use_pages(self.pages.clone());
        records
    }

    /// Saves `image`, and returns the number of entries that it wrote.
    pub(super) fn save(&mut self, mut image: Box<dyn Image>) -> usize {
        let mut keys = Vec::new();
        let saved = image.save(self.image.as_deref(), &*self.pages, &mut |key, value| {
            keys.push(key.to_vec());
            match value {
                Some(value) => self.entries.insert(key.to_vec(), value.to_vec()),
                None => self.entries.remove(key),
            };
        });
        saved.expect("the store has room");
        assert!(keys.is_sorted_by(|one, next| one < next));
        self.image = Some(image);
        keys.len()
    }

    pub(super) fn reopen(&self, height: u64) -> Records {
        let mut records = self.empty_records();
        let reopened = records.reopen(&mut Entries(self.entries.iter()), height);
        reopened.expect("the image is intact");
        records
    }

    /// Returns whether the database describes a map.
    pub(super) fn has_groups(&self) -> bool {
        self.entries.keys().any(|key| key[0] == b'n')
    }

    /// Returns the number of pages that have not been freed.
    pub(super) fn kept_pages(&self) -> usize {
        let pages = self.pages.pages.lock().expect("not poisoned");
        pages.iter().filter(|page| page.strong_count() > 0).count()
    }

    fn counts(&self) -> (usize, usize) {
        let written = self.pages.pages.lock().expect("not poisoned").len();
        (self.pages.reads.load(Ordering::Relaxed), written)
    }
}

/// Asserts that a copy of `records` is the same after it has been saved and reopened.
pub(super) fn assert_reopens(records: &Records) {
    let mut disk = Disk::default();
    let mut copy = disk.empty_records();
    let loaded = copy.load(&mut records.entries().map(Ok), records.height);
    loaded.expect("the rows load");
    disk.save(copy.whole_image());
    assert_same(&disk.reopen(records.height), records);
}

pub(super) fn assert_same(one: &Records, other: &Records) {
    assert_eq!(one.state_digest(), other.state_digest());
    assert_eq!(one.counters_digest(), other.counters_digest());
    assert_eq!(one.draft.counters, other.draft.counters);
    assert_eq!(
        (&one.spaces, &one.removals),
        (&other.spaces, &other.removals)
    );
    assert!(one.entries().eq(other.entries()));
}

fn put(key: &str, value: &[u8]) -> (&'static str, Vec<u8>) {
    let key = key.as_bytes();
    let operation = kv::Operation::Put { key, value }.to_bytes();
    ("bob", operation.expect("within bounds"))
}

fn delete(key: &str) -> (&'static str, Vec<u8>) {
    let key = key.as_bytes();
    let operation = kv::Operation::Delete { key }.to_bytes();
    ("bob", operation.expect("within bounds"))
}

#[test]
fn a_member_that_restarts_from_images_continues_like_one_that_never_stopped() {
    let (mut disk, mut rng) = (Disk::default(), ChaCha8Rng::seed_from_u64(1));
    let (mut steady, mut paged) = (Ledger::new(), Ledger::new());
    paged.records = disk.empty_records();
    disk.save(paged.records.whole_image());
    for ledger in [&mut steady, &mut paged] {
        ledger.does("bob", create("a/", &["bob"], json!({"keep_seconds": 3})));
    }
    for round in 0..40 {
        // The state grows, and then expires. Some commits cover several sealed blocks.
        let mut newest: Option<Box<dyn Image>> = None;
        for _ in 0..rng.random_range(1..4) {
            let operations = (0..if round < 30 { 30 } else { 0 }).map(|_| {
                let space = ["a/", "b/"][rng.random_range(0..2)];
                let key = format!("{space}{}", rng.random_range(0..150));
                match rng.random_range(0..10) {
                    0 | 1 => delete(&key),
                    2 => put(&key, &stand_in(b"", &[round; 32], b"")),
                    3 => put(&key, &[round; 6000]),
                    _ => put(&key, &[round; 300]),
                }
            });
            let operations = Vec::from_iter(operations);
            if round >= 30 {
                steady.time_us += 100 * 24 * 3600 * SECOND;
                paged.time_us = steady.time_us;
            }
            assert_eq!(paged.block(&operations), steady.block(&operations));
            let mut image = paged.records.image().expect("it has pages");
            newest.into_iter().for_each(|it| image.include(it));
            newest = Some(image);
        }
        disk.save(newest.expect("at least one block"));
        // A crash loses a block that came after the commit.
        let is_crash = round % 4 == 3;
        if is_crash {
            paged.block(&[put("b/1", b"lost")]);
            paged.time_us = steady.time_us;
        }
        let mut reopened = disk.reopen(steady.records.height);
        assert_same(&reopened, &steady.records);
        if is_crash {
            disk.image = reopened.image();
            paged.records = reopened;
        }
    }
}

#[test]
fn reopening_reads_no_values_and_saving_writes_only_what_has_changed() {
    let (mut disk, mut ledger) = (Disk::default(), Ledger::new());
    ledger.records = disk.empty_records();
    ledger.block(&Vec::from_iter(
        (0..2000).map(|n| put(&format!("{n:04}"), &[7; 400])),
    ));
    disk.save(ledger.records.whole_image());
    let (reads, written) = disk.counts();
    ledger.records = disk.reopen(1);
    // A real store reserves the pages that have not been claimed yet.
    let _unclaimed_pages = disk.image.take();
    disk.image = ledger.records.image();
    // Reopening reads one page for each kind of row that it keeps in memory, such as spaces
    // and requests for closings. It also reads their two outlines, and the journal and the page of
    // the map that lead to the tree's root.
    assert!(written > 200 && disk.counts().0 <= reads + 10);
    assert_eq!(disk.counts().1, written);
    ledger.block(&[put("1000", &[8; 400])]);
    let entries = disk.save(ledger.records.image().expect("it has pages"));
    // These are up to four leaves, their outlines, and the patches of two groups of the map.
    assert!(entries <= 6 && disk.counts().1 <= written + 8, "{entries}");
}

#[test]
fn counters_that_were_counted_in_another_way_are_rejected() {
    let (mut disk, mut ledger) = (Disk::default(), Ledger::new());
    ledger.records = disk.empty_records();
    ledger.block(&[put("key", &stand_in(b"", &[0; 32], b""))]);
    ledger.block(&[put("key", b"value")]);
    disk.save(ledger.records.whole_image());
    let totals = disk.entries.get_mut(&b"e"[..]).expect("it is saved");
    // If one of these charges changes, `COUNTING_VERSION` must change too.
    let used = [Resource::KeyBytes, Resource::StoredBytes].map(|it| ledger.used(it, "bob"));
    let charges = [128 + 3, (128 + 3 + 76 + 131_072) + (128 + 3 + 5)];
    assert_eq!((totals[0], used), (1, charges));
    totals[0] += 1;
    let reopened = disk
        .empty_records()
        .reopen(&mut Entries(disk.entries.iter()), 2);
    assert!(reopened.is_err());
}

/// Returns a disk with one block that has set the keys below `count` to `value`, and that state.
fn saved_puts(count: u32, value: &[u8]) -> (Disk, Ledger) {
    let mut disk = Disk::default();
    let mut ledger = Ledger::new();
    ledger.records = disk.empty_records();
    let puts = (0..count).map(|number| put(&number.to_string(), value));
    ledger.block(&Vec::from_iter(puts));
    disk.save(ledger.records.whole_image());
    (disk, ledger)
}

#[test]
fn the_digests_that_earlier_releases_saved_become_the_same_map() {
    let (mut disk, ledger) = saved_puts(3000, b"value");
    disk.entries.retain(|key, _| key[0] != b'n');
    for number in 0..3000 {
        let path = key_path(number.to_string().as_bytes());
        let key = [b"m", &path.0[..]].concat();
        disk.entries.insert(key, value_digest(b"value").0.into());
    }

    assert_same(&disk.reopen(1), &ledger.records);
}

#[test]
fn a_map_that_was_saved_with_other_rows_is_rejected() {
    let (mut disk, mut ledger) = saved_puts(10, b"value");
    let _earlier_pages = ledger.records.reader();
    let earlier_map = disk.entries[&b"n"[..]].clone();
    ledger.block(&[put("1", b"other")]);
    disk.save(ledger.records.image().expect("it has pages"));
    disk.entries.insert(b"n".into(), earlier_map);

    let reopened = disk
        .empty_records()
        .reopen(&mut Entries(disk.entries.iter()), 2);
    let error = reopened.expect_err("the roots differ");
    assert!(format!("{error:?}").contains("does not belong"), "{error}");
}

#[test]
fn workers_save_the_same_state_as_one_thread() {
    let [(_, alone), (disk, _)] = [1, 4].map(|count| {
        let (mut disk, mut ledger) = saved_puts(1500, b"value");
        crate::with_workers(count, || {
            for step in 2..6 {
                let keys = (0..2000).step_by(step).map(|number| number.to_string());
                let change = |key: String| {
                    if step == 3 {
                        delete(&key)
                    } else {
                        put(&key, &[7; 90])
                    }
                };
                ledger.block(&Vec::from_iter(keys.map(change)));
                ledger.records.release(ledger.records.height);
                disk.save(ledger.records.image().expect("it has pages"));
            }
        });
        (disk, ledger)
    });

    assert_same(&disk.reopen(5), &alone.records);
}
