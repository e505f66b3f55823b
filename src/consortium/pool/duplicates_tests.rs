//! Tests for transactions that a client submits to several members. A member that finds the
//! transaction in another member's batch retransmits that batch instead of creating its own.

use consortium_blocks::{Genesis, Parameters};
use consortium_crypto::internal::vouch;

use super::tests::{
    FAR, NOW, admit, apply, batch, flush, group, groups_of, hold_by, ledger, ledger_at, member,
    one, picked, pool, ready, view,
};
use super::*;

/// Returns the digests of the batches that this member is responsible for retransmitting.
fn own(pool: &Pool) -> Vec<Digest> {
    pool.own().map(|batch| batch.digest).collect()
}

#[test]
fn the_very_same_batch_of_another_member_becomes_ours_too() {
    let mut pool = pool();
    let same = batch(vec![group(1, 1, FAR, 10)]);
    admit(&mut pool, group(1, 1, FAR, 10)).expect("there is room");
    assert_eq!(flush(&mut pool), std::slice::from_ref(&same));
    assert_eq!(pool.add(member(2), same.clone(), NOW), Taken::Known);
    assert_eq!(own(&pool), [same.digest]);
    pool.commit(Height(1), &[same.digest]);
    assert_eq!((pool.len(), pool.admitted()), (0, 0));
}

#[test]
fn a_group_in_a_batch_of_another_is_not_taken_in_and_that_batch_is_ours_too() {
    let mut pool = pool();
    let theirs = batch(vec![group(1, 1, FAR, 10), group(2, 1, FAR, 10)]);
    assert_eq!(pool.add(member(1), theirs.clone(), NOW), Taken::New);
    assert!(own(&pool).is_empty() && !pool.has_work());
    for _ in 0..3 {
        admit(&mut pool, group(1, 1, FAR, 10)).expect("it is under way");
        assert!(flush(&mut pool).is_empty(), "no second copy");
        // The batch's creator may not have sent it to anyone else. We must therefore retransmit it,
        // and ask for a new leader if it is not ordered.
        assert_eq!(own(&pool), [theirs.digest]);
        assert!(pool.has_work());
    }
    pool.install(&view(1));
    assert_eq!(
        own(&pool),
        [theirs.digest],
        "we must still be responsible for the batch after a view change"
    );
    pool.commit(Height(1), &[theirs.digest]);
    assert!(pool.is_empty() && !pool.has_work());
}

#[test]
fn who_sees_to_a_batch_that_nobody_else_may_have_spreads_it_once_others_could_have_said_so() {
    let later = NOW + Span::from_ms(300);
    for is_held in [false, true] {
        let mut pool = pool();
        let theirs = one(1, 1, 10);
        pool.add(member(1), theirs.clone(), NOW);
        if is_held {
            hold_by(&mut pool, &theirs.digest, &[1, 2]);
        }
        let again = vouch(group(1, 1, FAR, 10));
        let adopted = pool
            .admit(again, &ledger(), NOW, Span(0))
            .expect("it is under way");
        assert!(adopted.expect("it was not ours").is_saved);
        let soon = is_held.then_some(false);
        assert_eq!(pool.is_lone(&theirs.digest, NOW), soon);
        assert_eq!(pool.is_lone(&theirs.digest, later), Some(!is_held));
    }
}

#[test]
fn a_group_inside_an_open_proposal_is_waited_for_and_outlives_the_proposal() {
    let mut pool = pool();
    let inline_batch = one(1, 1, 10);
    pool.mark_proposed(Height(1), &[inline_batch.digest]);
    pool.add_inline_batch(inline_batch.clone());
    let again = vouch(group(1, 1, FAR, 10));
    let adopted = pool
        .admit(again, &ledger(), NOW, Span(0))
        .expect("it is under way");
    assert!(!adopted.expect("it was not ours").is_saved);
    assert!(flush(&mut pool).is_empty());
    pool.unpropose_above(Height(0));
    assert_eq!(
        picked(&pool, 1),
        [inline_batch.digest],
        "the next leader must be able to propose the batch"
    );
    pool.commit(Height(2), &[inline_batch.digest]);
    assert!(pool.is_empty());
}

#[test]
fn what_rode_in_a_proposal_that_fell_is_forgotten_where_nobody_asked_for_it() {
    let mut pool = pool();
    let inline_batch = one(1, 1, 10);
    pool.mark_proposed(Height(1), &[inline_batch.digest]);
    pool.add_inline_batch(inline_batch.clone());
    pool.unpropose_above(Height(0));
    assert!(pool.inline_batch(&inline_batch.digest).is_none() && pool.is_empty());
    admit(&mut pool, group(1, 1, FAR, 10)).expect("there is room");
    assert_eq!(flush(&mut pool), [inline_batch]);
}

