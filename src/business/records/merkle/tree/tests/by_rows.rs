//! Pages that are hashed by rows, and the conversion to them.

use std::ops::Range;

use consortium_crypto::{Domain, hashed_bytes_in_thread};

use super::saved::Disk;
use super::*;

fn hash(parts: &[&[u8]]) -> Digest {
    Digest::of(Domain::Map, &parts.concat())
}

/// Computes the digest of a subtree as the specification says, without any stored digest.
fn specified_digest(node: &Node) -> Digest {
    let Ok(page) = node.page() else {
        return node.hash();
    };

    let children = Vec::from_iter(node.below().iter().flat_map(|it| specified_digest(it).0));
    let digest = match page.bytes()[0] {
        0x05 | 0x06 => hash(&[page.bytes()]),
        0x10 => {
            let rows = page.rows().flat_map(|(key, body)| {
                let metadata_bytes = match key[0] {
                    b'e' => body.get(73).map_or(75, |name| 75 + usize::from(*name)),
                    b'h' => body.get(56).map_or(58, |name| 58 + usize::from(*name)),
                    _ => 0,
                };
                let mut end = metadata_bytes.min(body.len());
                if b"eh".contains(&key[0]) && body[end..].starts_with(b"forgettable:") {
                    end += 12;
                }
                let (metadata, value) = body.split_at(end);
                let value = hash(&[&[0x14], value]);
                let body = hash(&[&[0x13], metadata, &value.0]);
                hash(&[&[0x12], key, &body.0]).0
            });
            hash(&[&[0x10], &Vec::from_iter(rows)])
        }
        tag => {
            assert_eq!(tag, 0x11);
            let lows = page.rows();
            let lows = lows.flat_map(|(low, _)| [&(low.len() as u16).to_le_bytes(), low].concat());
            let bounds = hash(&[&[0x15], &Vec::from_iter(lows)]);
            hash(&[&[0x11], &bounds.0, &children])
        }
    };
    assert_eq!((digest, digest), (node.hash(), page.hash()));
    digest
}

/// Counts the pages outside of pins that are hashed whole.
fn whole_pages(node: &Node) -> usize {
    if node.is_pinned() {
        return 0;
    }
    let is_whole = node.whole_page().hashing() == Hashing::Whole;
    usize::from(is_whole) + node.below().iter().map(whole_pages).sum::<usize>()
}

impl Subject {
    fn convert(&mut self, pages_max: usize) {
        let mut fences = Vec::new();
        self.tree.convert(pages_max, &mut self.cache, &mut fences);
        apply_changes(&mut self.tables, fences);
    }

    /// Checks the digests, the fences, and a tree that is loaded from the entries.
    fn check_mixed(&self) {
        assert_eq!(specified_digest(&self.tree.root), self.tree.root());
        assert_eq!(self.tree.is_converted(), whole_pages(&self.tree.root) == 0);
        self.check();
    }
}

#[test]
fn rows_of_every_kind_and_length_have_the_specified_digests() {
    let mut subject = Subject::default();
    subject.convert(1);
    assert_eq!(subject.tree.root(), hash(&[&[0x10]]));

    let lengths = || (0..130).chain(4040..4100).chain([20_000]);
    for kind in ["e", "h", "s"] {
        let row = |length| {
            (
                format!("{kind}{length}").into(),
                Some(vec![9; length].into()),
            )
        };
        subject.apply(lengths().map(row));

        let marked = [
            vec![0; if kind == "e" { 75 } else { 58 }],
            b"forgettable:1".into(),
        ];
        subject.apply([(kind.into(), Some(marked.concat().into()))]);
    }
    subject.check_mixed();

    let key = b"e500";
    let body = [9; 500];
    let (metadata, value) = digests::split_body(key, &body);
    let body_digest = digests::body_digest(metadata, &digests::value_digest(value));
    let expected = digests::row_digests([(&key[..], &body[..])].into_iter());
    assert_eq!([digests::row_digest(key, &body_digest).0], expected[..]);
}

/// Returns edits that add a stretch of rows of one size, or remove one.
fn any_edits(rng: &mut ChaCha8Rng, is_shrinking: bool) -> Vec<Change> {
    let from = rng.random_range(1..1500);
    if rng.random_bool(if is_shrinking { 0.9 } else { 0.2 }) {
        let numbers = from / 2..from + rng.random_range(1..400);
        return numbers.map(|number| (key(number), None)).collect();
    }

    let length = [0, 30, 900, 2020, 4060, 9000][rng.random_range(0..6)];
    let numbers = from..from + rng.random_range(1..100);
    numbers.map(|number| set(number, length)).collect()
}

