//! A model checker over the machines themselves: every state that a committee of four can reach.
//!
//! It checks Mod-SMaRt (Sousa and Bessani, 2012; see `docs/internals/protocol.md`) within a
//! [`Scope`], and returns the number of states or the shortest run that breaks one of these rules:
//! a seat casts one vote at one place and signs one STOP-DATA for a regency;
//! one WRITE certificate exists for a height and a regency and one decision for a height; every
//! set of n − f STOP-DATA whose claims are proved settles to one outcome, which contradicts no
//! decision below its regency, and some correct seat has the bytes that it binds; a WRITE leaves
//! only after its bytes are held; no correct seat is accused. In a scope with unanimous decisions,
//! the WRITEs of all four seats are a decision too, and a leader's later PROPOSEs leave early.
//! `sim` covers liveness, timers, block certificates and how a correct leader gathers claims.
//!
//! **What runs is the code.** A step of a member ([`member`]) boots the real [`Ordering`] from its
//! log, lets it hear the SYNC of its regency again, and hands it one stimulus by `handle`; what it
//! hears passes `Message::checks` with its signatures. The outputs are carried out by the law of
//! `machine`: each save is a point at which power may fail. A SYNC is what `checks` and `settle`
//! let pass out of every set of STOP-DATA. The step depends on nothing else, so it is taken once
//! for a member and a stimulus and looked up after that ([`search`]).
//!
//! **What the adversary may do.** What was said is said for ever, to everybody: loss, delay,
//! repetition and order need no steps of their own. The Byzantine seat adds its vote to every
//! certificate, proposes anything in the regency that it leads, claims anything in a STOP-DATA
//! ([`world`]) and sends any SYNC that can be made. STOPs promise nothing, so any member may hear
//! them for any regency at any time. Any member may crash between any two saves.
//!
//! **Why what is left out changes nothing.**
//!
//! - A member restarts before every step: it forgets counts alone, and a vote that was counted can
//!   be heard again; a promise that its memory alone kept is found missing.
//! - A quorum of votes is heard at once, whoever cast it: fewer change nothing that another sees,
//!   and nothing asks which seats signed. The WRITEs of all seats are a stimulus of their own.
//! - One SYNC stands for its outcome, which is all that `start` uses; it is heard after a crash,
//!   and what may be done before that crash may be done after it.
//! - Bytes do not tell members apart: they may be heard at any time, and each WRITE is checked to
//!   follow its own.
//! - A decision is taken with the STOP that follows, and forgotten then: a member that has decided
//!   a height only claims it; one that has not may do more.
//! - Promises below the installed regency, and what a SYNC bound once all is written, do not tell
//!   members apart: the voter signs nothing there again. A WRITE that it must report does.
//! - Once all have installed a regency, earlier votes count as certificates only: nobody casts
//!   another.
//! - The larger scopes take the regencies in order. A member votes in no regency that it has left,
//!   which each step checks, so its steps in a later one can wait until the others have left too.
//! - The first digest that a correct seat names at a height is the first: digests are opaque, so
//!   their names may be swapped.

use consortium_machine::mutants::{self, Mutant};

mod member;
mod search;
mod world;

use self::search::{Broken, Report, Search};
use self::world::Scope;

/// Explores `scope` and says what it went through.
fn explore(scope: Scope) -> Result<Report, Broken> {
    let found = Search::new(scope).run();
    println!("{scope:?}: {found:?}");
    found
}

/// Returns the scope without unanimous decisions, in which the Byzantine seat leads first.
fn by_quorums(digests: &'static [u64], regencies: u64) -> Scope {
    Scope {
        digests,
        regencies,
        byzantine_leads: 0,
        is_unanimous: false,
        is_in_order: false,
    }
}

/// Returns the scope with unanimous decisions, in which the Byzantine seat leads first. Its reports
/// tell more members apart, so it takes the regencies in order.
fn unanimous(digests: &'static [u64], regencies: u64) -> Scope {
    Scope {
        is_unanimous: true,
        is_in_order: true,
        ..by_quorums(digests, regencies)
    }
}

