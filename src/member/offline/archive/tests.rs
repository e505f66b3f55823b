//! Tests the archive format (`docs/reference/archive.md`) and the archiver. All members must
//! produce the same extents, and each extent is written once.

use std::path::Path;
use std::sync::Mutex;
use std::thread;

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_blocks::{BatchRef, BlockRef, Body, FORMAT_VERSION, Header, ReceiptRoot};
use consortium_committee::{Certificate, Kind as Vote, Regency, SeatSet, ViewId};
use consortium_crypto::{Domain, Signature};
use consortium_datadir::testing::World;
use consortium_replica::Record;
use consortium_storage::Objects;

use super::extent::{Opening, Writer, named, seal};
use super::proof::encode_tail;
use super::*;

/// Extents of seven blocks, so that a short story has several.
pub(crate) const SHORT: Cut = Cut {
    blocks: 7,
    bytes: u64::MAX,
};

pub(crate) fn archive(dir: &Path, store: Objects) -> Result<Round, ArchiveError> {
    let mut progress = |done, total| assert!(done <= total, "progress has an end");
    Archiver::with(dir, store, SHORT)?.round(&mut progress)
}

pub(crate) fn open(dir: &Path, store: Objects) -> Archiver {
    Archiver::with(dir, store, SHORT).expect("opened")
}

/// Every object, by name.
fn objects(store: &Objects) -> Vec<(String, Bytes)> {
    let listed = store.list("").expect("it lists");
    let read = listed.into_iter().map(|object| {
        let bytes = store.get(&object.name, 1 << 30).expect("it is there");
        (object.name, bytes)
    });
    read.collect()
}

/// Returns `count` handles of a store in memory, and as many of one in `folder`.
fn both_kinds(folder: &Path, count: usize) -> [Vec<Objects>; 2] {
    let address = folder.to_str().expect("text");
    let local = |_| Objects::open(address, consortium_storage::Access::Write).expect("a folder");
    [Objects::in_memory(count), (0..count).map(local).collect()]
}

fn is_certificate_below(record: &Record, height: u64) -> bool {
    matches!(record, Record::Certificate(held) if held.ballot.height.0 < height)
}

// ---------------------------------------------------------------------------------------------
// The form

fn header(height: u64, previous: Digest, body: &Body) -> Header {
    Header {
        version: FORMAT_VERSION,
        chain: Digest([0xC1; 32]),
        height: Height(height),
        view: ViewId(2),
        previous,
        body: body.root(),
        receipts: ReceiptRoot {
            size: 0,
            root: Digest([0x33; 32]),
        },
        state: (height == 9).then_some(Digest([0x55; 32])),
        timestamp_us: 1_000 * height,
        checkpoint: BlockRef::default(),
        reconfiguration: BlockRef {
            height: Height(5),
            digest: Digest([0x44; 32]),
        },
    }
}

/// Two blocks; the second names the first one's batch again.
fn sample() -> (Vec<(Header, Body)>, Bytes) {
    let batch = Bytes::from_static(b"a batch");
    let first = Body::Transactions(vec![BatchRef::Inline(batch.clone())]);
    let second = Body::Transactions(vec![BatchRef::Named(Digest::of(Domain::Batch, &batch))]);
    let before = header(8, Digest([0x88; 32]), &first);
    let after = header(9, before.digest(), &second);
    (vec![(before, first), (after, second)], batch)
}

/// Starts an extent that runs from the block with the header `first` to the height `last`.
fn writer_for(first: &Header, last: Height) -> Writer {
    let opening = Opening {
        chain: first.chain,
        view: first.view,
        first: first.height,
        last,
        previous: first.previous,
    };
    Writer::new(&opening, 0)
}

fn written() -> Bytes {
    let (blocks, batch) = sample();
    let mut writer = writer_for(&blocks[0].0, Height(9));
    for (index, (header, body)) in blocks.iter().enumerate() {
        let body = codec::encode(&named(body));
        let batches = usize::from(index == 0);
        writer.block(&codec::encode(header), &body, batches);
        if index == 0 {
            writer.part(&batch);
        }
    }
    writer.finish()
}

