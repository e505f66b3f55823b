//! Pruned tables have no faults, even if the member was killed after any commit of the pruning.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use consortium_datadir::store::table_writer::{Files, Pruning, STANDING, Standing, TableWriter};
use consortium_storage::{TableError, Tables, Tapped, copy_tables};

use super::*;

const FLOOR: u64 = 24;

/// Prunes up to [`FLOOR`] with tables that take so many commits; gives whether that was enough.
fn prune(world: &World, commits: usize, receipts: u64) -> bool {
    let tables = open_redb(&world.data().join("tables"));
    let row = tables.get("meta", STANDING).expect("readable");
    let row = row.expect("it stands somewhere");
    let standing: Standing = codec::decode(&row, codec::ENCODED_BYTES_MAX).expect("a standing");
    let saved = standing.saved();
    let left = AtomicUsize::new(commits);
    let commit = move |tables: &dyn Tables, batch| {
        let take = |left: usize| left.checked_sub(1);
        match left.try_update(Ordering::Relaxed, Ordering::Relaxed, take) {
            Ok(_) => tables.commit(batch),
            Err(_) => Err(TableError::Poisoned {
                cause: "killed".into(),
            }),
        }
    };
    let index = world.indexing(Arc::new(Tapped { tables, commit }));
    let files = Files {
        needed: standing.needed.into_iter().collect(),
        ..Files::default()
    };
    let table_writer = TableWriter::new(index, 16, standing.parts, saved, files);
    let mut table_writer = table_writer.expect("readable");
    table_writer.settle(saved.file);
    let pruning = Pruning {
        floor: Height(FLOOR),
        receipts,
        before: saved.file,
        held: BTreeSet::new(),
    };
    table_writer.prune(&pruning).is_ok()
}

/// What is found, but for the snapshot that a member has which prunes, and this one has not.
fn found(world: &World) -> Vec<String> {
    let faults = verify(world).faults.into_iter().map(|fault| fault.what);
    faults
        .filter(|what| !what.contains("are pruned, but no snapshot covers them"))
        .collect()
}

#[test]
fn what_pruning_leaves_is_no_fault_wherever_a_kill_cut_it_off() {
    let (world, mut story) = world();
    world.write(&story);
    let place = block_at(&story, FLOOR);
    let receipts = block_mut(&mut story, place).header.receipts.size;
    let tables = world.data().join("tables");
    let whole = world.folder.path().join("whole");
    copy_tables(&tables, &whole).expect("copied");
    let mut kills = 0;
    loop {
        let is_done = prune(&world, kills, receipts);
        assert_eq!(found(&world), [""; 0], "behind commit {kills}");
        if is_done {
            break;
        }
        fs::remove_dir_all(&tables).expect("ours");
        copy_tables(&whole, &tables).expect("copied");
        kills += 1;
    }
    assert!(kills >= 3, "the floor, batches, the rest");

    // The rows that must be left are missed, and foreign ones are named.
    for (table, is_lost) in [("batches", true), ("tiles", true), ("batches", false)] {
        let mut row = (Vec::new(), Vec::new());
        edit_tables(&world.member(), |tables, batch| {
            let rows = tables.scan(table, &Range::all(), Direction::Forward, usize::MAX);
            let newest = rows.expect("readable").into_iter();
            row = newest
                .max_by_key(|(_, row)| row.clone())
                .expect("rows are left");
            if is_lost {
                batch.delete(table, row.0.clone())
            } else {
                batch.put(table, [7; 32], row.1.clone())
            }
        });
        let found = found(&world);
        let named = format!("table {table}, key ");
        assert!(found.iter().any(|what| what.contains(&named)), "{found:?}");
        edit_tables(&world.member(), |_, batch| {
            batch.delete(table, [7; 32]);
            batch.put(table, row.0, row.1);
        });
    }
    assert_eq!(found(&world), [""; 0], "every change was taken back");
}
