//! Worlds in which one clock is wrong by a month.

use super::*;

const MONTH_US: i64 = 30 * 86_400 * 1_000_000;
const SEEDS: u64 = 3;

fn ledger_time_us(world: &World, member: usize) -> u64 {
    let running = world.members[member].running.as_ref();
    running
        .expect("it runs")
        .replica
        .ledger()
        .tip()
        .timestamp_us
}

/// Returns a world that has ordered some blocks, and in which nothing is in progress.
fn idle(options: &Options) -> World {
    let mut world = World::new(options);
    world.begin();
    world.calm();
    world.settle();
    world
}

/// Submits a transaction to `member`, and runs until that member has applied another block.
fn order_one(world: &mut World, member: usize) {
    let before_us = ledger_time_us(world, member);
    let probe = world.clients.probe(world.oracle.height());
    world.input(member, Input::Command(Command::Submit(probe)));
    let has_block = |world: &World| ledger_time_us(world, member) > before_us;
    world.run_until(world.now + 590_000_000, has_block);
    assert!(
        has_block(world),
        "no block in seed {}",
        world.ground.options.seed
    );
    assert!(world.is_sound(), "{:#?}", world.oracle.broken);
}

/// Lets a month pass for all members but the leader, and checks the time of the next block.
fn assert_a_slow_member_dates_no_block(options: &Options) {
    let mut world = idle(options);
    let slow = world.leader().unwrap_or(0);
    for member in (0..4).filter(|it| *it != slow) {
        world.members[member].clock.jump(MONTH_US);
    }
    order_one(&mut world, (slow + 1) % 4);
    let ahead_us = ledger_time_us(&world, (slow + 1) % 4).saturating_sub(world.now);
    assert!(
        ahead_us > MONTH_US.unsigned_abs() / 2,
        "seed {}",
        options.seed
    );
}

#[test]
fn a_slow_leader_dates_no_block() {
    (0..SEEDS).for_each(|seed| assert_a_slow_member_dates_no_block(&world(seed, "none")));
}

#[test]
#[cfg(feature = "hbbft")]
fn a_slow_member_of_a_leaderless_committee_dates_no_block() {
    assert_a_slow_member_dates_no_block(&Options {
        committee_engine: Some("honeybadger:coin=public".into()),
        ..world(1, "none")
    });
}

#[test]
fn a_fast_clock_neither_stops_a_bare_quorum_nor_moves_its_time() {
    for seed in 0..SEEDS {
        let mut world = idle(&world(seed, "none"));
        let fast = seed as usize % 4;
        world.members[fast].clock.jump(MONTH_US);
        isolate(&mut world, (fast + 1) % 4, false, true);
        order_one(&mut world, (fast + 2) % 4);
        let ahead_us = ledger_time_us(&world, (fast + 2) % 4).saturating_sub(world.now);
        assert!(ahead_us < MONTH_US.unsigned_abs() / 2, "seed {seed}");
    }
}
