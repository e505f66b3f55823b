//! Deadlines, the allowance of views, the shared audit trail, addresses in invitations, and limits.

use consortium_blocks::{WriteLimit, time};

use super::super::names::{Holder, Moment};
use super::land::{digest, digest_at, reread};
use super::*;

const HOUR: u64 = 3_600_000_000;
const DAY: u64 = 24 * HOUR;

fn code(land: &mut Land, time_us: u64, who: u16, operation: Operation) -> u16 {
    land.block(time_us, &secret(who), &operation.to_bytes())
        .code
}

fn act(land: &mut Land, who: u16, act: &Act) -> u16 {
    land.block(0, &secret(who), &act.to_bytes()).code
}

/// Opens a ballot of each kind at `time_us`, and returns their ids.
fn open_ballots(land: &mut Land, time_us: u64) -> [Digest; 3] {
    let join = Operation::Join(land.request(&secret(100), 101));
    [
        (0, Operation::Move(Motion::Weight(land.id(3), 2)).to_bytes()),
        (0, Act::MoveApplication("loosen".into()).to_bytes()),
        (100, join.to_bytes()),
    ]
    .map(|(who, bytes)| {
        let outcome = land.block(time_us, &secret(who), &bytes);
        let Some(Done::Open { ballot, .. }) = Done::from_bytes(&outcome.bytes) else {
            panic!("no ballot: {outcome:?}");
        };
        ballot
    })
}

fn assert_open_until(land: &mut Land, ballots: [Digest; 3], deadline_us: u64) {
    for id in ballots {
        assert_eq!(code(land, deadline_us - 1, 1, Operation::Approve(id)), 0);
        assert_eq!(land.register.deadline_us(&id), Some(deadline_us));
        land.height = land.height.plus(10 * BALLOT_BLOCKS_MAX);
    }
    assert_eq!(reread(&land.register).as_ref(), Ok(&land.register));
    for id in ballots {
        let late = code(land, deadline_us, 2, Operation::Approve(id));
        assert_eq!(late, Refusal::NoBallot.code());
    }
    assert!(!land.register.knows(&secret(100).public()));
}

#[test]
fn ballots_and_requests_stay_open_for_14_days_however_many_blocks_pass() {
    let mut land = Land::fourth(4);
    let ballots = open_ballots(&mut land, DAY);
    assert_open_until(&mut land, ballots, 15 * DAY);
}

#[test]
fn a_ballot_that_is_open_at_the_switch_gets_14_days_and_an_expired_one_stays_expired() {
    let mut land = Land::third(4);
    let ballots = open_ballots(&mut land, DAY);
    land.block(30 * DAY, &secret(0), b"the switch");
    let mut late = Land::third(4);
    late.register = land.register.clone();

    let rules = LedgerRules::new(4, 0);
    let length = land.register.to_rows()[1].len();
    land.register.switch_to(rules, land.height.next());
    let is_readable_by_format_3 = land.register.to_rows()[1].len() == length;
    assert!(is_readable_by_format_3);
    assert_open_until(&mut land, ballots, 44 * DAY);

    late.height = late.height.plus(BALLOT_BLOCKS_MAX + 3);
    late.register.switch_to(rules, late.height.next());
    for id in ballots {
        let code = code(&mut late, 0, 1, Operation::Approve(id));
        assert_eq!(code, Refusal::NoBallot.code());
    }
}

#[test]
fn a_later_upgrade_expires_no_ballot() {
    let mut land = Land::fourth(4);
    let ballots = open_ballots(&mut land, DAY);
    land.height = land.height.plus(2 * BALLOT_BLOCKS_MAX);
    (land.register).switch_to(LedgerRules::new(4, 1), land.height.next());
    assert_open_until(&mut land, ballots, 15 * DAY);
}

#[test]
fn a_register_whose_only_request_has_expired_still_counts_as_changed() {
    let mut land = Land::fourth(4);
    let join = Operation::Join(land.request(&secret(100), 101));
    assert_eq!(code(&mut land, 0, 100, join), 0);
    land.block(14 * DAY, &secret(0), b"put");
    assert_eq!(land.register.requests().count(), 0);
    assert!(land.register.is_touched());
}

#[test]
fn a_member_starts_eight_views_at_once_and_then_one_an_hour() {
    let mut land = Land::fourth(4);
    let refusal = |hours| LimitRefusal::TooManyViews.with(time::write(DAY + hours * HOUR));
    for _ in 0..6 {
        assert_eq!(code(&mut land, DAY, 0, Operation::Renew), 0);
        land.reconfigure();
    }
    let before = digest(&land.register);
    let renew = Operation::Renew.to_bytes();
    assert_eq!(land.block(DAY, &secret(0), &renew), refusal(1));
    assert_eq!(digest(&land.register), before);
    assert_eq!(code(&mut land, DAY, 1, Operation::Renew), 0);

    // The reserve is left for recovery, and a rejoin is free until the member has caught up.
    for key in 200..210 {
        let rejoin = Operation::Rejoin(land.proof(&secret(0), key));
        assert_eq!(code(&mut land, DAY, 0, rejoin), 0);
    }
    let caught_up = Operation::CaughtUp(Height(800), digest_at(800));
    assert_eq!(code(&mut land, DAY, 0, caught_up), 0);
    let identity = Operation::Identity(secret(50).public(), land.proof(&secret(50), 51));
    assert_eq!(code(&mut land, DAY, 0, identity), 0);

    land.register = reread(&land.register).expect("its own rows");
    let rejoin = Operation::Rejoin(land.proof(&secret(50), 52)).to_bytes();
    assert_eq!(land.block(DAY + HOUR - 1, &secret(50), &rejoin), refusal(1));
    assert_eq!(land.block(DAY + HOUR, &secret(50), &rejoin).code, 0);
}

