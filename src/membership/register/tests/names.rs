//! Names are given once, follow their members, and read back from the rows.

use consortium_blocks::Signer;
use consortium_crypto::internal::simulated_verifier;
use consortium_crypto::{Domain, SecretKey, Signature};
use proptest::prelude::*;

use super::super::names::{ALL_FURTHER_CLIENTS_MAX, FIRST_CLIENTS_MAX, Holder, Moment};
use super::land::{digest, reread};
use super::*;

fn name(land: &Land, who: &SecretKey) -> Option<String> {
    let later = land.height.next();
    land.register.signer(&who.public(), later).name()
}

/// The newcomer of `number` joins under the name `wanted`, after `motion` passed.
fn join(land: &mut Land, motion: Motion, number: u16, wanted: &str) -> SecretKey {
    let who = secret(number);
    land.pass(motion);
    let request = Request {
        name: wanted.into(),
        ..land.request(&who, number + 100)
    };
    assert_eq!(
        land.act(&who, Operation::Join(request)),
        Ok(Done::Effective)
    );
    land.height = land.height.plus(2);
    who
}

fn invited(land: &mut Land, number: u16, wanted: &str) -> SecretKey {
    let motion = Motion::Invite(secret(number).public());
    join(land, motion, number, wanted)
}

/// `by` acts in a block of its own; gives the code.
fn act(land: &mut Land, by: &SecretKey, act: &Act) -> u16 {
    let verifier = simulated_verifier(land::WORLD);
    let mut draft = Draft::new(&land.register, land.height, &verifier);
    let Course::Settled(outcome) = draft.take(&by.public(), &act.to_bytes().into()) else {
        panic!("{act:?} is not settled");
    };
    let drafted = draft.finish();
    assert_eq!(
        drafted.is_some(),
        outcome.code == 0,
        "refusals change nothing"
    );
    drafted.into_iter().for_each(|it| land.register.install(it));
    land.height = land.height.next();
    outcome.code
}

fn list(land: &mut Land, by: &SecretKey, called: &str, client: &SecretKey) -> u16 {
    let member = name(land, by).unwrap_or_default();
    let name_request = NameRequest::make(land.register.chain(), &member, called, client);
    act(land, by, &Act::ListClient(called.into(), name_request))
}

#[test]
fn a_name_that_is_taken_or_could_be_mistaken_gives_way_to_the_number() {
    let key = "ab".repeat(32);
    for wanted in [
        "founder-1",
        "Founder-1",
        "founder-1 ",
        "founder-1/billing",
        "a,b",
        "member#9",
        "everybody",
        &key,
    ] {
        let mut land = Land::second(4);
        let who = invited(&mut land, 20, wanted);
        assert_eq!(name(&land, &who).as_deref(), Some("member#4"), "{wanted}");
        assert_eq!(name(&land, &secret(1)).as_deref(), Some("founder-1"));
    }
    let mut land = Land::second(4);
    let who = invited(&mut land, 20, "Acme Ltd");
    assert_eq!(name(&land, &who).as_deref(), Some("Acme Ltd"));
}

#[test]
fn the_name_of_a_member_that_left_is_never_given_again_and_its_clients_are_plain_keys() {
    let mut land = Land::second(7);
    let (leaver, client) = (secret(6), secret(50));
    assert_eq!(list(&mut land, &leaver, "billing", &client), 0);
    let left = land.height;
    assert!(land.act(&leaver, Operation::Leave).is_ok());
    assert_eq!((name(&land, &leaver), name(&land, &client)), (None, None));
    land.reconfigure();
    assert_eq!(land.status(&leaver), None, "the register forgot it");
    let who = invited(&mut land, 20, "founder-6");
    assert_eq!(name(&land, &who).as_deref(), Some("member#7"));
    let then = |who: &SecretKey| land.register.signer(&who.public(), left).name();
    assert_eq!(then(&client).as_deref(), Some("founder-6/billing"));
    assert_eq!(then(&leaver).as_deref(), Some("founder-6"));
    assert_eq!(then(&who), None);
}

#[test]
fn a_fresh_identity_keeps_the_name_and_the_clients() {
    let mut land = Land::second(4);
    let (old, new, client) = (secret(3), secret(20), secret(50));
    assert_eq!(list(&mut land, &old, "billing", &client), 0);
    assert!(land.rename(3, &new, 120).is_ok());
    assert_eq!(name(&land, &old), None);
    assert_eq!(name(&land, &new).as_deref(), Some("founder-3"));
    assert_eq!(name(&land, &client).as_deref(), Some("founder-3/billing"));
}

