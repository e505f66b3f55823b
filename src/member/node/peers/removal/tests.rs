//! Removal without a network: its causes, the stages of a link, and whose word counts.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_committee::ViewId;
use consortium_datadir::Neighbours;
use consortium_machine::Time;
use consortium_membership::register::{Motion, Operation};
use consortium_replica::{Message, Wanted};

use super::frames::{Frame, Mailbox};
use super::own::OwnRemoval;
use super::*;
use crate::peers::Peers;
use crate::tests::register::{Members, id, key};
use crate::threads::messages::SYNC_REQUESTS_OF_ONE_MAX;

const REMOVAL: Removal = Removal {
    height: Height(9),
    cause: Cause::Left,
};

fn at(seconds: u64) -> Time {
    Time(seconds * 1_000_000)
}

#[test]
fn a_removal_names_its_cause_once_the_member_is_dropped() {
    let exclude = |members: &mut Members| members.pass(&Motion::Exclude(id(3)));
    let leave = |members: &mut Members| {
        members.execute(3, &Operation::Leave);
        Cause::Left
    };
    let rename = |members: &mut Members| {
        let proof = members.proof(7, 17);
        members.execute(3, &Operation::Identity(key(7).public(), proof));
        Cause::NewIdentity(id(7))
    };
    let replace = |members: &mut Members| {
        let vote = members.pass(&Motion::Replace(id(3), key(7).public()));
        members.join(7, 17);
        let mark = *members.marks.last().expect("the genesis block");
        members.execute(7, &Operation::CaughtUp(mark.height, mark.digest));
        vote
    };
    let ways: [fn(&mut Members) -> Cause; 4] = [exclude, leave, rename, replace];
    for way in ways {
        let mut members = Members::new();
        let cause = way(&mut members);
        assert_eq!(Removal::find(&members.register, &id(3)), None, "{cause:?}");
        let height = members.reconfigure();
        let found = Removal::find(&members.register, &id(3));
        assert_eq!(found, Some(Removal { height, cause }));
        assert_eq!(Removal::find(&members.register, &id(0)), None);
    }
}

#[test]
fn only_a_new_admission_changes_a_removal() {
    let mut members = Members::new();
    members.execute(3, &Operation::Leave);
    members.reconfigure();
    let removal = Removal::find(&members.register, &id(3));
    members.pass(&Motion::Invite(key(3).public()));
    assert_eq!(Removal::find(&members.register, &id(3)), removal);
    members.execute(3, &Operation::Leave);
    assert_eq!(Removal::find(&members.register, &id(3)), removal);
    members.pass(&Motion::Invite(key(3).public()));
    members.join(3, 17);
    assert_eq!(Removal::find(&members.register, &id(3)), None);
}

/// Returns the peers of member 0 after member 3 was dropped, and the height of that block.
fn peers_after_a_removal() -> (Peers, Height) {
    let mut members = Members::new();
    let mut peers = Peers::new(id(0), Neighbours::default(), &members.register);
    members.pass(&Motion::Exclude(id(3)));
    peers.meet(&members.register);
    let height = members.reconfigure();
    peers.meet(&members.register);
    (peers, height)
}

#[test]
fn a_dropped_member_is_a_full_peer_until_its_last_block_is_certified() {
    let (mut peers, height) = peers_after_a_removal();
    let progress = peers.advance(at(1_000), height.minus(1), |_| true);
    assert!(progress.restricted.is_empty() && progress.notices.is_empty());
    peers.close(&id(3));
    assert_eq!((peers.full().len(), peers.former().len()), (3, 0));
    let progress = peers.advance(at(1_000), height, |_| true);
    assert_eq!(progress.restricted, [id(3)]);
    assert!(progress.notices.contains_key(&id(3)));
    assert_eq!((peers.full().len(), peers.restricted().len()), (2, 1));
    assert_eq!(peers.former(), BTreeMap::from([(id(3), height)]));
}

#[test]
fn a_former_member_is_awaited_while_offline_and_cannot_keep_its_link_open() {
    for (keeps_asking, closed_after) in [(false, 15), (true, 600)] {
        let (mut peers, height) = peers_after_a_removal();
        for seconds in [0, 10_000] {
            assert!(!peers.advance(at(seconds), height, |_| false).has_closed);
        }
        let closed = (0..1_000).find(|seconds| {
            let now = at(10_000 + seconds);
            if keeps_asking {
                peers.keep_open(now, &id(3));
            }
            peers.advance(now, height, |_| true).has_closed
        });
        assert_eq!(closed, Some(closed_after));
        assert_eq!((peers.full().len(), peers.restricted().len()), (2, 0));
    }
}

