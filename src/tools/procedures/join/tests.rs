//! Tests the decisions of joining, and a newcomer whose runs are interrupted.

use consortium_committee::ViewId;
use consortium_membership::register::Done;

use super::*;
use crate::testing::{APPLICATION, HEIGHT, TestLedger, assert_decides, id, interrupted, list};

/// Checks the decision for member 1, which is listed and serves, after `change` to that state.
#[track_caller]
fn check(change: fn(&mut State), taken: &[Step], timed_out: &[Wait], want: Result<Next, Error>) {
    let mut state = State {
        options: Options::default(),
        me: id(1),
        list: list(&[1, 2, 3]),
        own_address: "own.example:7100".into(),
        has_genesis: true,
        is_from_backup: false,
        is_running: true,
        is_in_service: true,
        decision: None,
    };
    change(&mut state);

    let history = History::of(taken.to_vec(), timed_out.to_vec());
    assert_decides(next_step(&state, &history), want);
}

#[test]
fn a_newcomer_completes_its_files_and_asks_with_a_reachable_address() {
    const PIN: Pin = Pin {
        view: ViewId(1),
        digest: Digest::ZERO,
    };
    let step = |step| Ok(Next::Step(step));
    let saved = [Step::SaveContacts];
    let complete = [Step::SaveContacts, Step::CompleteFiles];
    let newcomer = |state: &mut State| state.me = id(9);

    let pinned = |state: &mut State| state.options.pin = Some(PIN);
    check(pinned, &[], &[], step(Step::SavePin(PIN)));
    check(newcomer, &[], &[], step(Step::SaveContacts));

    let without_genesis = |state: &mut State| {
        state.has_genesis = false;
        state.options.genesis = Some("genesis.json".into());
    };
    check(without_genesis, &saved, &[], step(Step::InstallGenesis));
    check(newcomer, &saved, &[], step(Step::CompleteFiles));

    let address = "own.example:7100".into();
    check(newcomer, &complete, &[], step(Step::Request { address }));

    let local = |state: &mut State| {
        state.me = id(9);
        state.options.address = Some("localhost:1".into());
    };
    let given = "localhost:1".into();
    let error = Error::Address {
        source: AddressError::Loopback { given },
        is_given: true,
    };
    check(local, &complete, &[], Err(error));
}

#[test]
fn a_listed_member_asks_nothing_and_waits_for_its_seat() {
    let saved = [Step::SaveContacts];
    let done = |progress| {
        let change = Change::InEffect { height: HEIGHT };
        Ok(Next::Done(Outcome { change, progress }))
    };
    let stopped = |state: &mut State| state.is_running = false;
    let behind = |state: &mut State| state.is_in_service = false;

    check(|_| {}, &saved, &[], done(Progress::InService));
    check(stopped, &saved, &[], Ok(Next::Wait(Wait::Process)));
    check(
        stopped,
        &saved,
        &[Wait::Process],
        done(Progress::NotStarted),
    );
    check(behind, &saved, &[], Ok(Next::Wait(Wait::Seat)));
    check(behind, &saved, &[Wait::Seat], done(Progress::CatchingUp));

    let restored = |state: &mut State| state.is_from_backup = true;
    check(restored, &saved, &[], Err(Error::LostData));

    let moved = |state: &mut State| state.options.address = Some("new.example:1".into());
    let error = Error::OtherAddress {
        listed: "member-1.example:7100".into(),
        given: "new.example:1".into(),
    };
    check(moved, &saved, &[], Err(error));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_newcomer_asks_once_and_gets_its_seat() {
    let mut members = TestLedger::start(APPLICATION, 1).await;
    let ledger = members.connect();
    let dir = members.path("dave");
    let config = setup::new_settings(&dir, "dave", "").unwrap();
    let address = config.listen_p2p.to_string();
    let key = keys::generate(&dir, "dave", &address).unwrap().identity;
    std::fs::write(dir.join("member.toml"), config.to_toml()).unwrap();

    let newcomer = Newcomer {
        key,
        name: Some("dave".into()),
        address: Some(address.clone()),
        replaces: None,
    };
    let before = ledger.membership(false).await.unwrap();
    let invited = invite(&ledger, &before, &[members.dir(0)], &newcomer).await;
    let Ok(Change::Requested(Decision { done, .. })) = invited else {
        panic!("the invitation is new: {invited:?}");
    };
    assert_eq!(done, Done::Effective);

    let options = Options {
        name: "dave".into(),
        genesis: Some(members.genesis_file()),
        ..Options::default()
    };
    let request = Step::Request { address };
    let fresh = async |steps: &[Step]| {
        if steps.contains(&request) {
            let has_joined = |list: &Membership| voter(list, MemberId::of(&key)).is_some();
            members.until_listed(has_joined).await;
        }
        Join::new(&ledger, &dir, options.clone()).await.unwrap()
    };

    let runs = interrupted(fresh, |_| true).await;
    let files = [
        Step::SaveContacts,
        Step::InstallGenesis,
        Step::CompleteFiles,
    ];
    assert_eq!(runs.steps, [&files[..], &[request]].concat());
    assert_eq!(runs.repeated, [Step::SaveContacts, Step::CompleteFiles]);
    let outcome = runs.result.unwrap();
    assert!(matches!(outcome.change, Change::InEffect { .. }));
    assert_eq!(outcome.progress, Progress::NotStarted);

    members.start_member(&dir);
    let is_running = async || setup::is_running(&dir).then_some(());
    consortium_testing::until_async("the newcomer's process", is_running).await;
    let join = Join::new(&ledger, &dir, options).await.unwrap();
    let outcome = procedure::run(join, &mut drop).await.unwrap();
    assert_eq!(outcome.progress, Progress::InService);
}
