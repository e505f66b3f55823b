//! When a member may give up the key that it has.

use super::*;
use crate::api::{Role, SeatEntry};
use crate::committee::{Regency, ViewId};
use crate::crypto::Digest;

/// A view of four seats that needs three, where the seats named by `lost` have no key.
fn judged(condition: Condition, lost: &[u8], me: u8) -> Result<(), Failure> {
    let order = Order {
        role: Role::Follower,
        state: String::new(),
        view: ViewId(5),
        regency: Regency::default(),
        leader: None,
        quorum: 3,
        faults_tolerated: 1,
    };
    let id = |number: u8| MemberId(Digest([number; 32]));
    let seat = |number: u8| SeatEntry {
        id: id(number),
        name: format!("member-{number}"),
        lost: lost.contains(&number),
    };
    let views = ViewStatus {
        condition,
        committee: (0..4).map(seat).collect(),
        ..ViewStatus::default()
    };
    check_quorum_remains(&order, &views, id(me))
}

#[test]
fn a_key_is_given_up_only_where_the_others_make_a_quorum() {
    for (condition, lost, me, refused) in [
        (Condition::Live, &[][..], 3, None),
        (Condition::Live, &[3], 3, None),
        (
            Condition::Live,
            &[2],
            3,
            Some("2 other seats of view 5 have a key, and 3 are needed"),
        ),
        // Who has no seat takes no key away.
        (Condition::Live, &[2], 9, None),
        (
            Condition::Stalled,
            &[],
            3,
            Some("the ledger cannot commit transactions"),
        ),
    ] {
        let what = judged(condition, lost, me)
            .err()
            .map(|failure| failure.what);
        let is_it = match (&what, refused) {
            (Some(what), Some(refused)) => what.contains(refused),
            (what, refused) => what.is_none() && refused.is_none(),
        };
        assert!(is_it, "{condition:?}, lost {lost:?}, {me}: {what:?}");
    }
}