/// Comparing each of these names with all earlier ones would take minutes.
#[test]
fn a_block_that_names_a_hundred_thousand_missing_batches_is_rejected() {
    let name = |number: u32| {
        let mut digest = Digest::ZERO;
        digest.0[28..].copy_from_slice(&number.to_be_bytes());
        BatchRef::Named(digest)
    };
    let body = Body::Transactions((0..100_000).chain([0]).map(name).collect());
    let header = header(8, Digest::ZERO, &body);
    let mut writer = writer_for(&header, header.height);
    writer.block(&codec::encode(&header), &codec::encode(&body), 0);
    let error = Extent::decode(&writer.finish()).expect_err("its batches are missing");
    assert_eq!(error.height, Some(Height(8)));
    assert!(error.what.contains("100000"), "{error}");
}

fn proof() -> Proof {
    let last = sample().0[1].0.clone();
    let next = Header {
        previous: last.digest(),
        height: Height(10),
        state: None,
        timestamp_us: 20_000,
        ..last
    };
    let mut signers = SeatSet::default();
    signers.insert(consortium_committee::Seat(1));
    let certificate = Certificate {
        ballot: consortium_committee::Ballot {
            kind: Vote::Persist,
            view: ViewId(2),
            regency: Regency(0),
            height: Height(10),
            digest: next.digest(),
        },
        signers,
        signatures: vec![Signature([0x77; 64])],
    };
    Proof {
        certificate,
        headers: vec![next],
    }
}

fn part(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes()[..], bytes].concat()
}

/// The same bytes as [`written`], by hand from the page.
fn by_hand() -> Vec<u8> {
    let (blocks, batch) = sample();
    let name = Digest::of(Domain::Batch, &batch);
    let mut bytes = b"consortium extent 1\n".to_vec();
    bytes.extend([0xC1; 32]);
    for number in [2u64, 8, 9] {
        bytes.extend(number.to_le_bytes());
    }
    bytes.extend([0x88; 32]);
    for (index, (header, _)) in blocks.iter().enumerate() {
        bytes.extend(part(&codec::encode(header)));
        // Kind 5, one batch, by name.
        let count = 1u64.to_le_bytes();
        let body = [
            &5u32.to_le_bytes()[..],
            &count,
            &0u32.to_le_bytes(),
            name.as_bytes(),
        ];
        bytes.extend(part(&body.concat()));
        match index {
            0 => bytes.extend([&1u32.to_le_bytes()[..], &part(b"a batch")].concat()),
            _ => bytes.extend(0u32.to_le_bytes()),
        }
    }
    let digest = Digest::of(Domain::Archive, &bytes);
    bytes.extend(digest.as_bytes());
    bytes
}

#[test]
fn the_form_of_every_object_is_frozen() {
    let (extent, proof) = (written(), proof());
    assert_eq!(extent, by_hand());
    let tail = encode_tail(&extent, &proof);
    // A proof and a tail, by hand from the page.
    let mut bytes = b"consortium proof 1\n".to_vec();
    bytes.extend(part(&codec::encode(&proof.certificate)));
    bytes.extend(part(&codec::encode(&proof.headers[0])));
    let digest = Digest::of(Domain::Archive, &bytes);
    bytes.extend(digest.as_bytes());
    assert_eq!(proof.encode(), bytes);
    let length = (extent.len() as u64).to_le_bytes();
    let parts = [&b"consortium tail 1\n"[..], &length, &extent, &bytes];
    assert_eq!(tail, parts.concat());
    let lines = [
        ("extent", &extent),
        ("proof", &proof.encode()),
        ("tail", &tail),
    ];
    let lines = lines.map(|(name, bytes)| format!("{name} {}\n", hex::encode(bytes)));
    assert_eq!(
        lines.concat(),
        include_str!("../../../../tests/golden/archive.txt")
    );
}

#[test]
fn what_was_written_reads_back_and_every_flipped_bit_is_seen() {
    let (extent, proof) = (written(), proof());
    let read = Extent::decode(&extent).expect("an extent");
    assert_eq!(read.blocks.len(), 2);
    assert_eq!(read.sizes[1], extent.len() as u64);
    assert_eq!(proof.covers(read.last().0, read.last().1), Ok(()));
    assert_eq!(Proof::decode(&proof.encode()), Ok(proof.clone()));
    let tail = encode_tail(&extent, &proof);
    assert_eq!(decode_tail(&tail), Ok((read, proof.clone())));
    let flips = |bytes: &Bytes| {
        let bytes = bytes.clone();
        (0..bytes.len() * 8).map(move |bit| {
            let mut flipped = bytes.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            Bytes::from(flipped)
        })
    };
    assert!(flips(&extent).all(|bytes| Extent::decode(&bytes).is_err()));
    assert!(flips(&proof.encode()).all(|bytes| Proof::decode(&bytes).is_err()));
    assert!(flips(&tail).all(|bytes| decode_tail(&bytes).is_err()));
}

