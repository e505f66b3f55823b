//! Renewals: rows, files, and every stage at which one may be cut short.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::super::checked::Checked;
use super::super::tests::{copy, files_below};
use super::super::{Batch, Tables, marker, verify_tables};
use super::*;

const CACHE_BYTES: u64 = 4 << 20;
/// A floor that a few hundred batches reach.
const LITTLE_BYTES: u64 = 256 << 10;
const KEYS: u16 = 400;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Tables that are renewed often, beside what they should hold.
struct World {
    dir: PathBuf,
    chance: ChaCha8Rng,
    model: Model,
    engine: Box<Sled>,
}

fn open_with(dir: &Path, floor_bytes: u64) -> Result<Box<Sled>, TableError> {
    Sled::open_with_floor(dir, CACHE_BYTES, floor_bytes).map(Box::new)
}

fn open(dir: &Path) -> Box<Sled> {
    open_with(dir, LITTLE_BYTES).expect("opens")
}

/// Applies `edits`, and waits until sled's threads have let go of what is not used any more: the
/// next batch removes it, and only then another renewal begins.
fn apply(engine: &Sled, edits: Vec<Edit>) -> Result<(), TableError> {
    let applied = engine.apply(edits);
    let writer = engine.writer.lock().expect("whole");
    let is_unlocked = writer.remains.as_ref().is_none_or(DroppedSpace::wait);
    assert!(is_unlocked, "sled's threads never end");
    applied
}

impl World {
    fn new(dir: &Path, seed: u64) -> Self {
        fs::create_dir_all(dir).expect("makes the folder");
        Self {
            dir: dir.into(),
            chance: ChaCha8Rng::seed_from_u64(seed),
            model: Model::new(),
            engine: open(dir),
        }
    }

    /// Ten edits of a fixed set of keys.
    fn edits(&mut self) -> Vec<Edit> {
        (0..10).map(|_| self.edit()).collect()
    }

    fn edit(&mut self) -> Edit {
        let number = self.chance.random_range(0..KEYS);
        let key = key(number);
        match self.chance.random_range(0..100) {
            0 => {
                let to = self::key(number + 5);
                { &mut self.model }.retain(|other, _| *other < key || *other >= to);
                Edit::DeleteRange(key, to)
            }
            1..10 => {
                self.model.remove(&key);
                Edit::Delete(key)
            }
            _ => {
                let most = [100, 500, 20_000][usize::from(number % 3)];
                let bytes = self.chance.random_range(3..most);
                let value = vec![self.chance.random(); bytes];
                self.model.insert(key.clone(), value.clone());
                Edit::Put(key, value)
            }
        }
    }

    fn apply(&mut self) -> Result<(), TableError> {
        let edits = self.edits();
        apply(&self.engine, edits)
    }

    /// Applies batches until `is_there` says so of the folders.
    fn apply_until(&mut self, is_there: impl Fn(&Folders) -> bool) -> Folders {
        for _ in 0..5_000 {
            self.apply().expect("applies");
            let folders = folders(&self.dir);
            if is_there(&folders) {
                return folders;
            }
        }
        panic!("never in 5,000 batches");
    }

    fn reopen(self) -> Self {
        assert!(self.engine.close(), "nothing touches the files any more");
        let engine = open(&self.dir);
        Self { engine, ..self }
    }
}

/// As short as they come, or as long as pieces bear.
fn key(number: u16) -> Vec<u8> {
    let mut key = number.to_be_bytes().to_vec();
    if number.is_multiple_of(5) {
        key.resize(100, 7);
    }
    key
}

fn rows(engine: &Sled) -> Model {
    let rows = engine.scan(&[], &[u8::MAX], Direction::Forward, usize::MAX);
    rows.expect("scans").into_iter().collect()
}

/// Names of folders of databases, and whether they are marked.
type Folders = BTreeMap<String, bool>;

fn folders(dir: &Path) -> Folders {
    let entries = fs::read_dir(dir).expect("lists");
    entries
        .map(|entry| entry.expect("lists"))
        .filter(|entry| entry.path().is_dir())
        .map(|entry| {
            let name = entry.file_name().into_string().expect("ours");
            (name, entry.path().join("WHOLE").exists())
        })
        .filter(|(name, _)| name.starts_with("sled"))
        .collect()
}

/// One that is not finished beside the one that counts.
fn is_begun(folders: &Folders) -> bool {
    folders.get("sled-1") == Some(&false)
}

/// A marked one beside an older one.
fn is_changed(folders: &Folders) -> bool {
    folders.contains_key("sled") && folders.get("sled-1") == Some(&true)
}

fn bytes_below(dir: &Path) -> u64 {
    let length = |path| fs::metadata(path).expect("measures").len();
    files_below(dir).into_iter().map(length).sum()
}

