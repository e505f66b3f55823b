//! Tests that a quiet ledger avoids verifying late votes and broadcasting small batches.

use consortium_committee::{Ballot, Kind, Vote};

use super::*;

fn vote_in(message: &Message) -> Option<Vote> {
    let (Message::Order(fsm::Message::Vote(vote)) | Message::Persist(vote)) = message else {
        return None;
    };
    Some(*vote)
}

#[test]
fn a_block_is_certified_without_the_surplus_votes_and_a_contradiction_is_never_surplus() {
    let mut bench = Bench::new(fresh);
    bench.submit(bench.leader(), 1);
    assert!(bench.ring(bench.now));
    let mut skipped = Vec::new();
    while let Some((from, to, message)) = bench.frames.front().cloned() {
        let replica = &bench.replicas[to];
        let Some(vote) = vote_in(&message).filter(|it| replica.is_surplus(&id(from), it)) else {
            bench.deliver_one();
            continue;
        };
        let digest = Digest::ZERO;
        let ballot = Ballot {
            digest,
            ..vote.ballot
        };
        assert!(!replica.is_surplus(&id(from), &Vote { ballot, ..vote }));
        assert!(!replica.is_surplus(&id(to), &vote), "not its signer");
        skipped.push(vote.ballot.kind);
        bench.frames.pop_front();
    }
    bench.assert_certified(1);
    for kind in [Kind::Write, Kind::Accept, Kind::Persist] {
        let count = skipped.iter().filter(|it| **it == kind).count();
        assert_eq!(count, 4, "each member needs two of three votes of {kind:?}");
    }
}

#[test]
fn a_small_batch_reaches_the_other_followers_only_inside_the_proposal() {
    let mut bench = Bench::new(fresh);
    let (leader, origin) = (bench.leader(), bench.follower());
    bench.submit(origin, 1);
    bench.pass(1_000);
    bench.assert_certified(1);
    for (member, records) in bench.records.iter().enumerate() {
        let has_batch = records.iter().any(|it| matches!(it, Record::Batch(_)));
        assert_eq!(has_batch, member == leader || member == origin);
    }
}