#[test]
fn no_length_is_believed_before_the_bytes_are_there() {
    for bytes in [written(), encode_tail(&written(), &proof())] {
        for end in 0..bytes.len() {
            let cut = bytes.slice(..end);
            assert!(Extent::decode(&cut).is_err() && decode_tail(&cut).is_err());
        }
    }
    let whole = written().to_vec();
    let content = &whole[..whole.len() - 32];
    let with = |at: usize, bytes: &[u8]| {
        let mut changed = content.to_vec();
        changed[at..at + bytes.len()].copy_from_slice(bytes);
        Extent::decode(&seal(changed)).expect_err("refused")
    };
    // A stretch of more heights than an extent has, and a header of 4 GiB.
    let error = with(68, &u64::MAX.to_le_bytes());
    assert_eq!(error.what, "its range of heights is invalid");
    assert_eq!(
        with(60, &0u64.to_le_bytes()).what,
        "its range of heights is invalid"
    );
    let error = with(108, &[0xFF; 4]);
    assert_eq!(error.what, "block 8: it is truncated");
    let mut longer = content.to_vec();
    longer.push(0);
    let error = Extent::decode(&seal(longer)).expect_err("refused");
    assert_eq!(error.what, "1 unexpected bytes follow the last block");
}

#[test]
fn a_proof_of_another_block_or_view_covers_nothing() {
    let read = Extent::decode(&written()).expect("an extent");
    let (last, digest) = (read.last().0.clone(), read.last().1);
    let wrong = |change: &dyn Fn(&mut Proof)| {
        let mut proof = proof();
        change(&mut proof);
        proof.covers(&last, digest).expect_err("it covers nothing")
    };
    wrong(&|proof| proof.headers.clear());
    wrong(&|proof| proof.headers[0].timestamp_us += 1);
    wrong(&|proof| proof.certificate.ballot.kind = Vote::Accept);
    wrong(&|proof| proof.certificate.ballot.view = ViewId(3));
    wrong(&|proof| proof.certificate.ballot.digest = digest);
    wrong(&|proof| proof.headers[0].previous = Digest::ZERO);
}

#[test]
fn names_sort_as_heights_do_and_only_ours_are_ours() {
    let chain = Digest([7; 32]);
    let of_object = |kind, first, last| name(&chain, kind, Height(first), Height(last));
    let extent = of_object(Kind::Extent, 1, 9);
    assert!(extent < of_object(Kind::Extent, 10, 11));
    let listed = |name: &str| consortium_storage::Listed {
        name: name.into(),
        bytes: 3,
    };
    let others = [
        format!("{chain}/readme"),
        format!("{chain}/1-9.extent"),
        extent.replace("9.extent", "0.extent"),
        extent.replace(".extent", ".extent.old"),
    ];
    let mut names: Vec<_> = others.iter().map(|name| listed(name)).collect();
    names.push(listed(&extent));
    names.push(listed(&of_object(Kind::Extent, 10, 11)));
    names.push(listed(&of_object(Kind::Extent, 13, 14)));
    names.push(listed(&of_object(Kind::Proof, 12, 12)));
    names.push(listed(&tail(&chain)));
    // Consoles show folders so, and that of the chain by its own name.
    for marker in ["", "/more", "/more_$folder$"] {
        names.push(consortium_storage::Listed {
            name: format!("{chain}{marker}"),
            bytes: 0,
        });
    }
    let listing = Listing::of(&chain, &names);
    assert_eq!(listing.foreign, others);
    assert_eq!(listing.end(), Some((Height(13), Height(14))));
    assert_eq!(listing.missing(), [(Height(12), Height(12))]);
    assert_eq!(listing.tail, Some(3));
}

// ---------------------------------------------------------------------------------------------
// Who writes

