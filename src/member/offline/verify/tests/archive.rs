//! An archive proves the chain, and whatever is changed in it is found and named.

use bytes::Bytes;
use consortium_blocks::proof::Proof as ProofFile;
use consortium_crypto::Verifier;
use consortium_storage::Objects;

use super::*;
use crate::archive::tests::{SHORT, archive, up_to};
use crate::archive::{Cut, Extent, Kind, name, tail};
use crate::verify::archive::look;
use crate::{ArchiveReader, Archiver, ReadArchiveError, VerifyArchive};

fn verify_objects(objects: &Objects, genesis: Genesis, cut: Cut) -> Result<Verdict, VerifyError> {
    let options = VerifyArchive {
        objects,
        genesis,
        document: Path::new("genesis.json"),
        progress: &mut |done, total| assert!(done <= total, "progress has an end"),
    };
    look(options, cut).map(|(verdict, _)| verdict)
}

/// A chain whose views last eight blocks, archived.
struct Archived {
    world: World,
    store: Objects,
}

impl Archived {
    fn new() -> Self {
        let world = World::rotating();
        world.write_log(&world.story(BLOCKS));
        let mut stores = Objects::in_memory(2);
        let round = archive(&world.member(), stores.remove(0)).expect("archived");
        assert!(round.tail.is_some(), "{round:?}");
        let store = stores.pop().expect("a store");
        Self { world, store }
    }

    fn verify(&self) -> Verdict {
        self.verify_copy(&self.store)
    }

    fn verify_copy(&self, objects: &Objects) -> Verdict {
        verify_objects(objects, self.world.genesis.clone(), SHORT).expect("a verdict")
    }

    fn names(&self, end: &str) -> Vec<String> {
        let listed = self.store.list("").expect("it lists").into_iter();
        let names = listed.map(|object| object.name);
        names.filter(|name| name.ends_with(end)).collect()
    }

    fn read(&self, name: &str) -> Bytes {
        self.store.get(name, 1 << 30).expect("it is there")
    }

    fn put(&self, name: &str, bytes: impl Into<Bytes>) {
        self.store.replace(name, bytes.into()).expect("replaced");
    }

    /// What is found while `name` holds what `change` makes of it, or nothing.
    fn changed(&self, name: &str, change: impl Fn(Vec<u8>) -> Vec<u8>) -> Verdict {
        let held = self.read(name);
        self.put(name, change(held.to_vec()));
        let verdict = self.verify();
        self.put(name, held);
        verdict
    }

    fn reader(self) -> ArchiveReader {
        let opened = ArchiveReader::open(
            self.store,
            self.world.genesis.clone(),
            Path::new("genesis.json"),
        );
        opened.expect("it opens")
    }

    fn first_of(&self, name: &str) -> u64 {
        Extent::decode(&self.read(name))
            .expect("an extent")
            .opening
            .first
            .0
    }
}

#[test]
fn a_whole_archive_proves_what_the_members_folder_does() {
    let archived = Archived::new();
    let verdict = archived.verify();
    assert_eq!(verdict.faults, [], "{:?}", verdict.notes);
    assert!(verdict.ok);
    let of_member = verify(&archived.world);
    assert_eq!(verdict.height, of_member.height);
    assert_eq!(verdict.digest, of_member.digest);
    assert_eq!(verdict.state_digest, of_member.state_digest);
    assert_eq!(
        (verdict.blocks, verdict.views),
        (of_member.blocks, of_member.views)
    );
    assert!(verdict.signatures > verdict.blocks);
}

#[test]
fn a_flipped_bit_of_any_object_is_found_and_named() {
    let archived = Archived::new();
    for name in archived.names("") {
        let bytes = archived.read(&name).len();
        let parts = tiered(5, 23);
        for part in 0..=parts {
            let at = part * (bytes - 1) / parts;
            let verdict = archived.changed(&name, |mut bytes| {
                bytes[at] ^= 0x10;
                bytes
            });
            assert!(!verdict.ok, "{name} at {at}");
            let is_it = |fault: &Fault| fault.file == name && fault.height > 0;
            assert!(
                verdict.faults.iter().any(is_it),
                "{name} at {at}: {:?}",
                verdict.faults
            );
        }
    }
    assert_eq!(archived.verify().faults, []);
}

#[test]
fn a_flipped_bit_in_a_block_is_named_with_its_height() {
    let archived = Archived::new();
    let name = &archived.names(".extent")[0];
    let held = archived.read(name);
    let read = Extent::decode(&held).expect("an extent");
    // A byte of the third block's header.
    let at = read.sizes[1] as usize - 32 + 4 + 60;
    let verdict = archived.changed(name, |mut bytes| {
        bytes[at] ^= 1;
        bytes
    });
    assert_found(&verdict, name, read.opening.first.0 + 2, "block");
    assert_eq!(
        verdict.height.0,
        read.opening.first.0 - 1,
        "what is before it holds"
    );
    assert_eq!(verdict.faults.len(), 1, "{:?}", verdict.faults);
}

