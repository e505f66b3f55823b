//! Reads of excerpts beside a plain map, with pages of both kinds.

use super::*;

/// Returns a tree with long, short and removed stretches of rows, of which about `pages` leaves are
/// hashed by rows. Also returns its rows.
fn mixed(rng: &mut ChaCha8Rng, pages: usize) -> (Tree, BTreeMap<Bytes, Bytes>) {
    let mut subject = Subject::default();
    let mut rows = BTreeMap::new();
    let added = (0..600).map(|number| set(2 * number, [0, 30, 400, 1500][rng.random_range(0..4)]));
    let added = Vec::from_iter(added);
    let start = rng.random_range(0..1000);
    let removed = Vec::from_iter((start..start + 150).map(|number| (key(number), None)));

    for edits in [added, removed] {
        apply_changes(&mut rows, edits.clone());
        subject.apply(edits);
    }
    let mut fences = Vec::new();
    subject.tree.convert(pages, &mut subject.cache, &mut fences);
    (subject.tree, rows)
}

/// A lookup if `count` is 0, and otherwise a scan of that many rows.
#[derive(Clone, Debug)]
struct Read {
    key: Bytes,
    count: usize,
}

impl Read {
    fn random(rng: &mut ChaCha8Rng, near: u32) -> Self {
        Self {
            key: key(near + rng.random_range(0..40)),
            count: [0, 0, 1, 3, 20][rng.random_range(0..5)],
        }
    }

    /// Returns the rows that it has found, and whether it has reached its end.
    fn run(&self, tree: &dyn Reads) -> (Vec<(Bytes, Bytes)>, Result<(), Missing>) {
        let mut found = Vec::new();
        let result = if self.count == 0 {
            let body = tree.body(&self.key);
            body.map(|body| found.extend(body.map(|body| (self.key.clone(), body))))
        } else {
            tree.scan(&self.key, &mut |row| {
                found.push((row.key().clone(), row.body()?));
                Ok(found.len() < self.count)
            })
        };
        (found, result)
    }

    fn expected(&self, rows: &BTreeMap<Bytes, Bytes>) -> Vec<(Bytes, Bytes)> {
        let later = rows.range(self.key.clone()..).take(self.count.max(1));
        let found = later.filter(|(key, _)| self.count > 0 || **key == self.key);
        Vec::from_iter(found.map(|(key, body)| (key.clone(), body.clone())))
    }
}

fn encoded(walk: &Walk<'_>) -> Bytes {
    let mut out = Vec::new();
    write_excerpt(walk, &mut out).expect("the pages are within bounds");
    out.into()
}

/// A hostile member can choose any excerpt of the true tree, so this asks each one for other reads
/// than those that it was made for.
#[test]
fn withholding_any_part_never_changes_what_a_read_returns() {
    let (mut complete, mut cut) = (0, 0);
    for seed in 0..consortium_testing::tiered(6, 120) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (tree, rows) = mixed(&mut rng, [1, 30, usize::MAX][seed as usize % 3]);

        for round in 0..100 {
            let near = [0, 1170, rng.random_range(0..1200)][round.min(2)];
            let asked = Vec::from_iter((0..1 + round % 6).map(|_| Read::random(&mut rng, near)));
            let walk = Walk::of_tree(&tree, usize::MAX);
            for read in &asked {
                assert_eq!(read.run(&walk), (read.expected(&rows), Ok(())));
            }
            let excerpt = read_excerpt(&encoded(&walk)).expect("it is well-formed");
            walk.need_all_bounds();
            let (root, pages) = read_excerpt_pages(&encoded(&walk)).expect("it is well-formed");
            assert_eq!((excerpt.root(), root), (tree.root(), tree.root()));

            // A walk on an anchor's pages must be as safe as the excerpt, and prove the same.
            let again = Walk::of_pages(&root, &pages);
            for read in &asked {
                let expected = (read.expected(&rows), Ok(()));
                assert_eq!(read.run(&excerpt), expected, "seed {seed}: {read:?}");
                assert_eq!(read.run(&again), expected, "seed {seed}: {read:?}");
            }
            assert!(!excerpt.has_needless_value(), "seed {seed}");
            again.need_all_bounds();
            assert_eq!(encoded(&again), encoded(&walk), "seed {seed}");

            for _ in 0..40 {
                let read = Read::random(&mut rng, near);
                let expected = read.expected(&rows);
                for (found, result) in [read.run(&excerpt), read.run(&again)] {
                    if result.is_ok() {
                        assert_eq!(found, expected, "seed {seed}: {read:?}");
                        complete += 1;
                    } else {
                        assert!(expected.starts_with(&found), "seed {seed}: {read:?}");
                        cut += 1;
                    }
                }
            }
        }
    }
    assert!(complete > 1000 && cut > 1000, "{complete} and {cut}");
}

#[test]
fn an_excerpt_that_is_nested_too_deeply_is_rejected() {
    let nested = |levels: usize| {
        let inner = [&[3, 1][..], &[0; 32]].concat();
        read_excerpt(&[inner.repeat(levels - 1), vec![2, 0, 0]].concat().into())
    };
    assert!(nested(32).is_ok());
    assert!(nested(33).is_err());
}

#[test]
fn pages_that_repeat_a_child_do_not_form_a_huge_tree() {
    let mut pages = KnownPages::default();
    let mut digest = pages.insert(Page::of_rows(&[]));
    for _ in 0..30 {
        digest = pages.insert(Page::written(|out| {
            out.push(Hashing::Whole.inner_tag());
            (0..16).for_each(|low| write_row(&[low], digest.as_bytes(), out));
        }));
    }

    let scanned = Walk::of_pages(&digest, &pages).scan(&[], &mut |_| Ok(true));
    assert_eq!(scanned, Err(Missing));
}
