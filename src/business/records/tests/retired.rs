//! Version numbers never repeat although keys are removed, and new keys mostly begin at 1.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;

fn queue(prefix: &str) -> Value {
    create(prefix, &["everybody"], json!({"keep_seconds": 1}))
}

fn number(ledger: &Ledger, key: &str) -> Option<u64> {
    let head = ledger.records.draft.head(key.as_bytes());
    head.map(|head| head.version.number)
}

fn count_rows(ledger: &Ledger, prefix: &[u8]) -> usize {
    let (tree, mut count) = (&ledger.records.draft.state.tree, 0);
    tree.scan(prefix, |_, _| {
        count += 1;
        true
    });
    count
}

/// Writes and deletes `keys`, and waits until their markers have expired.
fn use_up(ledger: &mut Ledger, keys: impl Iterator<Item = String>) {
    let operations = keys.flat_map(|key| [put(&key, "v"), del(&key)]);
    ledger.block(&Vec::from_iter(operations.map(|it| ("bob", bytes(&it)))));
    ledger.time_us += 31 * 86_400 * SECOND;
    ledger.block(&[]);
}

#[test]
fn numbers_rise_as_in_a_model_that_forgets_no_key() {
    let long = format!("b/{}", "x".repeat(125));
    let prefixes = ["a/", "a/1", "b/", &long, "bob/", "c"];
    for seed in 0..consortium_testing::tiered(4, 100) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (mut ledger, mut model) = (Ledger::of(4, Records::new()), BTreeMap::new());
        for _ in 0..150 {
            let prefix = prefixes[rng.random_range(0..prefixes.len())];
            let keys = (0..12).map(|_| format!("{prefix}{}", rng.random_range(0..60)));
            let keys = BTreeSet::from_iter(keys);
            let puts = keys.iter().map(|key| ("bob", bytes(&put(key, "v"))));
            let outcomes = ledger.block(&Vec::from_iter(puts));
            for (key, outcome) in keys.iter().zip(outcomes) {
                assert_eq!(outcome.code, 0, "seed {seed}");
                let now = number(&ledger, key);
                assert!(
                    now > model.insert(key.clone(), now).flatten(),
                    "seed {seed}"
                );
            }
            let deletions = keys.iter().map(|key| ("bob", bytes(&del(key))));
            ledger.block(&Vec::from_iter(deletions));
            model.extend(keys.iter().map(|key| (key.clone(), number(&ledger, key))));
            let (who, operation) = match rng.random_range(0..8) {
                0..=2 => ("bob", queue(prefix)),
                3 => ("vote", json!({"remove_space": {"prefix": prefix}})),
                4 => ("vote", json!({"clear_space": {"prefix": prefix}})),
                5 => ("vote", remove_account("bob")),
                _ => {
                    ledger.time_us += 31 * 86_400 * SECOND;
                    ledger = ledger.reloaded();
                    continue;
                }
            };
            ledger.block(&[(who, bytes(&operation))]);
        }
        assert!(count_rows(&ledger, b"v") > 0, "seed {seed}");
    }
}

#[test]
fn ascending_keys_and_the_keys_of_other_regions_begin_at_1() {
    let mut ledger = Ledger::of(4, Records::new());
    for prefix in ["queue/", "quiet/"] {
        ledger.succeeds("alice", queue(prefix));
    }
    use_up(&mut ledger, (0..300).map(|it| format!("queue/{it:05}")));
    assert_eq!(count_rows(&ledger, b"vqueue/"), 16);
    let scattered = (b'0'..=b'z').flat_map(|it| [0, 1].map(|end| format!("{}{end}", it as char)));
    use_up(&mut ledger, scattered);
    for (key, expected) in [
        ("queue/00299", 3),
        ("queue/00300", 1),
        ("quiet/1", 1),
        ("alice/1", 1),
        ("00a", 3),
    ] {
        ledger.succeeds("alice", put(key, "v"));
        assert_eq!(number(&ledger, key), Some(expected), "{key}");
    }
}

#[test]
fn removed_spaces_leave_a_bounded_number_of_rows() {
    let mut ledger = Ledger::of(4, Records::new());
    for round in 0..10 {
        let prefix = format!("s{round}/");
        ledger.succeeds("bob", queue(&prefix));
        use_up(&mut ledger, (0..20).map(|it| format!("{prefix}{it}")));
        let remove = json!({"remove_space": {"prefix": prefix}});
        ledger.succeeds("bob", remove);
        assert_eq!([b"v", b"t"].map(|it| count_rows(&ledger, it)), [16, 1]);
    }
}

#[test]
fn a_space_inherits_a_number_that_strangers_cannot_raise() {
    let mut ledger = Ledger::of(4, Records::new());
    // The first nine keys merge into the range from `c` to `k`.
    use_up(&mut ledger, ('c'..='z').map(String::from));
    ledger.succeeds("alice", queue("e/"));
    use_up(&mut ledger, ["d", "f"].into_iter().map(String::from));
    for (key, expected) in [("d", 5), ("e/1", 3), ("f", 5)] {
        ledger.succeeds("alice", put(key, "v"));
        assert_eq!(number(&ledger, key), Some(expected), "{key}");
    }
}
