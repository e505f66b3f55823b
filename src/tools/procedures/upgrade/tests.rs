//! Tests the decisions of consenting and switching, and upgrades whose runs are interrupted.

use std::path::PathBuf;

use consortium_api::{UpgradeConsent, UpgradeMember, UpgradeStep};
use consortium_crypto::Signature;

use super::consent::{Consent, OwnMember};
use super::switch::Switch;
use super::*;
use crate::ledger::QUICK;
use crate::procedure::{History, Next};
use crate::testing::{APPLICATION, TestLedger, assert_decides, id, interrupted};

fn format(format: u8) -> LedgerRules {
    LedgerRules::new(format, 0)
}

/// Returns the response of one of the members 1 to 3, which supports format 4. It has seen the
/// `consents` to the next format, of which two suffice.
fn response(member: u8, in_effect: u8, consents: &[u8]) -> UpgradeStatus {
    let consent = |number: &u8| UpgradeConsent::new(id(*number), Signature([*number; 64]));
    let step = UpgradeStep::new(
        format(in_effect + 1),
        consents.iter().map(consent).collect(),
        consents.len() >= 2,
    );

    let mut status = UpgradeStatus::new(id(member), format(in_effect), format(4));
    status.consents_max = 10;
    status.members = Vec::from_iter((1..=3).map(|n| UpgradeMember::new(id(n), "name", "seated")));
    status.steps = vec![step];
    status
}

fn report(in_effect: u8, consents: &[u8]) -> Report {
    Report::of(&[response(1, in_effect, consents)])
}

/// Checks the decision for the members 1 and 2 of a ledger of format 3, after `change`.
#[track_caller]
fn check_consent(
    change: impl Fn(&mut consent::State),
    timed_out: &[consent::Wait],
    want: Result<consent::Next, consent::Error>,
) {
    let own = |number: u8| OwnMember {
        dir: number.to_string().into(),
        id: id(number),
        recorded: None,
    };
    let mut state = consent::State {
        wanted: format(4),
        own: vec![own(1), own(2)],
        before: Responses {
            statuses: vec![response(1, 3, &[]), response(2, 3, &[])],
            is_any_slow: false,
        },
        latest: None,
    };
    change(&mut state);

    let history = History::of(Vec::new(), timed_out.to_vec());
    assert_decides(consent::next_step(&state, &history), want);
}

#[test]
fn no_consent_is_recorded_unless_all_own_members_can_follow() {
    use consent::{Error, State, Step, Wait};

    let record = Step::Record { dir: "1".into() };
    check_consent(|_| {}, &[], Ok(Next::Step(record)));

    let second = || PathBuf::from("2");
    let slow = |state: &mut State| {
        state.before.statuses.pop();
        state.before.is_any_slow = true;
    };
    check_consent(slow, &[], Ok(Next::Wait(Wait::OwnResponses)));
    let error = Error::NotRunning { dir: second() };
    check_consent(slow, &[Wait::OwnResponses], Err(error));

    let old = |state: &mut State| state.before.statuses[1].supported = format(3);
    let error = Error::Unsupported {
        dir: second(),
        supported: format(3),
        wanted: format(4),
    };
    check_consent(old, &[], Err(error));

    let first_format = |state: &mut State| state.before.statuses[0].rules = format(1);
    let error = Error::NoUpgrade {
        rules: format(1),
        wanted: format(4),
    };
    check_consent(first_format, &[], Err(error));

    let observer = |state: &mut State| {
        state.own[0].id = id(9);
        state.own.truncate(1);
        state.before.statuses[0].member = id(9);
    };
    check_consent(observer, &[], Err(Error::NotAMember));
}

