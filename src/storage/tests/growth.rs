//! Files of a young log are short, and grow.

use super::super::frame::FileHeader;
use super::super::spare_files::Fill;
use super::*;

const MIB: u32 = 1 << 20;
const LARGE: Options = Options {
    file_bytes: 8 * MIB,
    spares_min: 1,
    spares_max: 1,
};

fn open_large(disk: &SimulatedDisk) -> (Log<SimulatedDisk>, Vec<Position>) {
    let mut records = Vec::new();
    let visit = |record: Record<'_>| records.push(record.position);
    let (log, _) = Log::open_on(Arc::new(disk.clone()), STORE, LARGE, visit).expect("opens");
    (log, records)
}

/// The lengths of files whose names end so, in MiB.
fn lengths(disk: &SimulatedDisk, ending: &str) -> Vec<u64> {
    let mut names = disk.names().expect("names");
    names.sort();
    let names = names.iter().filter(|name| name.ends_with(ending));
    let size = |name: &String| disk.open(name).and_then(|file| file.size());
    names
        .map(|name| size(name).expect("a size") / u64::from(MIB))
        .collect()
}

#[test]
fn files_double_up_to_the_length_that_is_set() {
    let disk = SimulatedDisk::new();
    let (mut log, _) = open_large(&disk);
    log.pool().prepare().expect("a spare");
    assert_eq!(
        (lengths(&disk, ".log"), lengths(&disk, ".ready")),
        (vec![1], vec![2])
    );
    let record = vec![7; 600 << 10];
    let mut written = Vec::new();
    while log.end().file < 6 {
        written.push(log.append(1, &record).expect("fits"));
        log.sync().expect("syncs");
        log.pool().prepare().expect("a spare");
        if log.end().file == 4 {
            // A start goes on where the files stand.
            drop(log);
            let read;
            (log, read) = open_large(&disk);
            assert_eq!(read, written);
        }
    }
    assert_eq!(lengths(&disk, ".log"), [1, 2, 4, 8, 8, 8]);
    assert_eq!(LARGE.bytes_below(6), 23 * u64::from(MIB));
    assert_eq!(log.prune(6).expect("prunes"), 5);
    drop(log);
    assert_eq!(problems(&disk), vec![]);
}

#[test]
fn a_record_longer_than_the_first_files_finds_room() {
    let disk = SimulatedDisk::new();
    let (mut log, _) = open_large(&disk);
    let record = vec![7; log.record_bytes_max()];
    let at = log.append(1, &record).expect("fits");
    log.sync().expect("syncs");
    assert_eq!((at.file, lengths(&disk, ".log")), (2, vec![1, 8]));
    drop(log);
    assert_eq!(open_large(&disk).1, [at]);
}

#[test]
fn a_log_whose_files_are_all_long_goes_on() {
    let disk = SimulatedDisk::new();
    let header = FileHeader {
        version: 1,
        capacity: LARGE.file_bytes,
        store: STORE,
        file: 1,
        previous_end: 0,
    };
    for (name, head) in [
        ("00000001.log", header.encode().as_slice()),
        ("spare-00000000.ready", &[]),
    ] {
        let file = disk.create(name).expect("made");
        let zeros = vec![0; LARGE.file_bytes as usize];
        file.write_at(0, &zeros).expect("written");
        file.write_at(0, head).expect("written");
        file.sync().expect("syncs");
    }
    disk.sync_names().expect("syncs");
    let (mut log, _) = open_large(&disk);
    let record = vec![7; 5 << 20];
    let written = [(); 2].map(|()| log.append(1, &record).expect("fits"));
    log.sync().expect("syncs");
    log.pool().prepare().expect("a spare");
    assert_eq!(
        (lengths(&disk, ".log"), lengths(&disk, ".ready")),
        (vec![8, 8], vec![4])
    );
    drop(log);
    assert_eq!(
        (problems(&disk), open_large(&disk).1),
        (vec![], written.to_vec())
    );
}

#[test]
fn a_spare_is_synced_in_small_steps_only_where_it_is_ahead_of_the_log() {
    // The spare has 2 MiB, which are eight steps.
    for (used_bytes, syncs) in [(0, 8), (MIB / 4, 5), (MIB / 2, 1), (MIB, 1)] {
        let disk = SimulatedDisk::new();
        let pool = open_large(&disk).0.pool();
        let before = disk.syncs();
        pool.keep_ahead_of(used_bytes, MIB);
        assert!(pool.prepare_with(Fill::Paced).expect("a spare"));
        assert_eq!(disk.syncs() - before, syncs, "{used_bytes} bytes used");
        assert_eq!(lengths(&disk, ".ready"), [2]);
    }
}

#[test]
fn each_byte_of_the_log_is_zeroed_only_once_and_only_one_file_ahead() {
    let disk = SimulatedDisk::new();
    let options = Options {
        file_bytes: MIB / 16,
        ..LARGE
    };
    let opened = Log::open_on(Arc::new(disk.clone()), STORE, options, |_| {});
    let (mut log, _) = opened.expect("opens");
    for _ in 0..1_000 {
        log.append(1, &[7; 1_000]).expect("fits");
        log.sync().expect("syncs");
        log.pool().prepare().expect("a spare");
    }
    // The records fill 16 files, and one spare is ready.
    assert_eq!(log.end().file, 16);
    assert!(disk.zeroed_bytes() <= 17 * u64::from(options.file_bytes));
}
