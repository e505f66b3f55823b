//! Peer sampling in real replicas whose links are limited as in a large ledger.

mod hostile;
mod ledger;

use std::collections::BTreeSet;

use consortium_application::kv;
use consortium_committee::MemberId;
use consortium_host::links::RENEW_EVERY;

use self::ledger::{FOUNDERS, PATIENCE_US, found, is_current, replica, submit};
use crate::actors::sparse_links::{Chooser, SparseLinks};
use crate::world::World;

const SAMPLERS: [&str; 2] = ["brahms", "basalt"];
/// How long the members get to choose their links, or to close those that they needed briefly.
const REST_US: u64 = 7_000_000;

fn sparse(world: &World) -> &SparseLinks {
    world.sparse.as_ref().expect("links are limited")
}

fn candidates(chooser: &Chooser) -> &BTreeSet<MemberId> {
    chooser.plan.candidates.as_ref().expect("it has many peers")
}

/// Returns the peers that a member's sampler holds.
fn ranking(world: &World, index: usize) -> BTreeSet<MemberId> {
    let report = replica(world, index).hosted_overlay().report();
    report.ranking.into_iter().flatten().collect()
}

fn rest(world: &mut World) {
    let end = world.now + REST_US;
    while world.now < end {
        world.tend_links();
        assert!(world.is_sound(), "{:#?}", world.oracle.broken);
    }
}

/// Submits a transaction to each of `writers`, and waits until every correct member has executed
/// them all. A member could get the blocks from its contacts in the committee, so it must also have
/// received a broadcast through the overlay.
fn write_and_reach_all(world: &mut World, writers: &[usize]) {
    let delivered = |world: &World, index| replica(world, index).hosted_overlay().stats().delivered;
    let before = Vec::from_iter((0..world.members.len()).map(|index| delivered(world, index)));

    let put = kv::Operation::Put {
        key: b"key",
        value: b"value",
    };
    let put = [put.to_bytes().expect("it is short")];
    let mut names = Vec::new();
    for writer in writers {
        names.extend(submit(world, *writer, *writer, &put));
    }

    let deadline = world.now + PATIENCE_US;
    loop {
        world.tend_links();
        assert!(world.is_sound(), "{:#?}", world.oracle.broken);

        let leader = world.leader();
        let has_heard = |index| delivered(world, index) > before[index] || Some(index) == leader;
        let correct = sparse(world).choosers.keys().copied();
        let isolated = correct.filter(|index| !has_heard(*index) || !is_current(world, *index));
        let isolated = Vec::from_iter(isolated);
        let are_written = names.iter().all(|name| world.oracle.is_answered(name));
        if are_written && isolated.is_empty() {
            return;
        }
        assert!(
            world.now < deadline,
            "isolated: {isolated:?}, written: {are_written}"
        );
    }
}

/// Lets a fifth of `members` attack the others, each of which submits one transaction in one of
/// `turns` turns.
fn withstand(sampler: &'static str, members: usize, target: usize, turns: usize) {
    let (mut world, attackers) = found(sampler, members, members / 5);
    let correct = Vec::from_iter((0..members).filter(|index| !attackers.contains(index)));
    for index in &correct {
        world.limit_links(*index, target, false);
    }

    // The attackers keep links to everybody, and begin before anybody has chosen a link.
    hostile::begin(&mut world, sampler, &attackers);
    let start = world.now;
    rest(&mut world);
    for writers in correct.chunks(correct.len().div_ceil(turns)) {
        write_and_reach_all(&mut world, writers);
        rest(&mut world);
    }

    let own = target / 4;
    let lasted = world.now - start;
    let renewals = 1 + (lasted / RENEW_EVERY.0) as usize;
    let attackers = BTreeSet::from_iter(attackers.iter().map(|index| world.members[*index].id));
    let mut chosen_attackers = 0;
    let mut links_max = 0;
    for (index, chooser) in &sparse(&world).choosers {
        assert_eq!(candidates(chooser).len(), own, "member {index}");
        assert!(
            chooser.ever_chosen.len() <= own + renewals,
            "member {index}"
        );
        chosen_attackers += candidates(chooser).intersection(&attackers).count();
        if *index >= FOUNDERS {
            links_max = links_max.max(world.linked(*index).difference(&attackers).count());
        }
    }

    let chosen = (own * correct.len()) as f64;
    let share = chosen_attackers as f64 / chosen;
    println!(
        "{sampler}: {} of {members} members are hostile and isolate nobody in {} s. They hold \
         {:.1}% of the chosen links. A member outside the committee has at most {links_max} links \
         to correct members, and {} links were opened.",
        attackers.len(),
        lasted / 1_000_000,
        100.0 * share,
        sparse(&world).opened,
    );

    // Each choice is uniform, so allow five standard deviations of the binomial distribution.
    let fair = attackers.len() as f64 / (members - 1) as f64;
    assert!(share <= fair + 5.0 * (fair * (1.0 - fair) / chosen).sqrt());
    assert!(links_max <= target);
}

#[test]
fn six_hostile_members_among_thirty_isolate_nobody() {
    for sampler in SAMPLERS {
        withstand(sampler, 30, 20, 1);
    }
}

#[test]
#[ignore = "a hundred replicas"]
fn twenty_hostile_members_among_a_hundred_isolate_nobody_with_brahms() {
    withstand("brahms", 100, 25, 10);
}

#[test]
#[ignore = "a hundred replicas"]
fn twenty_hostile_members_among_a_hundred_isolate_nobody_with_basalt() {
    withstand("basalt", 100, 25, 10);
}

#[test]
fn only_members_that_ignore_their_sampler_sample_just_their_links_and_both_kinds_cooperate() {
    const MEMBERS: usize = 36;
    for sampler in SAMPLERS {
        let (mut world, _) = found(sampler, MEMBERS, 0);
        for index in 0..MEMBERS {
            world.limit_links(index, 16, index % 2 == 1);
        }
        rest(&mut world);
        write_and_reach_all(&mut world, &[FOUNDERS, FOUNDERS + 1]);

        // The founders have had links to everybody.
        for (index, chooser) in sparse(&world).choosers.range(FOUNDERS..) {
            let sample = ranking(&world, *index);
            let unlinked = sample.difference(&chooser.ever_linked).count();
            let figures = format!(
                "{sampler}: member {index} samples {} peers, of which {unlinked} were never linked",
                sample.len()
            );
            println!("{figures}");
            assert!(!sample.is_empty(), "{figures}");
            assert_eq!(unlinked == 0, chooser.ignores_sampler, "{figures}");
        }
    }
}
