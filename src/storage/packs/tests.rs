//! Packs keep what was synced, share it, delete the rest, and name damage.

use std::cell::Cell;
use std::fs;

use consortium_crypto::Domain;
use rand::SeedableRng;
use rand::rngs::ChaCha12Rng;

use super::*;
use crate::simulated::{Crash, Faults, SimulatedDisk};
use crate::tests::fail_syncs_after;

fn segment(number: u64, bytes: usize) -> (Digest, Vec<u8>) {
    let content: Vec<u8> = (0..bytes).map(|i| (i as u64 * 31 + number) as u8).collect();
    (
        Digest::of(
            Domain::Snapshot,
            &[&number.to_le_bytes(), &content[..]].concat(),
        ),
        content,
    )
}

fn segments(count: u64, bytes: usize) -> Vec<(Digest, Vec<u8>)> {
    (0..count).map(|number| segment(number, bytes)).collect()
}

#[track_caller]
fn open(disk: &SimulatedDisk) -> Packs<SimulatedDisk> {
    Packs::open_on(disk.clone()).expect("it opens")
}

#[track_caller]
fn open_in(dir: &Path) -> Packs {
    Packs::open(dir, &|| true).expect("it opens")
}

/// Appends `segments` and syncs them.
fn store(packs: &Packs<impl Medium>, segments: &[(Digest, Vec<u8>)]) {
    for (digest, bytes) in segments {
        packs.append(digest, bytes).expect("it is written");
    }
    packs.sync().expect("the disk works");
}

fn assert_holds<'a>(
    packs: &Packs<impl Medium>,
    segments: impl IntoIterator<Item = &'a (Digest, Vec<u8>)>,
) {
    for (digest, bytes) in segments {
        let read = packs.read(digest).expect("it is whole");
        assert_eq!(read.as_deref(), Some(&bytes[..]));
    }
}

#[test]
fn what_was_synced_is_there_after_any_power_loss() {
    for seed in 0..40 {
        for how in [Crash::Lose, Crash::Keep, Crash::Prefix, Crash::Subset] {
            let disk = SimulatedDisk::default();
            let packs = open(&disk);
            let all = segments(20, 50 + 7 * seed);
            for (index, (digest, bytes)) in all.iter().enumerate() {
                assert!(packs.append(digest, bytes).expect("it is written"));
                assert!(!packs.append(digest, bytes).expect("it is known"));
                if index == 9 {
                    packs.sync().expect("the disk works");
                }
            }
            drop(packs);
            disk.crash(how, &mut ChaCha12Rng::seed_from_u64(seed as u64));
            let packs = open(&disk);
            assert_holds(&packs, &all[..10]);
            for (digest, bytes) in &all[10..] {
                match packs.read(digest) {
                    Ok(None) | Err(PackError::Damaged { .. }) => {}
                    Ok(Some(read)) => assert_eq!(read, bytes[..]),
                    Err(other) => panic!("{other}"),
                }
            }
            // Writing continues in another pack.
            let later = [segment(99, 10)];
            store(&packs, &later);
            assert_holds(&packs, &later);
        }
    }
}

#[test]
fn what_one_process_left_unsynced_is_durable_behind_the_sync_of_the_next() {
    let disk = SimulatedDisk::default();
    let packs = open(&disk);
    let (first, bytes) = segment(1, 100);
    packs.append(&first, &bytes).expect("it is written");
    drop(packs); // The process ends: the system has it, and the disk perhaps not.
    let packs = open(&disk);
    assert!(packs.has(&first));
    let (second, other) = segment(2, 100);
    packs.append(&second, &other).expect("it is written");
    packs.sync().expect("the disk works");
    drop(packs);
    disk.crash(Crash::Lose, &mut ChaCha12Rng::seed_from_u64(1));
    let packs = open(&disk);
    assert_holds(&packs, &[(first, bytes), (second, other)]);
}

#[test]
fn what_was_synced_aside_is_durable_and_two_packs_that_were_not_are_looked_at() {
    const MIB: usize = 1 << 20;
    for (seed, how) in (0..).zip([Crash::Prefix, Crash::Subset]) {
        let disk = SimulatedDisk::default();
        let packs = open(&disk);
        let all = segments(70, MIB);
        for (index, (digest, bytes)) in all.iter().enumerate() {
            assert!(packs.append(digest, bytes).expect("it is written"));
            if index == 40 {
                packs.sync_aside().expect("the disk works");
            }
        }
        drop(packs);
        disk.crash(how, &mut ChaCha12Rng::seed_from_u64(seed));
        let packs = open(&disk);
        for (index, (digest, bytes)) in all.iter().enumerate() {
            match packs.read(digest).expect("what is listed is whole") {
                Some(read) => assert_eq!(read, bytes[..]),
                None => assert!(index > 40, "{index} was synced"),
            }
        }
        let kept = packs.digests();
        for (digest, bytes) in &all {
            packs.append(digest, bytes).expect("it is written");
        }
        packs.sync_aside().expect("the disk works");
        drop(packs);
        disk.crash(Crash::Lose, &mut ChaCha12Rng::seed_from_u64(seed));
        let packs = open(&disk);
        assert_eq!(packs.digests().len(), all.len(), "{} were kept", kept.len());
    }
}

