//! From format 6, the ledger refuses an operation that another key of the same name has executed.
//!
//! One id gives each key another sequence number, so the retries here have new numbers.

use consortium_membership::register::{Act, LimitRefusal};

use super::ids::Run;
use super::ids_of_names::{NEW, NEWEST, OLD, after_first_attempt};
use super::own::secret;
use super::signers::through_a_snapshot;
use super::*;

const REFUSED: &str = "possible retry";

impl Run {
    pub(super) fn confirm(&mut self, key: u8, id: u64, operation: &'static str) -> Applied {
        let mut group = self.with_id(key, id, operation);
        group.transactions[0].expiry.0 += 4;
        self.apply(vec![group])
    }
}

#[test]
fn from_format_6_no_change_of_keys_lets_a_retry_execute_again() {
    let changes: [fn(&mut Run); 5] = [
        |run| run.replace(0, NEW),
        |run| {
            for key in (60..70).chain([NEW]) {
                run.replace(0, key);
            }
        },
        |run| {
            run.replace(0, NEW);
            run.revoke(0);
        },
        |run| {
            run.replace(0, NEW);
            *run = run.successor();
        },
        |run| {
            *run = run.successor().successor();
            run.add(0, NEW);
        },
    ];

    for (case, change) in changes.iter().enumerate() {
        for (version, expected) in [(5, "executed"), (6, REFUSED)] {
            let mut run = after_first_attempt(version);
            change(&mut run);
            run.pass(24, 10);
            run.restart();
            run.ledger = through_a_snapshot(&run.genesis, &run.ledger);

            let recalled = run.recall(&run.with_id(NEW, 2, "open"));
            assert_eq!(recalled, (version == 6).then_some(Verdict::PossibleRetry));
            assert_eq!(run.send(NEW, 2, "open"), expected, "case {case}");
        }
    }
}

#[test]
fn an_attempt_in_flight_does_not_execute_when_its_key_gets_the_name_back() {
    let mut run = after_first_attempt(6);
    run.replace(0, NEW);
    assert_eq!(run.code(NEW, 2), 0);
    assert_eq!(run.code(OLD, 3), LimitRefusal::Replaced.code());

    run.replace(0, OLD);
    assert_eq!(run.send(OLD, 4, "x"), REFUSED);
}

#[test]
fn an_id_waits_for_the_next_block_if_its_key_has_just_got_its_name() {
    for (version, expected) in [(5, ["executed", "repeated"]), (6, ["busy", REFUSED])] {
        let mut run = after_first_attempt(version);
        let mut groups = vec![run.with_id(OLD, 2, "pay")];
        let acts = [
            Act::StrikeClient("shop".into()),
            Act::ListClient("shop".into(), run.name_request(0, NEW)),
        ];
        for (sequence, act) in (0..).zip(acts) {
            let mut group = run.without_id(0, sequence);
            group.transactions[0].operation = act.to_bytes().into();
            groups.push(group);
        }
        groups.push(run.with_id(NEW, 3, "pay"));

        let in_same_block = kinds(&run.apply(groups))[3];
        assert_eq!([in_same_block, run.send(NEW, 3, "pay")], expected);
    }
}

#[test]
fn only_a_success_of_another_key_with_the_same_name_is_a_twin() {
    let mut run = after_first_attempt(6);
    assert_eq!(run.send(OLD, 2, "open"), "executed");
    assert_eq!(run.send(OLD, 3, "fail"), "executed");
    assert_eq!(run.code(OLD, 4), 0);
    run.replace(0, NEW);
    run.add(1, NEWEST);

    assert_eq!(run.send(NEW, 5, "fail"), "executed");
    assert_eq!(run.send(NEW, 6, "other"), "executed");
    assert_eq!(run.send(NEWEST, 7, "open"), "executed");
    assert_eq!(run.send(0, 8, "open"), "executed");
    let without_id = run.without_id(NEW, 9);
    assert_eq!(kinds(&run.apply(vec![without_id])), ["executed"]);

    // Without a twin, the expiry of a confirmation takes no room.
    assert_eq!(run.confirm(NEW, 10, "third").ids, []);
}

#[test]
fn a_confirmed_write_executes_once_and_keeps_its_id() {
    let mut run = after_first_attempt(6);
    run.replace(0, NEW);
    for id in 2..5 {
        assert_eq!(run.send(NEW, id, "open"), REFUSED);
        assert_eq!(kinds(&run.confirm(NEW, id, "open")), ["executed"]);
        assert_eq!(run.send(NEW, id, "open"), "repeated");
        run.pass(1, 20);
        run.restart();
        assert_eq!(run.send(NEW, id, "open"), "completed");
    }

    run.replace(0, OLD);
    assert_eq!(run.send(OLD, 5, "open"), REFUSED);
    let held_back = run.confirm(NEW, 6, "open");
    let code = told(&held_back.answers[0]).outcome.code;
    assert_eq!(code, LimitRefusal::Replaced.code());
}

#[test]
fn a_refused_retry_expires_before_its_twin_is_forgotten() {
    let mut run = after_first_attempt(6);
    run.replace(0, NEW);
    let mut held_back = run.with_id(NEW, 2, "open");
    held_back.transactions[0].expiry = Height(100);
    run.pass(26, 1);
    run.pass(24, 1);

    run.confirm(NEW, 3, "open");
    assert!(
        run.ledger
            .height_of_id(&(secret(NEW).public(), 3))
            .is_some()
    );
    while run.ledger.height() < Height(100) {
        assert_eq!(kinds(&run.apply(vec![held_back.clone()])), [REFUSED]);
    }

    let mut late = run.with_id(NEW, 4, "open");
    late.transactions[0].expiry = Height(150);
    assert_eq!(kinds(&run.apply(vec![late])), ["executed"]);

    // The old key's write is dropped, and those of the new key stay.
    run.pass(0, 10);
    assert_eq!(run.send(NEW, 5, "open"), "executed");
    run.replace(0, OLD);
    assert_eq!(run.send(OLD, 6, "open"), REFUSED);
}

#[test]
fn the_switch_to_format_6_keeps_the_ids_and_adds_the_specified_bytes() {
    let mut run = after_first_attempt(5);
    let since = run.ledger.height().next();
    Arc::make_mut(&mut run.ledger.register).switch_to(LedgerRules::new(6, 0), since);
    run.pass(0, 10);
    assert_eq!(run.send(OLD, 1, "open"), "completed");
    assert_eq!(run.send(OLD, 2, "pay"), "executed");

    let hash = |parts: &[&[u8]]| Digest::of(Domain::Operation, &parts.concat()).0;
    let content = hash(&[b"write\0", &hash(&[b"pay"]), b"member-0/shop"]);
    let key = hash(&[b"key\0", secret(OLD).public().as_bytes()]);
    let bytes = run.ledger.id_chunks()[0].to_bytes();
    assert_eq!(bytes[24..28], [1, 0, 1, 0]);
    assert_eq!(bytes[36 + 2 * 24..], [&content[..8], &key[..4]].concat());

    for at in 0..bytes.len() {
        assert_eq!(IdChunk::from_bytes(&bytes[..at]), None);
        for value in [0, 1, 3, u8::MAX] {
            let mut changed = bytes.clone();
            changed[at] = value;
            assert!(IdChunk::from_bytes(&changed).is_none_or(|chunk| chunk.to_bytes() == changed));
        }
    }
}
