//! Runs hold what a plain map holds, whatever was merged, removed or cut off.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_storage::{TableOptions, engines, open_tables};
use consortium_testing::tiered;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::store::TABLES;

/// What the tables should hold.
type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Tables that say that they stand somewhere, in a folder.
fn tables(engine: &str) -> (Box<dyn Tables>, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a folder");
    let options = TableOptions {
        tables: TABLES.map(str::to_owned).to_vec(),
        cache_bytes: 1 << 20,
    };
    let tables = open_tables(dir.path(), engine, &options).expect("tables");
    let mut batch = Batch::new();
    batch.put(META, STANDING, *b"somewhere");
    tables.commit(batch).expect("committed");
    (tables, dir)
}

/// What a start reads.
fn found(tables: &dyn Tables) -> Model {
    let mut entries = entries(tables).expect("whole");
    let (mut found, mut last) = (Model::new(), None);
    while let Some((key, value)) = entries.next(tables).expect("whole") {
        assert!(last.as_deref() < Some(key), "by key, each once");
        last = Some(key.to_vec());
        found.extend(value.map(|value| (key.to_vec(), value.to_vec())));
    }
    found
}

fn change(key: &[u8], value: Option<&[u8]>) -> Change {
    let bytes = Bytes::copy_from_slice;
    (bytes(key), value.map(bytes))
}

fn commit(runs: &mut StateRuns, changes: Vec<Change>, tables: &dyn Tables) {
    let mut batch = Batch::new();
    runs.add(changes, &mut batch);
    tables.commit(batch).expect("committed");
}

fn tidy(runs: &mut StateRuns, tables: &dyn Tables) {
    while !runs.is_tidy() {
        runs.tidy(tables).expect("whole");
    }
}

/// Opened behind a start that read so much; it does little at once.
fn opened(tables: &dyn Tables) -> StateRuns {
    let runs = StateRuns::open(tables).expect("whole");
    let mut runs = runs.having_read(10 * SHORT_BYTES);
    runs.slices = 20;
    runs
}

/// The room that a merge leaves: some is there, or no disk has enough.
const ROOM: [u64; 2] = [0, u64::MAX];

fn rows(table: &str, tables: &dyn Tables) -> usize {
    let rows = tables.scan(table, &Range::all(), Direction::Forward, usize::MAX);
    rows.expect("readable").len()
}

/// Some changes, a key more than once among them, and a value that takes several rows now and then.
fn changes(chance: &mut ChaCha8Rng, model: &mut Model) -> Vec<Change> {
    let mut changes = Vec::new();
    for _ in 0..chance.random_range(0..60) {
        let key = chance.random_range(0..400_u32).to_be_bytes();
        let length = match chance.random_range(0..30) {
            0 => chance.random_range(0..200_000),
            length => length,
        };
        let value = vec![chance.random::<u8>(); length];
        let is_kept = chance.random_range(0..3) > 0;
        changes.push(change(&key, is_kept.then_some(&value)));
        if is_kept {
            model.insert(key.to_vec(), value)
        } else {
            model.remove(&key[..])
        };
    }
    changes
}

/// Whether a merge, removing a run and removing old rows go on behind a step of theirs.
fn cut(runs: &StateRuns, before: Option<Run>) -> [bool; 3] {
    let has_begun = |merge: &Merge| merge.entries.passed_bytes() > 0;
    let number = |run: Run| run.number;
    let left = runs.unused.last().copied().map(number);
    [
        runs.merge.as_ref().is_some_and(has_begun),
        left.is_some() && left == before.map(number),
        before.is_none() && runs.has_unused_rows,
    ]
}

/// Each step commits once at most, and any of them may be the last one before a kill. Gives what
/// took several steps.
fn agrees(engine: &str, seed: u64) -> [bool; 3] {
    let (tables, _dir) = tables(engine);
    let tables = &*tables;
    let (mut chance, mut model) = (ChaCha8Rng::seed_from_u64(seed), Model::new());
    if seed.is_multiple_of(2) {
        let mut batch = Batch::new();
        for key in 0..chance.random_range(300..900_u32) {
            let key = key.to_be_bytes().to_vec();
            batch.put(STATE, key.clone(), *b"old");
            model.insert(key, b"old".to_vec());
        }
        tables.commit(batch).expect("committed");
    }
    let (mut runs, mut long) = (opened(tables), [false; 3]);
    for step in 0..100 {
        match chance.random_range(0..20) {
            0 => runs = opened(tables),
            1 => runs.room_left_bytes = ROOM[chance.random_range(0..ROOM.len())],
            2..8 => commit(&mut runs, changes(&mut chance, &mut model), tables),
            _ => {
                let before = runs.unused.last().copied();
                runs.tidy(tables).expect("whole");
                let cut = cut(&runs, before);
                long = std::array::from_fn(|act| long[act] || cut[act]);
            }
        }
        assert!(found(tables) == model, "{engine}, seed {seed}, step {step}");
    }
    runs.room_left_bytes = ROOM[0];
    commit(&mut runs, Vec::new(), tables);
    tidy(&mut runs, tables);
    assert!(found(tables) == model, "{engine}, seed {seed}, tidied");
    assert_eq!(rows(STATE, tables), 0);
    let named: u32 = runs.named.runs.iter().map(|run| run.rows).sum();
    assert_eq!(rows(RUNS, tables), named as usize, "nothing else is left");
    long
}

