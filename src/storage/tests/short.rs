//! Log files that are shorter than they were made: copies without the zeros at their ends, and
//! files that lost records with them.

use std::fs::{self, File};
use std::path::Path;

use super::super::{Follower, verify_log};
use super::*;

/// Opens the log in `dir`; gives its records.
pub(super) fn open_in(dir: &Path) -> Result<(Log, Records), LogError> {
    let mut records = Records::new();
    let (log, _) = Log::open(dir, STORE, SMALL, crate::Reading::ALL, |record| {
        records.insert(record.position, (record.kind, record.payload.to_vec()));
    })?;
    Ok((log, records))
}

/// A log of several files, closed; each record ends in zeros.
fn written(dir: &Path) -> Records {
    let (mut log, _) = open_in(dir).expect("an empty folder opens");
    let mut records = Records::new();
    for number in 0..30_u8 {
        let payload = [vec![number + 1; 300], vec![0; usize::from(number)]].concat();
        let position = log.append(number, &payload).expect("it fits");
        records.insert(position, (number, payload));
        log.sync().expect("a healthy disk syncs");
    }
    assert!(log.end().file > 2, "several files are used");
    records
}

/// The log files in `dir`, the last one at the end.
fn files(dir: &Path) -> Vec<std::path::PathBuf> {
    let entries = fs::read_dir(dir).expect("a folder");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let mut files: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .collect();
    files.sort();
    files
}

fn cut(path: &Path, bytes: u64) {
    let file = File::options().write(true).open(path);
    file.and_then(|file| file.set_len(bytes)).expect("ours");
}

/// Bytes up to the last one that is not zero.
fn used(path: &Path) -> u64 {
    let bytes = fs::read(path).expect("it can be read");
    let last = bytes.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |last| last as u64 + 1)
}

#[test]
fn log_files_without_the_zeros_at_their_ends_are_taken_whole() {
    // One byte, and all that a tool can leave out.
    for is_all in [false, true] {
        let folder = tempfile::tempdir().expect("a folder");
        let dir = folder.path();
        let mut records = written(dir);
        for path in files(dir) {
            cut(&path, if is_all { used(&path) } else { 4095 });
        }
        let mut followed = 0;
        let count = &mut |_: Record<'_>| {
            followed += 1;
            true
        };
        let follows = Follower::read_only(dir, STORE).advance(count);
        follows.expect("it is whole");
        assert_eq!(followed, records.len());
        let report = verify_log(dir, STORE, |_| {}).expect("it can be looked at");
        assert_eq!(report.problems, []);

        let (mut log, found) = open_in(dir).expect("it is whole");
        assert_eq!(found, records);
        let reader = log.reader();
        for (position, record) in &records {
            assert_eq!(reader.read(*position).expect("it is there"), *record);
        }
        // The last one has its length again, and goes on.
        let last = files(dir).pop().expect("a file");
        assert_eq!(fs::metadata(last).expect("it is there").len(), 4096);
        let next = log.append(9, b"next").expect("it fits");
        log.sync().expect("syncs");
        records.insert(next, (9, b"next".to_vec()));
        drop(log);
        assert_eq!(open_in(dir).expect("it is whole").1, records);
    }
}

#[test]
fn a_log_file_that_lost_records_with_its_end_is_refused_by_name() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path();
    let records = written(dir);
    let last = records.last_key_value().expect("one").0;
    let before = records.range(..last).next_back().expect("two").0;
    assert_eq!(before.file, last.file, "the last file has two records");
    let numbered = |number: u64| dir.join(format!("{number:08}.log"));
    let cuts = [
        (last.file, last.offset),     // The last record, with nothing left of it.
        (last.file, last.offset + 9), // Within its header,
        (last.file, last.offset + 99),
        (last.file, 64), // All of them.
        (1, 99),
        (1, 2000),
    ];
    for (file, bytes) in cuts {
        let path = numbered(file);
        let whole = fs::read(&path).expect("it can be read");
        cut(&path, bytes.into());
        let refused = open_in(dir).err();
        let names =
            |error: &LogError| matches!(error, LogError::Damaged { file: at, .. } if *at == file);
        assert!(
            refused.as_ref().is_some_and(names),
            "{file} {bytes}: {refused:?}"
        );
        let report = verify_log(dir, STORE, |_| {}).expect("it can be looked at");
        assert!(!report.problems.is_empty(), "{file} {bytes}");
        fs::write(&path, whole).expect("written");
    }
    assert_eq!(open_in(dir).expect("it is whole").1, records);
}
