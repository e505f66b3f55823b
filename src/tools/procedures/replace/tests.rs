//! Tests the order of a replacement's steps, and replacements whose runs are interrupted.

use consortium_datadir::keys;

use super::Step::*;
use super::*;
use crate::handover::NoHandover;
use crate::testing::{APPLICATION, TestLedger, assert_decides, interrupted};

const ALL: [Step; 11] = [
    SavePlan,
    RemoveOldScopes,
    PrepareHandover,
    RevokeOldKey,
    RevokeTemporaryName,
    NameNewKey,
    GrantScopes,
    MoveFiles,
    WithdrawRequests,
    FinishHandover,
    RemovePlan,
];

fn decide(state: &State<()>, taken: &[Step]) -> Result<Next<()>, Error<!>> {
    next_step(state, &History::of(taken.to_vec(), Vec::new()))
}

#[test]
fn a_replacement_that_cannot_work_saves_no_plan() {
    let decision = |change: fn(&mut Unplanned)| {
        let mut state = Unplanned {
            name: "bob/shop".into(),
            is_named: true,
            other_name: None,
            stranded: None,
            has_successor: true,
        };
        change(&mut state);
        decide(&State::Unplanned(state), &[])
    };
    let name = || "bob/shop".to_owned();

    assert_decides(decision(|_| {}), Ok(Next::Step(SavePlan)));
    let repeated = decision(|state| state.other_name = Some("bob/shop".into()));
    assert_decides(repeated, Ok(Next::Step(RepeatHandover)));
    for (found, want) in [
        (
            decision(|state| state.is_named = false),
            Error::NoClient { name: name() },
        ),
        (
            decision(|state| state.has_successor = false),
            Error::NoOldKey { name: name() },
        ),
        (
            decision(|state| state.other_name = Some("bob/till".into())),
            Error::AlreadyNamed {
                name: "bob/till".into(),
            },
        ),
        (
            decision(|state| state.stranded = Some("a/".into())),
            Error::NeedsBothKeys {
                prefix: "a/".into(),
            },
        ),
    ] {
        assert_decides(found, Err(want));
    }
}

#[test]
fn a_run_takes_only_the_steps_that_are_left() {
    let local = Planned {
        holder: Holder::Old,
        has_temporary_name: true,
        has_old_secret: true,
        has_new_secret: true,
        has_name_request: false,
        has_scopes: true,
        has_file: true,
        has_failed: false,
    };
    let held = |holder| Planned {
        holder,
        ..local.clone()
    };
    let remote = Planned {
        has_temporary_name: false,
        has_new_secret: false,
        has_name_request: true,
        has_file: false,
        ..local.clone()
    };

    let requested = [&[RevokeOldKey, NameNewKey, GrantScopes], &ALL[8..]].concat();
    for (state, want) in [
        (local.clone(), &ALL[1..]),
        (held(Holder::Nobody), &ALL[4..]),
        (held(Holder::New), &ALL[6..]),
        (remote.clone(), &requested),
    ] {
        for (count, step) in want.iter().enumerate() {
            let found = decide(&State::Planned(state.clone()), &want[..count]);
            assert_decides(found, Ok(Next::Step(*step)));
        }
    }

    let failed = State::Planned(Planned {
        has_failed: true,
        ..local
    });
    assert_decides(decide(&failed, &ALL[1..3]), Ok(Next::Step(GiveUp)));
    let lost = State::Planned(Planned {
        has_name_request: false,
        ..remote
    });
    assert_decides(decide(&lost, &[]), Err(Error::NoNewKey));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_replacement_passes_the_name_to_one_new_key() {
    let members = TestLedger::start(APPLICATION, 1).await;
    let ledger = members.connect();
    let home = Home::at(&members.path("home"));
    let keystore = home.keystore().unwrap();
    let identity = keys::identity(&members.dir(0)).unwrap();
    let member = async || Member::of(&ledger, &identity).await.unwrap();

    let old = keystore.key("shop").unwrap();
    let before = member().await;
    let name_request =
        NameRequest::make(&ledger.chain().await.unwrap(), &before.name, "shop", &old);
    let act = Act::ListClient("shop".into(), name_request);
    before.submit(&ledger, &act, "shop").await.unwrap();

    let fresh = async |_: &[Step]| {
        let member = member().await;
        let report = &mut drop;
        let procedure =
            ReplaceClient::new(&ledger, &home, NoHandover, member, "shop", None, report);
        procedure.await.unwrap()
    };
    let runs = interrupted(fresh, |step| *step != RemovePlan).await;

    let new = runs.result.unwrap().key;
    assert_ne!(new, old.public());
    assert_eq!(keystore.key("shop").unwrap().public(), new);
    assert_eq!(member().await.key_of("shop"), Some(new));

    // An operator names the old key again, as for a handover, and replaces it once more.
    let name_request =
        NameRequest::make(&ledger.chain().await.unwrap(), &before.name, "shop", &old);
    for act in [
        Act::StrikeClient("shop".into()),
        Act::ListClient("shop".into(), name_request),
    ] {
        member().await.submit(&ledger, &act, "shop").await.unwrap();
    }
    let newest = crate::run(fresh(&[]).await, &mut drop).await.unwrap().key;

    let kept = home.keys(drop);
    for (key, is_revoked) in [(old.public(), true), (new, false), (newest, false)] {
        let local = kept.iter().find(|local| local.secret.public() == key);
        assert_eq!(local.map(LocalKey::is_revoked), Some(is_revoked));
    }
}