#[test]
fn any_changes_merges_and_kills_give_the_entries_of_a_plain_map() {
    for engine in tiered(vec!["memory"], engines()) {
        let seeds = if engine == "memory" {
            tiered(8, 100)
        } else {
            6
        };
        let long: Vec<_> = (0..seeds).map(|seed| agrees(engine, seed)).collect();
        let acts = ["merge", "removal of a run", "removal of old rows"];
        for (act, name) in acts.into_iter().enumerate() {
            let is_cut = long.iter().any(|long| long[act]);
            assert!(is_cut, "{engine}: no {name} took several steps");
        }
    }
}

#[test]
fn a_long_merge_waits_for_room_and_ends_no_member() {
    let (tables, _dir) = tables("memory");
    let tables = &*tables;
    let (mut batch, mut model) = (Batch::new(), Model::new());
    for key in 0..20_u8 {
        let value = vec![key; 210_000];
        batch.put(STATE, [key], value.clone());
        model.insert(vec![key], value);
    }
    tables.commit(batch).expect("committed");
    let mut runs = opened(tables);
    let mut add = |key: u8, runs: &mut StateRuns| {
        commit(runs, vec![change(&[key], Some(b"value"))], tables);
        model.insert(vec![key], b"value".to_vec());
        model.clone()
    };
    runs.room_left_bytes = ROOM[1];
    tidy(&mut runs, tables);
    for key in 100..200 {
        add(key, &mut runs);
        tidy(&mut runs, tables);
        assert!(runs.count() < 20, "short ones become one");
    }
    assert_eq!(rows(STATE, tables), 20);

    // It begins, and then the disk fills.
    runs.room_left_bytes = ROOM[0];
    add(200, &mut runs);
    (0..2).for_each(|_| runs.tidy(tables).expect("whole"));
    assert!(runs.merge.is_some());
    runs.room_left_bytes = ROOM[1];
    tidy(&mut runs, tables);
    let named: u32 = runs.named.runs.iter().map(|run| run.rows).sum();
    assert_eq!(
        [rows(STATE, tables), rows(RUNS, tables)],
        [20, named as usize]
    );

    runs.room_left_bytes = ROOM[0];
    assert!(runs.is_tidy(), "the next commit asks again");
    let model = add(201, &mut runs);
    tidy(&mut runs, tables);
    assert_eq!([rows(STATE, tables), runs.count()], [0, 1]);
    assert!(found(tables) == model);
}

#[test]
fn room_between_rows_counts_where_the_engine_fills_it() {
    for engine in engines() {
        let (tables, _dir) = tables(engine);
        let room = tables.room(u64::MAX).expect("the system tells");
        assert_eq!(room == u64::MAX, engine != "sled", "{engine}");
    }
}

#[test]
fn removed_keys_take_their_room_with_them() {
    let (tables, _dir) = tables("memory");
    let mut runs = StateRuns::open(&*tables).expect("whole");
    let keys: Vec<_> = (0..3000_u32).map(u32::to_be_bytes).collect();
    let all = keys.iter().map(|key| change(key, Some(&[7; 100])));
    commit(&mut runs, all.collect(), &*tables);
    let entry_bytes = runs.named.runs[0].bytes / 3000;
    for (gone, some) in (1..).zip(keys.chunks(30)) {
        let some = some.iter().map(|key| change(key, None));
        commit(&mut runs, some.collect(), &*tables);
        tidy(&mut runs, &*tables);
        let bytes: u64 = runs.named.runs.iter().map(|run| run.bytes).sum();
        let state = (3000 - gone * 30) * entry_bytes;
        assert!(bytes <= 2 * state, "{bytes} for {state}");
    }
    assert_eq!(rows(RUNS, &*tables), 0);
}

#[test]
fn a_step_reads_little_though_newer_entries_hide_it() {
    let (tables, _dir) = tables("memory");
    let mut runs = opened(&*tables);
    let long = vec![7; 110_000];
    let old = (0..20).map(|key| change(&[key], Some(&long)));
    commit(&mut runs, old.collect(), &*tables);
    commit(
        &mut runs,
        (0..20).map(|key| change(&[key], None)).collect(),
        &*tables,
    );
    let mut steps = 0;
    while runs.named.runs.len() == 2 {
        runs.tidy(&*tables).expect("whole");
        steps += 1;
    }
    assert!(steps >= 10, "{steps}");
}

