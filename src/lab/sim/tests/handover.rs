//! Worlds whose members come and go, and violations that the oracles of views must find.

use consortium_committee::{Kind, View, ViewId, Voter};
use consortium_crypto::Digest;
use consortium_replica::Message;

use super::*;
use crate::actors::membership_plan::bit;
use crate::disks::keyring::Keyring;

/// A world without faults whose view is not the first any more.
fn handed_over(seed: u64) -> World {
    let mut world = World::new(&Options {
        rotation_blocks: 8,
        ..world(seed, "none")
    });
    world.begin();
    for _ in 0..300 {
        if world.counts.views >= 1 {
            return world;
        }
        world.run_for(1_000_000);
    }
    panic!("no hand-over: {:?}", world.oracle.broken);
}

/// A PERSIST of a member in the view where it stands.
fn vote(world: &World, index: usize) -> Message {
    let view = world.view_at(index).clone();
    let id = world.members[index].id;
    let secret = world.members[index].keys.secret(&view, &id).cloned();
    let mut voter = Voter::new(&view, secret.expect("a seat")).expect("a seat");
    let (_, vote) = voter
        .persist(Height(1_000), Digest::ZERO)
        .expect("the first");
    assert_eq!(vote.ballot.kind, Kind::Persist);
    Message::Persist(vote.into_inner())
}

#[test]
fn members_join_leave_and_come_back_where_nothing_else_goes_wrong() {
    let mut acts = 0;
    for seed in 90..96 {
        let report = assert_clean(&Options {
            steps: 20_000,
            membership: Some(12),
            ..world(seed, "none")
        });
        acts += times(&report, "acts of members");
    }
    assert!(acts > 20, "{acts} acts");
}

#[test]
fn members_come_and_go_where_everything_else_fails_too() {
    for seed in 100..consortium_testing::tiered(103, 106) {
        assert_clean(&Options {
            members: [4, 7][usize::from(seed % 3 == 0)],
            steps: 8_000,
            rotation_blocks: [0, 8][usize::from(seed % 2 == 0)],
            membership: Some(12),
            ..world(seed, "all")
        });
    }
}

#[test]
fn a_vote_behind_the_end_of_its_view_or_beside_an_older_secret_is_found() {
    let mut world = handed_over(90);
    let said = vote(&world, 0);
    world.judge_voice(0, &said);
    assert_eq!(broken(&world), [""; 0]);
    world.members[0].ended = ViewId(1_000);
    world.judge_voice(0, &said);
    world.members[0].ended = ViewId(0);
    let older = world.ground.setting.admission_key(0, 1);
    world.members[0].keys = Keyring::of(older);
    world.judge_voice(0, &said);
    assert_eq!(broken(&world), ["ended", "erasure"]);
}

#[test]
fn a_second_view_of_one_number_and_one_that_nobody_certified_are_found() {
    let mut world = handed_over(91);
    let view = world.view_at(0).clone();
    let seats = view.seats().to_vec();
    let other = View::new(view.id(), *view.chain(), seats.clone(), &Digest([3; 32]));
    let other = other.expect("the same seats");
    world.known_view(0, &other.clone().opened_by(view.opening()));
    assert_eq!(broken(&world), ["views"]);
    let next = View::new(
        ViewId(view.id().0 + 1),
        *view.chain(),
        seats,
        &Digest([3; 32]),
    );
    world.known_view(0, &next.expect("a view").opened_by(view.opening()));
    assert_eq!(broken(&world), ["views", "reconfiguration"]);
}

#[test]
fn a_view_with_more_than_f_suspects_is_found() {
    let mut world = handed_over(92);
    assert!(world.spare(0));
    assert!(!world.spare(1), "f is one");
    assert_eq!(broken(&world), [""; 0]);
    world.oracle.spare(1);
    let view = world.view_at(0).clone();
    world.judge_quorums(&view);
    assert_eq!(broken(&world), ["quorums"]);
}

#[test]
fn a_member_that_lost_the_secret_of_its_seat_is_found() {
    let mut world = handed_over(93);
    world.members[2].keys = Keyring::default();
    world.restart(2, 1);
    world.run_for(1_000_000);
    assert_eq!(broken(&world), ["keys"]);
}

#[test]
fn two_newcomers_that_never_start_block_no_ballot_and_a_wrong_count_is_found() {
    use crate::actors::membership_plan::{Act, draw};
    let options = (0..).map(|seed| Options {
        membership: Some(1),
        members: 4,
        format: Some(7),
        ..world(seed, "none")
    });
    let mut options = options.filter(|options| draw(options).1 >= 2);
    let mut world = World::new(&options.next().expect("some seed has two machines"));
    world.membership_plan.left = 0;
    world.membership_plan.idle = bit(4) | bit(5);
    world.begin();

    // If they counted, the last ballot would need five of six.
    for act in [Act::Join(4, false), Act::Join(5, false), Act::Exclude(5)] {
        world.membership_plan.begin(act.clone(), world.now);
        for _ in 0..90 {
            if !world.membership_plan.open.is_empty() {
                world.run_for(1_000_000);
            }
        }
        assert!(world.membership_plan.open.is_empty(), "{act:?}");
        assert_eq!(world.membership_plan.register.majority().members, 4);
    }
    assert_eq!(broken(&world), [""; 0]);

    world.membership_plan.earned.remove(&0);
    world.judge_voters();
    assert_eq!(broken(&world), ["voters"]);
}

#[test]
fn no_act_begins_that_could_leave_a_committee_with_too_many_suspects() {
    use crate::actors::membership_plan::Act;
    let world = World::new(&Options {
        membership: Some(4),
        faults: Faults::none(),
        ..world(94, "none")
    });
    let machine = 4;
    assert!(
        world.bears(0, Some(&Act::Leave(0))),
        "three without a suspect"
    );
    assert!(world.bears(bit(1), None), "one of four");
    assert!(!world.bears(bit(1), Some(&Act::Leave(0))), "one of three");
    assert!(
        world.bears(bit(1), Some(&Act::Exclude(1))),
        "it goes itself"
    );
    assert!(!world.bears(bit(1) | bit(2), None), "two of four");
    assert!(world.bears(bit(1), Some(&Act::Join(machine, false))));
    assert!(!world.bears(bit(1) | bit(machine), Some(&Act::Join(machine, false))));
    assert!(world.bears(0, Some(&Act::Replace(0, machine))));
    assert!(!world.bears(bit(1), Some(&Act::Replace(0, machine))));
}

fn assert_found_in_hand_overs(plants: &[Mutant]) {
    let options = Options {
        seed: 50,
        steps: 20_000,
        ..Options::default()
    };
    assert_all_found(&options, plants, 400);
}

#[test]
#[ignore = "long: it checks the simulator, and no behaviour of the product"]
fn planted_bugs_of_hand_overs_break_a_rule_within_a_few_worlds() {
    assert_found_in_hand_overs(&[Mutant::AnyCall, Mutant::FewFreshKeys, Mutant::AnyList]);
}

/// Each shows in one run of 40 to 80, and any change to a protocol changes the seeds that find it.
#[test]
#[ignore = "long: searches a hundred runs or more"]
fn rare_planted_bugs_of_hand_overs_break_a_rule() {
    assert_found_in_hand_overs(&[Mutant::AnyAssemble, Mutant::EndIgnored]);
}
