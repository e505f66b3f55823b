//! Rollbacks that the member can and cannot detect, and what the oracles make of them.

use super::*;

/// Rolls a member back to an empty log while the leader is cut off, and then reconnects the leader.
///
/// If `others_restart` is set, the other two seats have forgotten the victim's votes by then. They
/// also need the victim to replace the leader, so it signs a STOP-DATA as soon as they clear it.
fn roll_back_without_the_leader(others_restart: bool) -> World {
    let mut world = warmed(0);
    let leader = world.leader().expect("somebody leads");
    let victim = (leader + 1) % 4;
    world.lose_power(victim, &mut Rng::new(0, 0));
    // Later blocks displace the certificates and locks that contain the victim's votes.
    order_some_blocks(&mut world);
    if others_restart {
        world.restart((leader + 2) % 4, 10_000);
        world.restart((leader + 3) % 4, 10_000);
    }
    order_some_blocks(&mut world);
    isolate(&mut world, leader, false, true);
    world.run_for(10_000_000);

    assert!(world.spare(victim));
    world.members[victim].disk.roll_back(0);
    world.start(victim);
    // Slow execution keeps the victim from catching up before it signs.
    let execute_us = std::mem::replace(&mut world.ground.setting.execute_us, 2_000_000);
    world.run_for(5_000_000);
    world.ground.setting.execute_us = execute_us;
    isolate(&mut world, leader, false, false);
    world.run_for(3_000_000);
    world
}

fn order_some_blocks(world: &mut World) {
    let beyond = world.oracle.height().plus(4);
    let deadline = world.now + 120_000_000;
    world.run_until(deadline, |world| world.oracle.certified > beyond);
}

#[test]
fn a_rollback_that_only_an_absent_member_could_reveal_is_accused_and_breaks_no_rule() {
    let mut world = roll_back_without_the_leader(true);
    assert_settles(&mut world);
    let counted = &world.counts.faults;
    let is_accused = counted.contains_key("accusations after a rollback");
    assert!(is_accused, "{counted:?}");
}

#[test]
fn the_same_rollback_is_detected_if_the_responders_remember_the_votes() {
    let mut world = roll_back_without_the_leader(false);
    assert_settles(&mut world);
    let counted = &world.counts.faults;
    assert!(counted.contains_key("lapses"), "{counted:?}");
    assert!(!counted.contains_key("accusations after a rollback"));
}

#[test]
fn the_accusation_breaks_a_rule_if_the_member_skipped_a_check_that_would_have_worked() {
    mutants::plant(Some(Mutant::NoQuestion));
    let world = roll_back_without_the_leader(false);
    mutants::plant(None);
    assert_eq!(broken(&world).first(), Some(&"faultless"));
}

#[test]
fn a_rollback_makes_the_oracles_forget_that_the_member_stored_the_end_of_a_view() {
    let mut world = warmed(0);
    world.members[1].ended = consortium_committee::ViewId(1);
    assert!(world.roll_back(1, &mut Rng::new(0, 0)));
    assert_settles(&mut world);
}