#[test]
fn old_rows_that_are_long_are_read_a_few_at_a_time() {
    let (tables, _dir) = tables("memory");
    let mut batch = Batch::new();
    (0..100_u8).for_each(|key| batch.put(STATE, [key], vec![7; 200_000]));
    tables.commit(batch).expect("committed");
    let mut count = 0;
    let next = old_rows(&*tables, &[], 4096, |_| count += 1).expect("readable");
    assert_eq!((count, next), (32, Some(vec![31, 0])));
}

#[test]
fn runs_that_nothing_names_are_damage_and_not_an_old_store() {
    let (tables, _dir) = tables("memory");
    let mut runs = StateRuns::open(&*tables).expect("whole");
    commit(&mut runs, vec![change(b"key", Some(b"value"))], &*tables);
    let mut batch = Batch::new();
    batch.delete(META, NAMED);
    tables.commit(batch).expect("committed");
    let is_damaged = |error| matches!(error, Some(TableError::Damaged { .. }));
    assert!(is_damaged(StateRuns::open(&*tables).err()));
    assert!(is_damaged(entries(&*tables).err()));
}

#[test]
fn a_run_and_the_row_that_names_it_have_this_form() {
    let (tables, _dir) = tables("memory");
    let mut runs = StateRuns::open(&*tables).expect("whole");
    let of = |key: &str, value: Option<&str>| change(key.as_bytes(), value.map(str::as_bytes));
    let changes = vec![
        of("b", None),
        of("a", Some("1")),
        of("a", Some("23")),
        of("c", Some("")),
    ];
    commit(&mut runs, changes, &*tables);
    let row = |table, key: &[u8]| hex::encode(tables.get(table, key).expect("whole").expect("set"));
    assert_eq!(
        row(RUNS, &[0; 12]),
        "0100000002000000613233 01000000ffffffff62 010000000000000063".replace(' ', "")
    );
    // Rows of the first format count; one run: its number, rows, bytes, entries and removed keys;
    // the most bytes.
    assert_eq!(
        row(META, NAMED),
        "01 0100000000000000 0000000000000000 01000000 1d00000000000000 0300000000000000 \
         0100000000000000 1d00000000000000"
            .replace(' ', "")
    );
}

#[test]
fn nothing_counts_in_tables_that_do_not_say_where_they_stand() {
    let (tables, _dir) = tables("memory");
    let mut runs = StateRuns::open(&*tables).expect("whole");
    commit(&mut runs, vec![change(b"key", Some(b"value"))], &*tables);
    let mut batch = Batch::new();
    batch.put(STATE, *b"older", *b"value");
    batch.delete(META, STANDING);
    tables.commit(batch).expect("committed");
    let mut runs = StateRuns::open(&*tables).expect("whole");
    assert!(found(&*tables).is_empty());
    tidy(&mut runs, &*tables);
    assert_eq!([rows(STATE, &*tables), rows(RUNS, &*tables)], [0, 0]);
}

#[test]
fn a_run_that_lost_a_row_or_got_one_is_damaged() {
    let (tables, _dir) = tables("memory");
    let mut runs = StateRuns::open(&*tables).expect("whole");
    let long = vec![7; 200_000];
    commit(&mut runs, vec![change(b"other", Some(&long))], &*tables);
    commit(&mut runs, vec![change(b"key", Some(&long))], &*tables);
    let number = runs.named.runs[1].number;
    for row in 0..4 {
        let key = row_key(number, row);
        let value = tables.get(RUNS, &key).expect("whole").expect("four rows");
        let read = |batch| {
            tables.commit(batch).expect("committed");
            let mut entries = entries(&*tables)?;
            while entries.next(&*tables)?.is_some() {}
            Ok(())
        };
        let is_damaged = |read| matches!(read, Err(TableError::Damaged { .. }));
        let (mut lost, mut more, mut whole) = (Batch::new(), Batch::new(), Batch::new());
        lost.delete(RUNS, key.clone());
        assert!(is_damaged(read(lost)), "row {row} is lost");
        let beside = [&key[..], &[0]].concat();
        more.put(RUNS, key, value);
        more.put(RUNS, beside.clone(), *b"more");
        assert!(is_damaged(read(more)), "one beside row {row}");
        whole.delete(RUNS, beside);
        assert!(read(whole).is_ok());
    }
}

#[test]
fn work_and_room_grow_with_the_logarithm_of_the_state() {
    let (mut named, mut written) = (Named::default(), 0);
    const COMMITS: u64 = 4000;
    for number in 0..COMMITS {
        let run = |bytes| Run {
            number,
            rows: 1,
            bytes,
            entries: bytes,
            removed: 0,
        };
        written += 1;
        named.runs.push(run(1));
        while let Some(Due { first, .. }) = named.due(0, u64::MAX) {
            let merged = named.runs.drain(first..).map(|run| run.bytes).sum();
            written += merged;
            named.runs.push(run(merged));
        }
        assert!(named.runs.len() <= 30, "{named:?}");
        let above: u64 = named.runs[1..].iter().map(|run| run.bytes).sum();
        assert!(above < named.runs[0].bytes, "{named:?}");
    }
    assert!(written < 6 * COMMITS, "{written}");
}
