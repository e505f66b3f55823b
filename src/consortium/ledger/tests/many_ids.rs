//! From format 7, the table of ids forgets none, and keeps them out of memory.

use std::sync::atomic::{AtomicUsize, Ordering};

use consortium_blocks::Feature;

use super::ids::Run;
use super::ids_of_names::{NEW, NEWEST, OLD};
use super::own::secret;
use super::signers::through_a_snapshot;
use super::*;

const FORMAT: u8 = Feature::ManyIds.first_format();
const ONE_SIGNER_BYTES: usize = 2 + 48;

/// A file that counts the chunks that it holds.
#[derive(Debug, Default)]
struct CountingFile(Arc<AtomicUsize>);

#[derive(Debug)]
struct Page(Bytes, Arc<AtomicUsize>);

impl IdFile for CountingFile {
    fn write(&self, bytes: &[u8]) -> Option<Arc<dyn StoredIds>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let page = Page(Bytes::copy_from_slice(bytes), Arc::clone(&self.0));
        Some(Arc::new(page))
    }
}

impl StoredIds for Page {
    fn read(&self) -> Bytes {
        self.0.clone()
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        self.1.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Run {
    /// Executes `count` ids from `first`, each with an operation of its own. `count` is a multiple
    /// of 100.
    fn write_distinct(&mut self, who: u8, first: u64, count: u64) {
        for start in (first..first + count).step_by(100) {
            self.pass(0, 6);
            let groups = (start..start + 100).map(|id| self.distinct(who, id, id));
            assert_eq!(self.apply(groups.collect()).receipts.len(), 100);
        }
        self.pass(0, 6);
    }

    fn distinct(&self, who: u8, id: u64, operation: u64) -> Group {
        let mut group = self.with_id(who, id, "x");
        group.transactions[0].operation = format!("write {operation}").into();
        group
    }

    fn send_distinct(&mut self, who: u8, id: u64, operation: u64) -> &'static str {
        kinds(&self.apply(vec![self.distinct(who, id, operation)]))[0]
    }
}

#[test]
fn from_format_7_an_account_pays_for_its_ids_for_good() {
    let limits = [FORMAT - 1, FORMAT]
        .map(|format| ids_limit(&Parameters::default(), LedgerRules::new(format, 0)));
    assert_eq!(limits, [24_000_000, 384_000_000]);

    for (format, factor, for_key) in [(FORMAT - 1, 1, 0), (FORMAT, 16, 64)] {
        let mut run = Run::new(format);
        assert_eq!(run.flood(0, 0), factor * (1_530 + 120) - for_key);
        assert_eq!(
            run.flood(1, 0),
            factor * 120 - for_key,
            "a share stays free"
        );
        assert_eq!(run.send(0, 0, "x"), "completed");

        run.pass(26, 3);
        run.pass(24, 110);
        run.restart();
        let expected = if format < FORMAT { "executed" } else { "busy" };
        assert_eq!(run.send(0, 1 << 40, "x"), expected);
    }
}

#[test]
fn a_ledger_with_its_ids_in_a_file_computes_the_same() {
    let file = CountingFile::default();
    let pages = Arc::clone(&file.0);
    let mut in_memory = Run::new(FORMAT);
    let mut in_file = Run::new(FORMAT);
    in_file.ledger = in_file.ledger.with_id_file(Arc::new(file));

    for run in [&mut in_memory, &mut in_file] {
        run.write_distinct(0, 0, 5_200);
        assert_eq!(run.send_distinct(0, 1_500, 1_500), "completed");
        assert_eq!(run.send_distinct(0, 1_500, 1), "conflict");
    }
    assert_eq!(pages.load(Ordering::Relaxed), 5);
    assert_eq!(in_file.ledger.digest(), in_memory.ledger.digest());
    through_a_snapshot(&in_file.genesis, &in_file.ledger);
    assert_eq!(in_file.successor().send_distinct(0, 7, 7), "completed");

    for run in [&mut in_memory, &mut in_file] {
        run.pass(26, 1);
        run.pass(24, 102);
    }
    assert_eq!(pages.load(Ordering::Relaxed), 5);
    let sizes = in_file.ledger.id_chunks().into_iter();
    let sizes = Vec::from_iter(sizes.map(|chunk| chunk.to_bytes().len() - 36));
    assert_eq!(sizes[0], 1_024 * 24 + ONE_SIGNER_BYTES);
    assert_eq!(sizes[1..5], [1_024 * 24; 4], "the named writes are gone");
    assert_eq!(in_file.ledger.digest(), in_memory.ledger.digest());
    in_file.restart();
}

#[test]
fn from_format_7_an_id_outlasts_ten_years_new_keys_and_restores() {
    let age = |run: &mut Run| {
        run.pass(26, 1);
        run.pass(365 * 24, 102);
        run.restart();
    };
    let keys = [OLD, NEW].map(|key| secret(key).public());

    for format in [FORMAT - 1, FORMAT] {
        let mut run = Run::new(format);
        run.add(0, OLD);
        assert_eq!(run.send(OLD, 1, "open"), "executed");
        run.replace(0, NEW);
        for year in 0..10 {
            age(&mut run);
            assert_eq!(run.send(NEW, 100 + year, "pay"), "executed");
            if year == 4 {
                let earlier = run.ledger.earlier_keys(&keys[1]);
                assert_eq!(earlier[0].may_have_ids, format == FORMAT);
            }
        }
        run.ledger = through_a_snapshot(&run.genesis, &run.ledger);

        for _ in 0..2 {
            run = run.successor();
            age(&mut run);
        }
        let earlier = run.ledger.earlier_keys(&keys[1]).into_iter();
        let earlier = Vec::from_iter(earlier.map(|earlier| earlier.key));
        let first = run.ledger.height_of_id(&(keys[0], 1));
        if format == FORMAT {
            assert_eq!((earlier, first), (vec![keys[0]], Some(Height(0))));
            assert_eq!(run.send(NEW, 100, "pay"), "completed");
        } else {
            assert_eq!((earlier, first), (vec![], None));
        }
    }
}

#[test]
fn a_crowded_table_still_stops_the_retry_of_a_new_key() {
    let mut run = Run::new(FORMAT);
    run.add(0, OLD);
    run.add(1, NEWEST);
    run.write_distinct(OLD, 0, 4_100);

    // The first 2,100 writes have 12 bytes each, and the others share them within a chunk.
    let sizes = run.ledger.id_chunks().into_iter();
    let sizes = Vec::from_iter(sizes.map(|chunk| chunk.to_bytes().len() - 36));
    let full = 1_024 * 24;
    let mut expected = [1_024, 1_024, 53, 1].map(|writes| full + 12 * writes);
    expected[0] += ONE_SIGNER_BYTES;
    assert_eq!(sizes[..4], expected);

    run.replace(0, NEW);
    run.pass(24, 10);
    run.restart();
    for operation in [5, 3_500] {
        assert_eq!(run.send_distinct(NEW, 9, operation), "possible retry");
    }
    assert_eq!(run.send_distinct(NEWEST, 9, 3_500), "executed");

    // A new write needs its signer's confirmation, and then executes once.
    assert_eq!(run.send(NEW, 10, "new"), "possible retry");
    assert_eq!(kinds(&run.confirm(NEW, 10, "new")), ["executed"]);
    run.pass(0, 20);
    assert_eq!(run.send(NEW, 10, "new"), "completed");
}
