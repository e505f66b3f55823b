//! From format 3, a ballot is bound to the request that its voters saw.

use consortium_crypto::SecretKey;

use super::land::reread;
use super::*;

fn applicant() -> SecretKey {
    secret(100)
}

/// Asks to join under `name`, and returns the id of the ballot and its approvals.
fn ask(land: &mut Land, name: &str) -> (Digest, u32) {
    let mut request = land.request(&applicant(), 101);
    request.name = name.into();
    match land.act(&applicant(), Operation::Join(request)) {
        Ok(Done::Open {
            ballot, approvals, ..
        }) => (ballot, approvals),
        other => panic!("no ballot: {other:?}"),
    }
}

fn deeds(land: &Land) -> Vec<Deed> {
    let entries = land.register.audit().entries();
    entries.map(|(_, entry)| entry.deed.clone()).collect()
}

#[test]
fn approvals_of_one_request_admit_no_other() {
    let mut land = Land::third(4);
    let (seen, _) = ask(&mut land, "delta");
    assert_eq!(land.approve(0, seen), Ok(open(seen, 1, 3)));
    assert_eq!(land.approve(1, seen), Ok(open(seen, 2, 3)));
    let before = land.register.clone();
    land.height = land.height.next();
    assert_eq!(ask(&mut land, "delta"), (seen, 2));
    assert_eq!(land.register, before, "a repeat changes nothing");

    let (other, approvals) = ask(&mut land, "admin");
    assert_ne!(other, seen);
    assert_eq!(approvals, 0);
    assert_eq!(land.approve(2, seen), Err(Refusal::NoBallot));
    assert_eq!(ask(&mut land, "delta"), (seen, 0));
    for founder in 0..3 {
        land.approve(founder, seen).expect("the ballot is open");
    }
    assert_eq!(land.member(&applicant()).expect("admitted").name, "delta");
    assert_eq!(land.register.ballots().count(), 0);
}

#[test]
fn votes_for_a_key_and_votes_for_its_request_add_up() {
    let mut land = Land::third(4);
    let of_key = land.ballot_of(&applicant());
    assert_eq!(land.invite(0, &applicant()), Ok(open(of_key, 1, 3)));
    let (bound, approvals) = ask(&mut land, "delta");
    assert_eq!(approvals, 1);
    assert_eq!(land.invite(0, &applicant()), Err(Refusal::AlreadyVoted));
    assert_eq!(land.approve(1, of_key), Err(Refusal::NoBallot));
    assert_eq!(land.invite(1, &applicant()), Ok(open(bound, 2, 3)));
    assert_eq!(land.approve(2, bound), Ok(Done::Effective));
    assert_eq!(land.status(&applicant()), Some(Status::Joining));
}

#[test]
fn a_ballot_to_replace_a_member_ends_with_the_request_that_it_is_bound_to() {
    let ends: [fn(&mut Land, Digest); 3] = [
        |land, _| assert_eq!(ask(land, "admin").1, 0),
        |land, invite| {
            for founder in 0..2 {
                let rejected = land.founder_does(founder, Operation::Reject(invite));
                rejected.expect("the ballot is open");
            }
        },
        // The request expires before the ballot, which is younger.
        |land, _| {
            land.height = land.height.plus(BALLOT_BLOCKS_MAX - 5);
            land.join(&secret(200), 201).expect("another request");
        },
    ];
    for end in ends {
        let mut land = Land::third(4);
        let (invite, _) = ask(&mut land, "delta");
        land.height = land.height.plus(10);
        let motion = Motion::Replace(land.id(3), applicant().public());
        let Ok(Done::Open { ballot, .. }) = land.moves(0, motion.clone()) else {
            panic!("no ballot");
        };
        assert_eq!(land.moves(1, motion), Ok(open(ballot, 2, 3)));
        end(&mut land, invite);
        assert_eq!(land.approve(2, ballot), Err(Refusal::NoBallot));
        assert!(deeds(&land).contains(&Deed::Ballot(ballot, Say::Fell)));
    }
}

#[test]
fn a_request_enters_the_audit_trail_with_its_first_vote() {
    let mut land = Land::third(4);
    for number in 0..2 * REQUESTS_MAX as u16 {
        land.join(&secret(2_000 + number), 3_000 + number)
            .expect("it displaces a request without votes");
        ask(&mut land, &format!("name-{number}"));
    }
    assert_eq!(deeds(&land), []);
    assert!(land.register.is_touched());
    assert_eq!(reread(&land.register).as_ref(), Ok(&land.register));
    let (ballot, _) = ask(&mut land, "delta");
    land.approve(0, ballot).expect("the ballot is open");
    let approved = Deed::Ballot(ballot, Say::Approved);
    assert_eq!(deeds(&land), [Deed::Requested, approved]);
}

#[test]
fn format_2_keeps_approvals_when_a_request_changes_until_it_is_upgraded() {
    let mut land = Land::second(4);
    let (ballot, _) = ask(&mut land, "delta");
    assert_eq!(ballot, land.ballot_of(&applicant()));
    land.approve(0, ballot).expect("the ballot is open");
    assert_eq!(ask(&mut land, "admin"), (ballot, 1));
    land.register.switch_to(LedgerRules::new(3, 0), land.height);
    assert_eq!(ask(&mut land, "admin"), (ballot, 1));
    assert_eq!(ask(&mut land, "root").1, 0);
    assert_eq!(land.approve(1, ballot), Err(Refusal::NoBallot));
}
