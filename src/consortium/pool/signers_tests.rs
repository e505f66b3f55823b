//! Tests which signers count as light, and the priority that they get in a flooded pool.

use super::tests::{FAR, NOW, batch, group, ledger, member, pool};
use super::*;

const HEAVY: u16 = 1_000;
const FLOOD_BYTES: usize = 40 << 10;

/// Adds a batch from another member that a quorum holds, and returns its digest.
fn receive(pool: &mut Pool, groups: Vec<(SignedGroup, Group)>, now: Time) -> Digest {
    let batch = batch(groups);
    let digest = batch.digest;
    assert_eq!(pool.add(member(1), batch, now), Taken::New);
    (1..3).for_each(|seat| pool.hold(&digest, Seat(seat)));
    digest
}

fn picked(pool: &Pool, other_cost: usize) -> Vec<Digest> {
    let picked = pool.pick_light_first(other_cost);
    picked.iter().map(BatchRef::digest).collect()
}

#[test]
fn a_light_batch_overtakes_a_flood_but_not_its_own_signer() {
    let mut pool = pool();
    let mixed = vec![group(HEAVY, 1, FAR, FLOOD_BYTES), group(1, 1, FAR, 10)];
    let first = receive(&mut pool, mixed, NOW);
    let second = receive(&mut pool, vec![group(1, 2, FAR, 10)], NOW);
    let light = receive(&mut pool, vec![group(2, 1, FAR, 10)], NOW);
    assert_eq!(picked(&pool, 0), [light]);
    assert_eq!(picked(&pool, 1), [light, first]);
    assert_eq!(picked(&pool, usize::MAX), [light, first, second]);
}

#[test]
fn a_heavy_signer_is_remembered_between_its_groups_and_forgotten_later() {
    let mut pool = pool();
    let flood = receive(&mut pool, vec![group(HEAVY, 1, FAR, FLOOD_BYTES)], NOW);
    pool.commit(Height(1), &[flood]);
    let small = receive(&mut pool, vec![group(HEAVY, 2, FAR, 10)], NOW);
    assert_eq!(pool.light_bytes(NOW), Some(0));
    pool.commit(Height(2), &[small]);
    let later = NOW + Span::from_ms(2_000);
    let small = receive(&mut pool, vec![group(HEAVY, 3, FAR, 10)], later);
    assert_eq!(picked(&pool, 0), [small]);
    assert_eq!(pool.light_bytes(later), None, "the flood is over");
}

#[test]
fn a_crowd_of_light_signers_gets_no_priority() {
    let mut pool = pool();
    receive(&mut pool, vec![group(HEAVY, 1, FAR, FLOOD_BYTES)], NOW);
    for signer in 0..65 {
        assert!(pool.light_bytes(NOW).is_some());
        receive(&mut pool, vec![group(signer, 1, FAR, 10)], NOW);
    }
    assert_eq!(pool.light_bytes(NOW), None);
}

#[test]
fn only_a_few_known_light_signers_skip_flow_control() {
    let (mut pool, ledger) = (pool(), ledger());
    let submit = |pool: &mut Pool, group| {
        let group = consortium_crypto::internal::vouch(group);
        let admitted = pool.admit(group, &ledger, NOW, Span::from_ms(1_000_000));
        assert_eq!(admitted, Ok(None));
        pool.flush(&ledger, NOW).0.len()
    };
    let known = (0..20).map(|signer| group(signer, 1, FAR, 10));
    let known = receive(&mut pool, known.collect(), NOW);
    pool.commit(Height(1), &[known]);
    for sequence in 1..10 {
        submit(&mut pool, group(HEAVY, sequence, FAR, FLOOD_BYTES));
    }
    assert!(!pool.may_send());
    assert_eq!(submit(&mut pool, group(99, 1, FAR, 10)), 0, "a new signer");
    assert_eq!(submit(&mut pool, group(0, 2, FAR, 10)), 1);
    assert_eq!(submit(&mut pool, group(0, 3, FAR, 10)), 0, "one at a time");
    let sent = (1..20).map(|signer| submit(&mut pool, group(signer, 2, FAR, 10)));
    assert_eq!(sent.sum::<usize>(), 7);
}