#[test]
fn members_with_different_certificates_write_equal_extents() {
    let world = World::rotating();
    let story = world.story(40);
    world.write_log(&story);
    // The other member lacks most certificates: all but those that end views, and the last.
    let ends_view = |height: Height| {
        story.iter().any(|record| {
            matches!(record, Record::Block(block) if block.header.height == height
                && matches!(block.body, Body::Reconfiguration(_)))
        })
    };
    let kept = story.iter().filter(|record| match record {
        Record::Certificate(held) => ends_view(held.ballot.height) || held.ballot.height.0 == 40,
        Record::Voter(..) | Record::Payload(..) | Record::Batch(_) | Record::Block(_) => true,
        Record::Decision(_) | Record::Engine(..) | Record::Fault(_) => true,
    });
    let other = world.observe(&kept.cloned().collect::<Vec<_>>());
    let [(round, ours), (same, theirs)] = [world.member(), other].map(|dir| {
        let mut stores = Objects::in_memory(2);
        let round = archive(&dir, stores.remove(0)).expect("archived");
        (round, objects(&stores[0]))
    });
    assert!(round.written >= 5, "{round:?}");
    assert_eq!(round.height, Height(40));
    assert_eq!((round.written, round.height), (same.written, same.height));

    let is_proof = |name: &str| name.ends_with(".proof");
    let content = |all: &[(String, Bytes)]| -> Vec<(String, Bytes)> {
        let kept = all.iter().filter(|(name, _)| !is_proof(name));
        kept.cloned().collect()
    };
    assert_eq!(content(&ours), content(&theirs));
    let names = |all: &[(String, Bytes)]| all.iter().map(|(n, _)| n.clone()).collect::<Vec<_>>();
    assert_eq!(names(&ours), names(&theirs));
    assert_ne!(ours, theirs, "their proofs are other certificates");
}

#[test]
fn many_archivers_at_once_leave_every_extent_once() {
    let world = World::rotating();
    let story = world.story(40);
    world.write_log(&story);
    let other = world.observe(&story);
    let folder = tempfile::tempdir().expect("a temporary folder");
    for mut stores in both_kinds(folder.path(), 7) {
        let look = stores.pop().expect("seven");
        let rounds: Vec<Round> = thread::scope(|scope| {
            let (member, other) = (world.member(), &other);
            let archivers: Vec<_> = { stores }
                .into_iter()
                .enumerate()
                .map(|(number, store)| {
                    let dir = if number % 2 == 0 {
                        member.clone()
                    } else {
                        other.clone()
                    };
                    scope.spawn(move || archive(&dir, store).expect("archived"))
                })
                .collect();
            let joined = archivers.into_iter();
            joined
                .map(|archiver| archiver.join().expect("no panic"))
                .collect()
        });
        let extents = objects(&look);
        let extents = extents
            .iter()
            .filter(|(name, _)| name.ends_with(".extent"))
            .count() as u64;
        assert_eq!(
            rounds.iter().map(|round| round.written).sum::<u64>(),
            extents
        );
        for round in rounds {
            assert_eq!(
                (round.written + round.present, round.height),
                (extents, Height(40))
            );
        }
    }
}

#[test]
fn an_archiver_goes_on_where_another_one_ended() {
    let world = World::rotating();
    let story = world.story(40);
    let other = world.observe(&story[..up_to(&story, 20)]);
    let mut stores = Objects::in_memory(4);
    let round = archive(&other, stores.pop().expect("a store")).expect("archived");
    assert_eq!(round.height, Height(20));
    assert!(round.tail.is_some_and(|tail| tail.written));
    world.write_log(&story);
    let first = round.written;
    let round = archive(&world.member(), stores.pop().expect("a store")).expect("archived");
    assert_eq!((round.height, round.present), (Height(40), first));
    // Who is behind changes nothing.
    let before = objects(&stores[0]);
    let round = archive(&other, stores.pop().expect("a store")).expect("archived");
    assert_eq!((round.height, round.bytes), (Height(40), 0));
    assert_eq!(round.member_height, Height(20));
    assert_eq!(objects(&stores[0]), before);
}

#[test]
fn a_follower_writes_what_is_new_and_the_tail_goes_forward() {
    let world = World::new();
    let story = world.story(40);
    let at = |height| up_to(&story, height);
    let mut stores = Objects::in_memory(2);
    world.write_log(&story[..at(12)]);
    let store = stores.pop().expect("a store");
    let mut archiver = open(&world.member(), store);
    let mut round = || archiver.round(&mut |_, _| {}).expect("archived");
    let told = |round: &Round| (round.written, round.extents_height.0, round.height.0);
    assert_eq!(told(&round()), (1, 7, 12));
    assert_eq!(round().bytes, 0, "nothing is new");
    world.write_log(&story[at(12)..at(24)]);
    assert_eq!(told(&round()), (2, 21, 24));
    world.write_log(&story[at(24)..]);
    assert_eq!(told(&round()), (2, 35, 40));
}

