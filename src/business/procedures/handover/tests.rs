//! Tests replacements of keys that read and own confidential spaces, with interrupted runs.

use std::ops::ControlFlow;

use consortium_api::Scopes;
use consortium_committee::Height;

use super::*;
use crate::testing::spaces::{Company, assert_works};
use crate::testing::{interrupted, key};
use crate::{Observer, RunError, run, scopes};
use consortium_procedures::replace::Step::*;
use consortium_procedures::replace::{self, ReplaceClient, Step};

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

/// Replaces the key of `name`, and returns the steps and the new key.
async fn replace(
    company: &Company,
    name: &str,
    given: Option<ClientNameRequest>,
) -> (Vec<Step>, PublicKey) {
    let fresh = async |_: &[Step]| {
        let member = company.member().await;
        let Company { ledger, home, .. } = company;
        let spaces = Spaces::new(home).announcing(given.clone());
        let name_request = given.as_ref().map(|given| given.name_request);
        let procedure =
            ReplaceClient::new(ledger, home, spaces, member, name, name_request, &mut drop).await;
        procedure.unwrap()
    };
    // After the last step, nothing is left to resume, and a run would start another replacement.
    let runs = interrupted(fresh, |step| *step != RemovePlan).await;

    let spaces = runs.result.unwrap().handed_over;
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
    let name_request = NameRequest::make(&chain, &member.name, "till", &key(2));
    let genesis = ledger.genesis.as_ref();
    let line =
        ClientNameRequest::with_reading_key(name_request, &key(2), &chain, genesis, Height(0));
    replace(&company, "till", Some(line)).await;
    assert_works(&company.keyring(&key(2)).await, &read).await;
}

/// Stops a run as soon as it has saved its plan.
struct OnlyPlan;

impl Observer<ReplaceClient<'_, Spaces<'_>>> for OnlyPlan {
    fn before_step(&mut self, step: &Step) -> ControlFlow<()> {
        if *step == SavePlan {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    fn on_event(&mut self, _: replace::Event<Event>) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_revoked_key_is_not_named_again() {
    let company = Company::start().await;
    let Company {
        ledger,
        home,
        identity,
        ..
    } = &company;
    let keystore = home.keystore().unwrap();
    company.keyring(identity).await.announce().await.unwrap();

    // The member can pass on a space that it reads itself, so that one needs no revoked key.
    for (name, readers) in [("shop", vec![]), ("till", vec![identity.public()])] {
        let old = keystore.key(name).unwrap();
        company.name(name, &old).await;
        let prefix = company.space(name, &old, &readers).await;

        let fresh = async || {
            let member = company.member().await;
            let report = &mut drop;
            let procedure =
                ReplaceClient::new(ledger, home, Spaces::new(home), member, name, None, report);
            procedure.await.unwrap()
        };
        let stopped = run(fresh().await, &mut OnlyPlan).await;
        assert!(matches!(stopped, Err(RunError::Stopped)));
        let revoke = Act::StrikeClient(name.into());
        company
            .member()
            .await
            .submit(ledger, &revoke, name)
            .await
            .unwrap();

        if readers.is_empty() {
            let refused = run(fresh().await, &mut drop).await;
            let is_needed = matches!(
                refused,
                Err(RunError::Failed(replace::Error::NeedsOldKey { .. }))
            );
            assert!(is_needed, "{refused:?}");
            assert_eq!(company.member().await.key_of(name), None);
            company.name(name, &old).await;
        }

        run(fresh().await, &mut drop).await.unwrap();
        let new = keystore.key(name).unwrap();
        assert_ne!(new.public(), old.public());
        assert_works(&company.keyring(&new).await, &prefix).await;
    }
}
