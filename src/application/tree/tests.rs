//! The ordered tree beside a plain map: in memory, in a store, stored and loaded again.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::super::read::{check_end, cursor_over};
use super::super::{Store, Stored};
use super::edit::{CHILDREN_MAX, LEAF_BYTES_MAX};
use super::*;
use crate::tests::apply_changes;

/// A store in memory that counts what it holds, and can be full.
#[derive(Debug, Default)]
pub(crate) struct Counted {
    pub(crate) bytes: Arc<AtomicUsize>,
    is_full: AtomicBool,
}

#[derive(Debug)]
struct Held(Bytes, Arc<AtomicUsize>);

impl Store for Counted {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        let held = Held(Bytes::copy_from_slice(bytes), Arc::clone(&self.bytes));
        Ok(Box::new(held))
    }
}

impl Stored for Held {
    fn read(&self) -> io::Result<Bytes> {
        // A disk returns a new copy each time.
        Ok(Bytes::copy_from_slice(&self.0))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.1.fetch_sub(self.0.len(), Ordering::Relaxed);
    }
}

/// A tree, and the entries that its changes left in the tables.
#[derive(Default)]
struct Subject {
    tree: Tree,
    cache: Cache,
    tables: BTreeMap<Bytes, Bytes>,
}

impl Subject {
    fn apply(&mut self, edits: impl IntoIterator<Item = Change>) {
        let edits: BTreeMap<_, _> = edits.into_iter().collect();
        let (edits, mut fences) = (Vec::from_iter(edits), Vec::new());
        self.tree.apply(&edits, &mut self.cache, &mut fences);
        apply_changes(&mut self.tables, [fences, edits].concat());
    }

    /// Holds the tree against the tables, and every page against its bound.
    fn check(&self) {
        assert!(self.tree.entries().eq(self.tables.clone()));
        let mut cache = Cache::default();
        let mut loader = Loader::new(&mut cache);
        let entries = self.tables.clone().into_iter();
        entries.for_each(|(key, body)| loader.add(key, body));
        assert_eq!(loader.finish().root(), self.tree.root());
        let mut nodes = vec![self.tree.root.clone()];
        while let Some(node) = nodes.pop() {
            assert!(node.below().len() <= CHILDREN_MAX);
            let is_alone = || node.whole_page().rows().count() == 1;
            assert!(node.level() > 0 || node.bytes() <= LEAF_BYTES_MAX as u64 || is_alone());
            nodes.extend(node.below().iter().cloned());
        }
    }
}

fn key(number: u32) -> Bytes {
    format!("k{number:06}").into()
}

fn set(number: u32, length: usize) -> Change {
    (key(number), Some(vec![number as u8; length].into()))
}

#[test]
fn batches_of_edits_do_what_they_do_to_a_plain_map() {
    for seed in 0..4 {
        let mut chance = ChaCha8Rng::seed_from_u64(seed);
        let (mut subject, mut in_memory) = (Subject::default(), Subject::default());
        subject.cache = Cache::new(Arc::new(Counted::default()));
        for round in 0..60 {
            // It grows, and then shrinks by whole stretches.
            let (from, removing) = (chance.random_range(0..3000), f64::from(round / 30) * 0.9);
            let edits: Vec<Change> = (0..chance.random_range(1..400))
                .map(|step| match chance.random_range(0..100) {
                    _ if chance.random_bool(removing + 0.05) => (key(from + step), None),
                    0 => set(chance.random_range(0..3000), 9000),
                    length => set(chance.random_range(0..3000), 4 * length),
                })
                .collect();
            subject.apply(edits.clone());
            in_memory.apply(edits);
            assert_eq!(subject.tree.root(), in_memory.tree.root(), "seed {seed}");
            if round % 6 == 5 {
                subject.check();
            }
            let number = chance.random_range(0..3000);
            let want = subject.tables.get(&key(number));
            assert_eq!(subject.tree.get(&key(number)).as_ref(), want, "seed {seed}");
        }
        subject.apply((0..3400).map(|number| (key(number), None)));
        subject.check();
        assert_eq!(subject.tree.bytes(), 0);
    }
}