#[test]
fn a_member_pushes_only_its_own_entries_out_of_the_audit_trail() {
    let mut land = Land::third(4);
    let moves = |land: &mut Land, who, count| {
        for number in 0..count {
            assert_eq!(
                code(land, 0, who, Operation::Address(format!("b:{number}"))),
                0
            );
        }
    };
    moves(&mut land, 0, 900);
    (land.register).switch_to(LedgerRules::new(4, 0), land.height.next());
    // The flooding member casts the deciding vote.
    for who in [0, 1, 3] {
        let motion = Operation::Move(Motion::Weight(land.id(2), 2));
        assert_eq!(code(&mut land, 0, who, motion), 0);
    }
    land.reconfigure();
    let places = |land: &Land| Vec::from_iter(land.register.audit().entries().map(|it| it.0));
    assert_eq!(places(&land), Vec::from_iter(0..907));
    moves(&mut land, 3, 2 * AUDIT_MAX);

    // Of the earlier entries, only its own approval is gone. Its share is 1,024 / 8.
    let earlier = (0..907).filter(|place| *place != 903);
    let end = land.register.audit().count();
    assert_eq!(places(&land), Vec::from_iter(earlier.chain(end - 128..end)));
    assert_eq!(reread(&land.register).as_ref(), Ok(&land.register));
}

#[test]
fn a_members_views_and_applicants_push_out_neither_a_decision_nor_a_removal() {
    let mut land = Land::fourth(4);
    land.pass(Motion::Exclude(land.id(3)));
    land.reconfigure();
    let deeds = |land: &Land| {
        let entries = land.register.audit().entries();
        Vec::from_iter(entries.map(|(_, it)| it.deed.clone()))
    };
    let before = deeds(&land);
    assert_eq!(before[6..], [Deed::Dropped, Deed::View(ViewId(1))]);
    // With three members left, one can reject an applicant alone.
    let mut own = 2;
    for number in 0..300 {
        let asked = land.join(&secret(100), 101);
        let Ok(Done::Open { ballot, .. }) = asked else {
            panic!("no ballot: {asked:?}");
        };
        assert_eq!(
            land.founder_does(own, Operation::Reject(ballot)),
            Ok(Done::Fell)
        );
        let next = 5_000 + 2 * number;
        let proof = land.proof(&secret(next), next + 1);
        let identity = Operation::Identity(secret(next).public(), proof);
        land.founder_does(own, identity).expect("a new key");
        own = next;
        land.reconfigure();
    }
    assert!(land.register.audit().count() > 2 * AUDIT_MAX as u64);
    // Only its own approval, the fourth entry, is gone.
    assert_eq!(deeds(&land)[..7], [&before[..3], &before[4..]].concat());
}

#[test]
fn the_audit_trail_is_bounded_however_many_members_come_and_go() {
    let mut land = Land::fourth(4);
    let (id, first) = (Some(land.id(1)), Some(land.id(0)));
    land.register.note(Height(1), first, first, Deed::Address);
    for number in 10..30 {
        let member = land.id(1);
        land.register.member_mut(&member).number = number;
        for _ in 0..200 {
            land.register.note(Height(2), id, id, Deed::Address);
        }
    }
    let audit = land.register.audit();
    assert_eq!(audit.entries().count(), 2 * AUDIT_MAX);
    assert_eq!(audit.entries().next().map(|(place, _)| place), Some(0));
}

#[test]
fn one_members_former_clients_or_partners_do_not_push_out_anothers() {
    let key = |n: usize| land::made_up_key(consortium_crypto::Domain::Map, n as u32);
    let at = |n: usize| Moment {
        height: Height(n as u64),
        index: 0,
    };

    for (format, first_number) in [(4, 0), (7, crate::register::partners::FIRST_PARTNER_NUMBER)] {
        let mut names = Names::default();
        for n in 0..FORMER_NAMES_MAX + 3 {
            // In format 7, the second member spreads its keys over many partners.
            let company = if format == 7 { n } else { n.min(1) };
            let holder = Holder {
                number: first_number + company as u32,
                member: format!("company-{company}"),
                client: Some("c".into()),
                since: at(n),
            };
            let sponsor = if n == 0 { "first" } else { "second" };
            Arc::make_mut(&mut names.partners.sponsors).set(&holder.member, sponsor);
            names.present.insert(key(n), holder);
            names.end(&key(n), at(n + 1), LedgerRules::new(format, 0));
        }

        let mut register = Land::fourth(4).register;
        Arc::make_mut(register.roster.as_mut().expect("names")).names = Arc::new(names);
        let is_known = [0, 3, 4].map(|n| register.lost_name(&key(n)).is_some());
        assert_eq!(is_known, [true, false, true], "format {format}");
    }
}