#[test]
fn a_cut_a_swapped_and_an_empty_object_are_found() {
    let archived = Archived::new();
    let extents = archived.names(".extent");
    let (one, two) = (&extents[0], &extents[1]);
    let cut = |mut bytes: Vec<u8>| {
        bytes.truncate(bytes.len() / 2);
        bytes
    };
    let verdict = archived.changed(one, cut);
    let height = verdict.faults[0].height;
    assert!((3..=5).contains(&height), "{:?}", verdict.faults);
    assert_found(&verdict, one, height, "it is truncated");
    let verdict = archived.changed(two, |_| Vec::new());
    assert_found(&verdict, two, archived.first_of(two), "truncated");
    let other = archived.read(two).to_vec();
    let verdict = archived.changed(one, |_| other.clone());
    assert_found(
        &verdict,
        one,
        archived.first_of(two),
        "it contains the blocks from",
    );
    let proofs = archived.names(".proof");
    let other = archived.read(&proofs[2]).to_vec();
    let verdict = archived.changed(&proofs[1], |_| other.clone());
    assert!(
        verdict.faults.iter().any(|fault| fault.file == proofs[1]),
        "{:?}",
        verdict.faults
    );
}

#[test]
fn the_objects_after_a_misnamed_extent_are_still_checked_and_not_blamed() {
    let archived = Archived::new();
    let extents = archived.names(".extent");
    let later = archived.read(&extents[2]).to_vec();

    let misnamed = archived.changed(&extents[0], |_| later.clone());
    let blamed = Vec::from_iter(misnamed.faults.iter().map(|fault| &fault.file));
    assert_eq!(blamed, [&extents[0]], "{:?}", misnamed.faults);
    let skipped = archived.first_of(&extents[1]) - 1;
    assert_eq!(misnamed.blocks, archived.verify().blocks - skipped);
}

#[test]
fn a_missing_and_a_foreign_object_are_found() {
    let archived = Archived::new();
    let chain = archived.world.genesis.chain();
    for name in ["notes.txt", "x/1-2.extent"] {
        let with = Archived::new();
        let name = format!("{}/{name}", with.world.genesis.chain());
        with.put(&name, &b"?"[..]);
        assert_found(&with.verify(), &name, BLOCKS, "unexpected object");
    }
    let without = |gone: &str| {
        let copy = Objects::in_memory(1);
        for name in archived.names("").iter().filter(|name| *name != gone) {
            copy[0].replace(name, archived.read(name)).expect("copied");
        }
        archived.verify_copy(&copy[0])
    };
    let extents = archived.names(".extent");
    let first = archived.first_of(&extents[1]);
    let verdict = without(&extents[1]);
    assert_found(&verdict, &extents[2], first, "are missing");
    assert_eq!(verdict.height.0, first - 1);
    let proofs = archived.names(".proof");
    let last = first - 1;
    assert_found(&without(&proofs[0]), &proofs[0], last, "does not exist");
    // The last extent: what is behind it tells.
    let gone = extents.last().expect("one");
    assert_found(
        &without(gone),
        &tail(&chain),
        archived.first_of(gone),
        "are missing",
    );
    let ended = without(&tail(&chain));
    assert!(ended.ok, "a shorter archive is one: {:?}", ended.faults);
}

#[test]
fn what_is_written_while_it_is_verified_is_no_fault() {
    let archived = Archived::new();
    let end = archived.verify().height;
    let last = archived.names(".extent").pop().expect("one");
    let name = tail(&archived.world.genesis.chain());
    let late: Vec<(String, Bytes)> = [&last, &name]
        .map(|name| (name.clone(), archived.read(name)))
        .into();
    // The archive has only the last extent's proof, and the rest is written while an object is
    // read. The tail is read first, and the verdict covers the archive as it was then.
    let first = archived.names(".extent").remove(0);
    let earlier_end = Height(archived.first_of(&last) - 1);
    for (when, end) in [(first, earlier_end), (name.clone(), end)] {
        let mut copy = Objects::in_memory(2);
        for name in archived.names("") {
            if name != last && name != late[1].0 {
                copy[0]
                    .replace(&name, archived.read(&name))
                    .expect("copied");
            }
        }
        let (mut objects, other) = (copy.pop().expect("two"), copy.pop().expect("one"));
        let late = late.clone();
        objects.tell_before(move |act, name| {
            if act == "read" && name == when {
                for (name, bytes) in &late {
                    other.replace(name, bytes.clone()).expect("written");
                }
            }
        });
        let verdict = archived.verify_copy(&objects);
        assert_eq!(verdict.faults, [], "{:?}", verdict.notes);
        assert_eq!(verdict.height, end);
    }
}