#[test]
fn a_sync_aside_that_fails_is_told_and_leaves_all_to_the_next() {
    let disk = SimulatedDisk::default();
    let packs = open(&disk);
    let (digest, bytes) = segment(1, 100);
    packs.append(&digest, &bytes).expect("it is written");
    fail_syncs_after(&disk, 0);
    let told = packs.sync_aside();
    assert!(matches!(told, Err(PackError::Io { .. })), "{told:?}");
    assert_eq!(packs.state().dirty.len(), 1);
    // The system tells a failure once: no later sync may say that all is well.
    disk.set_faults(Faults::default());
    let (other, bytes) = segment(2, 100);
    for told in [
        packs.sync(),
        packs.append(&other, &bytes).map(drop),
        packs.sync_aside(),
    ] {
        assert!(matches!(told, Err(PackError::Io { .. })), "{told:?}");
    }
    let (first, _) = segment(1, 100);
    assert!(packs.has(&first) && !packs.has(&other));
}

#[test]
fn appending_resumes_after_the_disk_was_too_full_for_a_new_pack() {
    let disk = SimulatedDisk::default();
    let packs = open(&disk);
    let all = segments(1, 100);
    disk.set_faults(Faults {
        bytes_max: Some(0),
        ..Faults::default()
    });
    let full = packs.append(&all[0].0, &all[0].1);
    assert!(
        matches!(full, Err(PackError::Io { act: "write", .. })),
        "{full:?}"
    );

    disk.set_faults(Faults::default());
    store(&packs, &all);
    let reopened = Packs::open_on(disk.durable_copy()).expect("it opens");
    assert_holds(&reopened, &all);
}

#[test]
fn what_nobody_refers_to_makes_room() {
    let dir = tempfile::tempdir().expect("a folder");
    let packs = open_in(dir.path());
    let all = segments(200, 1 << 20);
    store(&packs, &all);
    let size = || -> u64 {
        let files = fs::read_dir(dir.path()).expect("it is there").flatten();
        files
            .map(|file| file.metadata().expect("it is there").len())
            .sum()
    };
    assert_eq!(size(), packs.bytes());
    let live: BTreeSet<Digest> = all.iter().step_by(10).map(|(digest, _)| *digest).collect();
    let freed = packs.retain(&live).expect("the disk works");
    assert!(freed > 170 << 20, "{freed} bytes");
    assert_eq!(size(), packs.bytes());
    let again = open_in(dir.path());
    assert_eq!(again.digests(), live);
    assert_holds(&again, all.iter().step_by(10));
    assert!(again.problems().is_empty());
    assert_eq!(again.retain(&live).expect("nothing to do"), 0);
}

#[test]
fn every_flipped_bit_is_found() {
    let dir = tempfile::tempdir().expect("a folder");
    let packs = open_in(dir.path());
    let all = segments(3, 40);
    store(&packs, &all);
    let path = dir.path().join(pack_name(1));
    let whole = fs::read(&path).expect("the pack is there");
    for place in 0..whole.len() {
        let mut altered = whole.clone();
        altered[place] ^= 1;
        fs::write(&path, &altered).expect("it is written");
        let found = match Packs::read_only(dir.path()) {
            Err(PackError::Damaged { .. }) => true,
            Err(other) => panic!("{other}"),
            Ok(packs) => all
                .iter()
                .any(|(digest, _)| !matches!(packs.read(digest), Ok(Some(_)))),
        };
        assert!(found, "byte {place}");
    }
}

#[test]
fn what_is_damaged_is_forgotten_and_stored_anew() {
    let dir = tempfile::tempdir().expect("a folder");
    let packs = open_in(dir.path());
    let all = segments(3, 4096);
    store(&packs, &all);
    drop(packs);
    // Later packs, so that the damaged one is not taken for an unfinished write.
    let (later, _) = segment(9, 10);
    for number in [8, 9] {
        let packs = open_in(dir.path());
        store(&packs, &[segment(number, 10)]);
    }
    let path = dir.path().join("00000001.pack");
    let mut file = fs::read(&path).expect("readable");
    let place = file.len() - 5;
    file[place] ^= 1;
    fs::write(&path, file).expect("written");
    let packs = open_in(dir.path());
    let (damaged, bytes) = &all[2];
    assert!(packs.has(damaged) && packs.read(damaged).is_err());
    assert_eq!(packs.forget_damaged(&|| true).expect("readable"), 1);
    assert!(!packs.has(damaged) && packs.has(&all[0].0) && packs.has(&later));
    assert!(packs.append(damaged, bytes).expect("it is written"));
    packs.sync().expect("the disk works");
    for packs in [packs, open_in(dir.path())] {
        assert_holds(&packs, [&all[2]]);
        assert_eq!(packs.forget_damaged(&|| true).expect("readable"), 0);
    }
}