/// The story up to the certificate of the block at `height`.
pub(crate) fn up_to(story: &[Record], height: u64) -> usize {
    let found = story.iter().position(
        |record| matches!(record, Record::Certificate(held) if held.ballot.height.0 == height),
    );
    found.expect("it is in the story") + 1
}

#[test]
fn a_slow_archiver_does_not_lower_the_tail_of_one_that_is_done() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for mut stores in both_kinds(folder.path(), 3) {
        let world = World::new();
        let story = world.story(40);
        let name = tail(&world.genesis.chain());
        // What the other one writes meanwhile.
        world.write_log(&story);
        let mut aside = Objects::in_memory(2);
        archive(&world.member(), aside.pop().expect("two")).expect("archived");
        let theirs = aside[0].get(&name, 1 << 30).expect("a tail");
        let (other, mut store) = (stores.pop().expect("three"), stores.pop().expect("two"));
        let (tail_name, longer) = (name.clone(), theirs.clone());
        store.tell_before(move |act, name| {
            if act == "write" && name == tail_name {
                other.replace(name, longer.clone()).expect("replaced");
            }
        });
        let slow = world.observe(&story[..up_to(&story, 36)]);
        let round = archive(&slow, store).expect("archived");
        assert_eq!(
            (round.extents_height, round.height),
            (Height(35), Height(40))
        );
        assert!(round.tail.is_some_and(|tail| !tail.written), "{round:?}");
        assert_eq!(stores[0].get(&name, 1 << 30).expect("a tail"), theirs);
    }
}

#[test]
fn a_tail_that_only_says_that_it_is_long_is_replaced() {
    let world = World::new();
    let story = world.story(40);
    let name = tail(&world.genesis.chain());
    world.write_log(&story);
    let mut stores = Objects::in_memory(4);
    archive(&world.member(), stores.pop().expect("four")).expect("archived");
    let held = stores[0].get(&name, 1 << 30).expect("a tail");
    // Its last height, and the chain, in the opening of the extent in it.
    for (at, bytes) in [(94, 1_000_000_000_000u64.to_le_bytes()), (46, [0xEE; 8])] {
        let mut changed = held.to_vec();
        changed[at..at + 8].copy_from_slice(&bytes);
        stores[0].replace(&name, changed.into()).expect("replaced");
        let store = stores.pop().expect("two more");
        let round = archive(&world.member(), store).expect("archived");
        assert_eq!(round.height, Height(40));
        assert!(round.tail.is_some_and(|tail| tail.written), "{round:?}");
        assert_eq!(stores[0].get(&name, 1 << 30).expect("a tail"), held);
    }
}

#[test]
fn a_log_that_begins_later_goes_on_with_an_archive_and_else_names_the_gap() {
    let world = World::rotating();
    let story = world.story(40);
    world.write_log(&story);
    // What a pruned log still has: everything from the block behind height 15.
    let is_cut = |record: &Record| {
        let is_below = matches!(record, Record::Block(block) if block.header.height.0 <= 15);
        is_below || is_certificate_below(record, 16)
    };
    let pruned: Vec<Record> = story.iter().filter(|r| !is_cut(r)).cloned().collect();
    let pruned = world.observe(&pruned);
    let mut stores = Objects::in_memory(3);
    let gap = archive(&pruned, stores.pop().expect("a store")).expect_err("a gap");
    let told = "heights 1 to 15 are neither in the archive nor in this member's log";
    assert_eq!(gap.to_string(), told);
    assert_eq!(objects(&stores[0]), [], "nothing was written");
    let whole = archive(&world.member(), stores.pop().expect("a store")).expect("archived");
    assert!(whole.extents_height > Height(15));
    let round = archive(&pruned, stores.pop().expect("a store")).expect("archived");
    assert_eq!((round.written, round.height), (0, Height(40)));
}

