//! The ordered tree beside a plain map: in memory, in a store, stored and loaded again.

mod by_rows;
mod evictions;
mod excerpts;
mod pins;
mod previous;
mod saved;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use consortium_application::read::{check_end, cursor_over};
use consortium_application::{PageAddress, Piece, Store, Stored};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::bounds::Bounds;
use super::edit::{CHILDREN_MAX, LEAF_BYTES_MAX};
use super::stored_page::Layout;
use super::*;
use crate::merkle::saving::store_all;
use crate::merkle::workers::with_workers;
use crate::tests::apply_changes;

/// A store in memory that counts what it holds, and can be full.
#[derive(Debug, Default)]
pub(crate) struct Counted {
    pub(crate) bytes: Arc<AtomicUsize>,
    pub(crate) announcements: Arc<AtomicUsize>,
    is_full: AtomicBool,
    reads: Arc<AtomicUsize>,
    writes: AtomicUsize,
}

#[derive(Debug)]
struct Held {
    page: Bytes,
    total: Arc<AtomicUsize>,
    reads: Arc<AtomicUsize>,
    announcements: Arc<AtomicUsize>,
}

impl Store for Counted {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        self.writes.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(Held {
            page: Bytes::copy_from_slice(bytes),
            total: Arc::clone(&self.bytes),
            reads: Arc::clone(&self.reads),
            announcements: Arc::clone(&self.announcements),
        }))
    }
}

impl Stored for Held {
    fn read(&self) -> io::Result<Bytes> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        // A disk returns a new copy each time.
        Ok(Bytes::copy_from_slice(&self.page))
    }

    fn address(&self) -> Option<PageAddress> {
        Some(PageAddress::default())
    }

    fn announce(&self) {
        self.announcements.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.total.fetch_sub(self.page.len(), Ordering::Relaxed);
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

    /// Like [`Subject::apply`], and compares the result with that of the reference editor.
    fn apply_and_compare(&mut self, edits: impl IntoIterator<Item = Change>) {
        let edits = Vec::from_iter(BTreeMap::from_iter(edits));
        let (mut fences, mut expected) = (Vec::new(), self.tables.clone());
        let mut editor = previous::Editor {
            fences: &mut fences,
        };
        let root = editor.root(&self.tree.root, &edits);
        apply_changes(&mut expected, [fences, edits.clone()].concat());
        self.apply(edits);
        assert_eq!(self.tree.root(), root.hash());
        assert!(self.tables == expected);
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
            assert!(
                node.as_leaf()
                    .is_none_or(|leaf| leaf.layout().fits() || is_alone())
            );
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
        let before: Vec<Bytes> = subject.tree.pieces(most).map(Piece::into_bytes).collect();
        let fits = |piece: &Bytes| (1..=most.max(LEAF_BYTES_MAX)).contains(&piece.len());
        assert!(before.iter().all(fits), "{most}");
        let whole = before.concat();
        let mut cursor = cursor_over(&whole);
        for (key, body) in &subject.tables {
            assert_eq!(read_row(&mut cursor), Ok((&key[..], &body[..])));
        }
        assert_eq!(check_end(cursor.rest()), Ok(()));
        subject.apply([(key(2500), Some(vec![most as u8; 100].into()))]);
        let new = subject
            .tree
            .pieces(most)
            .map(Piece::into_bytes)
            .filter(|it| !before.contains(it));
        assert_eq!(new.count(), 1, "{most}");
    }
}