#[test]
fn rows_are_those_of_a_model_over_many_renewals_and_restarts() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut world = World::new(folder.path(), 1);
    for step in 1..=3_000 {
        world.apply().expect("applies");
        if step % 50 == 0 {
            assert_eq!(rows(&world.engine), world.model, "{step}");
            world.engine.flush().expect("flushes");
        }
        if step % 500 == 0 {
            world = world.reopen();
            assert_eq!(rows(&world.engine), world.model, "{step}, opened again");
            let found = folders(&world.dir);
            assert_eq!(found.len(), 1, "{found:?}");
        }
    }
    let writer = world.engine.writer.lock().expect("whole");
    assert!(writer.latest > generation(8), "{:?}", writer.latest);
}

/// The generation of this number.
fn generation(number: usize) -> Generation {
    (0..number).fold(Generation::FIRST, |generation, _| generation.next())
}

#[test]
#[ignore = "long: writes much, and compares with a run without renewals"]
fn files_stay_short_and_without_renewals_they_do_not() {
    const BYTES_MAX: u64 = 2 << 20;
    for (floor_bytes, is_short) in [(64 << 10, true), (u64::MAX, false)] {
        let folder = tempfile::tempdir().expect("a folder");
        let engine = open_with(folder.path(), floor_bytes).expect("opens");
        let mut chance = ChaCha8Rng::seed_from_u64(8);
        let mut most = 0;
        for _ in 0..400 {
            let mut put = || {
                let key = chance.random_range(0..2_000_u16).to_be_bytes();
                Edit::Put(key.to_vec(), vec![chance.random(); 30])
            };
            let edits = (0..200).map(|_| put()).collect();
            apply(&engine, edits).expect("applies");
            most = most.max(bytes_below(folder.path()));
        }
        assert_eq!(
            most < BYTES_MAX,
            is_short,
            "{most} bytes, floor {floor_bytes}"
        );
    }
}

#[test]
fn a_file_that_was_long_before_there_were_renewals_gets_short() {
    let folder = tempfile::tempdir().expect("a folder");
    let engine = open_with(folder.path(), u64::MAX).expect("opens");
    let put = |number: u32| Edit::Put(number.to_be_bytes().to_vec(), vec![number as u8; 1_000]);
    for number in 0..200 {
        let edits = (0..40).map(|row| put(number * 40 + row)).collect();
        engine.apply(edits).expect("applies");
    }
    let few = Edit::DeleteRange(100_u32.to_be_bytes().to_vec(), vec![1]);
    engine.apply(vec![few]).expect("applies");
    assert!(engine.close());
    let before = bytes_below(folder.path());
    let engine = open(folder.path());
    for number in 0..10 {
        engine.apply(vec![put(number)]).expect("applies");
    }
    assert_eq!(rows(&engine).len(), 100);
    assert!(engine.close());
    let after = bytes_below(folder.path());
    assert!(after < before / 10, "{before} bytes, then {after}");
    assert_eq!(rows(&open(folder.path())).len(), 100);
}

#[test]
fn a_kill_at_any_stage_of_a_renewal_leaves_every_row() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut world = World::new(&folder.path().join("tables"), 2);
    world.apply_until(is_begun);
    let mut seen = BTreeSet::new();
    for step in 0.. {
        let found = folders(&world.dir);
        let is_new = seen.insert(found.clone());
        // A change over makes everything durable without a flush.
        if !(is_new && is_changed(&found)) {
            world.engine.flush().expect("flushes");
        }
        let killed = folder.path().join(format!("killed-{step}"));
        copy(&world.dir, &killed);
        let after = open(&killed);
        assert_eq!(rows(&after), world.model, "{step} {found:?}");
        let left = folders(&killed);
        let newest = found
            .iter()
            .rfind(|(name, is_whole)| **is_whole || *name == "sled");
        assert_eq!(left.keys().next(), newest.map(|(name, _)| name), "{left:?}");
        assert_eq!(left.len(), 1);
        // It goes on as any other.
        after.apply(world.edits_apart()).expect("applies");
        assert!(after.close());
        if found.len() == 1 {
            break;
        }
        world.apply().expect("applies");
    }
    let folder = |name: &str, is_whole| (name.to_owned(), is_whole);
    let begun = Folders::from([folder("sled", false), folder("sled-1", false)]);
    let changed = Folders::from([folder("sled", false), folder("sled-1", true)]);
    let gone = Folders::from([folder("sled-1", true)]);
    assert_eq!(seen, BTreeSet::from([begun, changed, gone]));
}

impl World {
    /// Edits of a copy, which the model does not follow.
    fn edits_apart(&mut self) -> Vec<Edit> {
        let model = self.model.clone();
        let edits = self.edits();
        self.model = model;
        edits
    }
}

