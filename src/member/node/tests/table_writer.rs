//! Tests the order in which the table writer deletes rows, and what it asks to have saved again.
//! Each commit is inspected as if the process were killed right after it.

use std::collections::BTreeSet;
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};

use consortium_blocks::codec;
use consortium_blocks::receipts::{MemoryNodes, ReceiptTree};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::store::index::{BATCHES, BLOCKS, META, SEQUENCES};
use consortium_datadir::store::table_writer::{
    Boundary, Files, Pruning, STANDING, Standing, TableWriter,
};
use consortium_datadir::store::{TABLES, receipt_tiles};
use consortium_datadir::testing::{World, open_redb};
use consortium_replica::log_records::Name;
use consortium_replica::{Command, Ledger};
use consortium_storage::{Batch, Position, Tables, Tapped};

use super::{empty_block, first_number};
use crate::replica::write_behind::WriteBehind;
use crate::threads::messages::{TableNote, ToReplica};
use crate::threads::wakeup;

/// Rows of each table: more than go in one commit.
const ROWS: u64 = 700;
const FLOOR: u64 = 650;

/// What the tables say behind a commit: up to where they are pruned, the lowest block, the lowest
/// event.
type Seen = (Height, u64, u64);

/// What was seen behind each commit, and the most rows that one took.
#[derive(Default)]
struct Seens {
    all: Vec<Seen>,
    most: u64,
}

fn rows(tables: &dyn Tables) -> u64 {
    let counts = TABLES.map(|table| super::rows(tables, table).len() as u64);
    counts.iter().sum()
}

fn look(tables: &dyn Tables) -> Seen {
    let row = tables.get(META, STANDING).expect("readable");
    let standing: Option<Standing> =
        row.map(|row| codec::decode(&row, codec::ENCODED_BYTES_MAX).expect("a standing"));
    let pruned = standing.map_or(Height(0), |standing| standing.pruned.height);
    (
        pruned,
        first_number(tables, BLOCKS),
        first_number(tables, SEQUENCES),
    )
}

/// Tables with a block, an event and a batch of each height.
fn filled(world: &World, seens: &Arc<Mutex<Seens>>) -> Arc<dyn Tables> {
    let tables = open_redb(&world.member().join("watched"));
    let mut batch = Batch::new();
    for height in 1..=ROWS {
        let place = [0_u8; 12]; // In no log file that is kept.
        batch.put(BLOCKS, height.to_be_bytes(), place);
        batch.put(SEQUENCES, (height - 1).to_be_bytes(), height.to_be_bytes());
        batch.put(
            BATCHES,
            [&height.to_be_bytes()[..], &[0; 24]].concat(),
            place,
        );
        batch.put(receipt_tiles::TILES, receipt_tiles::key(0, height), [1; 32]);
    }
    tables.commit(batch).expect("committed");
    let seens = Arc::clone(seens);
    let commit = move |tables: &dyn Tables, batch| {
        let before = rows(tables);
        tables.commit(batch)?;
        let gone = before.saturating_sub(rows(tables));
        let mut seens = seens.lock().expect("one thread");
        seens.most = gone.max(seens.most);
        seens.all.push(look(tables));
        Ok(())
    };
    Arc::new(Tapped { tables, commit })
}

fn table_writer(world: &World, tables: Arc<dyn Tables>) -> TableWriter {
    let mut receipts = ReceiptTree::resume(Default::default(), MemoryNodes::default());
    for _ in 0..ROWS {
        receipts.append(Digest([1; 32]));
    }
    let mut parts = Ledger::genesis(&world.genesis).parts().clone();
    parts.tip.height = Height(ROWS);
    parts.frontier = receipts.frontier().clone();
    let index = world.indexing(tables);
    let start = Position { file: 1, offset: 0 };
    let files = Files {
        settled: 1,
        ..Files::default()
    };
    TableWriter::new(index, 16, parts, start, files).expect("readable")
}

fn pruning(floor: u64, receipts: u64, before: u64) -> Pruning {
    Pruning {
        floor: Height(floor),
        receipts,
        before,
        held: BTreeSet::new(),
    }
}

#[test]
fn the_floor_is_told_before_rows_go_and_events_go_before_their_blocks() {
    let world = World::new();
    let seens = Arc::default();
    let mut table_writer = table_writer(&world, filled(&world, &seens));
    table_writer
        .prune(&pruning(FLOOR, FLOOR, 1))
        .expect("tables that take it");
    let Seens { all: seen, most } = std::mem::take(&mut *seens.lock().expect("one thread"));
    assert!(seen.len() > 4, "in pieces: {seen:?}");
    for (pruned, block, event) in &seen {
        assert!(pruned.next() >= Height(*block), "untold: {seen:?}");
        // The event of the block at a height has the number below.
        assert!(event + 1 >= *block, "an event without its block: {seen:?}");
    }
    let last = (Height(FLOOR), FLOOR + 1, FLOOR);
    assert_eq!(seen.last(), Some(&last));
    assert!(most <= ROWS, "{most} rows at once");
}

#[test]
fn a_batch_that_two_blocks_name_stays_until_both_go() {
    for is_late in [false, true] {
        stays_until_both_go(is_late);
    }
}

