//! Worlds whose committee orders without a leader.

use super::*;

const ENGINE: &str = "honeybadger:coin=public";

/// Of ten transactions, those that execute while the network drops all that a leader says, from the
/// moment at which it is one. Where there is none, that befalls each seat in turn.
fn executed_under_attack(engine: &str) -> usize {
    let mut world = World::new(&Options {
        committee_engine: Some(engine.into()),
        steps: 1_000_000,
        ..world(1, "none")
    });
    world.begin();
    world.calm();
    world.settle();
    let mut names = Vec::new();
    for turn in 0..10 {
        let probe = world.clients.probe(world.oracle.height());
        names.push((probe.1.client, probe.1.transactions[0].sequence));
        world.input((turn + 1) % 4, Input::Command(Command::Submit(probe)));
        let end = world.now + 30_000_000;
        loop {
            let leader = world.leader();
            for (from, to) in (0..16).map(|link| (link / 4, link % 4)) {
                world.net.cut(from, to, from == leader.unwrap_or(turn % 4));
            }
            world.run_until(end, |world| world.leader() != leader);
            if world.leader() == leader {
                break;
            }
        }
    }
    assert!(world.is_sound(), "no rule is broken");
    names
        .iter()
        .filter(|name| world.oracle.is_answered(name))
        .count()
}

#[test]
fn it_orders_under_a_schedule_that_stops_every_leader() {
    assert_eq!(executed_under_attack("mod-smart"), 0);
    assert_eq!(executed_under_attack(ENGINE), 10);
}

#[test]
fn worlds_with_every_fault_views_and_checkpoints_break_no_rule() {
    for seed in 1..=4 {
        let every = if seed % 2 == 0 { 8 } else { 0 };
        assert_clean(&Options {
            committee_engine: Some(ENGINE.into()),
            rotation_blocks: every,
            checkpoint_blocks: every,
            ..world(seed, "all")
        });
    }
}
