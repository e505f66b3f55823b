//! Tests that pages survive a restart, that their space is reused, and that damage is found.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::damaged_tables;

fn size(pages: &PageFile) -> u64 {
    pages.0.file.metadata().expect("the file exists").len()
}

fn open(dir: &Path) -> PageFile {
    PageFile::open(dir).expect("it opens")
}

fn write(pages: &PageFile, page: &[u8]) -> PageSlot {
    pages.write(&[page]).expect("written").remove(0)
}

#[test]
fn a_temporary_file_has_no_name_reuses_space_and_detects_damage() {
    let dir = tempfile::tempdir().expect("a directory");
    let pages = PageFile::temporary(dir.path()).expect("it opens");
    let kept = write(&pages, &[1; 5000]);
    for round in 0..100 {
        let passing = write(&pages, &[round; 100]);
        assert_eq!(passing.read().expect("read"), [round; 100][..]);
    }
    assert_eq!(kept.read().expect("read"), [1; 5000][..]);
    assert_eq!(size(&pages), 3 * BLOCK_BYTES);
    pages.0.file.write_all_at(&[2], 4999).expect("written");
    assert!(kept.read().is_err());
    assert_eq!(fs::read_dir(dir.path()).expect("listed").count(), 0);
}

#[test]
fn claimed_pages_survive_restarts_and_the_file_stays_near_their_size() {
    let (dir, mut rng) = (tempfile::tempdir(), ChaCha8Rng::seed_from_u64(1));
    let dir = dir.expect("a directory");
    let (mut saved, mut blocks_max) = (Vec::<([u8; 16], Vec<u8>)>::new(), 0);
    for _ in 0..10 {
        let pages = open(dir.path());
        let claim = |(address, page)| (pages.claim(address), page);
        let mut live: Vec<_> = saved.drain(..).map(claim).collect();
        pages.reclaim(true).expect("the pages are intact");
        for _ in 0..30 {
            live.retain(|_| rng.random_bool(0.8));
            let new = [(); 10].map(|()| {
                let bytes_max = if rng.random_bool(0.1) { 40_000 } else { 4096 };
                vec![rng.random::<u8>(); rng.random_range(0..=bytes_max)]
            });
            let slots = pages.write(&new.each_ref().map(Vec::as_slice));
            live.extend(slots.expect("written").into_iter().zip(new));
            let blocks = live.iter().map(|(_, page)| blocks_for(page.len()));
            blocks_max = blocks_max.max(blocks.sum());
        }
        pages.sync().expect("synced");
        assert!(size(&pages) <= 2 * blocks_max * BLOCK_BYTES);
        for (slot, page) in live {
            assert_eq!(slot.read().expect("read"), page);
            saved.push((slot.address(), page));
        }
    }
    let pages = open(dir.path());
    pages.reclaim(true).expect("nothing is claimed");
    assert_eq!(size(&pages), 0);
}

#[test]
fn a_changed_a_missing_and_a_doubly_claimed_page_mark_the_tables_as_damaged() {
    for said in ["checksum", "ends before", "overlap"] {
        let dir = tempfile::tempdir().expect("a directory");
        let pages = open(dir.path());
        let address = write(&pages, &[7; 5000]).address();
        let pages = open(dir.path());
        let mut slots = vec![pages.claim(address)];
        match said {
            "checksum" => pages.0.file.write_all_at(&[8], 4500).expect("written"),
            "ends before" => pages.0.file.set_len(4999).expect("shortened"),
            _ => slots.push(pages.claim(address)),
        }
        assert!(!damaged_tables(dir.path()));
        let error = pages.reclaim(true).expect_err("damage").to_string();
        assert!(error.contains(said), "{error}");
        assert!(pages.damage().is_some() && damaged_tables(dir.path()));
    }
}

