//! Rollbacks that the member can and cannot detect, and what the oracles make of them.

use super::*;

/// Returns a world in which `victim` is down and only the leader still remembers its votes, if the
/// other two seats are restarted. The leader is then cut off, so these two wait for a third STOP.
fn without_the_witness(seed: u64, others_restart: bool) -> Option<(World, usize, Vec<bool>)> {
    let mut world = warmed(seed);
    let leader = world.leader()?;
    let victim = (leader + 1) % 4;
    world.lose_power(victim, &mut Rng::new(seed, 0));
    // The victim's votes must also disappear from the certificates that the others retain.
    let beyond = world.oracle.height().plus(4);
    world.run_until(world.now + 60_000_000, |world| {
        world.oracle.certified > beyond
    });
    let side: Vec<bool> = (0..world.members.len()).map(|m| m == leader).collect();
    world.cut(&side, false, true);
    if others_restart {
        world.restart((leader + 2) % 4, 10_000);
        world.restart((leader + 3) % 4, 10_000);
    }
    world.run_for(10_000_000);
    Some((world, victim, side))
}

/// Starts the victim from an empty log, reconnects the leader, and returns what was counted.
fn roll_back_and_reconnect(seed: u64, others_restart: bool) -> BTreeMap<&'static str, u64> {
    let (mut world, victim, side) = without_the_witness(seed, others_restart).expect("a leader");
    assert!(world.spare(victim));
    world.members[victim].disk.roll_back(0);
    world.start(victim);
    world.run_for(5_000_000);
    world.cut(&side, false, false);
    world.run_for(3_000_000);
    assert_settles(&mut world);
    world.counts.faults
}

#[test]
fn a_rollback_that_only_an_absent_member_could_reveal_is_accused_and_breaks_no_rule() {
    let is_accused = |seed| {
        let counted = roll_back_and_reconnect(seed, true);
        counted.contains_key("accusations after a rollback")
    };
    // The victim is accused only if it joins the regency change before it has fetched the blocks.
    assert!((0..9).any(is_accused));
}

#[test]
fn the_same_rollback_is_detected_if_the_responders_remember_the_votes() {
    let counted = roll_back_and_reconnect(0, false);
    assert!(counted.contains_key("lapses"), "{counted:?}");
    assert!(!counted.contains_key("accusations after a rollback"));
}

#[test]
fn a_member_that_skips_the_rollback_check_is_still_found() {
    let options = Options {
        steps: 20_000,
        ..world(0, "rollback")
    };
    let hunt = hunt(&options, &[Mutant::NoQuestion], 40, 1, &|_| {});
    assert!(hunt.plants[0].found, "{hunt:?}");
    println!("{hunt:?}");
}