#[test]
fn no_order_of_keys_makes_the_tree_deep() {
    let orders: [fn(u32) -> Bytes; 3] = [
        key,
        |number| key(9999 - number),
        // Each one a longer beginning of the next: the worst for a trie.
        |number| {
            [vec![b'k'; number as usize / 2 + 1], vec![number as u8 % 2]]
                .concat()
                .into()
        },
    ];
    for order in orders {
        let mut subject = Subject::default();
        for number in 0..1500 {
            subject.apply([(order(number), Some(vec![0; 300].into()))]);
        }
        subject.check();
        assert!(subject.tree.root.level() <= 4);
    }
}

#[test]
fn old_leaves_go_to_the_store_and_leave_it_with_the_last_clone() {
    let store = Arc::new(Counted::default());
    let stored = || store.bytes.load(Ordering::Relaxed) as u64;
    let mut subject = Subject {
        cache: Cache::new(store.clone()),
        ..Subject::default()
    };
    store.is_full.store(true, Ordering::Relaxed);
    subject.apply((0..1000).map(|number| set(number, 500)));
    assert_eq!(stored(), 0, "a full disk loses nothing");
    store.is_full.store(false, Ordering::Relaxed);
    subject.apply((1000..2000).map(|number| set(number, 500)));
    assert!(stored() + (20 << 10) > subject.tree.bytes());
    subject.check();
    let before = subject.tree.clone();
    subject.apply((0..2000).map(|number| (key(number), None)));
    assert_eq!(before.get(&key(7)), set(7, 500).1);
    drop(before);
    assert_eq!(stored(), 0);
}

#[test]
fn pieces_are_the_entries_and_one_change_alters_one_of_them() {
    let mut subject = Subject::default();
    subject.apply((0..5000).map(|number| set(number, 100)));
    for most in [1, 10_000, 70_000] {
        let before: Vec<Bytes> = subject.tree.pieces(most).collect();
        let fits = |piece: &Bytes| (1..=most.max(LEAF_BYTES_MAX)).contains(&piece.len());
        assert!(before.iter().all(fits), "{most}");
        let whole = before.concat();
        let mut cursor = cursor_over(&whole);
        for (key, body) in &subject.tables {
            assert_eq!(read_row(&mut cursor), Ok((&key[..], &body[..])));
        }
        assert_eq!(check_end(cursor.rest()), Ok(()));
        subject.apply([(key(2500), Some(vec![most as u8; 100].into()))]);
        let new = subject.tree.pieces(most).filter(|it| !before.contains(it));
        assert_eq!(new.count(), 1, "{most}");
    }
}

#[test]
fn a_scan_of_a_proof_stops_at_any_page_that_is_left_out() {
    let mut subject = Subject::default();
    subject.apply((0..2000).map(|number| set(number, 100)));
    let read = |walk: &Walk| {
        let mut keys = Vec::new();
        let scanned = walk.scan(&key(700), |key, _| {
            keys.push(key);
            Ok(keys.len() < 900)
        });
        (keys, scanned)
    };
    let (walk, root) = (
        Walk::of_tree(&subject.tree, usize::MAX),
        subject.tree.root(),
    );
    let want: Vec<Bytes> = (700..1600).map(key).collect();
    assert_eq!(read(&walk), (want.clone(), Ok(())));
    let pages = walk.into_pages();
    assert_eq!(read(&Walk::of_pages(&root, pages.clone())).0, want);
    for hash in pages.keys() {
        let mut fewer = pages.clone();
        fewer.remove(hash);
        let (keys, scanned) = read(&Walk::of_pages(&root, fewer));
        assert_eq!(scanned, Err(Missing));
        assert!(want.starts_with(&keys));
    }
}