#[test]
fn a_log_file_that_is_pruned_while_it_is_read_does_not_fail_the_run() {
    let world = World::new();
    let positions = world.write_log(&world.story(80));
    assert!(positions.last().is_some_and(|it| it.file > 1));
    let mut stores = Objects::in_memory(2);
    let (mut ours, theirs) = (stores.remove(0), stores.remove(0));
    let other = Mutex::new(Some(open(&world.member(), theirs)));
    let oldest = world.member().join("data/log/00000001.log");
    ours.tell_before(move |act, _| {
        let mut other = other.lock().expect("no panic");
        if let Some(mut other) = other.take_if(|_| act == "create") {
            other.round(&mut |_, _| {}).expect("archived");
            std::fs::remove_file(&oldest).expect("pruned");
        }
    });
    let round = archive(&world.member(), ours).expect("archived");
    assert_eq!((round.height, round.written), (Height(80), 0));
}

#[test]
fn an_archive_of_another_history_is_refused_and_left_alone() {
    let world = World::new();
    let story = world.story(40);
    world.write_log(&story);
    let mut stores = Objects::in_memory(3);
    archive(&world.member(), stores.pop().expect("a store")).expect("archived");
    let look = stores.pop().expect("a store");
    // The newest extent has another last block.
    let all = objects(&look);
    let (name, bytes) = all
        .iter()
        .rfind(|(name, _)| name.ends_with(".extent"))
        .expect("one");
    let read = Extent::decode(bytes).expect("an extent");
    let mut writer = Writer::new(&read.opening, 0);
    let mut brought = std::collections::BTreeSet::new();
    for (block, _) in &read.blocks {
        let mut header = block.header.clone();
        header.timestamp_us += u64::from(header.height == read.opening.last);
        let names: Vec<Digest> = block.body.batches().map(BatchRef::digest).collect();
        let fresh: Vec<&Digest> = names.iter().filter(|name| brought.insert(**name)).collect();
        writer.block(
            &codec::encode(&header),
            &codec::encode(&block.body),
            fresh.len(),
        );
        fresh
            .iter()
            .for_each(|name| writer.part(&read.batches[*name]));
    }
    look.replace(name, writer.finish()).expect("replaced");
    let before = objects(&look);
    let refused = archive(&world.member(), stores.pop().expect("a store"));
    let told = refused.expect_err("another chain").to_string();
    let height = read.opening.last;
    assert_eq!(
        told,
        format!("the archive has a different block at height {height} than this member")
    );
    assert_eq!(objects(&look), before);
}

pub(super) fn recorded_manifest() -> Vec<u8> {
    let recorded = include_str!("../../../../tests/golden/manifest.txt").trim_end();
    hex::decode(recorded.trim_start_matches("manifest ")).expect("hex")
}

#[test]
fn a_recorded_manifest_stays_readable_and_every_changed_byte_is_detected() {
    let bytes = recorded_manifest();
    let snapshot = manifest::decode(&bytes.clone().into()).expect("a manifest");
    assert_eq!(manifest::encode(&snapshot), bytes);
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert!(manifest::decode(&changed.into()).is_err(), "{at}");
    }
    let without_a_segment = seal(bytes[..bytes.len() - 32 - 40].to_vec());
    let error = manifest::decode(&without_a_segment).expect_err("another root");
    assert!(error.contains("not the ones"), "{error}");
}

#[test]
fn a_log_that_starts_within_the_tail_continues_the_archive_without_a_gap() {
    let world = World::new();
    let story = world.story(40);
    let mut stores = Objects::in_memory(3);
    let mut store = || stores.pop().expect("a store");
    world.write_log(&story[..up_to(&story, 8)]);
    let mut follower = open(&world.member(), store());
    let mut follow = || follower.round(&mut |_, _| {}).expect("archived");
    follow();
    world.write_log(&story[up_to(&story, 8)..up_to(&story, 12)]);
    assert_eq!(follow().height, Height(12));
    let mut pruned = story[..up_to(&story, 24)].to_vec();
    pruned.retain(|it| !matches!(it, Record::Block(block) if block.header.height.0 <= 10));
    let round = archive(&world.observe(&pruned), store()).expect("archived");
    assert_eq!(round.height, Height(24));
    // The first writer, which is still running, adopts the new boundaries.
    world.write_log(&story[up_to(&story, 12)..]);
    assert_eq!(follow().height, Height(40));
    let listing = Listing::read(&store(), &world.genesis.chain()).expect("listed");
    let ends = Vec::from_iter(listing.ranges().map(|(_, last)| last.0));
    assert_eq!(ends, [7, 8, 12, 19, 26, 33, 40]);
    assert_eq!(listing.missing(), []);
}