#[test]
fn a_scan_of_a_proof_stops_at_any_page_that_is_left_out() {
    let mut subject = Subject::default();
    subject.apply((0..2000).map(|number| set(number, 100)));
    let read = |walk: &Walk| {
        let mut keys = Vec::new();
        let scanned = walk.scan(&key(700), &mut |row| {
            keys.push(row.key().clone());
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
    let pages = walk.pages();
    let without = |left_out: &Digest| {
        let mut known = KnownPages::default();
        for (_, page) in pages.iter().filter(|(digest, _)| digest != left_out) {
            known.insert(page.clone());
        }
        read(&Walk::of_pages(&root, &known))
    };
    assert_eq!(without(&Digest::ZERO).0, want);
    for (digest, _) in &pages {
        let (keys, scanned) = without(digest);
        assert_eq!(scanned, Err(Missing));
        assert!(want.starts_with(&keys));
    }
}

/// Returns a key over a small alphabet, so that keys often share prefixes or end in zeros.
fn any_short_key(rng: &mut ChaCha8Rng, length_max: usize) -> Vec<u8> {
    let length = rng.random_range(0..=length_max);
    let byte = |_| [0, 0, 0, 0, 1, 255][rng.random_range(0..6)];
    (0..length).map(byte).collect()
}

#[test]
fn pages_and_their_boundaries_are_those_of_the_previous_editor() {
    for seed in 0..4 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (mut tree, mut oracle) = (Tree::default(), Tree::default().root.clone());
        let mut cache = Cache::new(Arc::new(Counted::default()));
        let mut keys: Vec<Bytes> = Vec::new();
        for round in 0..80 {
            let mut edits = BTreeMap::new();
            let puts_max = if round < 40 { 300 } else { 10 };
            for _ in 0..rng.random_range(1..puts_max) {
                let key = Bytes::from([&b"k"[..], &any_short_key(&mut rng, 20)].concat());
                let length = [0, 100, 600, 1000, 2040, 4070, 5000][rng.random_range(0..7)];
                let body = vec![round; length + rng.random_range(0..20)];
                edits.insert(key, Some(body.into()));
            }
            // Remove most keys of one range, so that nodes are joined on every level.
            let range = keys.iter().skip(rng.random_range(0..=keys.len()));
            let range = range.take(if round < 40 { 20 } else { 400 });
            let removed = range.filter(|_| rng.random_bool(0.9));
            edits.extend(removed.map(|key| (key.clone(), None)));
            keys.extend(edits.keys().cloned());
            keys.retain(|key| edits.get(key) != Some(&None));
            keys.sort();
            keys.dedup();

            let (edits, mut fences, mut expected) = (Vec::from_iter(edits), vec![], vec![]);
            with_workers(1 + seed as usize, || {
                tree.apply(&edits, &mut cache, &mut fences)
            });
            let mut editor = previous::Editor {
                fences: &mut expected,
            };
            oracle = editor.root(&oracle, &edits);
            assert_eq!(tree.root(), oracle.hash(), "seed {seed}, round {round}");
            // Only the order of the changes to one boundary matters.
            for changes in [&mut fences, &mut expected] {
                changes.sort_by(|one, other| one.0.cmp(&other.0));
            }
            assert_eq!(fences, expected, "seed {seed}, round {round}");
            tree.apply(&[], &mut cache, &mut fences);
            assert_eq!((tree.root(), &fences), (oracle.hash(), &expected));
            let mut leaves = Vec::new();
            tree.locate(edits.iter().map(|(key, _)| &key[..]), &mut leaves);
            assert_eq!(leaves.len(), edits.len());
            for ((key, body), leaf) in edits.iter().zip(&leaves).step_by(7) {
                assert_eq!(&tree.get(key), body, "seed {seed}, round {round}");
                assert_eq!(&leaf.found(key).load(&mut cache), body, "seed {seed}");
            }
        }
    }
}

#[test]
fn a_search_of_packed_bounds_finds_the_last_bound_that_is_not_above_the_key() {
    for seed in 0..300 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let shared = any_short_key(&mut rng, 10);
        let mut any_key = |shared: &[u8]| [shared, &any_short_key(&mut rng, 12)].concat();
        let mut lows = Vec::from_iter((0..=seed % 17).map(|_| any_key(&shared)));
        lows.sort();
        lows.dedup();
        let bounds = Bounds::new(lows.iter().map(Vec::as_slice), Hashing::ByRows);
        let others = (0..40).map(|count| any_key(&shared[..shared.len().min(count)]));
        for key in others.chain(lows.clone()) {
            let expected = lows[1..].partition_point(|low| *low <= key);
            assert_eq!(bounds.child_of(&key), expected, "seed {seed}");
            assert_eq!(bounds.get(expected), lows[expected], "seed {seed}");
        }
    }
}

#[test]
fn a_leaf_is_read_once_for_a_change_and_is_never_written_twice() {
    let store = Arc::new(Counted::default());
    let mut subject = Subject {
        cache: Cache::new(store.clone()),
        ..Subject::default()
    };
    subject.apply((0..500).map(|number| set(number, 500)));
    let body = subject.tree.find(&key(7)).load(&mut subject.cache);
    assert_eq!(body, set(7, 500).1);
    subject.apply([set(7, 499)]);
    assert_eq!(store.reads.load(Ordering::Relaxed), 1);

    let mut writes = Vec::new();
    for _ in 0..2 {
        for key in (0..500).map(key) {
            assert!(subject.tree.find(&key).load(&mut subject.cache).is_some());
        }
        writes.push(store.writes.load(Ordering::Relaxed));
    }
    assert_eq!(writes[0], writes[1]);
}

#[test]
fn a_leaf_can_be_made_from_its_stored_page_without_a_read() {
    let (store, page) = (Counted::default(), Page::of_rows(&[b"\x01\0k\0\0\0\0"]));
    let handle = store.put(page.bytes()).expect("the store has room");
    let layout = Layout::empty(Hashing::Whole).with_row(7);
    let root = Node::Leaf(Leaf::stored(page.hash(), layout, None, handle));
    let tree = Tree { root };
    assert_eq!((tree.root(), tree.bytes()), (page.hash(), 7));
    assert_eq!(store.reads.load(Ordering::Relaxed), 0);
    assert_eq!(tree.get(b"k"), Some(Bytes::new()));
}

#[test]
fn reads_keep_no_leaves_in_memory_while_the_store_is_full() {
    let store = Arc::new(Counted::default());
    let mut subject = Subject {
        cache: Cache::new(store.clone()),
        ..Subject::default()
    };
    subject.apply((0..500).map(|number| set(number, 500)));
    store.is_full.store(true, Ordering::Relaxed);
    subject.apply((500..600).map(|number| set(number, 500)));
    for _ in 0..3 {
        let body = subject.tree.find(&key(7)).load(&mut subject.cache);
        assert_eq!(body, set(7, 500).1);
    }
    assert_eq!(store.reads.load(Ordering::Relaxed), 3);
}

#[test]
fn a_replaced_leaf_leaves_memory_once_it_is_stored_unless_a_temporary_copy_replaced_it() {
    for is_stored_first in [true, false] {
        let store = Arc::new(Counted::default());
        let mut subject = Subject {
            cache: Cache::new(store.clone()),
            ..Subject::default()
        };
        subject.apply([set(7, 500)]);
        let (before, wanted) = (subject.tree.clone(), key(7));
        let leaf = before.find(&wanted).leaf.expect("it is not dropped");
        let write = || store_all([&**leaf].into_iter(), &*store).expect("it has room");
        if is_stored_first {
            write();
        }
        let mut copy = before.clone();
        copy.apply(&[set(7, 1)], &mut Cache::default(), &mut Vec::new());
        assert!(leaf.page_region().is_some());
        subject.apply([set(7, 2)]);
        assert_eq!(leaf.page_region().is_none(), is_stored_first);
        write();
        assert!(leaf.page_region().is_none());
        assert_eq!(before.get(&wanted), set(7, 500).1);
    }
}