#[test]
fn returning_unused_space_keeps_the_pages_on_both_sides() {
    let dir = tempfile::tempdir().expect("a directory");
    let pages = open(dir.path());
    let unused = vec![2; (HOLE_BLOCKS_MIN * BLOCK_BYTES) as usize];
    let slots = pages
        .write(&[&[1; 4096], &unused, &[3; 4096]])
        .expect("written");
    let pages = open(dir.path());
    let [first, last] = [0, 2].map(|at| pages.claim(slots[at].address()));
    pages.reclaim(true).expect("the pages are intact");
    assert_eq!(first.read().expect("read"), [1; 4096][..]);
    assert_eq!(last.read().expect("read"), [3; 4096][..]);
    assert_eq!(write(&pages, &unused).address(), slots[1].address());
}

/// Returns a page file on `file`, whose tables in `dir` have been rebuilt once.
fn rebuilt_once(dir: &Path, file: File) -> PageFile {
    let tables = dir.join("tables");
    fs::create_dir(&tables).expect("created");
    assert_eq!(damage::remove_tables(&tables).expect("removed"), 1);
    PageFile::new(file, Some(tables)).expect("it opens")
}

/// A failure that the system has reported is neither damage nor a sign of a corrupting disk.
fn assert_is_not_damage(pages: &PageFile) {
    let tables = pages.0.dir.as_ref().expect("it is not temporary");
    assert!(pages.damage().is_none() && !damaged_tables(tables));
    assert_eq!(damage::remade_tables(tables), 0);
}

#[test]
fn a_failed_write_keeps_the_earlier_pages_and_frees_its_space() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = write(&open(dir.path()), b"kept").address();
    let read_only = File::open(dir.path().join(PAGE_FILE)).expect("it exists");
    let pages = rebuilt_once(dir.path(), read_only);
    let kept = pages.claim(address);
    pages.reclaim(true).expect("the page is intact");
    assert!(pages.write(&[&[1; 5000], &[2; 100]]).is_err());
    assert_eq!(kept.read().expect("read"), b"kept"[..]);
    assert_eq!(lock(&pages.0.free).take(4), 1);
    assert_is_not_damage(&pages);
}

#[test]
fn after_a_failed_sync_every_later_sync_fails_too() {
    let dir = tempfile::tempdir().expect("a directory");
    // A pipe cannot be synced.
    let (_, pipe) = io::pipe().expect("a pipe");
    let pages = rebuilt_once(dir.path(), std::os::fd::OwnedFd::from(pipe).into());
    pages.sync().expect("there is nothing to sync");
    lock(&pages.0.unsynced).blocks = 1;
    let error = pages.sync().expect_err("the sync fails").to_string();
    assert!(error.contains("sync"), "{error}");
    // Nothing has been written since, so only the remembered failure can be reported.
    assert_eq!(pages.sync().expect_err("it still fails").to_string(), error);
    assert_is_not_damage(&pages);
}

#[test]
fn no_more_than_the_limit_is_written_between_two_syncs_even_by_several_threads() {
    let dir = tempfile::tempdir().expect("a directory");
    let pages = open(dir.path());
    pages.limit_unsynced(64 << 10);
    std::thread::scope(|scope| {
        for (byte, bytes) in [(1, 100), (2, 9000)] {
            let pages = &pages;
            scope.spawn(move || {
                let contents = Vec::from_iter((0..50).map(|more| vec![byte; bytes + more]));
                let slots = pages.write(&Vec::from_iter(contents.iter().map(Vec::as_slice)));
                for (slot, page) in slots.expect("written").iter().zip(contents) {
                    slot.announce();
                    assert_eq!(slot.read().expect("read"), page);
                }
            });
        }
    });
    assert_eq!(pages.unsynced_bytes_max(), 64 << 10);
}