#[test]
fn a_group_that_came_in_a_batch_of_another_while_it_waited_needs_none_of_its_own() {
    let mut pool = pool();
    for sequence in [1, 2] {
        admit(&mut pool, group(1, sequence, FAR, 10)).expect("there is room");
    }
    let theirs = one(1, 1, 10);
    pool.add(member(1), theirs.clone(), NOW);
    assert_eq!(flush(&mut pool), [one(1, 2, 10)]);
    assert_eq!(own(&pool).len(), 2);
    assert_eq!(
        pool.admitted(),
        1,
        "a transaction in a peer's batch must count against that peer's quota"
    );
}

#[test]
fn a_leader_passes_over_a_batch_whose_groups_stand_in_open_proposals() {
    let mut pool = pool();
    let (first, second) = (group(1, 1, FAR, 10), group(1, 2, FAR, 10));
    let both = ready(&mut pool, 1, &batch(vec![first.clone(), second.clone()]));
    let copy = ready(&mut pool, 2, &batch(vec![first.clone()]));
    let more = batch(vec![second, group(1, 3, FAR, 10)]);
    let more = ready(&mut pool, 3, &more);
    pool.mark_proposed(Height(1), &[both]);
    assert_eq!(picked(&pool, 9_999), [more]);
    pool.mark_proposed(Height(2), &[more]);
    assert!(!pool.has_choice(), "nothing follows");
    pool.unpropose_above(Height(0));
    assert!(
        picked(&pool, 9_999).contains(&copy),
        "the duplicate batch must be eligible again after the proposals are abandoned"
    );
}

#[test]
fn a_batch_whose_groups_executed_in_others_leaves_and_comes_back_for_who_insists() {
    let (mut pool, mut ledger) = (pool(), ledger());
    let first = group(1, 1, FAR, 10);
    let done = ready(
        &mut pool,
        1,
        &batch(vec![first.clone(), group(1, 2, FAR, 10)]),
    );
    let copy = one(1, 1, 10);
    ready(&mut pool, 2, &copy);
    apply(
        &mut ledger,
        1,
        pool.get(&done).expect("here").groups.clone(),
    );
    pool.commit(Height(1), &[done]);
    pool.tidy(&ledger, NOW);
    assert!(pool.is_empty() && !pool.has_work());
    assert!(
        !pool.accepts_redundant(&copy.digest, NOW),
        "a dropped batch must not be restored at once, because its sender may only be lagging"
    );
    // A member that runs an older release keeps waiting for the batch to appear in a block.
    let later = NOW + Span::from_ms(150);
    let said = [1, 1, 2].map(|seat| pool.miss(&copy.digest, Seat(seat), later));
    assert_eq!(said, [1, 0, 2], "each counts once");
    assert!(pool.accepts_redundant(&copy.digest, later));
    ready(&mut pool, 2, &copy);
    pool.tidy(&ledger, NOW);
    assert_eq!(picked(&pool, 1), [copy.digest]);
    pool.commit(Height(2), &[copy.digest]);
    assert_eq!(pool.add(member(2), copy, NOW), Taken::Late);
}

#[test]
fn a_committed_batch_that_can_still_execute_is_ordered_again_for_who_insists() {
    let mut pool = pool();
    // Its transaction was rejected because the duplicate detection table was full.
    let busy = one(1, 1, 10);
    pool.commit(Height(1), &[busy.digest]);
    assert!(!pool.wants(&busy.digest, false, NOW), "a late copy");
    let later = NOW + Span::from_ms(150);
    assert!(pool.wants(&busy.digest, false, later));
    assert_eq!(pool.add(member(1), busy.clone(), later), Taken::New);
    assert_eq!(picked(&pool, 1), [busy.digest]);
    pool.commit(Height(2), &[busy.digest]);
    assert!(
        !pool.wants(&busy.digest, false, later),
        "once more is enough"
    );
    // Once the batch has executed, the pool rejects it even if a member keeps sending it.
    assert!(pool.wants(&busy.digest, true, later + Span::from_ms(150)));
    assert_eq!(pool.add(member(1), busy, later), Taken::Late);
}

#[test]
fn a_superfluous_batch_that_comes_for_the_first_time_is_wanted_for_a_proposal_alone() {
    let mut pool = pool();
    let [late, named] = [1, 2].map(|sequence| one(1, sequence, 10).digest);
    pool.mark_proposed(Height(1), &[named]);
    assert!(pool.accepts_redundant(&named, NOW));
    let later = NOW + Span::from_ms(150);
    assert_eq!(pool.miss(&late, Seat(1), later), 0, "it never came");
    assert!(!pool.accepts_redundant(&late, NOW));
    assert!(
        !pool.accepts_redundant(&late, NOW + Span::from_ms(10)),
        "it came twice"
    );
    assert!(pool.accepts_redundant(&late, later));
}

