//! Tests the decisions of an acceptance, and repeated acceptances on two machines.

use super::*;
use crate::testing::key;
use crate::testing::spaces::{Company, assert_works, names, owned, who};

/// Returns what alice reads after bob has given bob/shop the key 5, which only he has accepted.
fn facts(reader: &str, number: u8) -> Facts {
    let names = names(&[("alice", 1), ("bob", 2), ("carol", 3), ("bob/shop", 5)]);
    Facts {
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
    }
}

#[test]
fn a_key_is_accepted_only_for_its_own_name() {
    for (reader, number) in [("bob/shop", 4), ("bob", 5), ("dave", 5)] {
        let refused = facts(reader, number).check_key();
        assert!(matches!(refused, Err(Error::OtherKey { .. })), "{reader}");
    }
    facts("bob/shop", 5).check_key().unwrap();
}

#[test]
fn every_pin_is_updated_unless_its_space_must_still_be_repaired_here() {
    let joint = Cause::JointOwners {
        waiting: String::new(),
    };
    let facts = facts("bob/shop", 5);
    for (cause, is_kept) in [
        (joint, false),
        (Cause::NoManager, false),
        (Cause::Failed(Error::Unnamed), true),
    ] {
        let repairs = Repairs {
            repaired: Vec::new(),
            remains: vec![Remainder::of(&facts.spaces[0], cause)],
        };
        let kept = facts.spaces.iter().map(|owned| keeps_pin(owned, &repairs));
        assert_eq!(Vec::from_iter(kept), [is_kept, false, false]);
    }

    assert_eq!(Vec::from_iter(facts.partners()), ["bob", "carol"]);
    let waiting = facts.waiting().into_iter().map(|space| space.owner);
    assert_eq!(Vec::from_iter(waiting), [who("carol")]);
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
        for _ in 0..2 {
            let accept = Accept {
                ledger,
                home,
                signer,
            };
            let done = accept.run(new.clone(), None, &mut drop).await.unwrap();
            assert!(done.repairs.remains.is_empty(), "{done:?}");
            assert_eq!((done.accepted.len(), done.waiting.len()), (1, waiting));
        }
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