#[test]
fn who_replaces_a_member_takes_its_name_once_it_has_caught_up_also_where_that_is_gone() {
    for is_gone in [false, true] {
        let mut land = Land::second(7);
        let (old, theirs, own) = (secret(6), secret(50), secret(51));
        assert_eq!(list(&mut land, &old, "billing", &theirs), 0);
        let motion = Motion::Replace(land.id(6), secret(20).public());
        let new = join(&mut land, motion, 20, "founder-6");
        assert_eq!(name(&land, &new).as_deref(), Some("member#7"));
        assert_eq!(list(&mut land, &new, "audit", &own), 0);
        if is_gone {
            land.pass(Motion::Exclude(land.id(6)));
            land.reconfigure();
        }
        assert!(land.catch_up(&new).is_ok());
        assert_eq!(name(&land, &new).as_deref(), Some("founder-6"));
        assert_eq!(name(&land, &own).as_deref(), Some("founder-6/audit"));
        assert_eq!((name(&land, &old), name(&land, &theirs)), (None, None));
    }
}

#[test]
fn version_1_knows_the_founders_names_and_calls_everybody_else_by_number() {
    let mut land = Land::of(4);
    let who = invited(&mut land, 20, "eve");
    assert_eq!(name(&land, &secret(2)).as_deref(), Some("founder-2"));
    assert_eq!(name(&land, &who).as_deref(), Some("member#4"));
    assert_eq!(
        land.register.signer(&who.public(), Height(801)).name(),
        None
    );
    assert_eq!(land.register.to_rows()[1], [0], "no clients, and no more");
    assert_eq!(land.register.to_table_rows().len(), ROW_KEYS.len());
}

#[test]
fn nobody_lists_a_key_that_did_not_request_its_name_or_is_somebody_else() {
    let mut land = Land::second(4);
    let (alice, bob, client, chain) = (secret(0), secret(1), secret(50), *land.register.chain());
    for (chain, member, called) in [
        (chain, "founder-1", "billing"),
        (chain, "founder-0", "audit"),
        (Digest::ZERO, "founder-0", "billing"),
    ] {
        let name_request = NameRequest::make(&chain, member, called, &client);
        let code = act(
            &mut land,
            &alice,
            &Act::ListClient("billing".into(), name_request),
        );
        assert_eq!(code, ClientRefusal::NoConsent.code());
    }
    assert!(!land.register.is_touched());
    assert_eq!(list(&mut land, &alice, "billing", &client), 0);
    assert!(land.register.is_touched());
    let used = Refusal::KeyUsed.code();
    for (by, called, key, code) in [
        (&alice, "billing", &client, Refusal::NoChange.code()),
        (
            &alice,
            "billing",
            &secret(51),
            ClientRefusal::NameTaken.code(),
        ),
        (&alice, "audit", &client, used),
        (&bob, "billing", &client, used),
        (&bob, "billing", &alice, used),
        (&bob, "billing", &secret(10), used),
        (&client, "audit", &secret(51), Refusal::NotListed.code()),
        (&bob, "billing", &secret(51), 0),
    ] {
        assert_eq!(list(&mut land, by, called, key), code, "{called}");
    }
    let strike = Act::StrikeClient("billing".into());
    let none = ClientRefusal::NoClient.code();
    assert_eq!(act(&mut land, &secret(2), &strike), none);
    assert_eq!(act(&mut land, &alice, &strike), 0);
    assert_eq!(
        name(&land, &secret(51)).as_deref(),
        Some("founder-1/billing")
    );
    assert_eq!(
        list(&mut land, &bob, "audit", &client),
        0,
        "it is free again"
    );
}

#[test]
fn a_client_that_becomes_a_member_is_nobodys_client() {
    let mut land = Land::second(4);
    assert_eq!(list(&mut land, &secret(0), "billing", &secret(20)), 0);
    let who = invited(&mut land, 20, "eve");
    assert_eq!(name(&land, &who).as_deref(), Some("eve"));
    assert_eq!(land.register.named().len(), 5);
}

