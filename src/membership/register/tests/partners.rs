//! The companies without a vote: newcomers that have not caught up, and partners.

use consortium_blocks::{Signers, WriteLimit};
use consortium_crypto::{Domain, SecretKey};

use super::super::names::Moment;
use super::super::partners::Change;
use super::land::{digest, made_up_key, reread};
use super::*;

/// The key of the partner `h`, which `founder-0` sponsors.
const H: u16 = 20;

/// Executes `bytes` in a block of its own, and checks that the register still reads back.
fn run(land: &mut Land, by: u16, bytes: &[u8]) -> Result<(), Refusal> {
    let before = digest(&land.register);
    let code = land.block(1, &secret(by), bytes).code;
    assert!(reread(&land.register).as_ref() == Ok(&land.register));
    if code == 0 {
        return Ok(());
    }

    assert_eq!(digest(&land.register), before, "a refusal changes nothing");
    if code == ClientRefusal::NoConsent.code() {
        return Err(Refusal::BadProof);
    }
    Err(Refusal::of(code).expect("a general code"))
}

fn act(land: &mut Land, by: u16, act: PartnerAct) -> Result<(), Refusal> {
    run(land, by, &Act::Partner(act).to_bytes())
}

/// Returns whether a member would pass a write of this key to the application.
fn write(land: &mut Land, by: u16) -> Result<(), Refusal> {
    run(land, by, b"\x01")?;

    let register = &land.register;
    let signers = Signers::new(Vec::new(), Arc::new(register.voters_names()));
    let signer = register.signer(&secret(by).public(), land.height);
    if signers
        .with_partners(register.sponsors())
        .lacks_sponsor(&signer)
    {
        return Err(Refusal::NoSponsor);
    }
    Ok(())
}

fn invite(land: &mut Land, sponsor: u16, name: &str, key: u16) -> Result<(), Refusal> {
    let invitation = PartnerAct::Invite {
        name: name.into(),
        key: secret(key).public(),
        sponsor: format!("founder-{sponsor}"),
    };
    act(land, sponsor, invitation)
}

fn join(land: &mut Land, name: &str, key: u16) -> Result<(), Refusal> {
    act(land, key, PartnerAct::Join { name: name.into() })
}

fn list(land: &mut Land, client: &str, key: u16) -> Result<(), Refusal> {
    let name_request = NameRequest::make(land.register.chain(), "h", client, &secret(key));
    run(
        land,
        H,
        &Act::ListClient(client.into(), name_request).to_bytes(),
    )
}

fn name(land: &Land, key: u16) -> Option<String> {
    land.register
        .current_name(&secret(key).public())?
        .signer
        .name()
}

fn account(land: &Land, key: u16) -> Option<u32> {
    land.register.account_of(&secret(key).public())
}

/// Returns a ledger of four with the partner `h`, whose client `desk` has the key 21.
fn with_partner() -> Land {
    let mut land = Land::seventh(4);
    assert_eq!(invite(&mut land, 0, "h", H), Ok(()));
    assert!(land.register.knows(&secret(H).public()));
    assert_eq!(join(&mut land, "h", H), Ok(()));
    assert_eq!(list(&mut land, "desk", 21), Ok(()));
    land
}

fn admit_member(land: &mut Land, who: &SecretKey, name: &str, consensus: u16) {
    land.pass(Motion::Invite(who.public()));
    let request = Request {
        name: name.into(),
        ..land.request(who, consensus)
    };
    assert_eq!(land.act(who, Operation::Join(request)), Ok(Done::Effective));
}

fn counts(land: &Land) -> [usize; 4] {
    let register = &land.register;
    [
        register.majority().members,
        register.consenters().count(),
        register.listed().len(),
        register.voters_names().len(),
    ]
}