#[test]
fn an_unfinished_mark_is_none_and_a_damaged_one_hides_nothing() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut world = World::new(&folder.path().join("tables"), 3);
    world.apply_until(is_changed);
    let after = |name: &str, change: &dyn Fn(&Path)| {
        let killed = folder.path().join(name);
        copy(&world.dir, &killed);
        change(&killed.join("sled-1/WHOLE"));
        let opened = open_with(&killed, LITTLE_BYTES);
        (opened, folders(&killed).into_keys().collect::<Vec<_>>())
    };
    let (opened, left) = after("torn", &|path| {
        fs::rename(path, path.with_extension("tmp")).expect("renames");
        fs::write(path.with_extension("tmp"), "bytes 2").expect("writes");
    });
    assert_eq!(rows(&opened.expect("the old one is there")), world.model);
    assert_eq!(left, ["sled"]);
    for (name, text) in [("empty", ""), ("other", "bytes 5242880\nsum 00000000\n")] {
        let (opened, left) = after(name, &|path| fs::write(path, text).expect("writes"));
        let error = opened.err().expect("refused");
        assert!(matches!(&error, TableError::Damaged { place, .. } if place.ends_with("WHOLE")));
        assert_eq!(left, ["sled", "sled-1"], "{name}");
    }
    let (opened, left) = after("lost", &|path| {
        fs::remove_file(path).expect("removes");
        let tables = path.ancestors().nth(2).expect("ours");
        fs::remove_dir_all(tables.join("sled")).expect("removes");
    });
    let error = opened.err().expect("refused");
    assert!(matches!(error, TableError::Damaged { .. }), "{error}");
    assert_eq!(left, ["sled-1"]);
}

#[test]
fn a_renewal_that_cannot_begin_is_tried_again_when_the_file_has_grown() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut world = World::new(folder.path(), 4);
    for taken in ["sled-1", "sled-2"] {
        fs::write(folder.path().join(taken), "not ours").expect("writes");
    }
    let latest = |world: &World| {
        let writer = world.engine.writer.lock().expect("whole");
        (writer.latest, writer.length_max)
    };
    let mut tries = vec![latest(&world)];
    while folders(&world.dir).len() == 1 {
        world.apply().expect("applies");
        if tries.last() != Some(&latest(&world)) {
            tries.push(latest(&world));
        }
    }
    let found = folders(&world.dir);
    assert!(found.contains_key("sled-3"), "{found:?}");
    let generations: Vec<Generation> = tries.iter().map(|(latest, _)| *latest).collect();
    assert_eq!(generations, [0, 1, 2, 3].map(generation));
    for (before, after) in tries.iter().zip(&tries[1..3]) {
        assert!(after.1 >= before.1 + LITTLE_BYTES, "{tries:?}");
    }
    world.apply_until(|found| found.len() == 1);
    assert_eq!(rows(&world.engine), world.model);
    for taken in ["sled-1", "sled-2"] {
        let text = fs::read(folder.path().join(taken)).expect("nobody touched it");
        assert_eq!(text, b"not ours");
    }
}

#[test]
fn a_renewal_that_fails_halfway_goes_and_another_one_follows() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut world = World::new(folder.path(), 5);
    world.apply_until(is_begun);
    // Its sync looks there.
    fs::remove_dir(folder.path().join("sled-1/blobs")).expect("removes");
    world.apply_until(|found| found.keys().eq(["sled"]));
    assert_eq!(rows(&world.engine), world.model);
    world.apply_until(|found| found.keys().eq(["sled-2"]));
    assert_eq!(rows(&world.engine), world.model);
    world = world.reopen();
    assert_eq!(rows(&world.engine), world.model);
}

#[test]
fn nothing_is_written_any_more_where_a_mark_can_be_neither_made_nor_taken_back() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut world = World::new(folder.path(), 6);
    world.apply_until(is_begun);
    let mark = folder.path().join("sled-1/WHOLE");
    fs::create_dir(&mark).expect("makes it");
    let error = loop {
        if let Err(error) = world.apply() {
            break error;
        }
    };
    assert!(error.to_string().contains("compaction mark"), "{error}");
    let model = world.model.clone();
    let again = world.apply().expect_err("it stopped");
    assert_eq!(again.to_string(), error.to_string());
    assert_eq!(rows(&world.engine), model);
    assert!(!world.engine.close(), "the tables stopped");
    fs::remove_dir(mark).expect("removes");
    assert_eq!(rows(&open(folder.path())), model);
}

#[test]
fn closing_waits_for_the_lock_even_if_the_tables_have_stopped() {
    let folder = tempfile::tempdir().expect("a folder");
    let engine = open(folder.path());
    let error = failed(ENGINE, "write")(std::io::Error::other("the disk failed"));
    engine.stopped.set(error).expect("it was running");

    // This handle holds the lock, as one of sled's threads does on a busy machine.
    let lingering = engine.current().database.clone();
    let (sender, closed) = mpsc::sync_channel(1);
    std::thread::scope(|scope| {
        scope.spawn(move || sender.send(engine.close()));
        let early = closed.recv_timeout(Duration::from_millis(200));
        drop(lingering);
        assert_eq!(early, Err(RecvTimeoutError::Timeout));
    });

    assert_eq!(closed.recv(), Ok(false));
    assert!(open(folder.path()).close());
}

