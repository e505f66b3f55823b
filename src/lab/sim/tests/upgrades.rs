//! Runs in which the ledger moves to a made-up format and a new revision of its application.

use super::*;
use crate::actors::upgrades::NEWEST;

fn upgrading(seed: u64, faults: &str) -> Options {
    Options {
        upgrade: true,
        steps: 14_000,
        observers: Some(0),
        ..world(seed, faults)
    }
}

#[test]
fn an_outdated_member_certifies_the_switch_pauses_and_continues_from_its_disk() {
    // With this seed, the ledger is founded with format 2.
    let mut world = World::new(&upgrading(3, "none"));
    let paused = |world: &World| world.overviews().find(|it| it.state == "paused");
    world.begin();
    world.run_until(u64::MAX, |world| {
        paused(world).is_some_and(|it| it.certified == it.height)
    });
    let stopped = paused(&world).expect("the late member pauses");
    let history = &world.upgrade_plan.history;
    let formats: Vec<u8> = history.values().map(|rules| rules.format()).collect();
    assert_eq!(formats, Vec::from_iter(3..=NEWEST.format()));
    assert_eq!(history.keys().last(), Some(&stopped.height.next()));

    world.run_until(u64::MAX, |world| {
        world.upgrade_plan.history.len() > formats.len()
    });
    assert_settles(&mut world);
    for member in &world.members {
        let ledger = member.running.as_ref().expect("it runs").replica.ledger();
        assert_eq!(ledger.rules_in_effect(), NEWEST);
    }
}

#[test]
fn members_that_lose_power_around_a_switch_agree_on_it() {
    let runs = (1..=6).map(|seed| upgrading(seed, "crash,torn,loss"));
    assert_occur(runs, &["crashes at a switch", "paused members upgraded"]);
}

#[test]
fn a_switch_is_safe_among_view_changes_and_byzantine_members() {
    let runs = (1..=4).map(|seed| Options {
        rotation_blocks: 8,
        membership: Some(if seed % 2 == 0 { 4 } else { 0 }),
        ..upgrading(seed, "all")
    });
    assert_occur(runs, &["upgrades", "pauses for a newer format"]);
}

#[test]
fn a_newcomer_crosses_a_switch_and_an_outdated_one_waits_for_its_program() {
    let runs = (1..=2).map(|seed| Options {
        application: (seed == 2).then(newest_kv),
        checkpoint_blocks: 20,
        joiners: Some(4),
        steps: 30_000,
        ..upgrading(seed, "none")
    });
    let names = ["snapshots fetched", "starts refused for a newer format"];
    assert_occur(runs, &names);
}

#[test]
#[ignore = "long: it repeats a shorter test with every engine"]
fn every_engine_orders_across_a_switch() {
    let committee = |engine: &str| (Some(engine.to_owned()), None);
    let group = |engine: &str| (None, Some(engine.to_owned()));
    let mut engines = vec![group("quorum-broadcast"), group("snowball")];
    if cfg!(feature = "hbbft") {
        let honeybadger = "honeybadger:coin=public";
        engines.extend([group(honeybadger), committee(honeybadger)]);
    }
    for (committee_engine, group_engine) in engines {
        let options = Options {
            committee_engine,
            group_engine,
            steps: 40_000,
            ..upgrading(1, "crash")
        };
        assert_occur([options], &["upgrades", "pauses for a newer format"]);
    }
}

#[test]
#[ignore = "long: it checks the simulator, and no behaviour of the product"]
fn planted_bugs_in_the_switch_are_found() {
    let plants = crate::mutant_hunt::OF_UPGRADES;
    assert_all_found(&upgrading(1, "loss"), plants, 200);
}
