//! Newcomers whose overlay says who answers, rightly and wrongly.

use consortium_checkpoint::Holding;
use consortium_committee::MemberId;
use consortium_crypto::{Digest, Domain};
use consortium_machine::{Input, Span};

use super::ledger::Ledger;
use super::world::*;
use crate::*;

/// A newcomer among four servers, of which its overlay suspects these.
fn suspecting(ledger: &Ledger, suspects: &[usize]) -> World {
    let mut world = World::new(1, ledger, 4);
    world.join();
    for server in suspects {
        world.hint(0, Hint::Suspect(world.servers[*server].id));
    }
    world
}

/// Whether each server has sent a segment once the newcomer has all.
fn givers(mut world: World, ledger: &Ledger) -> Vec<bool> {
    world.finish(60);
    assert!(is_whole(&world.newcomers[0], ledger));
    assert!(banned(&world.newcomers[0]).is_empty());
    world.servers.iter().map(|one| one.sent > 0).collect()
}

#[test]
fn a_suspect_is_asked_for_no_segment_until_it_is_trusted() {
    let ledger = Ledger::with_snapshot(1, 512, 4096);
    let gave = givers(suspecting(&ledger, &[2]), &ledger);
    assert_eq!(gave, [true, true, false, true]);

    let mut world = suspecting(&ledger, &[2]);
    assert!(world.run(20, |world| world.newcomers[0].disk.segments.len() > 100));
    world.hint(0, Hint::Trust(world.servers[2].id));
    assert_eq!(givers(world, &ledger), [true; 4]);
}

#[test]
fn suspicion_of_more_than_a_third_counts_for_nothing() {
    let ledger = Ledger::with_snapshot(1, 512, 4096);
    assert_eq!(givers(suspecting(&ledger, &[1, 2]), &ledger), [true; 4]);
}

#[test]
fn a_suspect_is_asked_where_all_others_promise_and_give_nothing() {
    let ledger = Ledger::with_snapshot(1, 512, 4096);
    let mut world = suspecting(&ledger, &[2]);
    for server in [0, 1, 3] {
        world.twist(server, |saying| match saying.ask {
            Ask::Page(..) | Ask::Segments(..) => Vec::new(),
            Ask::Steps(..) | Ask::Anchor(..) | Ask::Checkpoint(_) | Ask::Holding(_) => {
                saying.answers.clone()
            }
            Ask::Blocks(_) | Ask::Batches(_) => Vec::new(),
        });
    }
    // It sends a megabyte a second, and waits for the three to fail once, not after each answer.
    assert!(world.run(8, |world| world.servers[2].sent > 1 << 20));
    assert_eq!(givers(world, &ledger), [false, false, true, false]);
}

#[test]
fn who_is_sampled_takes_the_place_of_one_that_holds_nothing() {
    let ledger = Ledger::with_snapshot(1, 2048, 4096);
    let mut world = World::new(1, &ledger, 6);
    world.join();
    let bare = (0..PEERS_MAX as u64).map(|n| Digest::of(Domain::Member, &n.to_le_bytes()));
    let bare: Vec<MemberId> = bare.map(MemberId).collect();
    for who in &bare {
        world.tell(0, Input::Command(Command::Connected(*who)));
    }
    assert!(world.run(120, |world| world.newcomers[0].disk.segments.len() > 10));
    let stranger = MemberId(Digest::ZERO);
    let sampled = world.servers[5].id;
    let sample = || Hint::Sample(vec![stranger, sampled]);
    let sent = |world: &World| [4, 5].map(|server| world.servers[server].sent > 0);

    // While those who have the places may hold something, they keep them.
    world.hint(0, sample());
    let soon = world.now + Span::from_ms(200);
    world.run(1, |world| world.now >= soon);
    assert_eq!(sent(&world), [false, false]);

    let manifest = world.newcomers[0]
        .machine
        .gathering()
        .expect("it gathers")
        .taken()
        .manifest;
    for from in bare {
        let message = Message::Answer(Answer::Holding(manifest, Holding::Nothing));
        world.tell(0, Input::Message { from, message });
    }
    world.hint(0, sample());
    world.finish(60);
    assert_eq!(sent(&world), [false, true]);
}