#[test]
fn an_opening_that_is_ended_forgets_nothing_and_the_next_one_has_every_segment() {
    let disk = SimulatedDisk::default();
    let all = segments(24, 100);
    for some in all.chunks(8) {
        let packs = open(&disk);
        store(&packs, some);
    }
    let asked = Cell::new(0);
    let until = |most: usize| {
        asked.set(0);
        let asked = &asked;
        move || asked.replace(asked.get() + 1) < most
    };
    // Each of three packs, and each segment of the two newest.
    for most in 0..3 + 16 {
        let opened = Packs::open_on_while(disk.clone(), &until(most));
        assert!(matches!(opened.err(), Some(PackError::Ended)), "at {most}");
        assert_eq!(asked.get(), most + 1);
    }
    let packs = Packs::open_on_while(disk.clone(), &until(3 + 16)).expect("it goes on");
    for most in 0..24 {
        let ended = packs.forget_damaged(&until(most));
        assert!(matches!(ended, Err(PackError::Ended)), "at {most}");
        assert_eq!(asked.get(), most + 1);
    }
    for packs in [packs, open(&disk)] {
        assert_eq!(packs.forget_damaged(&until(24)).expect("readable"), 0);
        assert!(all.iter().all(|(digest, _)| packs.has(digest)));
    }
}

/// A disk with a full pack whose third segment cannot be read, and two later ones, so that it is
/// not taken for an unfinished write.
fn worn_out() -> (SimulatedDisk, Vec<(Digest, Vec<u8>)>) {
    let disk = SimulatedDisk::default();
    let all = segments(10, 4096);
    for some in [&all[..8], &all[8..9], &all[9..]] {
        let packs = open(&disk);
        store(&packs, some);
    }
    let third = HEAD_BYTES + 2 * record_bytes(4096);
    disk.wear_out(&pack_name(1), third + 2000);
    (disk, all)
}

#[test]
fn a_segment_that_the_disk_cannot_read_is_stored_anew_and_its_pack_given_up() {
    type Forget = fn(&Packs<SimulatedDisk>, &Digest) -> u64;
    let ways: [(&str, Forget); 3] = [
        ("when it is asked for", |packs, digest| {
            packs.forget_if_damaged(digest);
            0
        }),
        ("when all are read", |packs, _| {
            let forgotten = packs.forget_damaged(&|| true);
            assert_eq!(forgotten.expect("one sector stops nothing"), 1);
            0
        }),
        ("when its pack is sparse", |packs, digest| {
            let first = segment(0, 4096).0;
            let live = BTreeSet::from([first, *digest]);
            packs.retain(&live).expect("one sector stops nothing")
        }),
    ];
    for (when, forget) in ways {
        let (disk, all) = worn_out();
        let packs = open(&disk);
        let (digest, bytes) = &all[2];
        let told = packs.read(digest);
        assert!(matches!(told, Err(PackError::Io { .. })), "{told:?}");
        let freed = forget(&packs, digest);
        assert_eq!(freed > 0, disk.bytes(&pack_name(1)).is_none(), "{when}");
        assert!(!packs.has(digest) && packs.has(&all[0].0), "{when}");
        assert!(packs.append(digest, bytes).expect("it is written"));
        packs.sync().expect("the disk works");
        for packs in [packs, open(&disk)] {
            let read = packs.read(digest).expect("it is whole");
            assert_eq!(read.as_deref(), Some(&bytes[..]), "{when}");
        }
    }
}

#[test]
fn packs_open_where_the_disk_cannot_read_the_head_of_a_record_or_of_a_pack() {
    for (place, kept) in [(HEAD_BYTES + 3 * record_bytes(4096), 3), (0, 0)] {
        let (disk, all) = worn_out();
        disk.wear_out(&pack_name(1), place);
        let packs = open(&disk);
        let here = all.iter().map(|(digest, _)| packs.has(digest));
        let expected = (0..all.len()).map(|number| number < kept || number >= 8);
        assert!(here.eq(expected), "{:?}", packs.digests());
        let live = all.iter().map(|(digest, _)| *digest).collect();
        packs.retain(&live).expect("one sector stops nothing");
        let pack = disk.bytes(&pack_name(1));
        assert!(pack.is_some(), "the next process may read it");
        for (digest, bytes) in &all {
            packs.append(digest, bytes).expect("it is written");
        }
        packs.retain(&live).expect("one sector stops nothing");
        // Once all is elsewhere it goes, but for what is read in it still.
        assert_eq!(disk.bytes(&pack_name(1)).is_some(), kept > 0);
    }
}
