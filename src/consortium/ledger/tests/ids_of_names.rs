//! An id keeps protecting a retry when its key is replaced, also on a successor ledger.

use consortium_membership::register::{Act, LimitRefusal, NameRequest};

use super::ids::{Run, assert_only_encoding};
use super::own::secret;
use super::*;

pub(super) const OLD: u8 = 50;
pub(super) const NEW: u8 = 51;
pub(super) const NEWEST: u8 = 52;
const REPLACED: u16 = LimitRefusal::Replaced.code();
const NONE: [u8; 0] = [];

impl Run {
    /// Executes an operation of the ledger for `member`, and returns its code.
    fn act(&mut self, member: u8, act: Act) -> u16 {
        let mut group = self.without_id(member, 9_000 + self.ledger.height().0);
        group.transactions[0].operation = act.to_bytes().into();
        told(&self.apply(vec![group]).answers[0]).outcome.code
    }

    /// Executes a new id of `key`, and returns its code.
    pub(super) fn code(&mut self, key: u8, id: u64) -> u16 {
        let applied = self.apply(vec![self.with_id(key, id, "x")]);
        assert_eq!(kinds(&applied), ["executed"]);
        told(&applied.answers[0]).outcome.code
    }

    pub(super) fn name_request(&self, member: u8, key: u8) -> NameRequest {
        let member = format!("member-{member}");
        NameRequest::make(&self.ledger.tip().chain, &member, "shop", &secret(key))
    }

    /// Registers `key` as the client `shop` of `member`.
    pub(super) fn add(&mut self, member: u8, key: u8) {
        let act = Act::ListClient("shop".into(), self.name_request(member, key));
        assert_eq!(self.act(member, act), 0);
    }

    pub(super) fn revoke(&mut self, member: u8) {
        assert_eq!(self.act(member, Act::StrikeClient("shop".into())), 0);
    }

    pub(super) fn replace(&mut self, member: u8, key: u8) {
        self.revoke(member);
        self.add(member, key);
    }

    pub(super) fn earlier(&self, key: u8) -> Vec<u8> {
        let number = |earlier: EarlierKey| (0..).find(|n| secret(*n).public() == earlier.key);
        let keys = self.ledger.earlier_keys(&secret(key).public());
        keys.into_iter().filter_map(number).collect()
    }

    pub(super) fn probe(&self, key: u8, id: u64, operation: &'static str) -> Option<Verdict> {
        let mut probe = self.with_id(key, id, operation);
        probe.transactions[0].expiry = Height(0);
        self.recall(&probe)
    }
}

/// Returns a ledger on which [`OLD`] has executed the id 1 as a client of member 0.
pub(super) fn after_first_attempt(version: u8) -> Run {
    let mut run = Run::new(version);
    run.add(0, OLD);
    assert_eq!(run.send(OLD, 1, "open"), "executed");
    run
}

#[test]
fn from_format_5_the_further_ids_of_a_replaced_key_are_rejected() {
    for (version, expected) in [(4, 0), (5, REPLACED)] {
        let mut run = after_first_attempt(version);
        run.revoke(0);
        assert_eq!(run.code(OLD, 2), 0, "no key has the name");

        run.add(0, NEW);
        run.pass(0, 10);
        run.restart();
        assert_eq!(run.code(OLD, 3), expected);
        assert_eq!(run.send(OLD, 1, "open"), "completed");
        let without_id = run.without_id(OLD, 4);
        assert_eq!(
            told(&run.apply(vec![without_id]).answers[0]).outcome.code,
            0
        );

        // The new key may have executed an id before it was revoked.
        run.revoke(0);
        assert_eq!(run.code(OLD, 5), expected);
        assert_eq!(run.code(NEW, 5), 0);

        run.add(0, OLD);
        assert_eq!(run.code(OLD, 6), 0);
        assert_eq!(run.code(NEW, 6), expected);
        assert_eq!(run.earlier(OLD), [NEW]);
    }
}

#[test]
fn the_switch_to_format_5_protects_the_ids_and_keys_from_before_it() {
    let mut run = after_first_attempt(4);
    run.replace(0, NEW);
    let since = run.ledger.height().next();
    Arc::make_mut(&mut run.ledger.register).switch_to(LedgerRules::new(5, 0), since);

    assert_eq!(run.code(OLD, 2), REPLACED);
    run.pass(100, 300);
    assert!(matches!(
        run.probe(NEW, 1, "open"),
        Some(Verdict::Completed(_))
    ));
}

#[test]
fn only_a_probe_is_answered_from_the_ids_of_an_earlier_key() {
    for version in [4, 5, 6] {
        let mut run = after_first_attempt(version);
        assert_eq!(run.probe(NEW, 1, "open"), None);
        run.replace(0, NEW);

        let Some(Verdict::Completed(first)) = run.probe(NEW, 1, "open") else {
            panic!("format {version} does not recognise the probe");
        };
        assert_eq!((first.height, first.code), (Height(2), 0));
        assert_eq!(run.probe(NEW, 1, "other"), Some(Verdict::Conflict));
        assert_eq!(run.probe(NEW, 2, "open"), None);

        // A program that counts its sequence numbers starts again with its new key.
        assert_eq!(run.recall(&run.with_id(NEW, 1, "other")), None);
        assert_eq!(run.send(NEW, 1, "other"), "executed");
    }
}