#[test]
fn a_tree_converts_while_it_is_edited_pinned_and_reloaded() {
    for seed in 0..consortium_testing::tiered(6, 200) {
        println!("seed {seed}");
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut disk = Disk::default();
        // Only the first subject has a store, workers and restarts.
        let mut subjects = [Subject::default(), Subject::default()];
        let first_rows = [0, 40, 1500][seed as usize % 3];
        let mut edits = Vec::from_iter((0..first_rows).map(|number| set(number, 900)));
        let mut pins = Vec::<(Range<Bytes>, Digest)>::new();

        for round in 0..40 {
            edits.retain(|(key, _)| !pins.iter().any(|(range, _)| range.contains(key)));
            let pages_max = rng.random_range(1..12);
            let start = 1 + 50 * rng.random_range(0..30);
            let range = key(start)..key(start + 50);
            let pinned = pins.iter().position(|(other, _)| *other == range);
            let changes_pin = seed % 2 == 0 && rng.random_bool(0.6);

            for (subject, workers) in subjects.iter_mut().zip([3, 1]) {
                with_workers(workers, || subject.apply(edits.clone()));
                if round >= 4 && round % 2 == 0 {
                    let before = whole_pages(&subject.tree.root);
                    subject.convert(pages_max);
                    assert!(whole_pages(&subject.tree.root) < before.max(1));
                }
                assert_eq!(subject.tree.hashing() == Hashing::ByRows, round >= 4);

                let mut fences = Vec::new();
                if changes_pin && pinned.is_some() {
                    subject.tree.unpin(&range.start, &mut fences);
                } else if changes_pin {
                    subject.tree.pin(&range, &mut subject.cache, &mut fences);
                }
                apply_changes(&mut subject.tables, fences);
            }

            let [subject, steady] = &mut subjects;
            match pinned {
                Some(index) if changes_pin => drop(pins.remove(index)),
                None if changes_pin => {
                    pins.push((range.clone(), subject.tree.pin_at(&range.start).digest));
                }
                Some(_) | None => {}
            }
            assert_eq!(subject.tree.root(), steady.tree.root());
            for (range, digest) in &pins {
                assert_eq!(subject.tree.pin_at(&range.start).digest, *digest);
            }

            disk.save(&subject.tree);
            if round % 4 == 3 {
                subject.check_mixed();
                disk.restart(subject);
            }
            edits = any_edits(&mut rng, round >= 25);
        }

        let [subject, _] = &mut subjects;
        subject.convert(usize::MAX);
        assert!(subject.tree.is_converted());
        assert_eq!(subject.tree.bytes_to_convert(), 0);
        subject.check_mixed();
    }
}

#[test]
fn a_tree_that_shrinks_to_an_unconverted_page_keeps_hashing_by_rows() {
    let mut subject = Subject::default();
    subject.apply((0..40).map(|number| set(number, 3000)));
    subject.convert(1);
    while subject.tree.level() > 0 {
        subject.apply((0..39).map(|number| (key(number), None)));
        assert_eq!(subject.tree.hashing(), Hashing::ByRows);
        subject.check_mixed();
        subject.convert(1);
    }
}

#[test]
fn a_step_of_the_conversion_reads_only_its_own_leaves() {
    let store = Arc::new(Counted::default());
    let mut subject = Subject {
        cache: Cache::new(store.clone()),
        ..Subject::default()
    };
    subject.apply((0..1000).map(|number| set(number, 3000)));
    assert_eq!(subject.tree.bytes_to_convert(), subject.tree.bytes());

    subject.convert(100);
    assert_eq!(store.reads.load(Ordering::Relaxed), 100);
    assert_eq!(store.announcements.load(Ordering::Relaxed), 100);
    assert_eq!(
        subject.tree.bytes_to_convert(),
        subject.tree.bytes() / 10 * 9
    );
}

#[test]
fn a_put_does_not_hash_the_other_rows_of_its_leaf() {
    let mut subject = Subject::default();
    subject.convert(1);
    subject.apply((0..3).map(|number| set(number, 1000)));

    let before = hashed_bytes_in_thread();
    subject.apply([set(1, 100)]);
    let row = (1 + 100) + (1 + 32) + (1 + 7 + 32);
    assert_eq!(hashed_bytes_in_thread() - before, row + 1 + 3 * 32);
}

#[test]
fn a_forged_fence_over_too_many_rows_only_changes_the_root() {
    let mut subject = Subject::default();
    subject.convert(1);
    subject.apply((0..300).map(|number| set(number, 0)));

    let mut cache = Cache::default();
    let mut loader = Loader::new(&mut cache);
    let entries = subject.tables.into_iter();
    let entries = entries.filter(|(key, _)| !Loader::is_fence(key) || key.len() == 2);
    entries.for_each(|(key, body)| loader.add(key, body));
    assert_ne!(loader.finish().root(), subject.tree.root());
}

#[test]
fn an_inner_page_without_whole_digests_is_malformed() {
    let mut page = vec![0x11];
    write_row(b"", &[0; 31], &mut page);
    assert!(Page::from_bytes(page.into()).is_err());
}
