//! Runs in which the WRITEs of all members decide, and the faults that threaten such decisions.

use consortium_blocks::Feature;
use consortium_committee::ViewId;

use super::*;
use crate::oracles::decisions::{EARLY_PROPOSALS, FALLBACKS, LATE_ACCEPTS, UNANIMOUS, WITNESSED};

const FORMAT: u8 = Feature::UnanimousDecisions.first_format();

fn unanimous(seed: u64, faults: &str) -> Options {
    Options {
        format: Some(FORMAT),
        steps: 10_000,
        ..world(seed, faults)
    }
}

#[test]
fn only_a_ledger_of_the_new_format_decides_unanimously_and_proposes_early() {
    for (format, is_expected) in [(FORMAT - 1, false), (FORMAT, true)] {
        let report = assert_clean(&Options {
            format: Some(format),
            ..world(1, "none")
        });
        for name in [UNANIMOUS, EARLY_PROPOSALS] {
            assert_eq!(times(&report, name) > 0, is_expected, "{report:?}");
        }
    }
}

#[test]
fn an_upgraded_ledger_decides_unanimously_from_its_next_view() {
    let mut world = World::new(&Options {
        format: Some(FORMAT - 1),
        upgrade: true,
        ..world(1, "none")
    });
    world.begin();
    let deadline = world.now + 600_000_000;
    world.run_until(deadline, |world| world.counts.views > 0);
    assert_eq!(times(&world.report(), UNANIMOUS), 0);

    world.calm();
    world.settle();
    world.judge_healing();
    assert_settles(&mut world);
    assert!(times(&world.report(), UNANIMOUS) > 0);
    for member in &world.members {
        let running = member.running.as_ref().expect("it runs");
        let register = running.replica.ledger().register();
        assert!(!register.allows_unanimity(ViewId(0)));
    }
}

#[test]
fn a_member_that_is_always_late_makes_the_others_fall_back_to_accept() {
    let runs = (1..=4).map(|seed| unanimous(seed, "late"));
    assert_occur(runs, &[UNANIMOUS, FALLBACKS]);
}

#[test]
fn crashes_after_an_early_proposal_or_a_unanimous_decision_break_no_rule() {
    let runs = (1..=6).map(|seed| unanimous(seed, "ill-timed,torn"));
    let crashes = [
        "crashes after an early proposal",
        "crashes after a unanimous decision",
    ];
    assert_occur(runs, &crashes);
}

#[test]
fn stalemates_beside_a_perjurer_bind_witnessed_payloads_and_end() {
    let runs = [(1, 4), (2, 4), (3, 4), (4, 4), (5, 5), (6, 7)].map(|(seed, members)| Options {
        members,
        villain: Some("perjurer".parse().expect("a villain")),
        ..unanimous(seed, "stalemate")
    });
    assert_occur(runs, &[UNANIMOUS, FALLBACKS, LATE_ACCEPTS, WITNESSED]);
}

#[test]
#[ignore = "long: it checks the simulator, and no behaviour of the product"]
fn planted_bugs_in_unanimous_decisions_are_found() {
    let options = Options {
        steps: 60_000,
        faults: Faults::none().with(Fault::Stalemate).with(Fault::IllTimed),
        ..Options::default()
    };
    assert_all_found(&options, crate::mutant_hunt::OF_UNANIMITY, 400);
}