#[test]
fn a_member_lists_so_many_clients_and_moves_so_many_operations() {
    let mut land = Land::second(4);
    let codes: Vec<u16> = (0..=128)
        .map(|n| list(&mut land, &secret(0), &format!("c{n}"), &secret(100 + n)))
        .collect();
    assert_eq!(codes[127..], [0, Refusal::Full.code()]);
    let moved = |n: usize| Act::MoveApplication(n.to_string().into());
    let codes: Vec<u16> = (0..=BALLOTS_PER_MEMBER_MAX)
        .map(|n| act(&mut land, &secret(0), &moved(n)))
        .collect();
    let too_many = Refusal::TooManyBallots.code();
    assert_eq!(codes[BALLOTS_PER_MEMBER_MAX - 1..], [0, too_many]);
    land.height = land.height.plus(BALLOT_BLOCKS_MAX);
    assert_eq!(act(&mut land, &secret(0), &moved(99)), 0);
    assert_eq!(land.register.application_ballots().count(), 1);
}

#[test]
fn members_with_thousands_of_clients_leave_every_other_its_first_128() {
    let mut land = Land::fourth(5);
    land.register.switch_to(LedgerRules::new(5, 0), Height(1));
    let fill = |land: &mut Land, member: u16, count: usize| {
        let roster = Arc::make_mut(land.register.roster.as_mut().expect("names"));
        let present = &mut roster.names_mut().present;
        let identity = present
            .get(&secret(member).public())
            .expect("a founder")
            .clone();
        for number in present.clients_of(identity.number)..count {
            let key = land::made_up_key(Domain::Map, u32::from(member) << 16 | number as u32);
            let client = Some(number.to_string());
            present.insert(
                key,
                Holder {
                    client,
                    ..identity.clone()
                },
            );
        }
    };
    let mut keys = (100..).map(secret);
    let mut add = |land: &mut Land, member: u16| {
        let key = keys.next().expect("a key");
        let name = format!("c{}", land.height);
        list(land, &secret(member), &name, &key)
    };
    let full = Refusal::Full.code();

    fill(&mut land, 0, CLIENTS_PER_MEMBER_MAX - 1);
    assert_eq!([add(&mut land, 0), add(&mut land, 0)], [0, full]);

    fill(&mut land, 1, CLIENTS_PER_MEMBER_MAX);
    fill(&mut land, 2, CLIENTS_PER_MEMBER_MAX);
    let left = ALL_FURTHER_CLIENTS_MAX - 3 * (CLIENTS_PER_MEMBER_MAX - FIRST_CLIENTS_MAX);
    fill(&mut land, 3, FIRST_CLIENTS_MAX + left - 1);

    // The mark of a revoked key takes the last place until it ends.
    let height = land.height;
    land.register.charge(Charge::Retired(0), 1, height, height);
    assert_eq!(add(&mut land, 3), full);
    assert_eq!([add(&mut land, 3), add(&mut land, 3)], [0, full]);

    fill(&mut land, 4, FIRST_CLIENTS_MAX - 1);
    assert_eq!([add(&mut land, 4), add(&mut land, 4)], [0, full]);
    assert!(reread(&land.register).as_ref() == Ok(&land.register));
}

#[test]
fn the_largest_roster_fits_its_rows_and_forgets_the_oldest_names_first() {
    let mut land = Land::second(4);
    land.register.switch_to(LedgerRules::new(5, 0), Height(1));
    let key = |n: usize| PublicKey(Digest::of(Domain::Audit, &n.to_le_bytes()));
    let at = |n: usize| Moment {
        height: Height(n as u64),
        index: 0,
    };
    let roster = Arc::make_mut(land.register.roster.as_mut().expect("version 2"));
    for n in 0..=FORMER_NAMES_MAX + NAMED_CLIENTS_MAX + consortium_committee::MEMBERS_MAX {
        let holder = Holder {
            number: 0,
            member: "m".repeat(64),
            client: Some(format!("{n:064}")),
            since: at(n),
        };
        roster.names_mut().present.insert(key(n), holder);
        if n <= FORMER_NAMES_MAX {
            roster
                .names_mut()
                .end(&key(n), at(n + 1), LedgerRules::default());
        }
    }
    for n in 0..BALLOTS_MAX {
        let ballot = ApplicationBallot {
            operation: vec![1; MOVED_BYTES_MAX].into(),
            opened: Height(1),
            by: 0,
            approvals: (0..4096).collect(),
            rejections: BTreeSet::new(),
        };
        roster.ballots.insert(key(n).0, ballot);
    }
    let prefixes = Vec::from_iter((0..8).map(|n| format!("{n:032}")));
    let limit = consortium_blocks::WriteLimit::try_from(prefixes).expect("the longest limit");
    let names = (0..write_limits::LIMITS_MAX as u32).map(|n| (n, "c".repeat(64)));
    roster.times_and_limits_mut().limits = names.map(|name| (name, limit.clone())).collect();
    land.register.clients = Some(
        (0..consortium_blocks::LISTED_CLIENTS_MAX)
            .map(key)
            .collect(),
    );
    let register = &land.register;
    assert_eq!(register.signer(&key(0), Height(0)), Signer::Key(key(0)));
    assert!(register.signer(&key(1), Height(1)).name().is_some());

    let (rows, pieces) = (register.to_rows(), register.to_table_rows());
    assert!(pieces.is_sorted_by_key(|(key, _)| *key));
    let fits = |(_, piece): &(_, Vec<u8>)| piece.len() <= 1 << 20;
    assert!(pieces.iter().all(fits));
    let of_clients = pieces
        .iter()
        .filter(|(key, _)| key.starts_with(ROW_KEYS[1]));
    assert!(of_clients.flat_map(|(_, piece)| piece).eq(&rows[1]));
    assert!(reread(register).as_ref() == Ok(register));
}

