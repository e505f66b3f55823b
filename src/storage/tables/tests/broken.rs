//! A changed byte in files of tables: it is found when they are opened, or it changes nothing.

use super::*;

/// Places of a changed byte that are tried for each engine and end; more by hand with
/// `CONSORTIUM_FLIPS`.
const FLIPS: usize = 24;

/// Rows of so many batches; each batch says in a row of its own how many there were.
fn filled(tables: &dyn Tables, batches: u8) {
    for number in 1..=batches {
        let mut batch = Batch::new();
        for key in 0..20 {
            batch.put("state", [key, number], vec![number; 100 * usize::from(key)]);
        }
        batch.put("index", *b"count", [number]);
        tables.commit(batch).expect("commits");
        tables.flush().expect("flushes");
    }
}

/// How many batches the tables have, all rows of which are right; nothing where damage was met.
fn whole(dir: &Path, engine: &str) -> Option<u8> {
    let damage = |error: TableError| {
        assert!(
            matches!(error, TableError::Damaged { .. }),
            "{engine}: {error}"
        );
    };
    let tables = open_tables(dir, engine, &options()).map_err(damage).ok()?;
    let count = tables.get("index", b"count").map_err(damage).ok()?;
    let count = count.map_or(0, |count| count[0]);
    let all = tables.scan("state", &Range::all(), Direction::Forward, usize::MAX);
    let all = all.map_err(damage).ok()?;
    let expected = (0..20_u8).flat_map(|key| {
        let value = move |number| (vec![key, number], vec![number; 100 * usize::from(key)]);
        (1..=count).map(value)
    });
    assert_eq!(all, expected.collect::<Vec<_>>(), "{engine}");
    assert_eq!(tables.damage(), None);
    Some(count)
}

#[test]
fn a_changed_byte_is_found_at_the_opening_or_does_no_harm() {
    let flips = std::env::var("CONSORTIUM_FLIPS").ok();
    let flips = flips.and_then(|count| count.parse().ok()).unwrap_or(FLIPS);
    for engine in lasting() {
        let folder = tempfile::tempdir().expect("a folder");
        let (ended, killed) = (folder.path().join("ended"), folder.path().join("killed"));
        let tables = open(&ended, engine);
        filled(&*tables, 9);
        copy(&ended, &killed);
        drop(tables);
        let mut chance = ChaCha8Rng::seed_from_u64(3);
        for dir in [&ended, &killed] {
            assert_eq!(whole_copy(dir, engine, |_| {}), Some(9), "{engine}");
            let mut found = 0;
            for _ in 0..flips {
                let count = whole_copy(dir, engine, |copied| {
                    let files = files_below(copied);
                    let path = &files[chance.random_range(0..files.len())];
                    let mut bytes = fs::read(path).expect("reads");
                    let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
                    if let Some(last) = used.len().checked_sub(1) {
                        bytes[used[chance.random_range(0..=last)]] ^= 0x55;
                    }
                    fs::write(path, bytes).expect("writes");
                });
                found += usize::from(count.is_none());
                // What an engine takes for the torn end of a kill is an earlier state, and whole.
                assert!(
                    count.is_none_or(|count| count == 9 || dir == &killed),
                    "{engine}"
                );
            }
            assert!(found > 0, "{engine}: of {flips} changes some do harm");
        }
    }
}

/// What a changed copy of `dir` has.
fn whole_copy(dir: &Path, engine: &str, change: impl FnOnce(&Path)) -> Option<u8> {
    let folder = tempfile::tempdir().expect("a folder");
    let copied = folder.path().join("tables");
    copy(dir, &copied);
    change(&copied);
    whole(&copied, engine)
}

/// An engine whose file does not hold together, whose disk is full, and fails when it is closed.
struct Frail;

impl Engine for Frail {
    fn get(&self, _: &[u8]) -> Result<Option<Vec<u8>>, TableError> {
        panic!("page 7 is no page")
    }

    fn scan(&self, _: &[u8], _: &[u8], _: Direction, _: usize) -> Result<Vec<Row>, TableError> {
        Ok(Vec::new())
    }

    fn apply(&self, _: Vec<Edit>) -> Result<(), TableError> {
        Ok(())
    }

    fn flush(&self) -> Result<(), TableError> {
        Err(failed(redb::ENGINE, "flush")("no space left"))
    }

    fn id(&self) -> &'static str {
        redb::ENGINE
    }

    fn close(self: Box<Self>) -> bool {
        panic!("the last sync failed")
    }
}

#[test]
fn an_engine_that_panics_gives_an_answer_and_its_tables_are_made_anew() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path().join("tables");
    drop(open(&dir, "redb"));
    fs::remove_file(dir.join("SEAL")).expect("it was closed");
    let tables = Checked::new(&dir, Box::new(Frail), options().tables);
    let mut batch = Batch::new();
    batch.put("state", *b"key", *b"value");
    tables.commit(batch.clone()).expect("nothing is known yet");
    let met = tables
        .get("state", b"key")
        .expect_err("it panics")
        .to_string();
    assert!(met.contains("page 7 is no page"), "{met}");
    assert_eq!(tables.damage(), Some(met));
    let refused = tables
        .commit(batch)
        .expect_err("it is not trusted any more");
    assert!(matches!(refused, TableError::Damaged { .. }), "{refused}");
    drop(tables);
    assert!(!dir.join("SEAL").exists(), "nobody vouches for them");
    // Every opening refuses them, until they are removed; how often is remembered.
    let damaged = |dir| open_tables(dir, "redb", &options()).err();
    let said = damaged(&dir).expect("it was noted").to_string();
    assert!(said.contains("page 7 is no page"), "{said}");
    for times in 1..=3 {
        assert_eq!(remove_tables(&dir).expect("they go"), times);
        assert!(damaged(&dir).is_none());
        assert_eq!(remade_tables(&dir), times);
    }
}

#[test]
fn what_a_full_disk_spoils_is_not_counted_as_a_disk_that_fails() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path().join("tables");
    drop(open(&dir, "redb"));
    assert_eq!(remove_tables(&dir).expect("they go"), 1);
    let tables = Checked::new(&dir, Box::new(Frail), options().tables);
    let told = tables.flush().expect_err("there is no room").to_string();
    assert!(told.contains("no space left"), "{told}");
    assert_eq!(tables.damage(), None, "the system refused, and told why");
    assert_eq!(remade_tables(&dir), 0);
}

#[test]
fn a_removal_that_was_cut_off_leaves_no_tables_that_an_engine_opens() {
    for engine in lasting() {
        let folder = tempfile::tempdir().expect("a folder");
        let dir = folder.path().join("tables");
        drop(open(&dir, engine));
        // Files go in any order: here those first by which an opening would know better.
        damage::note(&dir, "they were being removed").expect("noted");
        for name in ["ENGINE", "SEAL"] {
            fs::remove_file(dir.join(name)).expect("it was closed");
        }
        assert!(damaged_tables(&dir));
        let refused = open_tables(&dir, engine, &options()).err();
        assert!(
            matches!(refused, Some(TableError::Damaged { .. })),
            "{engine}"
        );
        assert_eq!(remove_tables(&dir).expect("the rest goes"), 1);
        assert!(!damaged_tables(&dir));
        let names = fs::read_dir(&dir).expect("a folder");
        let names = names.map(|entry| entry.expect("an entry").file_name());
        assert_eq!(names.collect::<Vec<_>>(), ["REMADE"], "{engine}");
    }
}