#[test]
fn a_newcomer_counts_from_when_it_catches_up_and_then_for_good() {
    let mut land = Land::seventh(4);
    admit_member(&mut land, &secret(30), "x", 130);
    admit_member(&mut land, &secret(31), "y", 131);
    assert_eq!(counts(&land), [4; 4]);
    assert!(reread(&land.register).as_ref() == Ok(&land.register));

    // Neither new keys nor a rejoin earn a vote.
    assert!(land.rejoin(30, 132).is_ok());
    assert!(land.rename(30, &secret(32), 133).is_ok());
    let removal = Motion::Exclude(land.id(31));
    assert_eq!(land.moves(32, removal.clone()), Err(Refusal::NoVote));
    for founder in 0..3 {
        assert!(land.moves(founder, removal.clone()).is_ok());
    }
    assert_eq!(land.status(&secret(31)), None);
    assert_eq!(name(&land, 32).as_deref(), Some("x"));

    assert!(land.catch_up(&secret(32)).is_ok());
    assert_eq!(counts(&land), [5; 4]);
    assert!(land.rejoin(32, 134).is_ok());
    assert_eq!(counts(&land), [5; 4], "a lost disk shrinks no quorum");
}

#[test]
fn a_member_that_joined_before_format_7_keeps_its_vote() {
    let mut land = Land::fourth(4);
    admit_member(&mut land, &secret(30), "x", 130);
    assert_eq!(invite(&mut land, 0, "h", H), Err(Refusal::Malformed));

    land.register
        .switch_to(LedgerRules::new(7, 0), land.height.next());
    assert_eq!(counts(&land), [5; 4]);
}

#[test]
fn a_partner_has_a_name_and_clients_but_no_vote_and_no_part_in_a_view() {
    let mut land = with_partner();
    assert_eq!(name(&land, 21).as_deref(), Some("h/desk"));
    assert!(
        [H, 21]
            .iter()
            .all(|key| land.register.is_client(&secret(*key).public()))
    );
    assert_eq!(counts(&land), [4; 4]);
    assert_eq!(land.register.digest(), Land::seventh(4).register.digest());
    assert!(!land.register.is_changed());

    let motion = Act::MoveApplication(b"\x01"[..].into()).to_bytes();
    assert_eq!(run(&mut land, H, &motion), Err(Refusal::NoVote));
    assert_eq!(invite(&mut land, H, "g", 40), Err(Refusal::NoVote));

    // A whole view change neither copies nor visits the names.
    let before = land.register.clone();
    let visited = names_visited_in_thread();
    assert_eq!(
        land.block(1, &secret(0), &Operation::Renew.to_bytes()).code,
        0
    );
    land.reconfigure();
    assert!(land.register.has_same_signers(&before));
    assert_eq!(names_visited_in_thread(), visited);
}

#[test]
fn an_invitation_gives_no_name_or_key_that_is_another_companys() {
    let mut land = with_partner();
    let member = Invitation::new(secret(30).public(), "voted".into(), None);
    assert_eq!(
        run(&mut land, 0, &Act::MoveInvitation(member).to_bytes()),
        Ok(())
    );
    for taken in ["h", "H", "founder-1", "Voted"] {
        assert_eq!(invite(&mut land, 1, taken, 40), Err(Refusal::NameUsed));
    }
    for key in [H, 21, 2, 12] {
        assert_eq!(invite(&mut land, 1, "g", key), Err(Refusal::KeyUsed));
    }

    assert_eq!(invite(&mut land, 1, "g", 40), Ok(()));
    assert_eq!(join(&mut land, "g", 41), Err(Refusal::NotInvited));
    assert_eq!(invite(&mut land, 2, "G", 41), Err(Refusal::NameUsed));
    let withdrawal = PartnerAct::Withdraw {
        name: "g".into(),
        key: secret(40).public(),
    };
    assert_eq!(
        act(&mut land, 0, withdrawal.clone()),
        Err(Refusal::NotInvited)
    );
    assert_eq!(act(&mut land, 1, withdrawal), Ok(()));
    assert_eq!(join(&mut land, "g", 40), Err(Refusal::NotInvited));

    // The name of a removed partner goes neither to a partner nor to a member.
    for founder in 0..3 {
        assert_eq!(
            act(
                &mut land,
                founder,
                PartnerAct::MoveRemoval { name: "h".into() }
            ),
            Ok(())
        );
    }
    assert_eq!([name(&land, H), name(&land, 21)], [None, None]);
    assert_eq!(invite(&mut land, 1, "h", 40), Err(Refusal::NameUsed));
    admit_member(&mut land, &secret(31), "h", 131);
    assert_eq!(name(&land, 31).as_deref(), Some("member#4"));
}

