//! Tests which spaces are repaired, and a repair whose runs are interrupted.

use super::*;
use crate::testing::spaces::{Company, Named, assert_works, names, owned, who};
use crate::testing::{interrupted, key};

const ALICE: (&str, u8) = ("alice", 1);
const SHOP: (&str, u8) = ("bob/shop", 2);
const TILL: (&str, u8) = ("alice/till", 3);

/// Returns the state for a space of alice, on a machine with the keys 1 and 9.
fn state(scope: Scope, now: Named<'_>) -> State {
    let facts = Facts {
        scope,
        spaces: vec![owned("alice", &[ALICE, SHOP, TILL])],
        rolled_back: Vec::new(),
        names: names(now),
        keys: vec![key(1).public(), key(9).public()],
        noted: BTreeSet::new(),
        company_list: None,
    };
    State {
        facts: Rc::new(facts),
        settled: BTreeMap::new(),
        swapped: BTreeMap::new(),
        shared: None,
    }
}

fn decision(state: &State) -> String {
    match next_step(state) {
        Next::Step(step) => format!("{step:?}"),
        Next::Done(repairs) => match repairs.remains.first() {
            Some(remainder) => format!("{:?}", remainder.cause),
            None => format!("{} repaired", repairs.repaired.len()),
        },
    }
}

#[test]
fn only_a_confirmed_key_takes_a_readers_place() {
    let all = |trusted: &[u8]| Scope::All {
        trusted: Vec::from_iter(trusted.iter().map(|number| key(*number).public())),
    };
    let new = |name| NewKey {
        who: who(name),
        key: key(5).public(),
    };
    let accepted = |name| Scope::Accepted(new(name));
    let replaced = Scope::Replaced {
        old: key(2).public(),
        new: new("bob/shop"),
    };
    let shop = ("bob/shop", 5);

    for (scope, now, want) in [
        (all(&[]), &[ALICE, SHOP, TILL][..], "0 repaired"),
        (all(&[]), &[ALICE, TILL], "Swap"),
        (all(&[6]), &[ALICE, shop, TILL], "Unconfirmed"),
        (all(&[5]), &[ALICE, shop, TILL], "Swap"),
        (all(&[]), &[ALICE, SHOP, ("alice/till", 9)], "Swap"),
        (all(&[]), &[ALICE, SHOP, ("alice/till", 5)], "Unconfirmed"),
        (all(&[]), &[ALICE, ("bob/shop", 9), TILL], "Unconfirmed"),
        (all(&[9]), &[("alice", 9), SHOP, TILL], "Unrepairable"),
        (accepted("bob/shop"), &[ALICE, shop, TILL], "Swap"),
        (accepted("alice/till"), &[ALICE, shop, TILL], "Unconfirmed"),
        (accepted("bob/shop"), &[ALICE, shop], "Unconfirmed"),
        (replaced, &[ALICE, shop], "Swap"),
    ] {
        let found = decision(&state(scope.clone(), now));
        assert!(found.starts_with(want), "{scope:?} with {now:?}: {found}");
    }
}

#[test]
fn private_fields_are_shared_only_after_the_companys_list_is_repaired() {
    for (till, want) in [(3, "ShareFields"), (9, "Swap"), (5, "Unconfirmed")] {
        let trusted = Vec::new();
        let mut state = state(Scope::All { trusted }, &[ALICE, SHOP, ("alice/till", till)]);
        let facts = Rc::get_mut(&mut state.facts).unwrap();
        facts.company_list = Some(facts.spaces[0].prefix.clone());

        let found = decision(&state);
        assert!(found.starts_with(want), "{found}");
    }
}

#[test]
fn a_reader_without_grants_gets_them_only_as_a_note_says() {
    for (is_noted, want) in [(true, "Settle"), (false, "Ungranted")] {
        let mut state = state(
            Scope::All {
                trusted: Vec::new(),
            },
            &[ALICE, SHOP, TILL],
        );
        let facts = Rc::get_mut(&mut state.facts).unwrap();
        let space = &mut facts.spaces[0];
        space.readers.get_mut(&key(2).public()).unwrap().first_epoch = 0;
        facts.noted.extend(is_noted.then(|| space.prefix.clone()));

        let found = decision(&state);
        assert!(found.starts_with(want), "{found}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_repair_swaps_the_key_once_in_each_space() {
    let company = Company::start().await;
    let identity = &company.identity;
    company.name("shop", &key(1)).await;
    let mut prefixes = Vec::new();
    for name in ["bids", "deals"] {
        prefixes.push(company.space(name, identity, &[key(1).public()]).await);
    }
    company.adopt_export().await;
    company.name("shop", &key(2)).await;

    let fresh = async |_: &[Step]| {
        let trusted = vec![key(2).public()];
        let scope = Scope::All { trusted };
        let repair = Repair::new(&company.ledger, &company.home, identity, scope, &mut drop).await;
        repair.unwrap()
    };
    let runs = interrupted(fresh, |_| true).await;

    assert!(runs.result.unwrap().remains.is_empty());
    assert_eq!((runs.steps.len(), runs.repeated.len()), (2, 0));
    for prefix in prefixes {
        assert_works(&company.keyring(&key(2)).await, &prefix).await;
    }
}