fn invitation(address: &str) -> Act {
    let mut invitation = Invitation::new(secret(100).public(), "newcomer".into(), None);
    invitation.address = Some(address.into());
    Act::MoveInvitation(invitation)
}

#[test]
fn a_key_that_was_invited_with_an_address_joins_with_no_other() {
    let mut land = Land::fourth(4);
    let mut request = land.request(&secret(100), 101);
    let elsewhere = Operation::Join(request.clone());
    assert_eq!(code(&mut land, 0, 100, elsewhere.clone()), 0);
    let invite = invitation("seen:7100");
    let id = invite.ballot().expect("it opens a ballot");
    for who in 0..3 {
        assert_eq!(act(&mut land, who, &invite), 0);
        let address = (who < 2).then_some("seen:7100");
        assert_eq!(land.register.invited_address(&id), address);
        assert_eq!(reread(&land.register).as_ref(), Ok(&land.register));
    }
    assert_eq!(land.status(&secret(100)), Some(Status::Invited));
    let outcome = land.block(0, &secret(100), &elsewhere.to_bytes());
    assert_eq!(outcome, LimitRefusal::OtherAddress.with("seen:7100"));
    request.address = "seen:7100".into();
    assert_eq!(code(&mut land, 0, 100, Operation::Join(request)), 0);
    assert_eq!(land.status(&secret(100)), Some(Status::Joining));
}

fn limit(name: &str, prefixes: &[&str]) -> Act {
    let prefixes = Vec::from_iter(prefixes.iter().map(|it| (*it).to_owned()));
    Act::LimitClient(name.into(), Some(prefixes.try_into().expect("valid")))
}

#[test]
fn the_new_operations_have_one_encoding_and_need_format_4() {
    let with = |rest: &[u8]| [b"\x00\x23\x01\0\0\0c", rest].concat();
    let key = secret(100).public();
    let terms = b"\x08\0\0\0newcomer\x03\0\0\0a:1";
    for (new, bytes) in [
        (Act::LimitClient("c".into(), None), with(b"")),
        (limit("c", &[]), with(b"\0\0\0\0")),
        (limit("c", &["b/", "a"]), with(b"\x04\0\0\0a,b/")),
        (
            invitation("a:1"),
            [&[0, 0x22][..], key.as_bytes(), terms].concat(),
        ),
    ] {
        assert_eq!(new.to_bytes(), bytes);
        assert_eq!(Act::from_bytes(&bytes).as_ref(), Ok(&new));
        assert_eq!(act(&mut Land::third(4), 0, &new), Refusal::Malformed.code());
    }
    let long = "p".repeat(257);
    for text in ["b,a", "a,a", "a,", ",", "a\n", "1,2,3,4,5,6,7,8,9", &long] {
        let length = (text.len() as u32).to_le_bytes();
        let bytes = with(&[&length, text.as_bytes()].concat());
        assert_eq!(Act::from_bytes(&bytes), Err(MalformedError), "{text:?}");
    }
    assert!(Act::from_bytes(&invitation("").to_bytes()).is_err());
}

#[test]
fn a_limit_stays_with_its_name_and_is_never_dropped_to_make_room() {
    let mut land = Land::fourth(4);
    assert_eq!(act(&mut land, 0, &limit("audit", &[])), 0);
    for number in 1..128 {
        assert_eq!(act(&mut land, 0, &limit(&format!("c{number}"), &[])), 0);
    }
    assert_eq!(act(&mut land, 0, &limit("more", &[])), Refusal::Full.code());
    assert_eq!(act(&mut land, 0, &limit("c1", &["a/"])), 0);
    assert_eq!(act(&mut land, 1, &limit("audit", &["a/"])), 0);
    for key in [60, 61] {
        let name_request =
            NameRequest::make(land.register.chain(), "founder-0", "audit", &secret(key));
        assert_eq!(
            act(&mut land, 0, &Act::ListClient("audit".into(), name_request)),
            0
        );
        land.register = reread(&land.register).expect("its own rows");
        let found = land.register.write_limit(&secret(key).public());
        assert_eq!(found, Some(&WriteLimit::READ_ONLY));
        let join = Operation::Join(land.request(&secret(key), 70));
        assert_eq!(code(&mut land, 0, key, join), LimitRefusal::Limited.code());
        assert_eq!(act(&mut land, 0, &Act::StrikeClient("audit".into())), 0);
    }
}

#[test]
fn events_show_the_new_operations_as_older_clients_render_them() {
    let invited = invitation("newcomer.example:7000").to_bytes();
    for bytes in [invited, Act::LimitClient("c".into(), None).to_bytes()] {
        let shown = super::super::describe::operation_json(&bytes, |_| unreachable!());
        let expected = serde_json::json!({ "ledger": "malformed", "bytes": hex::encode(&bytes) });
        assert_eq!(shown, expected);
    }
}