#[test]
fn an_earlier_key_may_have_ids_until_their_grace_period_begins() {
    let mut run = after_first_attempt(5);
    run.replace(0, NEW);
    for (hours, expected) in [(0, true), (30, true), (23, true), (1, false)] {
        run.pass(hours, 1);
        let earlier = run.ledger.earlier_keys(&secret(NEW).public());
        assert_eq!(earlier[0].may_have_ids, expected, "{hours} hours later");
    }
}

#[test]
fn a_key_may_have_ids_from_between_its_revocation_and_its_replacement() {
    let mut run = Run::new(6);
    run.add(0, OLD);
    run.revoke(0);
    assert_eq!(run.code(OLD, 1), 0);

    run.add(0, NEW);
    assert!(run.ledger.earlier_keys(&secret(NEW).public())[0].may_have_ids);
}

#[test]
fn another_member_gains_nothing_from_the_same_client_name_or_a_former_key() {
    let mut run = after_first_attempt(5);
    run.revoke(0);
    let stolen = Act::ListClient("shop".into(), run.name_request(0, OLD));
    assert_ne!(run.act(1, stolen), 0);

    run.add(1, NEWEST);
    assert_eq!(run.earlier(NEWEST), NONE);
    assert_eq!(run.probe(NEWEST, 1, "open"), None);
    assert_eq!(run.code(OLD, 2), 0);

    // A leaked key learns nothing about its replacement, and another name frees it.
    run.add(0, NEW);
    assert_eq!((run.earlier(NEW), run.earlier(OLD)), (vec![OLD], vec![]));
    assert_eq!(run.successor().earlier(OLD), NONE);
    run.replace(1, OLD);
    assert_eq!(run.code(OLD, 3), 0);
}

#[test]
fn from_format_5_successors_inherit_the_keys_of_names_with_the_ids() {
    let mut run = after_first_attempt(5);
    run.replace(0, NEW);

    let mut first = run.successor();
    assert_eq!(first.earlier(NEW), [OLD], "before it is registered again");
    assert_eq!(first.code(OLD, 2), REPLACED);
    assert_eq!(first.code(NEW, 2), 0);
    first.add(0, NEW);
    assert_eq!(first.earlier(NEW), [OLD]);

    // The key is replaced during the second restore.
    let mut second = first.successor();
    second.add(0, NEWEST);
    second.restart();
    assert_eq!(second.earlier(NEWEST), [NEW, OLD]);
    assert_eq!(second.code(NEW, 3), REPLACED);
    for (id, operation) in [(1, "open"), (2, "x")] {
        let Some(Verdict::Completed(first)) = second.probe(NEWEST, id, operation) else {
            panic!("the id {id} is not recognised");
        };
        assert_eq!(first.height, Height(0));
    }

    second.pass(26, 1);
    second.pass(24, 1);
    assert_eq!(second.earlier(NEWEST), NONE);
    second.restart();
    assert_eq!(second.earlier(NEWEST), NONE);
    assert_eq!(second.ledger.ids_for_successor(), []);
}

#[test]
fn a_successor_of_format_4_inherits_only_the_records() {
    let mut run = after_first_attempt(4);
    run.replace(0, NEW);
    assert_eq!(run.ledger.ids_for_successor().len(), 1);
    assert_eq!(run.successor().earlier(NEW), NONE);
}

#[test]
fn a_chunk_of_keys_has_the_specified_bytes_and_no_other_encoding() {
    let run = after_first_attempt(5);
    let bytes = run.ledger.ids_for_successor()[1].to_bytes();

    let time_us = run.ledger.tip().timestamp_us;
    let mut expected = [1, time_us, 0].map(u64::to_le_bytes).concat();
    expected.extend([0, 5].map(u32::to_le_bytes).concat());
    for (key, member, client) in [(0, 0, ""), (OLD, 0, "shop"), (1, 1, "")] {
        expected.extend(secret(key).public().as_bytes());
        for name in [&format!("member-{member}"), client] {
            expected.extend((name.len() as u32).to_le_bytes());
            expected.extend(name.as_bytes());
        }
    }
    assert_eq!(bytes[..expected.len()], expected);
    assert_only_encoding(&bytes);
}

#[test]
fn a_signer_has_the_specified_bytes_and_is_added_and_charged_once() {
    let mut run = after_first_attempt(7);
    let groups = vec![run.with_id(OLD, 2, "fail"), run.with_id(OLD, 3, "fail")];
    run.apply(groups);
    assert_eq!(run.ledger.ids_by_account()["member-0"], 3 + 64);

    let bytes = run.ledger.id_chunks()[0].to_bytes();
    assert_eq!(bytes[26..28], [1, 0x80]);
    let expected = [
        &[1, 0][..],
        &Digest::of(Domain::Operation, b"owner\0member-0/shop").0[..12],
        secret(OLD).public().as_bytes(),
        &[0; 4],
    ]
    .concat();
    assert_eq!(bytes[36 + 3 * 24 + 12..], expected);
    assert_only_encoding(&bytes);

    let inherited = run.successor().ledger.ids_by_account();
    assert_eq!(inherited, [("former#keys".to_owned(), 3 + 64)].into());
}