#[test]
fn names_and_ballots_are_in_the_digest_and_a_row_that_is_cut_or_longer_is_refused() {
    let mut land = Land::second(4);
    let mut digests = BTreeSet::from([digest(&land.register)]);
    assert_eq!(list(&mut land, &secret(0), "billing", &secret(50)), 0);
    assert!(digests.insert(digest(&land.register)));
    for next in [
        Act::StrikeClient("billing".into()),
        Act::MoveApplication("a".into()),
    ] {
        assert_eq!(act(&mut land, &secret(0), &next), 0);
        assert!(digests.insert(digest(&land.register)), "{next:?}");
    }
    let rows = land.register.to_rows();
    let longer = [&rows[1][..], &[0]].concat();
    for length in 0..=longer.len() {
        let mut given = rows.each_ref().map(Vec::as_slice);
        given[1] = &longer[..length];
        let read = Register::from_rows(land.register.chain(), given);
        assert_eq!(read.is_ok(), length == rows[1].len(), "{length}");
    }
}

#[test]
fn acts_and_name_requests_have_the_bytes_that_the_page_gives() {
    let name_request = NameRequest {
        key: PublicKey(Digest([7; 32])),
        signature: Signature([8; 64]),
    };
    let listed = [&[0, 19, 1, 0, 0, 0, b'a'][..], &[7; 32], &[8; 64]].concat();
    assert_eq!(Act::ListClient("a".into(), name_request).to_bytes(), listed);
    assert_eq!(
        Act::StrikeClient("a".into()).to_bytes(),
        b"\0\x14\x01\0\0\0a"
    );
    assert_eq!(
        Act::MoveApplication("a".into()).to_bytes(),
        b"\0\x15\x01\0\0\0a"
    );
    let statement = NameRequest::statement(&Digest([9; 32]), "m", "c");
    let by_hand = [
        &b"consort/client\0\0\x01"[..],
        &[9; 32],
        b"\x01\0\0\0m\x01\0\0\0c",
    ];
    assert_eq!(statement.as_slice(), by_hand.concat());
    for wrong in [
        Act::StrikeClient("a/b".into()),
        Act::MoveApplication(Bytes::new()),
        Act::MoveApplication(Operation::Leave.to_bytes().into()),
        Act::MoveApplication(vec![1; MOVED_BYTES_MAX + 1].into()),
    ] {
        assert_eq!(Act::from_bytes(&wrong.to_bytes()), Err(MalformedError));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(19),
        ..ProptestConfig::default()
    })]

    #[test]
    fn an_act_has_one_encoding_and_is_no_other_operation(
        kind in 0..3usize,
        text in "[a-z]{1,64}",
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..3),
    ) {
        let name_request = NameRequest::make(&Digest::ZERO, "m", &text, &secret(1));
        let acts = [
            Act::ListClient(text.clone(), name_request),
            Act::StrikeClient(text.clone()),
            Act::MoveApplication(text.into()),
        ];
        let mut bytes = acts[kind].to_bytes();
        prop_assert_eq!(Act::from_bytes(&bytes), Ok(acts[kind].clone()));
        prop_assert!(Act::from_bytes(&bytes[..bytes.len() - 1]).is_err());
        for (place, byte) in changes {
            *place.get_mut(&mut bytes) = byte;
        }
        if let Ok(act) = Act::from_bytes(&bytes) {
            prop_assert!(Operation::from_bytes(&bytes).is_err());
            prop_assert_eq!(act.to_bytes(), bytes);
        }
    }
}