#[test]
fn a_partners_key_changes_only_by_its_own_signature_or_by_a_ballot() {
    let mut land = with_partner();
    let chain = *land.register.chain();
    let name_request = |key| PartnerAct::key_request(&chain, "h", &secret(key));
    let own = |key| PartnerAct::ReplaceKey {
        name_request: name_request(key),
    };

    for stranger in [0, 21] {
        assert!(act(&mut land, stranger, own(40)).is_err());
    }
    let of_client = NameRequest::make(&chain, "founder-0", "h", &secret(40));
    assert!(
        act(
            &mut land,
            H,
            PartnerAct::ReplaceKey {
                name_request: of_client
            }
        )
        .is_err()
    );
    for used in [H, 0] {
        assert_eq!(act(&mut land, H, own(used)), Err(Refusal::KeyUsed));
    }
    assert_eq!(list(&mut land, "next", 40), Ok(()));
    assert_eq!(act(&mut land, H, own(40)), Ok(()));
    assert_eq!(land.register.key_named("h", Some("next")), None);
    assert_eq!([name(&land, H), name(&land, 40)], [None, Some("h".into())]);

    let voted = PartnerAct::MoveKey {
        name: "h".into(),
        name_request: name_request(41),
    };
    for founder in 0..3 {
        assert_eq!(name(&land, 41), None);
        assert_eq!(act(&mut land, founder, voted.clone()), Ok(()));
    }
    assert_eq!([name(&land, 40), name(&land, 41)], [None, Some("h".into())]);
    assert_eq!(name(&land, 21).as_deref(), Some("h/desk"));
}

#[test]
fn a_partner_needs_a_sponsor_but_outlasts_it() {
    let mut land = with_partner();
    let sponsor = || PartnerAct::Sponsor { name: "h".into() };
    let suspend = || PartnerAct::Suspend { name: "h".into() };
    assert_eq!(
        (write(&mut land, 21), account(&land, 21)),
        (Ok(()), Some(0))
    );

    assert_eq!(act(&mut land, 1, suspend()), Err(Refusal::NoMember));
    assert_eq!(act(&mut land, 0, suspend()), Ok(()));
    assert_eq!(write(&mut land, 21), Err(Refusal::NoSponsor));
    assert_eq!(act(&mut land, 0, sponsor()), Ok(()));
    assert_eq!(write(&mut land, 21), Ok(()));

    assert!(land.leave(0).is_ok());
    assert_eq!(write(&mut land, H), Err(Refusal::NoSponsor));
    assert_eq!(account(&land, 21), Some(UNSPONSORED));
    assert_eq!(name(&land, 21).as_deref(), Some("h/desk"));

    assert_eq!(act(&mut land, 1, sponsor()), Err(Refusal::NotInvited));
    let request = PartnerAct::AskSponsor {
        sponsor: "founder-1".into(),
    };
    assert_eq!(act(&mut land, H, request), Ok(()));
    assert_eq!(act(&mut land, 2, sponsor()), Err(Refusal::NotInvited));
    assert_eq!(act(&mut land, 1, sponsor()), Ok(()));
    assert_eq!(
        (write(&mut land, 21), account(&land, 21)),
        (Ok(()), Some(1))
    );

    let entries = land.register.audit().entries().map(|(_, entry)| entry);
    let own = entries.filter(|entry| entry.member == Some(land.id(H.into())));
    let expected = [
        (0, PartnerEvent::Admitted),
        (0, PartnerEvent::Suspended),
        (0, PartnerEvent::Sponsored),
        (1, PartnerEvent::Sponsored),
    ];
    assert_eq!(
        Vec::from_iter(own.map(|entry| (entry.by, entry.deed.clone()))),
        expected.map(|(by, event)| (Some(land.id(by)), Deed::Partner(event)))
    );
}