#[test]
fn a_member_that_crashed_just_before_its_removal_is_told_when_it_returns() {
    let (mut peers, height) = peers_after_a_removal();
    peers.advance(at(0), height, |_| true);
    peers.advance(at(10), height, |_| false);
    let progress = peers.advance(at(10_000), height, |_| true);
    assert!(progress.notices.contains_key(&id(3)) && !progress.has_closed);
}

#[test]
fn a_former_member_can_only_ask_for_blocks_and_batches() {
    let mailbox = Mailbox::new(Arc::default());
    mailbox.set_former([(id(3), Height(9))].into());
    let others = [
        Message::Batch("batch".into()),
        Message::Overlay("gossip".into()),
        Message::Engine("vote".into()),
        Message::Vacant(ViewId(0)),
    ];
    for message in others {
        assert!(mailbox.intercept(id(3), &message.to_bytes()));
        assert!(!mailbox.intercept(id(2), &message.to_bytes()));
    }
    assert!(mailbox.intercept(id(3), &Frame::Notice(REMOVAL).to_bytes()));
    assert!(mailbox.intercept(id(2), &Frame::Acknowledgement.to_bytes()));
    let mail = mailbox.take();
    assert!(mail.requests.is_empty() && mail.notices.is_empty() && mail.acknowledged.is_empty());

    for _ in 0..2 * SYNC_REQUESTS_OF_ONE_MAX {
        assert!(mailbox.intercept(id(3), &Message::Request(Height(4)).to_bytes()));
    }
    let requests = &mailbox.take().requests[&id(3)];
    assert_eq!(requests.len(), SYNC_REQUESTS_OF_ONE_MAX);
    assert!(matches!(requests[0], Wanted::Blocks(Height(4))));
}

#[test]
fn a_member_believes_its_removal_from_more_seats_than_may_lie() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let members = Members::new();
    let view = members.genesis.view().expect("four founders");
    let load = || OwnRemoval::load(dir.path(), id(3), &members.register, 8);
    let mut own = load();
    own.on_height(Height(4));
    for without_effect in [0, 0, 7, 8] {
        own.on_notice(id(without_effect), REMOVAL, &view);
        assert_eq!(own.current(), None);
    }
    own.on_notice(id(1), REMOVAL, &view);
    assert_eq!(own.current(), Some(REMOVAL));
    assert!(own.take_acknowledgements(Height(8)).is_empty());

    let mut own = load();
    own.on_height(Height(4));
    assert_eq!(own.current(), Some(REMOVAL), "it survives a restart");
    own.on_notice(id(0), REMOVAL, &view);
    own.on_height(Height(5));
    own.on_notice(id(1), REMOVAL, &view);
    assert_eq!(own.current(), None, "a further block discards the notices");
    assert_eq!(load().current(), None);

    own.on_height(REMOVAL.height);
    for seat in [0, 1] {
        own.on_notice(id(seat), REMOVAL, &view);
    }
    assert_eq!(own.current(), None, "the register decides");
}

#[test]
fn in_a_small_view_one_notice_is_believed_only_if_there_is_no_other_seat() {
    for (founders, me, is_believed) in [(1, 3, true), (2, 1, true), (2, 3, false), (3, 2, false)] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let members = Members::new();
        let mut genesis = members.genesis.clone();
        let is_kept = |identity| (0..founders).any(|it| key(it).public() == identity);
        genesis.founders.retain(|it| is_kept(it.identity));
        let view = genesis.view().expect("a founder");
        let mut own = OwnRemoval::load(dir.path(), id(me), &members.register, 8);
        own.on_notice(id(0), REMOVAL, &view);
        assert_eq!(own.current().is_some(), is_believed, "{founders} founders");
    }
}

#[test]
fn a_former_member_that_keeps_receiving_blocks_is_an_observer() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut members = Members::new();
    members.execute(3, &Operation::Leave);
    let height = members.reconfigure();
    let mut own = OwnRemoval::load(dir.path(), id(3), &members.register, 8);
    for (further, is_removed) in [(0, true), (7, true), (8, false)] {
        own.on_height(height.plus(further));
        assert_eq!(own.current().is_some(), is_removed, "{further} blocks");
    }
}
