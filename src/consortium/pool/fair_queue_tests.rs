//! Tests for fairness between clients. A client that floods the pool must mainly delay its own
//! transactions, even if it uses many keys.

use proptest::prelude::*;

use super::expected_wait_tests::Model;
use super::tests::{FAR, admit, groups_of, pool};
use super::*;

/// The number of transaction groups that the simulated ledger executes per second.
const CAPACITY: u64 = 400;
/// The IDs of a client that submits little, and of the first client that floods the pool.
const POLITE: u16 = 1;
const FLOODER: u16 = 100;

/// Simulates ten seconds in which a well-behaved client submits one transaction every 20 ms.
/// `flood` is called every millisecond to add load from other clients. Returns how many of the
/// well-behaved client's transactions were rejected, the p99 latency of its executed transactions,
/// and the model.
fn beside(flood: impl Fn(&mut Model, u64)) -> (u64, Span, Model) {
    let mut model = Model::new(CAPACITY);
    assert!(model.offer(POLITE, 1));
    (0..100).for_each(|_| model.tick());
    let mut refused = 0;
    for ms in 0..10_000 {
        flood(&mut model, ms);
        if ms % 20 == 0 {
            refused += u64::from(!model.offer(POLITE, 1));
        }
        model.tick();
    }
    let mut took = model.took.remove(&POLITE).expect("some executed");
    took.sort_unstable();
    let p99 = took[took.len() * 99 / 100];
    (refused, p99, model)
}

#[test]
fn a_client_beside_the_flood_of_another_is_never_refused_and_waits_little_longer() {
    let (refused, alone, _) = beside(|_, _| {});
    assert_eq!(refused, 0);
    let (refused, beside, model) = beside(|model, _| {
        // Submit five times as much as the ledger can execute.
        (0..2).for_each(|_| model.flood(FLOODER, 50));
    });
    assert_eq!(refused, 0, "for what another queued");
    let most = Span(alone.0 + 120_000);
    assert!(beside <= most, "{beside} beside a flood, {alone} alone");
    let flooded = model.executed[&FLOODER] as u64;
    assert!(
        flooded >= 10 * CAPACITY * 50 * 8 / 10,
        "capacity was left unused: the flooding client executed only {flooded} transactions"
    );
}

#[test]
fn known_clients_keep_their_answers_beside_a_flood_of_new_keys() {
    let (refused, beside, model) = beside(|model, ms| {
        let key = |n| FLOODER + u16::try_from((2 * ms + n) % 60_000).expect("a key");
        (0..2).for_each(|n| model.flood(key(n), 50));
    });
    assert_eq!(refused, 0);
    assert!(beside <= Span::from_ms(200), "{beside}");
    assert!(
        model.executed.len() > 100,
        "clients with new keys must also get transactions executed"
    );
}

#[test]
#[ignore = "long: it is a variation of the other floods"]
fn known_clients_keep_their_answers_beside_many_that_flood_for_long() {
    let (refused, beside, _) = beside(|model, ms| {
        let key = |n| FLOODER + u16::try_from((2 * ms + n) % 40).expect("a key");
        (0..2).for_each(|n| model.flood(key(n), 50));
    });
    assert_eq!(refused, 0);
    assert!(beside <= Span::from_ms(250), "{beside}");
}

#[test]
#[ignore = "long: it is a variation of the other floods"]
fn clients_that_flood_alike_are_served_alike_whatever_the_size_of_their_groups() {
    let (_, _, model) = beside(|model, _| {
        for (client, size) in [(0, 50), (1, 50), (2, 10), (3, 10), (4, 10)] {
            let times = 50 / size;
            (0..times).for_each(|_| model.flood(FLOODER + client, size));
        }
    });
    let served: Vec<usize> = (0..5).map(|n| model.executed[&(FLOODER + n)]).collect();
    let (least, most) = (served.iter().min(), served.iter().max());
    let (least, most) = (*least.expect("five"), *most.expect("five"));
    assert!(least * 10 >= most * 7, "{served:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// A client within its fair share is always admitted, whatever other clients have submitted and
    /// in whatever order.
    #[test]
    fn nobody_within_its_fair_share_is_refused_for_what_others_have(
        offers in prop::collection::vec((0..200u16, 1..250u64), 1..600),
    ) {
        let mut pool = pool();
        let mut used: BTreeMap<u16, u64> = BTreeMap::new();
        for (at, (client, size)) in (0u64..).zip(offers) {
            let named: Vec<(u64, u64)> = (0..size).map(|n| (at * 250 + n, FAR)).collect();
            let is_admitted = admit(&mut pool, groups_of(client, &named, 1)).is_ok();
            let with = used.get(&client).copied().unwrap_or_default() + size;
            let clients = used.len() as u64 + u64::from(!used.contains_key(&client));
            let share = (POOL_TRANSACTIONS_MAX / FAIR_SHARE) as u64 / clients;
            prop_assert!(is_admitted || with > share, "{with} of {share}");
            if is_admitted {
                used.insert(client, with);
            }
        }
        prop_assert!(pool.admitted() <= POOL_TRANSACTIONS_MAX);
    }
}
