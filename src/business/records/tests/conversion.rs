//! The move to format 7. `closings::model` tests it among random writes, closings and restarts.

use super::closed::ClosedError;
use super::saved::{Disk, assert_same};
use super::*;

/// Two of these values never share a leaf.
const PAGE_VALUE_BYTES: usize = 3000;

impl Ledger {
    pub(super) fn converted_percent(&self) -> Option<u64> {
        let rules = LedgerRules::new(self.format, 0);
        self.records.reader().converted_percent(rules)
    }

    pub(super) fn has_map(&self) -> bool {
        self.records.draft.state.map.is_some()
    }

    /// Moves to format 7, and returns the number of blocks that the conversion then takes.
    fn convert(&mut self) -> usize {
        self.format = 7;
        let rules = LedgerRules::new(self.format, 0);

        let mut blocks = 0;
        let mut last_percent = 0;
        while let Some(operation) = self.records.reader().idle_operation(rules) {
            let percent = self.converted_percent().expect("it is converting");
            assert!((last_percent..=100).contains(&percent));
            last_percent = percent;

            self.block(&[("alice", operation)]);
            blocks += 1;
        }

        assert!(!self.has_map());
        blocks
    }

    /// Returns the value of `key`, as its proof shows it.
    fn proved_value(&self, key: &str) -> Option<Bytes> {
        let root = self.root();
        let proof = self.records.prove(key.as_bytes(), &root).unwrap();
        self.records.verify(&root, key.as_bytes(), &proof).unwrap()
    }
}

/// Returns a ledger of format 6 with a leaf for each of `count` keys under `a/`.
fn with_leaves(records: Records, count: usize) -> Ledger {
    let mut ledger = Ledger::of(6, Records::new());
    ledger.records = records;
    ledger.succeeds("alice", space("a/", &["alice"]));

    let value = "v".repeat(PAGE_VALUE_BYTES);
    let write = |number| put(&format!("a/{number:05}"), &value);
    ledger.all_succeed("alice", (0..count).map(write));
    ledger
}

#[test]
fn a_new_ledger_has_no_map_and_asks_for_no_blocks() {
    let mut ledger = Ledger::of(7, Records::new());
    assert_eq!(ledger.converted_percent(), None);

    ledger.block(&[("alice", bytes(&put("key", "value")))]);
    assert!(!ledger.has_map());
    assert_eq!(ledger.converted_percent(), None);
    assert_eq!(ledger.proved_value("key").unwrap(), "value");

    let tree_root = ledger.records.draft.state.tree.root();
    let input = [&b"state\0"[..], tree_root.as_bytes()].concat();
    assert_eq!(ledger.root(), Digest::of(Domain::Map, &input));
    assert!(!ledger.reloaded().has_map());
}

#[test]
fn a_ledger_of_format_6_converts_nothing() {
    let mut ledger = with_leaves(Records::new(), 10);
    let root = ledger.root();
    ledger.block(&[]);
    assert_eq!(ledger.root(), root);
    assert_eq!(ledger.converted_percent(), None);
}

#[test]
fn each_block_converts_a_bounded_number_of_pages() {
    // 100 leaves have the bytes of 75 full ones, so each block converts 75 / 16 = 4 of them. Those
    // of 11,500 leaves would allow 543, which is above the bound of 512.
    for (leaves, blocks) in [(100, 25), (11_500, 23)] {
        let mut ledger = with_leaves(Records::new(), leaves);
        assert_eq!(ledger.convert(), blocks, "{leaves} leaves");
    }
}

#[test]
fn proofs_of_earlier_states_hold_only_under_their_own_roots() {
    let mut ledger = with_leaves(Records::new(), 10);
    let old_root = ledger.root();
    ledger.convert();
    let new_root = ledger.root();

    let records = &ledger.records;
    for key in [&b"a/00003"[..], b"a/absent"] {
        let old = records.prove(key, &old_root).unwrap();
        let new = records.prove(key, &new_root).unwrap();
        let value = records.verify(&old_root, key, &old).unwrap();
        assert_eq!(records.verify(&new_root, key, &new).unwrap(), value);
        assert!(records.verify(&new_root, key, &old).is_err());
        assert!(records.verify(&old_root, key, &new).is_err());
    }
}

