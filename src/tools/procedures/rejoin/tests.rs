//! Tests when a member may give up its key or its data, and a member whose runs are interrupted.

use std::fs;

use consortium_api::{Condition, Order, Role, SeatEntry, ViewStatus};
use consortium_application::kv;
use consortium_committee::{Regency, ViewId};
use consortium_datadir::init::GENESIS_FILE;

use super::*;
use crate::ledger::QUICK;
use crate::testing::{APPLICATION, HEIGHT, TestLedger, assert_decides, id, interrupted, key, list};

/// Returns a committee of the members 0 to 3 that needs three votes. Those in `lost` have no key.
fn committee(condition: Condition, lost: &[u8]) -> Committee {
    let order = Order {
        role: Role::Follower,
        state: String::new(),
        view: ViewId(5),
        regency: Regency::default(),
        leader: None,
        quorum: 3,
        faults_tolerated: 1,
    };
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
    Committee { order, views }
}

const TOO_FEW_KEYS: QuorumError = QuorumError::TooFewKeys {
    view: ViewId(5),
    others: 2,
    needed: 3,
};

#[test]
fn a_key_is_given_up_only_if_the_others_form_a_quorum() {
    let reason = "no quorum".into();
    for (condition, lost, me, want) in [
        (Condition::Live, &[][..], 3, Ok(())),
        (Condition::Live, &[3], 3, Ok(())),
        (Condition::Live, &[2], 3, Err(TOO_FEW_KEYS)),
        // A member without a seat has no key that the committee needs.
        (Condition::Live, &[2], 9, Ok(())),
        (
            Condition::Stalled,
            &[],
            3,
            Err(QuorumError::NotLive { reason }),
        ),
    ] {
        let found = committee(condition, lost).check_quorum_remains(id(me));
        assert_eq!(found, want, "{condition:?}, lost {lost:?}, member {me}");
    }
}

fn fresh_key() -> KeyProof {
    KeyProof::make(&Digest::ZERO, ViewId(0), &Digest::ZERO, &key(3), &key(30))
}

/// Checks the decision for member 3 of a healthy ledger, after `change` to that state.
#[track_caller]
fn check(change: impl Fn(&mut State), taken: &[Step], want: Result<Next, Error>) {
    let mut state = State {
        options: Options::default(),
        list: list(&[0, 1, 2, 3]),
        committee: committee(Condition::Live, &[]),
        files: Files {
            me: id(3),
            next: None,
            has_genesis: true,
            has_settings: true,
            has_started: true,
            is_observer: false,
        },
        data: None,
        fresh_key: None,
        change: None,
    };
    change(&mut state);

    let history = History::of(taken.to_vec(), Vec::new());
    assert_decides(next_step(&state, &history), want);
}

#[test]
fn nothing_is_discarded_unless_the_ledger_can_continue() {
    let step = |step| Ok(Next::Step(step));
    check(|_| {}, &[], step(Step::RenewKey));

    let stranger = |state: &mut State| state.files.me = id(9);
    check(stranger, &[], Err(Error::NotAMember { id: id(9) }));
    let switching = |state: &mut State| {
        state.files.me = id(9);
        state.files.next = Some(id(3));
    };
    check(switching, &[], step(Step::SwitchIdentity));

    let one_of_three = |state: &mut State| {
        state.files.has_started = false;
        state.committee.views.committee.remove(0);
    };
    let too_few = QuorumError::TooFewMembers {
        others: 2,
        needed: 3,
    };
    check(one_of_three, &[], Err(too_few.into()));

    let needed_key = |state: &mut State| {
        state.options.replaces_key = true;
        state.committee = committee(Condition::Live, &[2]);
    };
    check(needed_key, &[], Err(TOO_FEW_KEYS.into()));

    let replacing = |state: &mut State| state.options.replaces_data = true;
    check(replacing, &[], step(Step::LockData));
    for (exists, is_of_fresh_key, replaces_key, lost, want) in [
        (true, false, false, &[][..], step(Step::MoveData)),
        (true, false, false, &[2], Err(TOO_FEW_KEYS.into())),
        (false, false, false, &[2], step(Step::MoveData)),
        (true, true, false, &[2], step(Step::KeepData)),
        (true, true, true, &[], step(Step::MoveData)),
    ] {
        let locked = |state: &mut State| {
            state.options.replaces_data = true;
            state.options.replaces_key = replaces_key;
            state.committee = committee(Condition::Live, lost);
            state.data = Some(Data {
                exists,
                is_of_fresh_key,
            });
        };
        check(locked, &[Step::LockData], want);
    }
}