#[test]
fn transactions_that_executed_in_another_group_make_a_batch_superfluous_too() {
    let (mut pool, mut ledger) = (pool(), ledger());
    let resigned = groups_of(1, &[(1, FAR - 1), (2, FAR)], 10);
    ready(&mut pool, 1, &batch(vec![resigned]));
    let groups = [group(1, 1, FAR, 10), group(1, 2, FAR, 10)];
    let done = ready(&mut pool, 2, &batch(groups.to_vec()));
    apply(&mut ledger, 1, groups.map(|(_, group)| group).to_vec());
    pool.commit(Height(1), &[done]);
    pool.tidy(&ledger, NOW);
    assert!(pool.is_empty() && !pool.has_work());
}

#[test]
fn a_member_sees_to_no_more_batches_of_others_than_it_may() {
    let mut pool = pool();
    let most = POOL_BYTES_MAX / ADOPTED_SHARE;
    let size = 900_000;
    for sequence in 0..20 {
        let large = batch(vec![
            group(1, sequence, FAR, 10),
            group(2, sequence, FAR, size),
        ]);
        pool.add(member(1), large, NOW);
        admit(&mut pool, group(1, sequence, FAR, 10)).expect("there is room");
    }
    let ours = own(&pool).len();
    assert_eq!(ours, most / size);
    // Repeat the check with the other members' batches arriving while our transactions are still
    // queued.
    let mut waiting = super::tests::pool();
    for sequence in 0..20 {
        admit(&mut waiting, group(1, sequence, FAR, 10)).expect("there is room");
    }
    for sequence in 0..20 {
        let small = group(1, sequence, FAR, 10);
        let large = batch(vec![small, group(2, sequence, FAR, size)]);
        waiting.add(member(1), large, NOW);
    }
    flush(&mut waiting);
    assert_eq!(waiting.batch_store.adopted().bytes / size, most / size);
    let copies: usize = flush(&mut pool)
        .iter()
        .map(|batch| batch.groups.len())
        .sum();
    assert_eq!(
        copies,
        20 - ours,
        "the remaining transactions must be put into new batches"
    );
}

#[test]
fn a_name_that_is_free_from_the_next_block_on_is_not_over() {
    let mut ledger = ledger();
    apply(&mut ledger, 1, vec![group(1, 1, 3, 10).1]);
    for height in 2..=3 {
        let other = group(1, 1, FAR, 20);
        let is_over = ledger.has_settled(&batch(vec![other.clone()]));
        assert_eq!(is_over, ledger.recall(&other.1).is_some(), "at {height}");
        assert!(is_over);
        apply(&mut ledger, height, Vec::new());
    }
    let other = group(1, 1, FAR, 20);
    assert_eq!(ledger.recall(&other.1), None);
    assert!(!ledger.has_settled(&batch(vec![other])), "it would execute");
}

#[test]
fn an_origin_delays_a_group_behind_its_own_flood_no_longer_than_another_brings_its_batch() {
    let mut pool = pool();
    let flood = |sequence| one(9, sequence, 900_000);
    for sequence in 0..20 {
        ready(&mut pool, 1, &flood(sequence));
    }
    let held_back = ready(&mut pool, 1, &one(1, 1, 10));
    assert!(!picked(&pool, 2_000_000).contains(&held_back));
    // The client also submitted the transaction to member 2, which now retransmits the batch.
    assert_eq!(pool.add(member(2), one(1, 1, 10), NOW), Taken::Known);
    assert!(picked(&pool, 2_000_000).contains(&held_back));
    assert_eq!(pool.batch_store.used(&member(2)).transactions, 1);
    pool.add(member(1), one(1, 1, 10), NOW);
    assert_eq!(
        pool.batch_store.used(&member(2)).transactions,
        1,
        "it stays"
    );
    pool.commit(Height(1), &[held_back]);
    assert_eq!(pool.batch_store.used(&member(2)).transactions, 0);

    let held_back = ready(&mut pool, 1, &one(1, 2, 10));
    admit(&mut pool, group(1, 2, FAR, 10)).expect("it is under way");
    assert!(picked(&pool, 2_000_000).contains(&held_back), "we lead");
}

#[test]
fn a_batch_that_was_committed_before_and_is_proposed_again_is_no_place_for_a_group() {
    let mut pool = pool();
    let before = one(1, 1, 10);
    // The batch is committed, but its transaction was rejected because the duplicate detection
    // table was full.
    pool.commit(Height(1), &[before.digest]);
    pool.mark_proposed(Height(2), &[before.digest]);
    assert_eq!(pool.add(member(1), before, NOW), Taken::New);
    admit(&mut pool, group(1, 1, FAR, 10)).expect("there is room");
    pool.unpropose_above(Height(1));
    assert_eq!(
        flush(&mut pool).len(),
        1,
        "the transaction must still be batched after the proposal is abandoned"
    );
}