#[test]
fn a_partner_that_starts_a_member_keeps_its_name_clients_and_limits() {
    let mut land = with_partner();
    let limit = Act::LimitClient("desk".into(), Some(WriteLimit::READ_ONLY));
    assert_eq!(run(&mut land, H, &limit.to_bytes()), Ok(()));
    let limits = land.register.write_limits();
    assert!(limits["h"].contains_key("desk"));

    let key = secret(H).public();
    assert_eq!(
        land.moves(0, Motion::Replace(land.id(3), key)),
        Err(Refusal::KeyUsed)
    );
    admit_member(&mut land, &secret(H), "h", 120);
    assert_eq!((counts(&land), account(&land, 21)), ([4; 4], Some(0)));
    assert_eq!(land.rename(H, &secret(40), 121), Err(Refusal::KeyUsed));

    assert!(land.catch_up(&secret(H)).is_ok());
    assert_eq!((counts(&land), account(&land, 21)), ([5; 4], Some(4)));
    assert_eq!(name(&land, 21).as_deref(), Some("h/desk"));
    assert_eq!(land.register.partner("h"), None);
    assert_eq!(land.register.write_limits()["h"], limits["h"]);
    assert!(reread(&land.register).as_ref() == Ok(&land.register));
}

#[test]
fn one_sponsor_cannot_take_the_room_of_the_others() {
    let mut land = with_partner();
    for number in 1..PARTNER_CLIENTS_MAX as u16 {
        assert_eq!(list(&mut land, &number.to_string(), 200 + number), Ok(()));
    }
    assert_eq!(list(&mut land, "more", 200), Err(Refusal::Full));

    for number in 0..PARTNER_INVITATIONS_MAX as u16 {
        assert_eq!(
            invite(&mut land, 2, &format!("i{number}"), 300 + number),
            Ok(())
        );
    }
    assert_eq!(invite(&mut land, 2, "more", 40), Err(Refusal::Full));

    let rules = land.register.rules_in_effect();
    let roster = Arc::make_mut(land.register.roster.as_mut().expect("names"));
    for number in 2..PARTNERS_MAX as u32 / 4 {
        let admission = Change::Admit {
            name: format!("p{number}"),
            key: made_up_key(Domain::Map, number),
            sponsor: "founder-0".into(),
        };
        roster.change_partners(admission, Moment::default(), rules);
    }
    assert_eq!(
        [invite(&mut land, 0, "a", 40), invite(&mut land, 0, "b", 41)],
        [Ok(()); 2]
    );
    assert_eq!(
        [join(&mut land, "a", 40), join(&mut land, "b", 41)],
        [Ok(()), Err(Refusal::Full)]
    );

    assert_eq!(
        act(&mut land, 0, PartnerAct::Suspend { name: "a".into() }),
        Ok(())
    );
    assert_eq!(invite(&mut land, 0, "c", 42), Err(Refusal::Full));
    assert_eq!(
        [invite(&mut land, 1, "c", 42), join(&mut land, "c", 42)],
        [Ok(()); 2]
    );
}

#[test]
fn a_successor_keeps_the_partners_and_gives_other_old_names_only_by_ballot() {
    let old = with_partner().register.inheritance().expect("format 7");
    assert_eq!(
        Inheritance::from_bytes(&old.to_bytes()).as_ref(),
        Some(&old)
    );

    // The fourth founder is not among the successor's.
    let mut land = Land::seventh(3);
    land.register.founders.have_predecessor = true;
    land.register.inherit(&old);
    assert!(!land.register.is_touched(), "no block has stored it");
    assert_eq!(
        (write(&mut land, H), name(&land, H)),
        (Ok(()), Some("h".into()))
    );
    assert_eq!(invite(&mut land, 1, "h", 40), Err(Refusal::NameUsed));
    assert_eq!(
        [invite(&mut land, 1, "new", 41), join(&mut land, "new", 41)],
        [Ok(()); 2]
    );

    assert_eq!(invite(&mut land, 1, "founder-3", 40), Ok(()));
    let ballot = *land
        .register
        .application_ballots()
        .next()
        .expect("a ballot")
        .0;
    for founder in [0, 2] {
        assert_eq!(join(&mut land, "founder-3", 40), Err(Refusal::NotInvited));
        assert_eq!(
            run(&mut land, founder, &Operation::Approve(ballot).to_bytes()),
            Ok(())
        );
    }
    assert_eq!(join(&mut land, "founder-3", 40), Ok(()));

    // A restore below format 7 has left no list of names, so any name may be an old one.
    let mut land = Land::seventh(4);
    land.register.founders.have_predecessor = true;
    assert_eq!(invite(&mut land, 1, "new", 41), Ok(()));
    assert_eq!(join(&mut land, "new", 41), Err(Refusal::NotInvited));
}