#[test]
fn the_saved_map_is_removed_and_its_pages_are_freed() {
    let mut disk = Disk::default();
    let mut ledger = with_leaves(disk.empty_records(), 200);
    disk.save(ledger.records.whole_image());
    assert!(disk.has_groups());

    ledger.convert();
    ledger.records.release(ledger.records.height);
    disk.save(ledger.records.image().unwrap());
    assert!(!disk.has_groups());
    assert_same(&disk.reopen(ledger.records.height), &ledger.records);

    // A member that restores the same state never writes a map.
    let mut other_disk = Disk::default();
    let mut restored = other_disk.empty_records();
    let mut chunks = ledger.records.snapshot(20_000).chunks.map(Ok);
    restored.restore(&mut chunks).unwrap();
    drop(chunks);
    other_disk.save(restored.whole_image());
    assert_eq!(disk.kept_pages(), other_disk.kept_pages());
}

#[test]
fn erased_and_closed_keys_stay_so() {
    let mut ledger = with_leaves(Records::new(), 20);
    let people = create("people/", &["alice"], json!({"forgettable": true}));
    ledger.succeeds("alice", people);
    let value = stand_in(b"people/1", &[1; 32], b"Ann");
    let write = Operation::Transact(Transaction::default().put("people/1", value));
    let write = [("alice", write.to_bytes().unwrap())];
    assert_eq!(ledger.block(&write)[0].code, 0);
    ledger.succeeds("alice", forget("people/1"));

    let archive = ledger.close_and_confirm("a/0000");
    ledger.reach(b"a/0000", Phase::Closed);
    let content = ledger.closing(b"a/0000").content;

    ledger.convert();
    let mut ledger = ledger.reloaded();
    assert_eq!(word(&ledger.block(&write)[0]), "erased");
    assert!(ledger.history("people/1")[0].is_forgotten);
    assert_eq!(ledger.says("alice", put("a/00003", "again")), "closed");
    assert_eq!(ledger.closing(b"a/0000").content, content);

    // The closed key is never proved absent, and its book still has its value.
    assert!(ledger.records.prove(b"a/00003", &ledger.root()).is_err());
    let query = Query::Get("a/00003".into(), None);
    let source = ledger.source();
    let without_book = source.prove(&query, &|_| None);
    assert!(matches!(without_book, Err(ClosedError::Missing { .. })));

    let proof = source.prove(&query, &|id| archive.get(&id.digest).cloned());
    let (_, answer) = check_answer(&ledger.root(), &proof.unwrap().into()).unwrap();
    let value = answer.entries[0].version.clone().unwrap().value.unwrap();
    assert_eq!(value.len(), PAGE_VALUE_BYTES);
}

#[test]
fn the_pages_of_a_cancelled_closing_are_converted_without_a_map() {
    let mut ledger = with_leaves(Records::new(), 20);
    ledger.succeeds("alice", close("a/0000"));
    ledger.reach(b"a/0000", Phase::Copying);
    ledger.convert();
    assert!(ledger.proved_value("a/00003").is_some());

    let cancel = Operation::CancelClosing("a/0000".into());
    ledger.block(&[("alice", cancel.to_bytes().unwrap())]);
    assert!(ledger.converted_percent().is_some());
    let mut ledger = ledger.reloaded();
    assert!(!ledger.has_map());

    // A new closing waits, so that its book gets no old pages.
    ledger.succeeds("alice", close("a/"));
    assert_eq!(ledger.closing(b"a/").phase, Phase::Sealing);
    ledger.convert();
    let archive = ledger.confirm_at_both("a/");

    // An empty leaf has the same digest in both forms.
    for (digest, page) in archive.into_iter().filter(|(_, page)| page.len() > 1) {
        assert_ne!(digest, Digest::of(Domain::Map, &page));
    }
}

#[test]
fn a_successor_continues_the_conversion_of_its_predecessor() {
    let mut ledger = with_leaves(Records::new(), 20);
    ledger.format = 7;
    ledger.block(&[]);

    let mut successor = Ledger::of(7, Records::new());
    let mut entries = ledger.records.entries().map(Ok);
    successor.records.load(&mut entries, 0).unwrap();
    assert_eq!(successor.root(), ledger.root());
    assert_eq!(successor.converted_percent(), ledger.converted_percent());

    successor.convert();
    let all = Query::List(Range::of("a/"), None);
    assert_eq!(successor.ask(all.clone()).entries, ledger.ask(all).entries);
}