#[test]
fn a_consent_is_complete_when_it_is_seen_and_no_switch_is_imminent() {
    use consent::{Error, State, Wait};

    for (latest, is_complete) in [
        (report(3, &[1]), false),
        (report(3, &[1, 2]), true),
        (report(3, &[1, 2, 3]), false),
        (report(4, &[]), true),
    ] {
        let recorded = |state: &mut State| {
            for member in &mut state.own {
                member.recorded = Some(format(4));
            }
            state.latest = Some(latest.clone());
        };

        if is_complete {
            check_consent(recorded, &[], Ok(Next::Done(latest.clone())));
        } else {
            check_consent(recorded, &[], Ok(Next::Wait(Wait::Effect)));
            check_consent(recorded, &[Wait::Effect], Err(Error::TimedOut));
        }
    }
}

#[test]
fn each_distinct_list_of_consents_is_tried_until_one_is_accepted() {
    use switch::{Error, State, Wait, next_step};

    let mut state = State {
        before: vec![response(1, 3, &[1])],
        accepted: None,
        latest: Vec::new(),
    };
    let untried = History::of(Vec::new(), Vec::new());
    let error = Error::TooFewConsents {
        report: report(3, &[1]),
    };
    assert_decides(next_step(&state, &untried), Err(error));

    state.before = vec![
        response(3, 3, &[1, 3]),
        response(1, 3, &[1, 2]),
        response(2, 3, &[1, 2]),
    ];
    let mut tried = Vec::new();
    let end = loop {
        match next_step(&state, &History::of(tried.clone(), Vec::new())) {
            Ok(Next::Step(step)) => tried.push(step),
            end => break end,
        }
    };
    assert_eq!(tried.len(), 2);
    assert_decides(end, Err(Error::NotAccepted));

    state.accepted = tried.last().cloned();
    let history = History::of(tried, Vec::new());
    assert_decides(next_step(&state, &history), Ok(Next::Wait(Wait::Effect)));
    state.latest = vec![response(1, 4, &[])];
    assert_decides(next_step(&state, &history), Ok(Next::Done(report(4, &[]))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_consent_of_the_last_member_upgrades_the_ledger() {
    let members = TestLedger::of_format(APPLICATION, 1, 2).await;
    let ledger = members.connect();
    let dirs = [members.dir(0)];

    let fresh = async |_: &[consent::Step]| Consent::new(&ledger, &dirs, format(3)).await.unwrap();
    let runs = interrupted(fresh, |_| true).await;

    let record = consent::Step::Record {
        dir: members.dir(0),
    };
    assert!(!runs.repeated.contains(&record));
    assert_eq!(runs.steps, [record]);
    assert_eq!(runs.result.unwrap().rules, format(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn three_of_four_members_switch_once_although_every_step_is_interrupted() {
    let members = TestLedger::of_format(APPLICATION, 4, 3).await;
    let ledger = members.connect();
    let dirs = [0, 1, 2].map(|number| members.dir(number));

    let fresh = async |_: &[consent::Step]| Consent::new(&ledger, &dirs, format(4)).await.unwrap();
    let runs = interrupted(fresh, |_| false).await;
    let steps = dirs.clone().map(|dir| consent::Step::Record { dir });
    assert_eq!(runs.steps, steps);
    assert!(runs.result.unwrap().enough);

    let fresh = async |steps: &[switch::Step]| {
        for api in ledger.apis() {
            let is_current = async || {
                let has_switched = api.upgrade(QUICK).await.ok()?.rules == format(4);
                (has_switched || steps.is_empty()).then_some(())
            };
            consortium_testing::until_async("the new rules", is_current).await;
        }
        Switch::new(&ledger, &dirs).await.unwrap()
    };
    let runs = interrupted(fresh, |_| true).await;

    // The run after the lost response finds that no further upgrade has any consents.
    assert_eq!((runs.steps.len(), runs.repeated.len()), (1, 0));
    let Err(switch::Error::TooFewConsents { report }) = runs.result else {
        panic!("the switch was repeated: {:?}", runs.result);
    };
    assert_eq!(report.rules, format(4));
}