#[test]
fn only_a_member_whose_key_the_ledger_lacks_sends_a_request() {
    let prepared = [Step::SaveContacts, Step::CheckListener];
    let renewed = |state: &mut State| state.fresh_key = Some(fresh_key());
    let request = Next::Step(Step::Request(fresh_key()));
    check(renewed, &prepared, Ok(request));

    let known = |state: &mut State| {
        renewed(state);
        state.list.members[3].consensus = Some(fresh_key().key);
    };
    let in_effect = Outcome::Member(Change::InEffect { height: HEIGHT });
    check(known, &prepared, Ok(Next::Done(in_effect)));

    let observer = |state: &mut State| {
        renewed(state);
        state.files.me = id(9);
        state.files.is_observer = true;
    };
    check(observer, &prepared[..1], Ok(Next::Done(Outcome::Observer)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_rejoin_moves_the_data_once_and_asks_once() {
    let mut members = TestLedger::start(APPLICATION, 4).await;
    let ledger = members.connect();
    let put = kv::Operation::Put {
        key: b"key",
        value: b"value",
    };
    let put = put.to_bytes().unwrap().into();
    ledger.submit(key(7), put).await.unwrap();

    // Without its leader, the ledger would refuse the procedure until it has another.
    let leader = ledger.apis()[0].status(QUICK).await.unwrap().order.leader;
    let mut dirs = (0..4).map(|number| members.dir(number));
    let dir = dirs.find(|dir| keys::member(dir).ok() != leader).unwrap();
    let has_voted = async || keys::consensus(&dir).unwrap().is_bound.then_some(());
    consortium_testing::until_async("a key that may have voted", has_voted).await;

    members.stop_member(&dir);
    fs::remove_file(dir.join(CONFIG_FILE)).unwrap();
    fs::remove_file(dir.join(GENESIS_FILE)).unwrap();

    let ledger = members.connect();
    let me = keys::member(&dir).unwrap();
    let options = Options {
        replaces_data: true,
        genesis: Some(members.genesis_file()),
        ..Options::default()
    };
    let fresh = async |steps: &[Step]| {
        if let Some(Step::Request(proof)) = steps.last() {
            let has_key = |list: &Membership| entry(list, me).unwrap().consensus == Some(proof.key);
            members.until_listed(has_key).await;
        }
        Rejoin::new(&ledger, &dir, options.clone()).await.unwrap()
    };
    let runs = interrupted(fresh, |_| true).await;

    let outcome = runs.result.unwrap();
    assert!(matches!(outcome, Outcome::Member(Change::InEffect { .. })));
    let request =
        Step::Request(member_dir::admission(&dir, &ledger.chain().await.unwrap()).unwrap());
    assert!(!runs.repeated.contains(&request));
    let steps = [
        Step::InstallGenesis,
        Step::LockData,
        Step::MoveData,
        Step::RenewKey,
        Step::SaveContacts,
        Step::RestoreSettings,
        Step::CheckListener,
        request,
    ];
    assert_eq!(runs.steps, steps);

    let [Event::DataMoved { to }, Event::SettingsCreated { .. }] = &runs.events[..] else {
        panic!("unexpected events: {:?}", runs.events);
    };
    assert!(to.join("log").is_dir());
}