/// Explores `scope` for each regency that the Byzantine seat may lead, and for none; gives the
/// number of states of each. Every vote is certified somewhere, so no rule holds for want of votes.
fn explore_all(scope: Scope) -> Vec<usize> {
    let reports = (0..=scope.regencies + 1).map(|byzantine_leads| {
        let scope = Scope {
            byzantine_leads,
            ..scope
        };
        explore(scope).expect("no reachable state breaks a rule")
    });
    let reports: Vec<Report> = reports.collect();
    let certified = reports.iter().fold(0, |all, report| all | report.certified);
    let unanimous = reports.iter().fold(0, |all, report| all | report.unanimous);

    let payloads: u64 = scope.digests.iter().sum();
    let writes = payloads * (scope.regencies + 1);
    assert_eq!(u64::from(certified.count_ones()), 2 * writes);
    if scope.is_unanimous {
        // If all seats write one digest in the first regency, it is called the first.
        let renamed = payloads - scope.digests.len() as u64;
        assert_eq!(u64::from(unanimous.count_ones()), writes - renamed);
    }
    reports.iter().map(|report| report.states).collect()
}

// The numbers change when the rules do: whoever changes them says why.

#[test]
fn one_height_holds_in_two_regencies() {
    assert_eq!(explore_all(by_quorums(&[2], 1)), [22_315, 12_769, 10_205]);
}

#[test]
#[ignore = "takes minutes"]
fn one_height_holds_in_three_regencies() {
    explore_all(by_quorums(&[2], 2));
}

#[test]
#[ignore = "takes minutes"]
fn two_heights_hold_in_two_regencies() {
    explore_all(by_quorums(&[1, 1], 1));
}

#[test]
fn one_height_holds_in_two_regencies_with_unanimous_decisions() {
    assert_eq!(explore_all(unanimous(&[2], 1)), [36_297, 11_123, 9_987]);
}

#[test]
#[ignore = "long: it repeats a shorter test with many more orders of the same steps"]
fn unanimous_decisions_hold_in_two_regencies_that_overlap() {
    explore_all(Scope {
        is_in_order: false,
        ..unanimous(&[2], 1)
    });
}

#[test]
#[ignore = "long: it searches more than two million states"]
fn one_height_holds_in_three_regencies_with_unanimous_decisions() {
    explore_all(unanimous(&[2], 2));
}

/// A correct leader that may propose two payloads at the second height, and lose the first.
const EARLY_PROPOSALS: Scope = Scope {
    digests: &[1, 2],
    regencies: 0,
    byzantine_leads: 1,
    is_unanimous: true,
    is_in_order: true,
};

#[test]
fn a_leader_that_loses_an_early_proposal_signs_no_other() {
    explore(EARLY_PROPOSALS).expect("no reachable state breaks a rule");
    assert_all_found(&[(Mutant::NoResignation, EARLY_PROPOSALS)]);
}

#[test]
#[ignore = "long: it checks the model checker, and no behaviour of the product"]
fn planted_bugs_that_break_the_rules_are_found() {
    let one: &[u64] = &[2];
    assert_all_found(&[
        (Mutant::SmallQuorum, by_quorums(one, 1)),
        (Mutant::BlindAccept, by_quorums(one, 1)),
        (Mutant::LockLost, by_quorums(one, 1)),
        (Mutant::RegencyForgotten, by_quorums(one, 1)),
        (Mutant::UnprovedLock, by_quorums(one, 1)),
        (Mutant::ShortSync, by_quorums(one, 1)),
        (Mutant::BoundIgnored, by_quorums(one, 1)),
        (Mutant::WriteTwice, by_quorums(one, 1)),
        (Mutant::StopDataReused, by_quorums(one, 2)),
        (Mutant::LockLowered, by_quorums(one, 1)),
        (Mutant::LateBytes, by_quorums(one, 1)),
    ]);
}

#[test]
#[ignore = "long: the simulator finds these bugs in less time"]
fn planted_bugs_that_need_a_deep_search_are_found() {
    assert_all_found(&[
        (Mutant::LowestLock, by_quorums(&[2], 2)),
        // This bug needs a window of more than one height.
        (Mutant::DecisionProvesBelow, by_quorums(&[1, 1], 1)),
    ]);
}

#[test]
#[ignore = "long: it checks the model checker, and no behaviour of the product"]
fn planted_bugs_in_unanimous_decisions_are_found() {
    assert_all_found(&[
        (Mutant::WitnessIgnored, unanimous(&[2], 1)),
        (Mutant::WitnessAlwaysWins, unanimous(&[2], 1)),
        (Mutant::WitnessWinsTie, unanimous(&[2], 1)),
        (Mutant::WitnessDatedLate, unanimous(&[2], 2)),
        (Mutant::LockAlwaysWins, unanimous(&[2], 2)),
    ]);
}

/// Asserts that each bug breaks a rule in its scope.
fn assert_all_found(cases: &[(Mutant, Scope)]) {
    for &(bug, scope) in cases {
        mutants::plant(Some(bug));
        let found = explore(scope);
        mutants::plant(None);
        assert!(found.is_err(), "{bug:?} breaks nothing");
    }
}