#[test]
fn thinning_spares_the_checkpoint_after_a_gap_and_does_not_count_unknown_ones() {
    let mut listing = Listing::default();
    listing.gaps.insert((Height(0), Height(10)));
    listing
        .checkpoints
        .extend([10, 20, 30, 40, 900].map(Height));
    listing
        .manifests
        .extend([10, 20, 25, 30, 40, 50, 900].map(Height));
    for (keep, want) in [(1, &[20, 25, 30][..]), (2, &[20, 25]), (3, &[]), (9, &[])] {
        let got = thinning::obsolete(&listing, keep.try_into().expect("not zero"), Height(40));
        assert_eq!(Vec::from_iter(got.iter().map(|it| it.0)), want, "{keep}");
    }
}

#[test]
fn the_newer_kinds_of_objects_are_outside_the_folder_that_earlier_releases_list() {
    let (chain, height) = (&Digest::ZERO, Height(7));
    for (name, want) in [
        (names::piece_name(chain, 7), "tails/0007"),
        (manifest_name(chain, height), "checkpoints/"),
        (names::complete_name(chain, height), "checkpoints/"),
        (names::segment_name(chain, chain), "segments/00/"),
        (names::step_name(chain, ViewId(7)), "views/"),
        (names::gap_name(chain, height, height), "gaps/"),
    ] {
        assert!(name.starts_with(&format!("{chain}.v2/{want}")), "{name}");
    }
}

/// Replaces all objects in `store` with those of `copy`.
fn put_back(store: &Objects, copy: &[(String, Bytes)]) {
    for (name, _) in objects(store) {
        store.remove(&name).expect("removed");
    }
    for (name, bytes) in copy {
        store.replace(name, bytes.clone()).expect("replaced");
    }
}

#[test]
fn a_follower_fills_an_archive_again_that_has_gone_back_to_an_older_copy() {
    // Each step adds an extent, a piece of the tail, or both.
    let world = World::new();
    let story = world.story(40);
    let chain = world.genesis.chain();
    let mut stores = Objects::in_memory(2);
    world.write_log(&story[..up_to(&story, 4)]);
    let mut follower = open(&world.member(), stores.remove(1));
    let mut follow = || follower.round(&mut |_, _| {}).expect("archived");
    let store = &stores[0];

    let mut copies = vec![Vec::new()];
    for height in (8..=40).step_by(4) {
        world.write_log(&story[up_to(&story, height - 4)..up_to(&story, height)]);
        follow();
        let newest = objects(store);
        for copy in &copies {
            put_back(store, copy);
            assert_eq!(follow().height, Height(height));

            let listing = Listing::read(store, &chain).expect("listed");
            assert_eq!(listing.missing(), []);
            assert_eq!(listing.head(), Height(height / 7 * 7));
            let pieces = read_tails(store, &chain, 1 << 30).expect("read");
            let end = pieces.last().and_then(|(_, bytes)| tail_opening(bytes));
            let end = end.map(|opening| opening.last).max(Some(listing.head()));
            assert_eq!(end, Some(Height(height)));
            assert_eq!(follow().bytes, 0);
        }
        copies.push(newest);
    }
}

#[test]
fn lost_blocks_are_a_problem_until_a_member_replaces_them() {
    let world = World::new();
    let story = world.story(40);
    world.write_log(&story);
    let mut stores = Objects::in_memory(4);
    let mut store = || stores.pop().expect("a store");
    archive(&world.member(), store()).expect("archived");
    let lost = name(&world.genesis.chain(), Kind::Extent, Height(8), Height(14));
    store().remove(&lost).expect("removed");

    let mut pruned = story.clone();
    pruned.retain(|record| !matches!(record, Record::Block(block) if block.header.height.0 <= 10));
    for (dir, is_lost) in [(world.observe(&pruned), true), (world.member(), false)] {
        let mut archiver = open(&dir, store());
        archiver.round(&mut |_, _| {}).expect("archived");
        let problem = archiver.loss_problem();
        let names_them = problem.map(|problem| problem.contains("lost the blocks 8 to 14"));
        assert_eq!(names_them, is_lost.then_some(true));
    }
}
