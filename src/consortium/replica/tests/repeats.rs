//! Asking again: one block is enough, whichever member is asked, and no origin can hold a
//! transaction back.

use consortium_committee::Seat;

use super::*;

/// Everybody but `origin` hears this batch from it.
fn spread(bench: &mut Bench, origin: usize, batch: &Verified<CheckedBatch>) {
    for n in (0..members()).filter(|n| *n != origin) {
        bench.receive(n, id(origin), Heard::Batch(batch.clone()));
    }
}

#[test]
fn asked_again_and_again_no_member_makes_another_block() {
    let mut bench = Bench::new(fresh);
    bench.submit(0, 1);
    bench.pass(100);
    for n in 0..members() {
        for _ in 0..10 {
            bench.submit(n, 1);
            bench.pass(50);
        }
    }
    bench.assert_certified(1);
}

#[test]
fn a_batch_that_a_faulty_origin_gave_to_one_member_alone_commits_once_that_member_is_asked() {
    let mut bench = Bench::new(fresh);
    let follower = bench.follower();
    let from = id((follower + 1) % 4);
    let batch = checked(submission(1).into_inner().0);
    bench.receive(follower, from, Heard::Batch(batch));
    bench.pass(2_000);
    bench.assert_certified(0);
    bench.submit(follower, 1);
    bench.pass(100);
    bench.assert_certified(1);
}

#[test]
fn a_copy_that_a_member_of_an_earlier_release_insists_on_stands_in_one_block() {
    let mut bench = Bench::new(fresh);
    let origin = bench.follower();
    bench.submit(0, 1);
    bench.pass(100);
    // As that release makes it, whose pool waits until a block names it.
    let signed = submission(1).into_inner().0;
    let copy = batch_of(vec![signed.clone(), signed]);
    spread(&mut bench, origin, &copy);
    bench.pass(150);
    bench.assert_certified(1);
    for _ in 0..3 {
        spread(&mut bench, origin, &copy);
        bench.pass(1_000);
        bench.assert_certified(2);
    }
    let regencies = bench.replicas.iter().map(|n| n.overview().regency.0);
    assert_eq!(regencies.max(), Some(0), "no leader is blamed");
}

#[test]
fn what_a_faulty_origin_gave_to_one_member_alone_commits_soon_though_it_came_just_now() {
    let mut bench = Bench::new(fresh);
    let follower = bench.follower();
    let from = id((follower + 1) % 4);
    let batch = checked(submission(1).into_inner().0);
    bench.receive(follower, from, Heard::Batch(batch.clone()));
    bench.submit(follower, 1);
    assert!(!bench.spread[follower].contains(&batch.digest), "not yet");
    bench.pass(500);
    bench.assert_certified(1);
}

#[test]
fn a_batch_that_everybody_has_is_not_spread_again_by_each_member_that_is_asked_too() {
    let mut bench = Bench::new(fresh);
    bench.executes = false;
    let follower = bench.follower();
    let origin = (0..members()).find(|n| *n != follower);
    let batch = checked(submission(1).into_inner().0);
    spread(&mut bench, origin.expect("a member"), &batch);
    bench.submit(follower, 1);
    bench.pass(900);
    assert!(!bench.spread[follower].contains(&batch.digest));
}

/// Returns a batch that can have no effect, and is too large to be included inline.
fn settled_batch() -> Verified<CheckedBatch> {
    let expired = Transaction {
        sequence: 1,
        expiry: Height(0),
        operation: vec![7; pool::INLINE_BYTES_MAX + 1].into(),
    };
    let chain = genesis().chain();
    checked(SignedGroup::sign(&chain, &secret(3, 0), &[expired]))
}

/// Returns member `n` after a restart in which it forgot the digests of the committed batches. Its
/// log has a batch that can have no effect, and a proposal that names it but was never decided.
fn with_stale_proposal(n: usize, batch: &Verified<CheckedBatch>) -> Restored {
    let proposal = Proposal {
        version: FORMAT_VERSION,
        chain: genesis().chain(),
        view: ViewId(0),
        height: Height(2),
        timestamp_us: 1,
        is_sealed: true,
        body: Body::Transactions(vec![BatchRef::Named(batch.digest)]),
        carried: None,
    };
    let (digest, bytes) = (proposal.digest(), proposal.to_bytes());
    Restored {
        payloads: vec![(Height(2), fsm::Payload { digest, bytes })],
        batches: vec![batch.clone()],
        ..fresh(n)
    }
}

#[test]
fn a_settled_batch_of_a_stale_proposal_is_not_ordered_again_after_a_restart() {
    let settled = settled_batch();
    let mut bench = Bench::new(|n| with_stale_proposal(n, &settled));
    // Replace the leader, so that the proposal is discarded.
    let (leader, follower) = (bench.leader(), bench.follower());
    bench.cut = vec![leader];
    bench.submit(follower, 2);
    bench.pass(20_000);

    let replica = &bench.replicas[follower];
    assert!(replica.overview().regency.0 > 0, "the leader was replaced");
    let ordered = bench.records[follower].iter().map(|record| {
        let Record::Block(block) = record else {
            return Vec::new();
        };
        block.body.batches().map(BatchRef::digest).collect()
    });
    let ordered: Vec<Digest> = ordered.flatten().collect();
    assert_eq!(ordered.len(), 1, "only the new transaction is ordered");
    assert_ne!(ordered[0], settled.digest);
    assert_eq!(replica.pool.len(), 0, "the settled batch is dropped");
    let is_sent = |sent: &BTreeSet<Digest>| sent.contains(&settled.digest);
    assert!(!bench.spread.iter().any(is_sent), "nobody retransmits it");
}

#[test]
fn a_settled_batch_that_was_fetched_for_a_stale_proposal_is_not_proposed() {
    let settled = settled_batch();
    let restored = Restored {
        batches: Vec::new(),
        ..with_stale_proposal(0, &settled)
    };
    let mut replica = replica_of(0, restored);
    let (from, message) = (id(1), Heard::Batch(settled.clone()));
    step(&mut replica, Time(0), Input::Message { from, message });
    assert!(replica.pool.get(&settled.digest).is_some());
    (0..3).for_each(|seat| replica.pool.hold(&settled.digest, Seat(seat)));
    replica.pool.unpropose_above(Height(0));
    assert_eq!(replica.pool.pick(usize::MAX, usize::MAX), []);
    assert!(!replica.pool.has_work());
}

#[test]
fn a_settled_batch_is_ordered_once_if_a_member_of_an_earlier_release_keeps_sending_it() {
    let settled = settled_batch();
    let mut bench = Bench::new(|n| with_stale_proposal(n, &settled));
    for replica in &mut bench.replicas {
        replica.pool.unpropose_above(Height(0));
    }
    let origin = bench.follower();
    for _ in 0..4 {
        spread(&mut bench, origin, &settled);
        bench.pass(1_000);
    }
    bench.pass(20_000);
    bench.assert_certified(1);
    let regencies = bench.replicas.iter().map(|n| n.overview().regency.0);
    assert_eq!(regencies.max(), Some(0), "no leader is blamed");
}
