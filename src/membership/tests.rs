//! Tests of the certified list and of following its changes.

use consortium_blocks::{Founder, Genesis, Parameters};
use consortium_committee::{Height, MemberId};
use consortium_crypto::internal::simulated_key;
use consortium_crypto::{Digest, Domain, SecretKey};

use super::*;

fn world_secret() -> Digest {
    Digest::of(Domain::Audit, b"list")
}

fn secret(i: usize) -> SecretKey {
    simulated_key([u8::try_from(i).expect("few") + 1; 32], world_secret())
}

fn member(i: usize) -> MemberId {
    MemberId::of(&secret(i).public())
}

fn listed(i: usize) -> Listed {
    Listed {
        id: member(i),
        name: format!("member-{i}"),
        identity: secret(i).public(),
        consensus: None,
        address: String::new(),
        status: Status::Joining,
        weight: 1,
        tags: Vec::new(),
        is_seated: true,
    }
}

#[test]
fn the_first_list_is_that_of_the_genesis_document() {
    let founders = (0..4).map(|i| Founder {
        name: format!("member-{i}"),
        identity: secret(i).public(),
        consensus: None,
        address: String::new(),
    });
    let genesis = Genesis {
        version: 1,
        name: "test".into(),
        founded_us: 1,
        parameters: Parameters::default(),
        founders: founders.collect(),
        successor_of: None,
    };
    let list = List::genesis(&genesis).expect("founders differ");
    assert_eq!((list.height(), list.members().len()), (Height(0), 4));
    let seated = Listed {
        status: Status::Seated,
        ..listed(2)
    };
    assert_eq!(list.get(&member(2)), Some(&seated));
    assert_eq!(list.get(&member(9)), None);
    assert!(list.identities().is_sorted());
}

#[test]
fn a_list_holds_each_member_once_under_its_own_key() {
    let twice = List::new(Height(1), vec![listed(1), listed(1)]);
    assert_eq!(twice, Err(ListError::Twice { id: member(1) }));
    let mut other = listed(1);
    other.identity = secret(2).public();
    let got = List::new(Height(1), vec![other]);
    assert_eq!(got, Err(ListError::Identity { id: member(1) }));
}

#[test]
fn who_follows_the_list_sees_every_change_in_order() {
    let list = |height, members: &[Listed]| {
        List::new(Height(height), members.to_vec()).expect("members differ")
    };
    let mut roster = Roster::new(list(0, &[listed(0), listed(1)]));
    let mut leaving = listed(0);
    leaving.status = Status::Leaving;
    roster
        .replace(list(5, &[leaving.clone(), listed(1)]))
        .expect("it is higher");
    roster
        .replace(list(9, &[listed(1), listed(2)]))
        .expect("it is higher");
    let stale = roster.replace(list(9, &[]));
    let (tip, got) = (Height(9), Height(9));
    assert_eq!(stale, Err(ListError::Height { tip, got }));

    let changes: Vec<_> = roster.changes(0).expect("all are kept").collect();
    assert_eq!(changes.len(), 3);
    assert_eq!(changes[0].1.what, ChangeKind::Altered(leaving));
    assert_eq!((changes[0].0, changes[0].1.height), (0, Height(5)));
    let mut last: Vec<_> = changes[1..]
        .iter()
        .map(|(_, change)| change.what.clone())
        .collect();
    last.sort_by_key(|what| *what != ChangeKind::Left);
    assert_eq!(last, [ChangeKind::Left, ChangeKind::Joined(listed(2))]);
    assert_eq!(
        roster
            .changes(roster.next_place())
            .expect("none yet")
            .count(),
        0
    );
}

#[test]
fn who_was_away_for_too_long_is_told_so() {
    let one = |height| List::new(Height(height), vec![listed(1)]).expect("one member");
    let none = |height| List::new(Height(height), Vec::new()).expect("no member");
    let mut roster = Roster::new(none(0));
    for height in 1..=CHANGES_KEPT_MAX as u64 + 2 {
        let next = if height % 2 == 1 {
            one(height)
        } else {
            none(height)
        };
        roster.replace(next).expect("it is higher");
    }
    let missed = roster.changes(1).err().expect("it is forgotten");
    assert_eq!(missed, MissedError { from: 1, oldest: 2 });
    assert_eq!(roster.changes(2).expect("kept").count(), CHANGES_KEPT_MAX);
}
