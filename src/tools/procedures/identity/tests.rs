//! Tests the order of a replacement's steps, and a replacement whose runs are interrupted.

use super::*;
use crate::handover::NoHandover;
use crate::testing::{APPLICATION, HEIGHT, TestLedger, assert_decides, id, interrupted, key, list};

type Decision = Result<Next<()>, Error<!>>;

#[track_caller]
fn check(state: &State<()>, taken: &[Step], timed_out: &[Wait], want: Decision) {
    let history = History::of(taken.to_vec(), timed_out.to_vec());
    assert_decides(next_step(state, &history), want);
}

fn step(step: Step) -> Decision {
    Ok(Next::Step(step))
}

fn unannounced(change: impl Fn(&mut Unannounced)) -> State<()> {
    let mut state = Unannounced {
        me: id(1),
        list: list(&[1, 2]),
        obstacle: None,
        unsaved_name: None,
        is_offered: false,
    };
    change(&mut state);
    State::Unannounced(Box::new(state))
}

fn switched(change: impl Fn(&mut Switched<()>)) -> State<()> {
    let mut state = Switched {
        id: id(3),
        height: HEIGHT,
        inherited_key: None,
        is_view_due: false,
        handed_over: None,
        retired: None,
    };
    change(&mut state);
    State::Switched(state)
}

#[test]
fn a_key_is_announced_only_after_a_running_member_has_loaded_it() {
    check(&State::Stopped, &[], &[], Ok(Next::Wait(Wait::Process)));
    check(
        &State::Stopped,
        &[],
        &[Wait::Process],
        Err(Error::NotRunning),
    );

    let stranger = unannounced(|state| state.me = id(9));
    let hindrance = Hindrance::NotAMember { id: id(9) };
    check(&stranger, &[], &[], Err(hindrance.into()));

    let obstacle = Obstacle {
        needed: 2,
        count: 2,
        down: vec!["member-2".into()],
    };
    let alone = unannounced(|state| state.obstacle = Some(obstacle.clone()));
    check(
        &alone,
        &[],
        &[],
        Err(Hindrance::MembersDown { obstacle }.into()),
    );

    let founder = unannounced(|state| state.unsaved_name = Some("alice".into()));
    check(&founder, &[], &[], step(Step::SaveName("alice".into())));

    let offered = unannounced(|state| state.is_offered = true);
    let late = [Wait::Acceptance];
    let withdrawn = [Step::OfferKey, Step::WithdrawOffer];
    check(
        &offered,
        &[Step::OfferKey],
        &[],
        Ok(Next::Wait(Wait::Acceptance)),
    );
    check(
        &offered,
        &[Step::OfferKey],
        &late,
        step(Step::WithdrawOffer),
    );

    // A withdrawn offer leaves no file either, and must not pass for an accepted one.
    let no_offer = unannounced(|_| {});
    let shared = [Step::OfferKey, Step::PrepareHandover];
    check(&no_offer, &withdrawn, &late, Err(Error::NotLoaded));
    check(&no_offer, &[], &[], step(Step::OfferKey));
    check(&no_offer, &shared[..1], &[], step(Step::PrepareHandover));
    check(&no_offer, &shared, &[], step(Step::Announce));
}

#[test]
fn the_old_keys_are_given_up_only_after_the_switch() {
    let announced_at = Some(HEIGHT);
    let switching = State::Switching { announced_at };
    let unfinished = Next::Done(Outcome::Unfinished { announced_at });
    check(&switching, &[], &[], Ok(Next::Wait(Wait::Switch)));
    check(&switching, &[], &[Wait::Switch], Ok(unfinished));

    let inherited = switched(|state| state.inherited_key = Some(key(1).public()));
    let renewed = [Step::RenewConsensusKey];
    let late = [Wait::ConsensusKey];
    check(&inherited, &[], &[], step(Step::RenewConsensusKey));
    check(
        &inherited,
        &renewed,
        &[],
        Ok(Next::Wait(Wait::ConsensusKey)),
    );
    check(&inherited, &renewed, &late, step(Step::WithdrawRequests));

    let due = switched(|state| {
        state.inherited_key = Some(key(1).public());
        state.is_view_due = true;
    });
    check(&due, &[], &[], Ok(Next::Wait(Wait::ConsensusKey)));

    let withdrawn = [Step::WithdrawRequests];
    let moved = switched(|state| state.handed_over = Some(Box::new(())));
    check(
        &switched(|_| {}),
        &withdrawn,
        &[],
        step(Step::FinishHandover),
    );
    check(&moved, &withdrawn, &[], step(Step::RetireOldKey));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_replacement_announces_one_key() {
    let members = TestLedger::start(APPLICATION, 1).await;
    let ledger = members.connect();
    let dir = members.dir(0);
    let old = keys::member(&dir).unwrap();

    let connect = |_| Ok(members.connect());
    let fresh = async |steps: &[Step]| {
        // A run that began in the middle of the restart would find the member stopped.
        if steps.contains(&Step::Announce) {
            let has_restarted = async || {
                let health = ledger.apis()[0].health(QUICK).await.ok()?;
                (health.member != old).then_some(())
            };
            consortium_testing::until_async("the restart", has_restarted).await;
        }
        ReplaceIdentity::new(&ledger, &connect, NoHandover, &dir).unwrap()
    };
    // After the last step, nothing is left to resume, and a run would start another replacement.
    let mut runs = interrupted(fresh, |step| *step != Step::RetireOldKey).await;

    let Ok(Outcome::Replaced { id, retired, .. }) = runs.result else {
        panic!("the replacement is unfinished: {:?}", runs.result);
    };
    assert_eq!(keys::member(&dir).unwrap(), id);
    assert!(id != old && retired.exists() && !succession::is_unfinished(&dir));

    // The member needs this step only if it has missed the request for a fresh key.
    runs.steps.retain(|step| *step != Step::RenewConsensusKey);
    let steps = [
        Step::OfferKey,
        Step::PrepareHandover,
        Step::Announce,
        Step::WithdrawRequests,
        Step::FinishHandover,
        Step::RetireOldKey,
    ];
    assert_eq!(runs.steps, steps);
    assert!(!runs.repeated.contains(&Step::Announce));
    assert!(runs.events.contains(&Event::Resuming));
}
