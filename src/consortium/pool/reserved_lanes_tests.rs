//! A full pool still has room for each member's votes and for its named keys.

use bytes::Bytes;
use consortium_blocks::{Founder, Genesis, Parameters, codec};
use consortium_crypto::internal::vouch;

use super::tests::{FAR, NOW, groups_of, pool};
use super::*;

const ALICE: u16 = 1;
const MALLORY: u16 = 2;

/// Returns a group of `count` operations that start with the byte `first`.
fn group(of: u16, sequence: u64, count: u64, first: u8) -> (SignedGroup, Group) {
    let named: Vec<_> = (0..count).map(|it| (sequence * 256 + it, FAR)).collect();
    let (mut signed, mut group) = groups_of(of, &named, 1);
    for transaction in &mut group.transactions {
        transaction.operation = Bytes::from(vec![first]);
    }
    signed.bytes = codec::encode(&group.transactions).into();
    group.digest = signed.digest();
    (signed, group)
}

#[test]
fn a_flood_of_keys_and_of_false_votes_does_not_keep_a_member_out() {
    let founder = |of| Founder {
        name: format!("member-{of}"),
        identity: group(of, 0, 1, 0).1.client,
        consensus: None,
        address: String::new(),
    };
    let ledger = Ledger::genesis(&Genesis {
        version: 3,
        name: "test".into(),
        founded_us: 0,
        parameters: Parameters::default(),
        founders: [ALICE, MALLORY].map(founder).into(),
        successor_of: None,
    });
    let mut pool = pool();
    let admits_reading = |pool: &mut Pool, group, read_bytes| {
        pool.admit_reading(vouch(group), read_bytes, &ledger, NOW, Span(u64::MAX))
            .is_ok()
    };
    let mut admits = |group| admits_reading(&mut pool, group, 0);
    for key in 100..3_000 {
        admits(group(key, 0, 16, 7));
    }
    for key in 3_000..3_100 {
        admits(group(key, 0, 1, 7));
    }
    assert!(!admits(group(4_000, 0, 4, 0)), "a stranger has no lane");
    let false_votes = (0..100).filter(|it| admits(group(MALLORY, *it, 64, 0)));
    assert_eq!(false_votes.count(), 4);

    let is_admitted = admits_reading(&mut pool, group(ALICE, 3, 4, 7), 1 << 20);
    assert!(!is_admitted, "reads of long values fill a lane");
    let mut admits = |group| admits_reading(&mut pool, group, 0);
    assert!(admits(group(ALICE, 0, 4, 7)), "a write");
    assert!(!admits(group(ALICE, 1, 4, 7)), "one group at a time");
    assert!(admits(group(ALICE, 2, 4, 0)), "a vote");
    let (batches, _) = pool.flush(&ledger, NOW);
    let sent = batches.iter().flat_map(|batch| &batch.groups);
    let alice = sent.filter(|it| it.client == group(ALICE, 0, 1, 0).1.client);
    assert_eq!(alice.count(), 2, "they do not wait for the flood");
}
