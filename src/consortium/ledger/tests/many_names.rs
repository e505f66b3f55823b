//! Thousands of named keys slow down no ordinary block or lookup, and hide no id from a retry.

use consortium_crypto::SecretKey;
use consortium_crypto::internal::simulated_key;
use consortium_membership::register::{
    Act, CLIENTS_PER_MEMBER_MAX, FORMER_NAMES_MAX, NameRequest, Refusal, names_visited_in_thread,
};

use super::ids::Run;
use super::ids_of_names::{NEW, NEWEST, OLD, after_first_attempt};
use super::own::{WORLD, secret};
use super::signers::through_a_snapshot;
use super::*;

/// Executes `acts` for member 0 in one block, and returns their codes.
fn perform(run: &mut Run, acts: impl IntoIterator<Item = Act>) -> Vec<u16> {
    let first = run.ledger.tip().receipts.size;
    let groups = (first..).zip(acts).map(|(sequence, act)| {
        let mut group = run.without_id(0, sequence);
        group.transactions[0].operation = act.to_bytes().into();
        group
    });

    let applied = run.apply(groups.collect());
    let answers = applied.answers.iter();
    answers.map(|answer| told(answer).outcome.code).collect()
}

#[test]
fn with_the_most_names_a_block_of_writes_and_a_lookup_visit_none_of_them() {
    let mut run = Run::new(5);
    let chain = run.ledger.tip().chain;
    let listing = |name: String, key: &SecretKey| {
        let name_request = NameRequest::make(&chain, "member-0", &name, key);
        Act::ListClient(name, name_request)
    };
    let device = |number: usize| {
        let seed = Digest::of(Domain::Member, &number.to_le_bytes());
        listing(format!("device-{number}"), &simulated_key(seed.0, WORLD))
    };

    assert_eq!(
        perform(&mut run, [listing("shop".into(), &secret(OLD))]),
        [0]
    );
    let revocation = Act::StrikeClient("shop".into());
    let replacement = [revocation, listing("shop".into(), &secret(NEW))];
    assert_eq!(perform(&mut run, replacement), [0, 0]);
    for numbers in Vec::from_iter(1..CLIENTS_PER_MEMBER_MAX).chunks(128) {
        let codes = perform(&mut run, numbers.iter().copied().map(device));
        assert!(codes.iter().all(|code| *code == 0), "{codes:?}");
        // The table of remembered transactions is small, so these must expire first.
        for _ in 0..8 {
            run.apply(Vec::new());
        }
    }
    assert_eq!(perform(&mut run, [device(0)]), [Refusal::Full.code()]);

    // So many transactions exceed the common room, so the members' shares must be counted.
    let before = names_visited_in_thread();
    let mut groups = Vec::from_iter((0..2_000).map(|id| run.with_id(NEW, id, "x")));
    groups.insert(0, run.with_id(OLD, 0, "x"));
    let applied = run.apply(groups);
    assert!(!applied.receipts.is_empty() && applied.register.is_none());

    assert_eq!(run.ledger.earlier_keys(&secret(NEW).public()).len(), 1);
    assert_eq!(run.ledger.remembered_by_account().len(), 5);
    let register = run.ledger.register();
    assert!(register.key_named("member-0", Some("device-7")).is_some());
    assert!(register.write_limits().is_empty());
    assert_eq!(names_visited_in_thread() - before, 0);

    let restored = through_a_snapshot(&run.genesis, &run.ledger);
    assert_eq!(restored.digest(), run.ledger.digest());
}

#[test]
fn from_format_7_a_key_with_ids_stays_listed_when_the_register_drops_it() {
    let mut run = after_first_attempt(7);
    run.replace(0, NEW);

    let chain = run.ledger.tip().chain;
    let name_and_revoke = |number: &usize| {
        let seed = Digest::of(Domain::Member, &number.to_le_bytes());
        let key = simulated_key(seed.0, WORLD);
        let name_request = NameRequest::make(&chain, "member-0", "device", &key);
        [
            Act::ListClient("device".into(), name_request),
            Act::StrikeClient("device".into()),
        ]
    };
    for numbers in Vec::from_iter(0..FORMER_NAMES_MAX).chunks(50) {
        run.pass(0, 8);
        let codes = perform(&mut run, numbers.iter().flat_map(name_and_revoke));
        assert!(codes.iter().all(|code| *code == 0), "{codes:?}");
    }
    assert_eq!(run.ledger.register().lost_name(&secret(OLD).public()), None);

    run.pass(26, 1);
    run.pass(24, 102);
    run.restart();
    run.ledger = through_a_snapshot(&run.genesis, &run.ledger);
    assert_eq!(run.earlier(NEW), [OLD]);
    assert!(run.ledger.earlier_keys(&secret(NEW).public())[0].may_have_ids);
    let first = run.probe(NEW, 1, "open");
    assert!(matches!(first, Some(Verdict::Completed(_))), "{first:?}");

    let mut successor = run.successor();
    assert_eq!(successor.earlier(NEW), [OLD], "before it is registered");
    successor.add(0, NEWEST);
    assert_eq!(successor.send(NEWEST, 2, "pay"), "executed");
    assert_eq!(successor.earlier(NEWEST), [NEW, OLD]);
    assert!(!successor.earlier(NEW).contains(&NEWEST));
}
