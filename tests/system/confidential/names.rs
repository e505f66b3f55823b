//! Tests that a hostile reader cannot mislead others with stored keys in a space that hides names.

use consortium::api::Wait;
use consortium::application::records::{Condition, Operation, Proposal, Transaction};
use consortium::client::confidential::{ConfidentialError, Keyring};
use consortium::client::{Bytes, ClientError};

use super::*;

fn key(name: &str) -> Bytes {
    format!("{BIDS}{name}").into()
}

fn proposal(transaction: Transaction) -> Proposal {
    Proposal::new(["alice".parse().expect("a name")].into(), 600, transaction)
}

pub(super) async fn a_key_that_only_looks_like_a_hidden_name_is_reported(four: &Ledger) {
    four.shell().done(&format!(
        "space create {BIDS} --readers bob --writers alice,bob --hide-keys --as alice"
    ));
    four.place.agree("--dir ledger", 4);
    let [alice, bob] = ["alice", "bob"].map(|name| Keyring::new(&four.place.client_of(name), None));
    let [plain, digits, unused, long] =
        [("plain", 1), ("1", 64), ("2", 64), ("n", 900)].map(|(it, count)| key(&it.repeat(count)));
    let empty = Transaction::default;
    let entries = [&plain, &digits, &long].into_iter();
    let entries = entries.fold(empty(), |all, key| all.put(key.clone(), "1"));
    bob.transact(entries).await.expect("a result");
    let put = Operation::Transact(empty().put(digits.clone(), "2")).to_bytes();
    let sealed = bob
        .seal(&put.expect("short"))
        .await
        .expect("bob is a reader");
    let Ok(Operation::Transact(sealed)) = Operation::from_bytes(&sealed) else {
        panic!("sealing keeps the kind of operation");
    };
    let submit = async |operation: &Operation| {
        let bytes = operation.to_bytes().expect("within bounds");
        let hostile = bob.client().without_lookups();
        let submitted = hostile.submit(bytes.into(), Wait::Durable).await;
        let result = submitted.expect("it is sent").result.expect("a result");
        assert_eq!(result.code, 0, "{}", result.value);
        result.value
    };
    let fetch = async |id: &str| {
        let page = bob.client().agreement(id.parse().expect("an id")).await;
        page.expect("a proof").answer.agreements.remove(0)
    };

    // None of these conditions and deletions concerns the entry whose name it shows.
    let absent = |key: &Bytes| sealed.clone().only_if(key.clone(), Condition::Absent);
    for misleading in [
        absent(&plain),
        absent(&digits),
        absent(&unused),
        empty().delete(plain.clone()),
        empty().delete(digits.clone()),
    ] {
        let agreement = fetch(&submit(&Operation::Propose(proposal(misleading))).await).await;
        let refused = alice.accept(&agreement).await;
        let is_unnamed = matches!(refused, Err(ConfidentialError::Unnamed { .. }));
        assert!(is_unnamed, "{agreement:?}: {refused:?}");
        let unopened = alice.client().accept(&agreement).await;
        assert!(matches!(unopened, Err(ClientError::Refused { .. })));
    }

    // In other events, a key without a known name is reported only if an entry has that name.
    let signer = bob.client().public();
    for (key, is_reported) in [(&plain, true), (&digits, true), (&unused, false)] {
        let deletion = Operation::Transact(empty().delete(key.clone())).to_bytes();
        let opened = bob.open_operation(&deletion.expect("short"), &signer).await;
        assert_eq!(opened.is_err(), is_reported, "{key:?}: {opened:?}");
    }

    // After decryption, one operation would have a key twice, and one would be too large.
    submit(&Operation::Transact(sealed.clone().delete(digits.clone()))).await;
    let tag = bob.stored_key(&long).await.expect("bob is a reader");
    let mut large = sealed.clone();
    large.changes.push((tag.clone(), None));
    large.conditions = vec![(tag, Condition::Absent); 80];
    submit(&Operation::Propose(proposal(large))).await;

    // An honest condition on a name of 64 hex digits opens, and the stream reaches its agreement.
    let honest = empty().only_if(digits.clone(), Condition::Value("2".into()));
    let proposed = bob
        .propose(proposal(honest.put(key("last"), "agreed")))
        .await;
    let id = proposed
        .expect("it is sent")
        .result
        .expect("a result")
        .value;
    four.place.agree("--dir ledger", 4);
    let accepted = alice.accept(&fetch(&id).await).await.expect("it opens");
    assert!(
        accepted
            .result
            .is_some_and(|it| it.value.starts_with("executed"))
    );
    four.place.agree("--dir ledger", 4);
    let tail = format!("tail --from 0 --prefix {BIDS} --as alice -o json");
    let (code, printed, said) = four.shell().run(&tail, "");
    assert!(
        code == 0 && contains(printed.as_bytes(), "agreed"),
        "{said}"
    );
    for note in ["hidden name does not open", "what bob wrote to"] {
        assert!(said.contains(note), "{said}");
    }
}
