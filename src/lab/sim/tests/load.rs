//! Overloads of whole worlds: refused at admission, and never mistaken for a leader's fault.

use super::*;

/// What an operation takes to execute, in microseconds, for [`STRETCH`] seconds each: others work
/// on the machine too.
const EACH_US: [u64; 4] = [1_500, 3_500, 2_000, 2_800];
const STRETCH: u64 = 8;

/// A world on steady links, without clients of its own.
fn steady(seed: u64) -> Option<World> {
    let options = world(seed, "none");
    let setting = Setting::draw(&options);
    let is_steady = setting.weather.spread == Spread::Constant && setting.weather.delay_us < 10_000;
    let mut world = World::new(&options);
    let parameters = &world.ground.genesis.parameters;
    let is_roomy = parameters.expiry_blocks_max > 64 && parameters.remembered_max > 1_024;
    let is_wide = parameters.window > 2 && setting.pace().first >= Span::from_ms(200);
    if !(is_steady && is_roomy && is_wide) {
        return None;
    }
    world.begin();
    world.run_for(2_000_000);
    world.is_calm = true;
    world.run_for(3_000_000);
    Some(world)
}

/// Executed transactions.
fn executed(world: &World) -> u64 {
    let running = world.members[0].running.as_ref();
    let ledger = running.expect("it is up").replica.ledger();
    ledger.tip().receipts.size
}

#[test]
#[ignore = "long: the load tests of `fsm` and of the pool show this with less work"]
fn three_times_the_load_that_a_ledger_can_do_changes_no_leader_and_costs_no_speed() {
    for mut world in (0..).filter_map(steady).take(tiered(1, 2)) {
        let seed = world.ground.options.seed;
        let before = (executed(&world), world.counts.regencies);
        let mut could = 0;
        for second in 0..STRETCH * EACH_US.len() as u64 {
            let each = EACH_US[usize::try_from(second / STRETCH).expect("few")];
            world.ground.setting.execute_each_us = each;
            could += 1_000_000 / each;
            // A group has nearly three transactions.
            for ms in 0..1_000_u64 {
                let times = (ms + 1) * 1_000 / each - ms * 1_000 / each;
                for _ in 0..times {
                    let group = world.clients.probe(world.oracle.height());
                    let member = world.rng.index(4);
                    world.input(member, Input::Command(Command::Submit(group)));
                }
                world.run_for(1_000);
            }
        }
        let did = executed(&world) - before.0;
        assert_eq!(world.counts.regencies, before.1, "seed {seed}");
        assert!(did * 10 >= could * 8, "seed {seed}: {did} of {could}");
        assert!(world.clients.denied > 0, "seed {seed}: it is an overload");
        assert_settles(&mut world);
    }
}

#[test]
#[ignore = "long: the load tests of `fsm` and of the pool show this with less work"]
fn a_leader_far_away_orders_what_is_asked_or_is_replaced() {
    const PER_SECOND: u64 = 400;
    let has_small = |world: &World| world.ground.setting.large < 10;
    let worlds = (0..).filter_map(steady).filter(has_small);
    for mut world in worlds.take(tiered(1, 2)) {
        let seed = world.ground.options.seed;
        let leader = world.leader().expect("somebody leads");
        let times = 560_000 / world.ground.setting.weather.delay_us;
        for other in (0..4).filter(|other| *other != leader) {
            world.net.slow(other, leader, times);
            world.net.slow(leader, other, times);
        }
        let (mut before, mut asked) = (0, 0);
        for second in 0..40 {
            if second == 20 {
                (before, asked) = (executed(&world), 0);
            }
            for _ in 0..PER_SECOND {
                let group = world.clients.probe(world.oracle.height());
                asked += group.1.transactions.len() as u64;
                let member = world.rng.index(4);
                world.input(member, Input::Command(Command::Submit(group)));
                world.run_for(1_000_000 / PER_SECOND);
            }
        }
        let did = executed(&world) - before;
        assert!(did * 10 >= asked * 8, "seed {seed}: {did} of {asked}");
        world.net.calm();
        assert_settles(&mut world);
    }
}