#[test]
fn old_space_is_not_reused_before_it_is_reclaimed() {
    let dir = tempfile::tempdir().expect("a directory");
    let pages = open(dir.path());
    let address = write(&pages, &[1; 100]).address();
    pages.sync().expect("synced");
    drop(pages);

    let pages = open(dir.path());
    let new = write(&pages, &[2; 100]);

    assert_eq!(new.read().expect("read"), [2; 100][..]);
    assert_eq!(pages.claim(address).read().expect("read"), [1; 100][..]);

    pages.reclaim(true).expect("the page is intact");
    pages.write(&[&[3; 100][..]; 3]).expect("written");
    assert_eq!(new.read().expect("read"), [2; 100][..]);
}

type Entries = std::collections::BTreeMap<Vec<u8>, Option<Vec<u8>>>;

fn save(pages: &PageFile, removed: &[[u8; 16]], added: &[[u8; 16]], entries: &mut Entries) {
    let saved = pages.save_used_space(Some(removed), added, |key, value| {
        entries.insert(key.to_vec(), value.map(<[u8]>::to_vec));
    });
    saved.expect("the changes fit");
}

fn reopen(dir: &Path, entries: &Entries) -> PageFile {
    let pages = open(dir);
    for (key, value) in entries {
        if let Some(value) = value {
            pages.load_used_space(key, value).expect("it is intact");
        }
    }
    pages
}

#[test]
fn saved_pages_stay_reserved_until_they_are_claimed_or_released() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut entries = Entries::new();
    let mut saved = Vec::<([u8; 16], Vec<u8>)>::new();
    for _ in 0..10 {
        let pages = reopen(dir.path(), &entries);
        pages.reclaim(true).expect("the pages are intact");
        // The pages lie on both sides of the boundary between two parts of the bitmap.
        assert_eq!(lock(&pages.0.free).take(block_set::PART_BLOCKS - 20), 0);

        let mut removed = Vec::new();
        for (address, page) in saved.extract_if(.., |_| rng.random_bool(0.3)) {
            assert_eq!(pages.claim(address).read().expect("read"), page);
            removed.push(address);
        }

        let new = [(); 20].map(|()| vec![rng.random::<u8>(); rng.random_range(0..20_000)]);
        let slots = pages.write(&new.each_ref().map(Vec::as_slice));
        let added = Vec::from_iter(slots.expect("written").iter().map(PageSlot::address));
        save(&pages, &removed, &added, &mut entries);

        let blocks: u64 = saved.iter().map(|(_, page)| blocks_for(page.len())).sum();
        assert_eq!(pages.release_unclaimed(), blocks * BLOCK_BYTES);
        assert_eq!(lock(&pages.0.free).end(), block_set::PART_BLOCKS - 20);
        assert!(pages.damage().is_none());
        saved.extend(added.into_iter().zip(new));
    }
}

#[test]
fn a_page_that_disagrees_with_the_used_space_is_damage() {
    for case in ["early", "late", "twice", "added", "removed", "shortened"] {
        let dir = tempfile::tempdir().expect("a directory");
        let pages = open(dir.path());
        let slots = pages.write(&[b"lost", b"kept"]).expect("written");
        let [lost, kept] = [0, 1].map(|index| slots[index].address());
        let mut entries = Entries::new();
        save(&pages, &[], &[kept], &mut entries);
        let mut said = "used space";
        if case == "shortened" {
            pages.0.file.set_len(BLOCK_BYTES).expect("shortened");
            said = "ends before";
        }

        let pages = reopen(dir.path(), &entries);
        let _early = (case == "early").then(|| pages.claim(lost));
        if pages.reclaim(false).is_ok() {
            match case {
                "late" => drop(pages.claim(lost)),
                "twice" => drop([kept; 2].map(|address| pages.claim(address))),
                "added" => drop(pages.save_used_space(Some(&[]), &[kept], |_, _| ())),
                "removed" => drop(pages.save_used_space(Some(&[lost]), &[], |_, _| ())),
                _ => {}
            }
        }
        let damage = pages.damage().expect(case).to_string();
        assert!(damage.contains(said), "{case}: {damage}");
    }
}