#[test]
#[ignore = "long: a variation of the model of renewals"]
fn a_long_value_is_read_whole_and_flushes_go_on_while_tables_are_renewed() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut world = World::new(folder.path(), 7);
    let long = vec![u8::MAX - 1];
    let batches: Vec<Vec<Edit>> = (0..600)
        .map(|number| {
            let mut edits = world.edits();
            edits.push(Edit::Put(long.clone(), vec![number as u8; 30_000]));
            edits
        })
        .collect();
    let engine = &world.engine;
    let first = Edit::Put(long.clone(), vec![0; 30_000]);
    engine.apply(vec![first]).expect("applies");
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for edits in batches {
                apply(engine, edits).expect("applies");
            }
        });
        let flusher = scope.spawn(move || {
            while !writer.is_finished() {
                engine.flush().expect("flushes");
            }
        });
        while !flusher.is_finished() {
            let value = engine.get(&long).expect("it is whole");
            assert_eq!(value.expect("it is there").len(), 30_000);
        }
    });
    let latest = engine.writer.lock().expect("whole").latest;
    assert!(latest > generation(2), "{latest:?}");
    let mut found = rows(engine);
    found.remove(&long);
    assert_eq!(found, world.model);
}

#[test]
fn tables_that_close_during_a_renewal_are_sealed_without_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let (dir, scratch) = (folder.path().join("tables"), folder.path().join("scratch"));
    let names = marker::check(&dir, ENGINE, VERSION, &["state".into()]).expect("new");
    let tables = Checked::new(&dir, open(&dir), names);
    for number in 0.. {
        let mut batch = Batch::new();
        for row in 0..20_u16 {
            let key = (row * 100 + number % 100).to_be_bytes();
            batch.put("state", key, vec![number as u8; 500]);
        }
        tables.commit(batch).expect("commits");
        let found = folders(&dir);
        if found.len() == 2 && found.get("sled-2") == Some(&false) {
            break;
        }
    }
    let count = tables.check().expect("all is whole");
    drop(tables);
    assert!(folders(&dir).keys().eq(["sled-1"]));
    let report = verify_tables(&dir, &scratch).expect("looks");
    assert_eq!((report.is_sealed, report.problems), (true, vec![]));
    fs::remove_file(dir.join("SEAL")).expect("it was sealed");
    let report = verify_tables(&dir, &scratch).expect("looks");
    assert_eq!((report.is_sealed, report.problems), (false, vec![]));
    assert_eq!(rows(&open(&dir)).len() as u64, count);
}

#[test]
fn a_copy_that_is_whole_counts_however_full_the_disk_is() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut world = World::new(folder.path(), 9);
    world.apply_until(is_begun);
    let mut writer = world.engine.writer.lock().expect("whole");
    let renewal = writer.renewal.as_mut().expect("it has begun");
    renewal.room_left_bytes = u64::MAX; // no disk has that
    drop(writer);
    let found = world.apply_until(|found| !is_begun(found));
    assert!(is_changed(&found), "{found:?}");
    assert_eq!(rows(&world.engine), world.model);
}

#[test]
fn a_copy_needs_room() {
    let folder = tempfile::tempdir().expect("a folder");
    renewal::room(folder.path(), 0).expect("nothing is wanted");
    let full = renewal::room(folder.path(), u64::MAX).expect_err("no disk has that");
    assert!(
        full.to_string().contains("bytes of disk space are free"),
        "{full}"
    );
    renewal::room(&folder.path().join("none"), 0).expect_err("the system does not tell");
}

/// Rows that are mostly key, each batch above what is copied for a small one: the copy still gets
/// to their end.
#[test]
#[ignore = "long: a variation of the model of renewals"]
fn a_renewal_overtakes_long_keys_that_are_added_above_it() {
    const ROWS: u32 = 20_000;
    let folder = tempfile::tempdir().expect("a folder");
    let engine = open(folder.path());
    for batch in 0..6 {
        let edits = (0..ROWS).map(|row| {
            let mut key = (batch * ROWS + row).to_be_bytes().to_vec();
            key.resize(60, 7);
            Edit::Put(key, vec![1; 3])
        });
        engine.apply(edits.collect()).expect("applies");
    }
    let current = engine.current();
    assert!(
        current.folder().ends_with("sled-1"),
        "{:?}",
        current.folder()
    );
    drop(current);
    assert_eq!(rows(&engine).len(), 6 * ROWS as usize);
}