#[test]
fn groups_that_came_another_way_while_they_waited_do_not_pile_up() {
    let mut pool = pool();
    let many = |at: u64| {
        let named: Vec<_> = (0..250).map(|n| (at * 1_000 + n, FAR)).collect();
        groups_of(1, &named, 1)
    };
    let admitted = (0..1_000).take_while(|at| {
        let (signed, group) = many(*at);
        let result = admit(&mut pool, (signed, group.clone()));
        pool.own.committed(&[group]);
        result.is_ok()
    });
    assert_eq!(admitted.count(), POOL_TRANSACTIONS_MAX / 250);
    assert!(flush(&mut pool).is_empty());
    admit(&mut pool, many(2_000)).expect("there is room again");
}

/// Returns a ledger of format 3 with one block, in which nothing has executed.
fn ledger_with_quotas() -> Ledger {
    let mut ledger = Ledger::genesis(&Genesis {
        version: 3,
        name: "test".into(),
        founded_us: 0,
        parameters: Parameters::default(),
        founders: Vec::new(),
        successor_of: None,
    });
    apply(&mut ledger, 1, Vec::new());
    ledger
}

#[test]
fn a_postponed_group_that_is_too_large_to_pad_can_be_ordered_any_number_of_times() {
    let (ledger, large) = (ledger_with_quotas(), one(1, 1, 600_000));
    let (mut origin, mut other) = (pool(), pool());
    // The origin has restarted, so it knows only that the batch was committed.
    origin.remember(vec![large.digest]);
    for _ in 0..3 {
        admit(&mut origin, group(1, 1, FAR, 600_000)).expect("there is room");
        let (batches, _) = origin.flush(&ledger, NOW);
        let digests: Vec<Digest> = batches.iter().map(|batch| batch.digest).collect();
        assert_eq!(digests, [large.digest]);
        assert!(other.wants(&large.digest, false, NOW));
        assert_eq!(other.add(member(1), large.clone(), NOW), Taken::New);
        for pool in [&mut origin, &mut other] {
            assert!(pool.commit_busy(&ledger, &digests).is_empty());
            assert!(pool.is_empty());
        }
    }
}

#[test]
fn a_batch_that_is_sent_again_while_its_block_executes_is_handed_back_once() {
    for (ledger, has_quotas) in [(ledger_with_quotas(), true), (ledger_at(1), false)] {
        let (mut pool, postponed) = (pool(), one(1, 1, 10));
        let digests = [ready(&mut pool, 1, &postponed)];
        pool.mark_proposed(Height(1), &digests);
        assert_eq!(pool.add(member(1), postponed.clone(), NOW), Taken::Known);
        hold_by(&mut pool, &digests[0], &[3]);
        let resent = pool.commit_busy(&ledger, &digests);
        assert_eq!(resent.len(), usize::from(has_quotas));
        for copy in resent {
            assert_eq!((copy.from, &copy.batch), (member(1), &postponed));
            // The earlier acknowledgements were for the copy that has been ordered.
            assert_eq!(Vec::from_iter(copy.holders.iter()), [Seat(3)]);
            assert_eq!(pool.add(copy.from, copy.batch, NOW), Taken::New);
            pool.mark_proposed(Height(1), &digests);
            assert!(pool.commit_busy(&ledger, &digests).is_empty());
        }
        assert!(pool.is_empty());
    }
}

#[test]
fn further_responses_to_a_fetch_do_not_order_a_postponed_batch_again() {
    let ledger = ledger_with_quotas();
    let mut pool = pool();
    let postponed = one(1, 1, 10);
    let digests = [postponed.digest];
    pool.mark_proposed(Height(1), &digests);
    for asked in 1..=3 {
        pool.note_fetch(member(asked), &digests);
    }

    assert_eq!(pool.add(member(1), postponed.clone(), NOW), Taken::New);
    assert_eq!(pool.add(member(2), postponed.clone(), NOW), Taken::Known);
    assert!(pool.commit_busy(&ledger, &digests).is_empty());
    assert_eq!(pool.add(member(3), postponed.clone(), NOW), Taken::Late);

    // This copy answers no request, so it is a retry.
    assert_eq!(pool.add(member(3), postponed, NOW), Taken::New);
}

#[test]
fn a_committed_batch_is_restored_if_an_open_proposal_names_it_again() {
    let (mut pool, postponed) = (pool(), one(1, 1, 10));
    pool.remember(vec![postponed.digest]);
    pool.mark_proposed(Height(2), &[postponed.digest]);
    pool.restore(postponed.clone(), NOW);
    assert_eq!(own(&pool), [postponed.digest]);
    pool.commit(Height(2), &[postponed.digest]);
    assert_eq!((pool.len(), pool.admitted()), (0, 0));
}