#[test]
fn no_block_is_lost_if_an_earlier_release_ends_the_tail_within_a_piece() {
    let world = World::new();
    let (story, name) = (world.story(12), tail(&world.genesis.chain()));
    let (mut ours, mut theirs) = (Objects::in_memory(3), Objects::in_memory(2));
    let mut logged = 0;
    for (height, store) in [(4, ours.pop()), (8, theirs.pop()), (12, ours.pop())] {
        world.write_log(&story[logged..up_to(&story, height)]);
        logged = up_to(&story, height);
        let archiver = Archiver::open(&world.member(), store.expect("a store"));
        let round = archiver.expect("opened").round(&mut |_, _| {});
        assert_eq!(round.expect("archived").height, Height(height));
    }
    let store = ours.remove(0);
    let whole = theirs[0].get(&name, 1 << 30).expect("a tail");
    store.replace(&name, whole).expect("replaced");
    let verdict = verify_objects(&store, world.genesis.clone(), Cut::FORMAT).expect("a verdict");
    assert_eq!((verdict.height, verdict.faults), (Height(12), vec![]));
    let (verdict, _) = crate::newest_legacy(VerifyArchive {
        objects: &store,
        genesis: world.genesis.clone(),
        document: Path::new("genesis.json"),
        progress: &mut |_, _| {},
    })
    .expect("a verdict");
    assert_eq!((verdict.height, verdict.faults), (Height(12), vec![]));
}

#[test]
fn an_extent_that_ends_elsewhere_is_found() {
    let archived = Archived::new();
    let name = &archived.names(".extent")[0];
    // Under the rule of the format the first extent would not end with its seventh block.
    let verdict = verify_objects(&archived.store, archived.world.genesis.clone(), Cut::FORMAT)
        .expect("a verdict");
    let last = archived.first_of(name) + 6;
    assert_found(&verdict, name, last, "does not end at an extent boundary");
}

#[test]
fn an_archive_without_the_chain_is_no_archive_of_it() {
    let archived = Archived::new();
    let mut other = archived.world.genesis.clone();
    other.name = "other".into();
    let error = verify_objects(&archived.store, other, SHORT).expect_err("nothing is there");
    assert!(
        matches!(error, VerifyError::NothingArchived { .. }),
        "{error}"
    );
}

#[test]
fn a_lone_proof_behind_the_end_is_noted_and_one_before_it_is_a_fault() {
    let archived = Archived::new();
    let chain = archived.world.genesis.chain();
    let end = archived.verify().height.0;
    let held = archived.read(&archived.names(".proof")[0]);
    let behind = name(&chain, Kind::Proof, Height(end + 5), Height(end + 9));
    archived.put(&behind, held);
    assert_found(
        &archived.verify(),
        &behind,
        end + 5,
        "the extent (file of blocks) that it proves is missing",
    );
}

#[test]
fn a_reader_proves_transactions_of_every_view_and_ends_at_the_verified_state() {
    let archived = Archived::new();
    let (verdict, genesis) = (archived.verify(), archived.world.genesis.clone());
    let (mut reader, mut views) = (archived.reader(), Vec::new());
    while reader.advance().expect("a valid block") {
        let Some(last) = reader.transactions().expect("transactions").pop() else {
            continue;
        };
        let Some(ProofFile::Transaction(proof)) = reader.prove(&last).expect("valid blocks") else {
            panic!("no proof of {last:?}");
        };
        let proved = proof
            .verify(&genesis, &Verifier::ed25519())
            .expect("a valid proof");
        assert_eq!(proved.sequence, last.receipt.sequence);
        assert_eq!(proved.transaction.operation, last.operation);
        views.push(proof.header.view);
    }
    views.dedup();
    assert!(views.len() > 1, "{views:?}");
    assert_eq!(
        reader.state().expect("a state").header.digest(),
        verdict.digest
    );
    assert_eq!(reader.application().state_digest(), verdict.state_digest);
}

#[test]
fn a_forged_certificate_is_found_and_a_reader_executes_no_block_under_it() {
    let archived = Archived::new();
    let name = &archived.names(".proof")[1];
    let first = archived.first_of(&archived.names(".extent")[1]);
    let mut proof = crate::archive::Proof::decode(&archived.read(name)).expect("a proof");
    proof.certificate.signatures[0].0[0] ^= 1;
    archived.put(name, proof.encode());

    let last = archived.first_of(&archived.names(".extent")[2]) - 1;
    assert_found(&archived.verify(), name, last, "signature is invalid");
    let mut reader = archived.reader();
    for _ in 1..first {
        assert!(reader.advance().expect("a valid block"));
    }
    let Err(ReadArchiveError::Invalid { object, what }) = reader.advance() else {
        panic!("block {first} was executed");
    };
    assert_eq!((&object, &*what), (name, "a member's signature is invalid"));
}
