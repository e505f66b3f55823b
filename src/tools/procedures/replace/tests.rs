//! Tests the order of a replacement's steps, and replacements whose runs are interrupted.

use consortium_api::Scopes;

use super::Step::*;
use super::*;
use crate::testing::spaces::{Company, assert_works};
use crate::testing::{assert_decides, interrupted, key};

const ALL: [Step; 11] = [
    SavePlan,
    RemoveOldScopes,
    ShareSpaces,
    RevokeOldKey,
    RevokeTemporaryName,
    NameNewKey,
    GrantScopes,
    MoveFiles,
    WithdrawProposals,
    MoveSpaces,
    RemovePlan,
];

fn decide(state: &State, taken: &[Step]) -> Result<Next, Error> {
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
    assert_decides(repeated, Ok(Next::Step(RepeatAcceptance)));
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
        has_consent: false,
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
        has_consent: true,
        has_file: false,
        ..local.clone()
    };

    let renamed = [&[NameOldKey], &ALL[2..]].concat();
    let announced = [
        &[RevokeOldKey, NameNewKey, GrantScopes, AnnounceReadingKey],
        &ALL[8..],
    ];
    for (mut state, want) in [
        (local.clone(), &ALL[1..]),
        (
            held(Holder::Nobody {
                needs_old_key: true,
            }),
            &renamed,
        ),
        (
            held(Holder::Nobody {
                needs_old_key: false,
            }),
            &ALL[4..],
        ),
        (held(Holder::New), &ALL[6..]),
        (remote.clone(), &announced.concat()),
    ] {
        for (count, step) in want.iter().enumerate() {
            let found = decide(&State::Planned(state.clone()), &want[..count]);
            assert_decides(found, Ok(Next::Step(*step)));
            if *step == ShareSpaces {
                state.holder = Holder::Old;
            }
        }
    }

    let failed = State::Planned(Planned {
        has_failed: true,
        ..local
    });
    assert_decides(decide(&failed, &ALL[1..3]), Ok(Next::Step(GiveUp)));
    let lost = State::Planned(Planned {
        has_consent: false,
        ..remote
    });
    assert_decides(decide(&lost, &[]), Err(Error::NoNewKey));
}

/// Replaces the key of `name`, and returns the steps and the new key.
async fn replace(
    company: &Company,
    name: &str,
    given: Option<ClientConsent>,
) -> (Vec<Step>, PublicKey) {
    let fresh = async |_: &[Step]| {
        let member = company.member().await;
        let Company { ledger, home, .. } = company;
        let procedure =
            ReplaceClient::new(ledger, home, member, name, given.clone(), &mut drop).await;
        procedure.unwrap()
    };
    // After the last step, nothing is left to resume, and a run would start another replacement.
    let runs = interrupted(fresh, |step| *step != RemovePlan).await;

    let spaces = runs.result.unwrap().spaces;
    assert!(!spaces.lacks_reading_key);
    assert!(spaces.acceptance.repairs.remains.is_empty(), "{spaces:?}");
    assert!(!runs.repeated.contains(&SavePlan) && !runs.repeated.contains(&NameNewKey));
    (runs.steps, spaces.acceptance.new.key)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_replacement_passes_everything_to_one_new_key() {
    let company = Company::start().await;
    let Company {
        ledger, identity, ..
    } = &company;
    let keystore = company.home.keystore().unwrap();
    let may = Some("read,submit".parse::<Scopes>().unwrap());

    let old = keystore.key("shop").unwrap();
    company.name("shop", &old).await;
    company.name("till", &key(1)).await;
    scopes::grant(ledger, identity, old.public(), may.clone())
        .await
        .unwrap();
    let own = company.space("orders", &old, &[]).await;
    let read = company
        .space("deals", identity, &[old.public(), key(1).public()])
        .await;

    // A rulebook fixes the names of the readers, but not their keys.
    company.adopt_export().await;

    let (steps, key_of_shop) = replace(&company, "shop", None).await;
    let new = keystore.key("shop").unwrap();
    assert_eq!(steps, ALL);
    assert!(key_of_shop == new.public() && key_of_shop != old.public());
    let member = company.member().await;
    assert_eq!(
        scopes::of(ledger, &member.full_name("shop")).await.unwrap(),
        may
    );
    for prefix in [&own, &read] {
        assert_works(&company.keyring(&new).await, prefix).await;
    }

    // A key on another machine needs no command of its own.
    let chain = ledger.chain().await.unwrap();
    let consent = Consent::make(&chain, &member.name, "till", &key(2));
    let genesis = ledger.genesis.as_ref();
    let line = ClientConsent::with_reading_key(consent, &key(2), &chain, genesis, Height(0));
    replace(&company, "till", Some(line)).await;
    assert_works(&company.keyring(&key(2)).await, &read).await;
}