/// `is_late`: the second block is not in the tables yet when the first goes.
fn stays_until_both_go(is_late: bool) {
    let world = World::new();
    let index = world.indexing(Arc::from(open_redb(&world.member().join("twice"))));
    let mut ledger = Ledger::genesis(&world.genesis);
    let start = Position { file: 1, offset: 0 };
    let parts = ledger.parts().clone();
    let table_writer = TableWriter::new(index, 16, parts, start, Files::default());
    let mut table_writer = table_writer.expect("readable");
    let (digest, at) = (Digest([7; 32]), |file| Position { file, offset: 64 });
    table_writer.saved(Name::Batch(digest), at(1));
    for number in 1..=2 {
        let height = Height(number);
        let applied = empty_block(&mut ledger, &[digest]);
        table_writer.saved(Name::Block(height), at(number + 1));
        table_writer.applied(&applied, Arc::default());
        table_writer.changed(height, Vec::new());
        if number == 1 || !is_late {
            assert_eq!(table_writer.commit().expect("it is written"), Some(height));
        }
    }
    table_writer.settle(3);

    assert_eq!(
        table_writer.prune(&pruning(1, 0, 3)).expect("pruned"),
        Some(1)
    );
    if is_late {
        assert_eq!(
            table_writer.commit().expect("it is written"),
            Some(Height(2))
        );
    }
    assert_eq!(
        table_writer.prune(&pruning(2, 0, 3)).expect("pruned"),
        Some(3)
    );
}

#[test]
fn log_files_that_an_end_left_behind_a_pruning_go_with_the_next_start() {
    let world = World::new();
    let index = world.indexing(filled(&world, &Arc::default()));
    let parts = Ledger::genesis(&world.genesis).parts().clone();
    let files = Files {
        needed: [(3, Height(9)), (4, Height(8))].into(),
        settled: 4,
        pruned: Boundary {
            height: Height(5),
            receipts: 0,
        },
        ..Files::default()
    };
    let saved = Position { file: 4, offset: 0 };
    let table_writer = TableWriter::new(index, 16, parts, saved, files).expect("readable");
    let told = told(table_writer, Vec::new());
    assert!(matches!(told[..], [ToReplica::Prune(3)]));
}

/// Returns what the write-behind thread sends to the replica when these notes come.
fn told(table_writer: TableWriter, notes: Vec<TableNote>) -> Vec<ToReplica> {
    let (to_replica, told) = wakeup::waking_queue(&Arc::default(), 64);
    let (sender, receiver) = sync_channel(notes.len().max(1));
    for note in notes {
        sender.send(vec![note]).expect("it is kept");
    }
    drop(sender);

    let write_behind = WriteBehind::new(table_writer, to_replica);
    write_behind.run(&receiver).expect("tables that take it");
    told.try_iter().collect()
}

/// What the write-behind thread asks the replica to save again when these notes come.
fn asked(notes: Vec<TableNote>) -> Vec<u64> {
    let world = World::new();
    let table_writer = table_writer(&world, filled(&world, &Arc::default()));
    let number = |one| {
        if let ToReplica::Command(Command::Settle(number)) = one {
            return Some(number);
        }
        None
    };
    told(table_writer, notes)
        .into_iter()
        .filter_map(number)
        .collect()
}

#[test]
fn what_is_saved_again_in_a_new_log_file_asks_for_nothing_though_it_fills_more_of_them() {
    let saved = |file| TableNote::Saved(Name::Nameless, Position { file, offset: 64 });
    let notes = vec![
        saved(1),
        saved(2),
        saved(3),
        saved(4),
        TableNote::Settled(2),
    ];
    assert_eq!(asked(notes), [2]);
    let later = vec![
        saved(2),
        saved(3),
        TableNote::Settled(2),
        saved(3),
        saved(4),
        TableNote::Settled(4),
        saved(5),
    ];
    assert_eq!(asked(later), [2, 4, 5]);
}

/// Buffers an empty block that is logged in file `file`, after a batch that no block contains.
fn buffer_block(table_writer: &mut TableWriter, ledger: &mut Ledger, file: u64) {
    let applied = empty_block(ledger, &[]);
    let height = ledger.height();
    let at = |offset| Position { file, offset };
    table_writer.saved(Name::Batch(Digest([file as u8; 32])), at(64));
    table_writer.saved(Name::Block(height), at(128));
    table_writer.settle(file);
    table_writer.applied(&applied, Arc::default());
    table_writer.changed(height, Vec::new());
}

#[test]
fn a_restart_still_reads_the_blocks_that_arrived_during_a_commit_and_its_pruning() {
    let world = World::new();
    let tables = Arc::from(open_redb(&world.member().join("slow")));
    let index = world.indexing(Arc::clone(&tables));
    let mut ledger = Ledger::genesis(&world.genesis);
    let (parts, start) = (ledger.parts().clone(), Position { file: 1, offset: 0 });
    let table_writer = TableWriter::new(index, 16, parts, start, Files::default());
    let mut table_writer = table_writer.expect("readable");
    let assert_covers_file_2 = || {
        let row = tables.get(META, STANDING).expect("readable");
        let standing = codec::decode(&row.expect("committed"), codec::ENCODED_BYTES_MAX);
        let standing: Standing = standing.expect("intact");
        assert_eq!(standing.parts.tip.height, Height(2));
        assert_eq!((standing.saved, standing.settled), ((2, 128), 2));
        assert!(standing.open.iter().all(|(_, at)| *at <= standing.saved));
    };
    (1..=2).for_each(|file| buffer_block(&mut table_writer, &mut ledger, file));
    assert!(table_writer.begin_commit().expect("readable"));
    (3..=4).for_each(|file| buffer_block(&mut table_writer, &mut ledger, file));
    assert_eq!(
        table_writer.finish_commit().expect("written"),
        Some(Height(2))
    );
    assert_covers_file_2();
    let pruning = pruning(2, 0, 4);
    assert_eq!(
        table_writer.prune_committed(&pruning).expect("pruned"),
        Some(2)
    );
    assert_covers_file_2();
    assert_eq!(table_writer.commit().expect("written"), Some(Height(4)));
}
