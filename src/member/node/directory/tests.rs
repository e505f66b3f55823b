//! Tests which statements a member keeps, and which scopes follow from them.

use consortium_api::statements::{ApiAddress, ClientGrant, Statement, StatementError};
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, SecretKey, sha256};

use super::gossip::{Mail, Offer, STATEMENTS_MAX};
use super::roster::{Company, NamedClient, Roster};
use super::statement_set::{Rejected, StatementSet};

const CHAIN: Digest = Digest([7; 32]);
const ALICE: u8 = 1;
const BOB: u8 = 2;
const NEW_ALICE: u8 = 3;
const BILLING: u8 = 4;

fn key(seed: u8) -> SecretKey {
    SecretKey::from_seed([seed; 32])
}

/// Returns a ledger on which the member with the key `alice` named its client at `since`.
fn roster(alice: u8, since: u64) -> Roster {
    let company = |seed, number| {
        let (name, has_vote) = (format!("member-{number}"), true);
        (
            key(seed).public(),
            Company {
                name,
                number,
                has_vote,
            },
        )
    };
    let client = NamedClient {
        writes: None,
        name: "member-0/billing".into(),
        member: key(alice).public(),
        since: Height(since),
    };
    Roster {
        height: Height(100),
        members: [company(alice, 0), company(BOB, 1)].into(),
        clients: [(key(BILLING).public(), client)].into(),
    }
}

fn grant(issuer: u8, scope: &str, serial: u64) -> String {
    let (sub, since, scope) = (key(BILLING).public(), Height(5), scope.into());
    ClientGrant::new(sub, since, scope, serial).sign(&key(issuer), &CHAIN)
}

fn scopes(statements: &StatementSet, roster: &Roster) -> Option<String> {
    statements.keys(roster)[0]
        .scopes
        .as_ref()
        .map(ToString::to_string)
}

/// Gives `to` the response of `from` to its summary.
fn pull(to: &mut StatementSet, from: &StatementSet, roster: &Roster) {
    let mut mail = Mail::default();
    mail.put(&Offer::of(to, roster).summary_frame());
    let response = Offer::of(from, roster).respond(&mail.summary.take().unwrap(), 0);
    mail.put(&response.unwrap_or_default());
    mail.deliver(to, roster);
    to.prune(roster);
}

#[test]
fn only_a_newer_grant_of_the_clients_own_member_changes_its_scopes() {
    let (roster, narrow) = (roster(ALICE, 5), grant(ALICE, "read:a/", 2));
    let mut statements = StatementSet::load(CHAIN, std::slice::from_ref(&narrow));
    let wide = grant(ALICE, "read", 3);
    let forged = [
        wide.rsplit_once('.').unwrap().0,
        narrow.rsplit_once('.').unwrap().1,
    ]
    .join(".");
    for (text, expected) in [
        (narrow, Ok(())),
        (grant(ALICE, "read", 1), Err(Rejected::Superseded)),
        (grant(ALICE, "read", 2), Err(Rejected::Superseded)),
        (grant(ALICE, "read", 101_000), Err(Rejected::Early)),
        (grant(BOB, "read", 3), Err(Rejected::Unauthorized)),
        (grant(BILLING, "read", 3), Err(Rejected::Unauthorized)),
        (forged, Err(StatementError::Signature.into())),
    ] {
        assert_eq!(statements.add(&text, &roster), expected);
        assert_eq!(scopes(&statements, &roster).unwrap(), "read:a/");
    }
    for (serial, scope) in (3..).zip(["", "read,sign-as:shop", "read,future"]) {
        statements
            .add(&grant(ALICE, scope, serial), &roster)
            .unwrap();
        assert_eq!(scopes(&statements, &roster), None, "{scope}");
    }
}

#[test]
fn a_grant_does_not_outlive_its_naming_or_its_ledger() {
    let saved = [grant(ALICE, "read", 1)];
    let (mut statements, renamed) = (StatementSet::load(CHAIN, &saved), roster(ALICE, 9));
    statements.prune(&Roster::default());
    assert_eq!(
        statements.texts().count(),
        1,
        "the member has not caught up"
    );
    assert_eq!(scopes(&statements, &renamed), None);
    statements.prune(&renamed);
    assert_eq!(
        statements.add(&saved[0], &renamed),
        Err(Rejected::Unauthorized)
    );
    assert_eq!(statements.texts().count(), 0);
    assert_eq!(StatementSet::load(Digest::ZERO, &saved).texts().count(), 0);
}

