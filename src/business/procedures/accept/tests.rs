//! Tests the steps of an acceptance, and acceptances on two machines whose runs are interrupted.

use super::*;
use crate::testing::spaces::{Company, assert_works, names, owned, who};
use crate::testing::{assert_decides, interrupted, key};

/// Returns alice's state after bob has given bob/shop the key 5, which only he has accepted.
fn state(reader: &str, number: u8) -> State {
    let names = names(&[("alice", 1), ("bob", 2), ("carol", 3), ("bob/shop", 5)]);
    let facts = Facts {
        new: NewKey {
            who: who(reader),
            key: key(number).public(),
        },
        old: None,
        signer: names.signers[0].clone(),
        spaces: vec![
            owned("alice", &[("alice", 1), ("bob/shop", 4)]),
            owned("bob", &[("bob", 2), ("bob/shop", 5)]),
            owned("carol", &[("carol", 3), ("bob/shop", 4)]),
        ],
        names,
        field_partners: BTreeSet::new(),
    };
    State {
        facts: Rc::new(facts),
        repairs: None,
        pins: Vec::new(),
    }
}

#[test]
fn a_key_is_accepted_only_for_its_own_name() {
    for (reader, number) in [("bob/shop", 4), ("bob", 5), ("dave", 5)] {
        let refusal = Error::OtherKey {
            who: who(reader),
            key: key(number).public(),
        };
        assert_decides(next_step(&state(reader, number)), Err(refusal));
    }

    let first = Ok(Next::Step(Step::RepairOwnSpaces));
    assert_decides(next_step(&state("bob/shop", 5)), first);
}

#[test]
fn every_pin_is_updated_unless_its_space_must_still_be_repaired_here() {
    let joint = Cause::JointOwners {
        waiting: String::new(),
    };
    let all = [("alice/", false), ("bob/", true), ("carol/", false)];

    for (cause, want) in [
        (None, &all[..]),
        (Some(joint), &all),
        (Some(Cause::NoManager), &all),
        (Some(Cause::Failed(Error::Unnamed)), &all[1..]),
    ] {
        let mut state = state("bob/shop", 5);
        let remainder = cause.map(|cause| Remainder::of(&state.facts.spaces[0], cause));
        state.repairs = Some(Repairs {
            repaired: Vec::new(),
            remains: Vec::from_iter(remainder),
        });

        for &(prefix, is_listed) in want {
            let prefix = Bytes::from(prefix);
            let step = Step::UpdatePin {
                prefix: prefix.clone(),
                is_listed,
            };
            assert_decides(next_step(&state), Ok(Next::Step(step)));
            state.pins.push((prefix, Ok(true)));
        }

        let Ok(Next::Done(done)) = next_step(&state) else {
            panic!("a step remains");
        };
        assert_eq!(Vec::from_iter(done.partners), ["bob", "carol"]);
        assert_eq!(
            Vec::from_iter(done.waiting.iter().map(|space| &space.owner)),
            [&who("carol")]
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_writer_can_accept_a_key_before_the_owner_does() {
    let company = Company::start().await;
    let ledger = &company.ledger;
    let writer = key(3);
    company.name("shop", &key(1)).await;
    company.name("till", &writer).await;
    let readers = [key(1).public(), writer.public()];
    let prefix = company.space("deals", &company.identity, &readers).await;

    let [careful, careless] = ["a", "b"].map(|name| Home::at(&company.members.path(name)));
    for home in [&careful, &careless] {
        assert_works(
            &home::keyring(home, ledger, &writer).await.unwrap(),
            &prefix,
        )
        .await;
    }
    company.name("shop", &key(2)).await;

    let new = NewKey {
        who: company.client("shop"),
        key: key(2).public(),
    };
    for (home, signer, waiting) in [
        (&careful, &writer, 1),
        (&company.home, &company.identity, 0),
    ] {
        let fresh = async |_: &[Step]| {
            let accept = Accept::new(ledger, home, signer, new.clone(), None).await;
            accept.unwrap()
        };
        let done = interrupted(fresh, |_| true).await.result.unwrap();
        assert!(done.repairs.remains.is_empty(), "{done:?}");
        assert_eq!((done.accepted.len(), done.waiting.len()), (1, waiting));
    }

    assert_works(&company.keyring(&key(2)).await, &prefix).await;
    assert_works(
        &home::keyring(&careful, ledger, &writer).await.unwrap(),
        &prefix,
    )
    .await;
    let keyring = home::keyring(&careless, ledger, &writer).await.unwrap();
    let refused = keyring.sealer(&prefix).await;
    assert!(
        matches!(refused, Err(ConfidentialError::Changed { .. })),
        "{refused:?}"
    );
}
