//! Counts the requests for which the readers of an archive wait one after another.

use consortium_storage::{Access, Objects};

use super::*;
use crate::archive::Cut;
use crate::archive::tests::up_to;
use crate::verify::archive::look;
use crate::{ArchiveReader, Archiver};

fn open(world: &World) -> Objects {
    let path = world.member().with_file_name("archive");
    Objects::open(path.to_str().unwrap(), Access::Write).unwrap()
}

fn archive(world: &World, cut: Cut) -> Height {
    let mut archiver = Archiver::with(&world.member(), open(world), cut).unwrap();
    archiver.round(&mut |_, _| {}).unwrap().height
}

/// Returns the round trips of a read, a verification and a new run of the archiver.
fn round_trips(world: &World, cut: Cut, end: Height) -> [u64; 3] {
    let document = Path::new("genesis.json");
    let read = || {
        let mut reader = ArchiveReader::open(open(world), world.genesis.clone(), document).unwrap();
        while reader.advance().unwrap() {}
        reader.header().height
    };
    let verify = || {
        let options = VerifyArchive {
            objects: &open(world),
            genesis: world.genesis.clone(),
            document,
            progress: &mut |_, _| {},
        };
        let (verdict, _) = look(options, cut).unwrap();
        assert_eq!(verdict.faults, []);
        verdict.height
    };

    let tasks: [&dyn Fn() -> Height; 3] = [&read, &verify, &|| archive(world, cut)];
    tasks.map(|task| {
        let before = Objects::round_trips();
        assert_eq!(task(), end);
        Objects::round_trips() - before
    })
}

#[test]
fn the_pieces_of_the_tail_are_fetched_together() {
    let world = World::new();
    let story = world.story(104);

    // Every fourth block has a certificate, and each upload adds one piece.
    let mut logged = 0;
    let mut counts = Vec::new();
    for height in (4..=104).step_by(4) {
        world.write_log(&story[logged..up_to(&story, height)]);
        logged = up_to(&story, height);
        let end = archive(&world, Cut::FORMAT);
        assert_eq!(end, Height(height));
        if height == 8 || height == 104 {
            counts.push(round_trips(&world, Cut::FORMAT, end));
        }
    }

    for (short, long) in counts[0].iter().zip(counts[1]) {
        assert!(long <= short + 6, "24 more pieces: {counts:?}");
    }
}

#[test]
fn extents_and_their_proofs_are_fetched_together() {
    let world = World::new();
    world.write_log(&world.story(104));
    let cut = Cut {
        blocks: 4,
        bytes: u64::MAX,
    };

    let [read, verify, _] = round_trips(&world, cut, archive(&world, cut));
    assert!(read.max(verify) <= 14, "26 extents: {read}, {verify}");
}