#[test]
fn an_old_backup_or_an_empty_disk_gets_the_partners_grant() {
    let roster = roster(ALICE, 5);
    for saved in [vec![grant(ALICE, "read", 1)], Vec::new()] {
        let mut alice = StatementSet::load(CHAIN, &saved);
        let mut bob = StatementSet::load(CHAIN, &[grant(ALICE, "read:a/", 2)]);
        alice.inherit(&key(ALICE), &roster);
        pull(&mut bob, &alice, &roster);
        pull(&mut alice, &bob, &roster);
        assert_eq!(scopes(&alice, &roster).unwrap(), "read:a/");
        assert!(alice.texts().eq(bob.texts()));
    }
}

#[test]
fn a_new_identity_inherits_its_grants_and_outranks_the_old_one() {
    let (roster, saved) = (roster(NEW_ALICE, 5), [grant(ALICE, "read", u64::MAX)]);
    let (mut alice, mut bob) = (
        StatementSet::load(CHAIN, &saved),
        StatementSet::load(CHAIN, &saved),
    );
    bob.prune(&roster);
    assert_eq!(scopes(&bob, &roster).unwrap(), "read");
    alice.inherit(&key(NEW_ALICE), &roster);
    pull(&mut bob, &alice, &roster);
    assert!(alice.texts().eq(bob.texts()));
    bob.add(&grant(NEW_ALICE, "submit", 1), &roster).unwrap();
    assert_eq!(bob.add(&saved[0], &roster), Err(Rejected::Unauthorized));
    assert_eq!(scopes(&bob, &roster).unwrap(), "submit");
}

#[test]
fn an_address_is_a_plain_https_url_of_a_member() {
    let malformed = Err(StatementError::Malformed.into());
    for (issuer, url, expected) in [
        (BOB, "https://bob.example:7200/ledger", Ok(())),
        (BOB, "https://[::1]", Ok(())),
        (BOB, "http://bob.example", malformed),
        (BOB, "https://user@bob.example", malformed),
        (BOB, "https://bob.example/a?b=", malformed),
        (BOB, "https://bob.example/\x1b[2J", malformed),
        (BOB, "https://:7200", malformed),
        (BILLING, "https://bob.example", Err(Rejected::Unauthorized)),
    ] {
        let address = ApiAddress::new(Some(url.into()), 1);
        let text = address.sign(&key(issuer), &CHAIN);
        assert_eq!(
            StatementSet::load(CHAIN, &[]).add(&text, &roster(ALICE, 5)),
            expected,
            "{url}"
        );
    }
}

#[test]
fn a_frame_causes_a_bounded_number_of_signature_checks() {
    let most = STATEMENTS_MAX as u64;
    let lines: String = (0..=most)
        .map(|it| grant(ALICE, "read", it) + "\n")
        .collect();
    let mail = Mail {
        summary: None,
        statements: Some(lines.into()),
    };
    let mut statements = StatementSet::load(CHAIN, &[]);
    mail.deliver(&mut statements, &roster(ALICE, 5));
    assert_eq!(statements.version(), most);
}

#[test]
fn the_grants_of_many_clients_spread_in_small_frames_and_a_change_in_one() {
    let mut roster = roster(ALICE, 5);
    let billing = roster.clients[&key(BILLING).public()].clone();
    let alice = key(ALICE);
    let mut from = StatementSet::load(CHAIN, &[]);
    let count = consortium_testing::tiered(300, 4095);
    for number in 0..count {
        let client = PublicKey(sha256(&[number.to_string().as_bytes()]));
        roster.clients.insert(client, billing.clone());
        let grant = ClientGrant::new(client, Height(5), "read".into(), 1);
        from.add(&grant.sign(&alice, &CHAIN), &roster).unwrap();
    }

    let offer = Offer::of(&from, &roster);
    let mut to = StatementSet::load(CHAIN, &[]);
    for turn in 0..200 {
        let Some(frame) = offer.respond(&Offer::of(&to, &roster).summary(), turn) else {
            break;
        };
        assert!(frame.len() < 128 << 10);

        let mut mail = Mail::default();
        mail.put(&frame);
        mail.deliver(&mut to, &roster);
    }
    assert_eq!(to.texts().count(), count);

    from.add(&grant(ALICE, "read:a/", 2), &roster).unwrap();
    pull(&mut to, &from, &roster);
    assert_eq!(to.texts().count(), count + 1);
}
