//! Parameters, the bound against experiments, and transcripts of both modes.

use super::census::Votes;
use super::sampling::{Poll, Query};
use super::*;
use crate::EngineChoice;
use crate::voting::tests::{Bench, id, votes, words};

fn parameters(text: &str) -> Result<Parameters, String> {
    Parameters::parse(&EngineChoice::parse(text).unwrap().parameters)
}

#[test]
fn bad_parameters_are_refused_with_their_range() {
    for (text, told) in [
        ("snowball:k=0", "k must be from 1 to 256"),
        ("snowball:k=many", "not 'many'"),
        ("snowball:alpha=10,k=20", "alpha must be from 11 to 20"),
        ("snowball:alpha=41", "from 21 to 40"),
        ("snowball:beta=65", "beta must be from 1 to 64"),
        ("snowball:gamma=1", "available: k, alpha, beta"),
    ] {
        assert!(parameters(text).unwrap_err().contains(told), "{text}");
    }
}

#[test]
fn the_bound_is_what_sums_of_60_digits_give() {
    for (text, members, bits) in [
        ("snowball", 4, 64),
        ("snowball", 60, 64),
        ("snowball", 100, 45),
        ("snowball", 200, 41),
        ("snowball", 1_000, 47),
        ("snowball", 4_096, 56),
        ("snowball:beta=6", 1_000, 12),
        ("snowball:k=20,beta=12", 1_000, 9),
        ("snowball:k=256,beta=2", 1_000, 62),
        ("snowball:k=1", 100, 0),
    ] {
        let found = bound::error_bits(parameters(text).unwrap(), members);
        assert_eq!(found, bits, "{text} among {members}");
    }
    let weak = Bench::new("snowball:k=3,beta=1", 10).engine.finality();
    assert_eq!(weak, Finality::Probabilistic { error_bits: 0 });
}

/// An even split, with as many liars as the bound allows.
fn contests(text: &str, members: usize, decisions: u64) -> Outcome {
    let plan = Experiment {
        members,
        liars: bound::liars_max(members),
        split_percent: 50,
        decisions,
        seed: 1,
    };
    let outcome = experiment(&EngineChoice::parse(text).unwrap().parameters, plan).unwrap();
    println!("{text} among {members}: {outcome:?}");
    assert!(u128::from(outcome.wrong) << outcome.error_bits <= outcome.decisions.into());
    outcome
}

#[test]
fn weak_parameters_err_and_the_defaults_do_not() {
    assert!(contests("snowball:k=10,beta=2", 100, 20_000).wrong > 0);
    let outcome = contests("snowball", 1_000, 20_000);
    assert_eq!((outcome.wrong, outcome.undecided), (0, 0));
}

#[test]
#[ignore = "takes a minute"]
fn a_million_decisions_stay_within_the_bound() {
    for (text, members) in [
        ("snowball", 1_000),
        ("snowball:beta=6", 1_000),
        ("snowball:beta=2", 1_000),
        ("snowball:beta=1", 1_000),
        ("snowball:k=10,beta=2", 100),
        ("snowball:beta=4", 1_000),
    ] {
        assert!(contests(text, members, 1_000_000).decisions > 990_000);
    }
}

#[test]
fn a_thousand_members_settle_an_even_split_in_20_rounds() {
    let plan = Experiment {
        members: 1_000,
        liars: 0,
        split_percent: 50,
        decisions: 20_000,
        seed: 1,
    };
    let outcome = experiment(&[], plan).unwrap();
    assert!(outcome.rounds_max <= 20, "{outcome:?}");
    let few = experiment(&[], Experiment { members: 4, ..plan });
    assert!(few.unwrap_err().contains("from 60 to 4096 members"));
}

fn vote(bench: &mut Bench, voter: usize, number: u32, id: ItemId) -> String {
    let turns = vec![Turn { number, id }];
    words(&bench.vote(
        voter,
        Votes {
            turns,
            emitted: None,
            is_repeat: false,
        },
    ))
}

#[test]
fn a_turn_is_saved_first_and_ends_all_votes_for_the_old_branch() {
    let (mut bench, ours, theirs) = (Bench::new("snowball", 4), id(5, 2), id(5, 1));
    bench.submit(ours);
    bench.show(theirs);
    vote(&mut bench, 1, 0, theirs);
    assert_eq!(words(&bench.time_out()), "send");
    vote(&mut bench, 2, 0, theirs);
    assert_eq!(words(&bench.time_out()), "send save send");
    bench.restart();
    assert_eq!(bench.submit(id(4, 2)), []);
    assert_eq!(vote(&mut bench, 1, 1, theirs), "");
    assert_eq!(vote(&mut bench, 2, 1, theirs), "emit-5");
}

#[test]
fn nobody_turns_from_an_item_that_a_liar_may_have_made_win() {
    let (mut bench, ours, theirs) = (Bench::new("snowball", 10), id(5, 2), id(5, 1));
    bench.submit(ours);
    bench.show(theirs);
    for voter in 1..7 {
        vote(&mut bench, voter, 0, if voter < 3 { ours } else { theirs });
    }
    assert_eq!(
        words(&bench.time_out()),
        "send",
        "3 heard, 3 unheard and a liar are a quorum"
    );
    vote(&mut bench, 7, 0, theirs);
    assert_eq!(words(&bench.time_out()), "send save send");
}

#[test]
fn a_query_is_held_until_the_host_has_the_place() {
    let (mut bench, query) = (Bench::new("snowball:k=5", 20), Query { place: 5, nonce: 7 });
    assert_eq!(bench.vote(1, Poll::Ask(query)), []);
    let impatient = votes::<Poll>(&bench.vote(2, Poll::AskAgain(query)));
    assert_eq!(impatient, [Poll::Answer(query, None)]);
    let said = votes::<Poll>(&bench.submit(id(5, 1)));
    assert_eq!(said[0], Poll::Answer(query, Some(id(5, 1).digest)));
}

#[test]
fn a_sample_turns_a_member_only_to_a_judged_item_and_for_good() {
    let (mut bench, theirs) = (Bench::new("snowball:k=5", 20), id(5, 2));
    let Poll::Ask(query) = votes(&bench.submit(id(5, 1)))[0] else {
        panic!("it asks")
    };
    for voter in 1..20 {
        bench.vote(voter, Poll::Answer(query, Some(theirs.digest)));
    }
    assert!(bench.setup.journal.is_empty());
    bench.show(theirs);
    bench.restart();
    for (place, digest) in [(4, None), (5, Some(theirs.digest)), (6, None)] {
        bench.submit(id(place, 1));
        let query = Query { place, nonce: 7 };
        assert_eq!(
            votes::<Poll>(&bench.vote(1, Poll::Ask(query))),
            [Poll::Answer(query, digest)]
        );
    }
}
