//! The ledger stores a signed group as a unit, but decides on each transaction as the naive ledger
//! does, which knows nothing about groups.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;

/// Returns a group whose transactions mostly share their expiry, and often overlap earlier groups.
fn random_group(rng: &mut ChaCha8Rng, height: u64) -> Group {
    let (first, count) = (rng.random_range(0..150), rng.random_range(1..40));
    let client = rng.random_range(0..3);
    let mut expiry = height + rng.random_range(0..=10);
    let transaction = |sequence| {
        if rng.random_ratio(1, 12) {
            expiry = height + rng.random_range(0..=12) - 1;
        }
        let operation = if rng.random_ratio(1, 20) { "b" } else { "a" };
        (sequence, expiry, operation)
    };
    let transactions: Vec<Triple> = (first..first + count).map(transaction).collect();
    group(client, &transactions)
}

#[test]
fn overlapping_groups_get_the_verdicts_and_leave_the_entries_of_the_naive_ledger() {
    for seed in 0..12 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let most = [60, 1_000][seed as usize % 2];
        let document = document(|p| p.remembered_max = most);
        let (mut ledger, mut naive) = (Ledger::genesis(&document), Naive::default());
        for height in 1..50 {
            let groups = (0..rng.random_range(0..4)).map(|_| random_group(&mut rng, height));
            let groups: Vec<Group> = groups.collect();
            let want = naive.apply(height, &groups, most as usize);
            let applied = apply(&mut ledger, groups);
            let names = applied.answers.iter().map(|a| (a.client, a.sequence));
            let got: Vec<_> = names.zip(kinds(&applied)).collect();
            assert_eq!(got, want, "seed {seed}, height {height}");

            // The naive ledger lists its entries in the order of a snapshot.
            let (parts, entries) = (ledger.parts().clone(), naive.entries.clone());
            let restored = Ledger::restore(&document, parts, None, entries);
            let restored = restored.expect("the entries are consistent");
            let mut want = naive.entries.clone();
            want.sort_by_key(|(name, executed)| (executed.expiry, *name));
            for one in [&ledger, &restored] {
                let got: Vec<_> = one.all_executed().collect();
                assert_eq!(got, want, "seed {seed}, height {height}");
            }
            if rng.random_ratio(1, 6) {
                ledger = restored;
            }
        }
    }
}
