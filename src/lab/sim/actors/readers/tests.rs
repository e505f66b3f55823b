//! Verifying clients withstand every lie, and the oracles find every lie that a client believes.

use super::lies::{EVENT_LIES, VALUE_LIES, ValueLie};
use super::*;
use crate::{Options, VillainKind, run};

fn options(faults: &str) -> Options {
    Options {
        villain: Some(VillainKind::LIAR),
        ..crate::tests::world(1, faults)
    }
}

#[test]
fn clients_accept_no_lie_and_receive_every_event_while_members_restart_and_views_change() {
    let mut counters = Vec::new();
    for application in [None, Some(crate::tests::newest_kv())] {
        let report = run(&Options {
            application,
            rotation_blocks: 16,
            steps: 8_000,
            ..options("restart,partition")
        });
        assert!(report.violations.is_empty(), "{:#?}", report.violations);
        assert!(report.views > 1, "{report:?}");
        counters.extend(report.faults.into_keys());
    }
    let lies = VALUE_LIES.map(|(_, counter)| counter);
    let lies = lies.into_iter().chain(EVENT_LIES.map(|(_, it)| it));
    let reads = ["values read", "current reads"];
    let events = ["events delivered", "false events rejected"];
    for counter in lies.chain(reads).chain(events) {
        assert!(counters.contains(&counter), "{counter}: {counters:?}");
    }
}

/// Returns whether a client that follows `rule` misses an acknowledged write, while one correct
/// member is cut off and another receives its messages late.
fn misses_a_write(rule: Rule) -> bool {
    (1..=4).any(|seed| {
        let mut world = World::new(&Options {
            seed,
            ..options("none")
        });
        let readers = world.readers.as_mut().expect("a world with a liar");
        readers.rule = rule;
        let cut_off = (readers.liar.member + 1) % 4;
        let slow = (readers.liar.member + 2) % 4;
        world.begin();
        world.run_for(2_000_000);

        for other in (0..4).filter(|other| *other != cut_off) {
            world.cut_link(other, cut_off, true);
            world.cut_link(cut_off, other, true);
            world.net.slow(other, slow, 20);
        }
        world.run_for(15_000_000);

        let broken = &world.oracle.broken;
        println!("{rule:?} with seed {seed}: {broken:?}");
        assert!(rule != Rule::Attested || broken.is_empty());
        broken
            .iter()
            .any(|broken| broken.what.contains("missed an acknowledged write"))
    })
}

#[test]
fn only_a_quorum_that_waits_for_its_own_votes_makes_a_read_current() {
    assert!(misses_a_write(Rule::NewestOfFPlusOne));
    assert!(misses_a_write(Rule::AttestedAtOnce));
    assert!(!misses_a_write(Rule::Attested));
}

#[test]
fn the_oracles_find_each_lie_if_a_client_believes_it() {
    let mut world = World::new(&options("none"));
    world.begin();
    world.run_for(20_000_000);
    let mut readers = world.readers.take().expect("a world with a liar");
    let liar = readers.liar.member;
    let honest = (liar + 1) % 4;
    let has_value = |key: &[u8; 2]| {
        world
            .respond(liar, key)
            .is_some_and(|it| it.value.is_some())
    };
    let key = (0..64).map(|number| [b'k', number]).find(has_value);
    let key = key.expect("a key was written");
    let old = readers.liar.value(&world, &key, ValueLie::Stale);
    assert!(old.is_some(), "the liar now has a response to repeat");
    world.readers = Some(readers);
    world.run_for(3_000_000);
    let mut readers = world.readers.take().expect("it was put back");
    assert_eq!(world.oracle.broken, []);

    let truth = [world.respond(honest, &key).expect("a response")];
    for (lie, _) in VALUE_LIES {
        let claim = readers.liar.value(&world, &key, lie).expect("a response");
        let height = claim.proof.header.height;
        readers.judge_read(&mut world, &key, height, claim.value.as_ref(), &truth);
        let found = std::mem::take(&mut world.oracle.broken);
        assert!(found.iter().any(|it| it.oracle == "read"), "{lie:?}");
    }

    let certificate = world.certified_at(liar).expect("a certificate").certificate;
    for (lie, _) in EVENT_LIES {
        readers.delivered = 1;
        let batch = readers.lie_about_events(lie, &[1, 2, 3], &certificate);
        for claim in batch.expect("each lie is possible here").claims {
            readers.deliver(&mut world, &claim);
        }
        let found = std::mem::take(&mut world.oracle.broken);
        assert!(found.iter().any(|it| it.oracle == "events"), "{lie:?}");
    }
}
