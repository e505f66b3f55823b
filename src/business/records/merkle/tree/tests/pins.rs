//! Pins and drops ranges while the rows around them change.

use std::ops::Range;

use super::saved::Disk;
use super::*;

/// Returns all rows as a walk sees them, which includes the dropped ones.
fn logical_rows(tree: &Tree, archive: &BTreeMap<Digest, Bytes>) -> BTreeMap<Bytes, Bytes> {
    let fetch = |id: &PageId| archive.get(&id.digest).cloned();
    let mut rows = BTreeMap::new();
    let walk = Walk::of_tree(tree, usize::MAX).fetching(&fetch);
    let scanned = walk.scan(&[], &mut |row| {
        Ok(rows.insert(row.key().clone(), row.body()?).is_none())
    });
    assert_eq!(scanned, Ok(()), "the archive has every dropped page");
    rows
}

#[test]
fn pinned_pages_never_change_and_dropping_them_keeps_the_root() {
    for seed in 0..consortium_testing::tiered(2, 40) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (mut subject, mut model) = (Subject::default(), BTreeMap::new());
        let mut disk = Disk::default();
        subject.cache = disk.cache();
        let (mut pins, mut archive) = (Vec::<(Range<Bytes>, Pin)>::new(), BTreeMap::new());
        // The first and the last row are never pinned.
        let mut edits = vec![set(0, 1), set(9999, 1)];
        // Odd seeds begin with a single leaf, and even ones with four levels.
        let first_rows = if seed % 2 == 0 { 1..1200 } else { 0..0 };
        edits.extend(first_rows.map(|number| set(number, 1100)));
        for round in 0..40 {
            edits.retain(|(key, _)| !pins.iter().any(|(range, _)| range.contains(key)));
            apply_changes(&mut model, edits.clone());
            subject.apply_and_compare(edits);
            let (tree, mut fences) = (&mut subject.tree, Vec::new());

            // Ranges start and end at few keys, so that they often touch.
            let start = 1 + 20 * rng.random_range(0..60);
            let range = key(start)..key(start + [20, 20, 40, 300][rng.random_range(0..4)]);
            let overlaps = |it: &Range<Bytes>| it.start < range.end && range.start < it.end;
            if !pins.iter().any(|(other, _)| overlaps(other)) {
                let pin = tree.pin(&range, &mut subject.cache, &mut fences);
                let walk = Walk::of_tree(tree, usize::MAX);
                let add = |id: PageId, page: Page| {
                    archive.insert(id.digest, page.bytes().clone());
                };
                let copied = walk.each_page(&range.start, pin.level, &[], || true, add);
                assert_eq!(copied, Ok(None));
                pins.push((range, pin));
            }

            let (root, index) = (tree.root(), rng.random_range(0..pins.len()));
            let (range, pin) = pins[index].clone();
            if tree.pin_at(&range.start) == pin && rng.random_bool(0.2) {
                tree.unpin(&range.start, &mut fences);
                pins.remove(index);
            } else {
                let bytes = [1, 10_000, u64::MAX][rng.random_range(0..3)];
                let rows = tree.drop_leaves(&range.start, bytes, &subject.cache, &mut fences);
                assert!(rows.iter().all(|(key, _)| range.contains(key)));
                fences.extend(rows.into_iter().map(|(key, _)| (key, None)));
            }
            assert_eq!(tree.root(), root, "seed {seed}");
            apply_changes(&mut subject.tables, fences);

            disk.save(tree);
            if round % 3 == 2 {
                disk.restart(&mut subject);
            }

            let tree = &mut subject.tree;
            let found = tree.pins().expect("the pins are valid");
            assert_eq!(found.len(), pins.len(), "seed {seed}");
            for (range, pin) in pins.clone() {
                assert_eq!(found[&(range.start, range.end)].digest, pin.digest);
            }
            if round % 8 == 7 {
                assert!(logical_rows(tree, &archive) == model, "seed {seed}");
                // The next rounds continue with a loaded tree, which must have the same pins.
                let mut loader = Loader::new(&mut subject.cache);
                tree.entries().for_each(|(key, body)| loader.add(key, body));
                *tree = loader.finish();
                assert_eq!((tree.root(), tree.pins()), (root, Some(found)));
                assert!(tree.entries().eq(subject.tables.clone()), "seed {seed}");
            }

            // Removing long stretches leaves empty pages next to pins.
            let (from, is_removal) = (rng.random_range(1..1200), rng.random_bool(0.4));
            let edit = |number| (key(number), set(number, 1100).1.filter(|_| !is_removal));
            edits = (from..from + rng.random_range(1..200)).map(edit).collect();
        }
    }
}

#[test]
fn a_dropped_range_leaves_one_digest_and_frees_its_pages() {
    let store = Arc::new(Counted::default());
    let mut subject = Subject {
        cache: Cache::new(store.clone()),
        ..Subject::default()
    };
    subject.apply((0..3000).map(|number| set(number, 500)));
    assert!(store.bytes.load(Ordering::Relaxed) > 1 << 20);
    let (tree, range) = (&mut subject.tree, key(2)..key(2998));
    tree.pin(&range, &mut subject.cache, &mut Vec::new());
    let before = tree.pieces(usize::MAX).last().and_then(|piece| piece.id());
    let rows = tree.drop_leaves(&range.start, u64::MAX, &subject.cache, &mut Vec::new());
    assert_eq!(rows.len(), 2996);
    assert!(store.bytes.load(Ordering::Relaxed) <= 2 * LEAF_BYTES_MAX);
    // Four rows, the digest, and one boundary on each level for the pages after it.
    let levels = usize::from(tree.level());
    assert_eq!(tree.entries().count(), 4 + 1 + levels);
    let after = tree.pieces(usize::MAX).last().and_then(|piece| piece.id());
    assert_ne!(before, after, "a snapshot must not reuse the earlier piece");
}
