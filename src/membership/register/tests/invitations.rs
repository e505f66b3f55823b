//! From format 3, an invitation can fix the name under which a key joins.

use consortium_crypto::SecretKey;

use super::land::reread;
use super::*;

fn newcomer() -> SecretKey {
    secret(100)
}

fn named(name: &str, replaces: Option<MemberId>) -> Act {
    Act::MoveInvitation(Invitation::new(newcomer().public(), name.into(), replaces))
}

fn moves(land: &mut Land, founder: u16, act: &Act) -> Result<Done, Refusal> {
    land.act_bytes(&secret(founder), &act.to_bytes())
}

fn ask(land: &mut Land, name: &str) -> Result<Done, Refusal> {
    let mut request = land.request(&newcomer(), 101);
    request.name = name.into();
    land.act(&newcomer(), Operation::Join(request))
}

#[test]
fn a_key_that_was_invited_under_a_name_joins_under_no_other() {
    for replaces in [None, Some(Land::third(4).id(3))] {
        let mut land = Land::third(4);
        let act = named("delta", replaces);
        let id = act.ballot().expect("it opens a ballot");
        assert_eq!(moves(&mut land, 0, &act), Ok(open(id, 1, 3)));
        assert_eq!(land.register.invited_name(&id), Some("delta"));
        assert_eq!(reread(&land.register).as_ref(), Ok(&land.register));
        assert_eq!(moves(&mut land, 1, &act), Ok(open(id, 2, 3)));
        assert_eq!(land.approve(2, id), Ok(Done::Effective));
        assert_eq!(land.register.invited_name(&id), None);

        assert_eq!(ask(&mut land, "admin"), Err(Refusal::AlreadyInvited));
        assert_eq!(ask(&mut land, "delta"), Ok(Done::Effective));
        let member = land.member(&newcomer()).expect("admitted");
        assert_eq!((&*member.name, member.replaces), ("delta", replaces));
    }
}

#[test]
fn votes_for_one_name_count_for_no_other_name_and_for_no_request() {
    for (asked, status) in [("delta", Status::Joining), ("admin", Status::Invited)] {
        let mut land = Land::third(4);
        let (act, other) = (named("delta", None), named("root", None));
        for founder in 0..2 {
            moves(&mut land, founder, &act).expect("the ballot is open");
        }
        let approvals = |done| match done {
            Ok(Done::Open { approvals, .. }) => approvals,
            other => panic!("no open ballot: {other:?}"),
        };
        assert_eq!(approvals(moves(&mut land, 3, &other)), 1);
        assert_eq!(approvals(ask(&mut land, "first")), 0);
        assert_eq!(approvals(ask(&mut land, asked)), 0);
        assert_eq!(approvals(land.invite(3, &newcomer())), 1);

        assert_eq!(moves(&mut land, 2, &act), Ok(Done::Effective));
        let member = land.member(&newcomer()).expect("invited");
        assert_eq!((&*member.name, member.status), ("delta", status));
        assert_eq!(land.register.ballots().count(), 0);
        assert_eq!(land.register.requests().count(), 0);
    }
}

#[test]
fn rejecting_a_name_leaves_the_request_of_its_key() {
    let mut land = Land::third(4);
    ask(&mut land, "delta").expect("a ballot opens");
    let act = named("root", None);
    moves(&mut land, 0, &act).expect("another one opens");
    let reject = Operation::Reject(act.ballot().expect("it has an id"));
    land.founder_does(1, reject.clone()).expect("it is open");
    assert_eq!(land.founder_does(2, reject), Ok(Done::Fell));
    assert_eq!(land.register.requests().count(), 1);
    assert_eq!(land.register.ballots().count(), 1);
}

#[test]
fn a_named_invitation_needs_format_3_a_voter_and_a_usable_name() {
    let act = named("delta", None);
    let mut land = Land::third(4);
    assert_eq!(
        moves(&mut Land::second(4), 0, &act),
        Err(Refusal::Malformed)
    );
    assert_eq!(moves(&mut land, 100, &act), Err(Refusal::NotListed));
    for name in ["", "a/b", "member#7", "everybody"] {
        let result = moves(&mut land, 0, &named(name, None));
        assert_eq!(result, Err(Refusal::Malformed), "{name:?}");
    }
    let bytes = named("delta", Some(land.id(3))).to_bytes();
    let lengths = (0..=bytes.len()).filter(|end| Act::from_bytes(&bytes[..*end]).is_ok());
    assert_eq!(lengths.collect::<Vec<_>>(), [43, 75]);
    for number in 0..BALLOTS_PER_MEMBER_MAX {
        moves(&mut land, 0, &named(&format!("name-{number}"), None)).expect("there is room");
    }
    assert_eq!(moves(&mut land, 0, &act), Err(Refusal::TooManyBallots));
}

#[test]
fn only_a_replacement_can_be_invited_under_a_name_that_is_taken() {
    let mut land = Land::third(4);
    for name in ["founder-3", "Founder-3"] {
        let result = moves(&mut land, 0, &named(name, None));
        assert_eq!(result, Err(Refusal::AlreadyListed), "{name}");
    }
    let act = named("founder-3", Some(land.id(3)));
    let id = act.ballot().expect("it opens a ballot");
    assert_eq!(moves(&mut land, 0, &act), Ok(open(id, 1, 3)));
}

#[test]
fn a_name_that_one_invitation_has_promised_is_not_promised_to_another_key() {
    let mut land = Land::third(4);
    let rival =
        |name: &str| Act::MoveInvitation(Invitation::new(secret(102).public(), name.into(), None));
    for founder in 0..2 {
        moves(&mut land, founder, &rival("delta")).expect("the name is still free");
    }
    for founder in 0..3 {
        moves(&mut land, founder, &named("delta", None)).expect("the name is still free");
    }
    // Neither the deciding vote on an open ballot nor a new ballot is accepted.
    for name in ["delta", "Delta"] {
        let result = moves(&mut land, 2, &rival(name));
        assert_eq!(result, Err(Refusal::AlreadyListed), "{name}");
    }
    moves(&mut land, 2, &rival("echo")).expect("another name is free");
}
