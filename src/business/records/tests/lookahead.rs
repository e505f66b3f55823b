//! Finding a block's leaves in advance changes no result, and its reads are bounded.

use std::sync::atomic::Ordering;

use super::*;

#[test]
fn a_key_is_found_again_after_the_tree_has_changed_within_the_block() {
    let mut ledger = Ledger::of(4, Records::new());
    let operation = |key: &str, value: &str| ("alice", bytes(&put(key, value)));
    ledger.block(&[operation("key", "first")]);
    // These values overflow the buffer, so the tree changes between the two puts of the key.
    let long = "v".repeat(120_000);
    let mut operations = vec![operation("key", "second")];
    operations.extend((0..40).map(|number| operation(&format!("long/{number}"), &long)));
    operations.push(operation("key", "third"));
    let applications = ledger.records.draft.applications;
    assert!(ledger.block(&operations).iter().all(|it| it.code == 0));
    assert_eq!(ledger.records.draft.applications, applications + 2);
    let numbers = ledger.history("key").into_iter().map(|it| it.number);
    assert_eq!(Vec::from_iter(numbers), [3, 2, 1]);
}

#[test]
fn rejected_transactions_announce_a_bounded_number_of_pages() {
    let (mut ledger, store) = (Ledger::of(4, Records::new()), Arc::new(Counted::default()));
    ledger.records.use_store(store.clone());
    let value = "v".repeat(3000);
    let puts = (0..500).map(|number| put(&format!("{number:03}"), &value));
    ledger.all_succeed("alice", puts);
    // The first key is reserved, so each transaction is rejected before it reads the others.
    let first = Transaction::default().put(format!("{TABLES}key"), "");
    let keys = (0..500).map(|number| format!("{number:03}"));
    let transaction = Operation::Transact(keys.fold(first, |all, key| all.put(key, "")));
    let operation = ("alice", transaction.to_bytes().expect("it is valid"));
    let results = ledger.block(&vec![operation; 40]);
    assert!(results.iter().all(|it| it.code == Code::Denied as u16));
    let announcements = store.announcements.load(Ordering::Relaxed);
    assert_eq!(announcements, (8 << 10) + 2 * 40);
}
