//! What operations do to balances.

use std::collections::BTreeMap;

use consortium::application::{Application, Block, Signers};
use consortium::crypto::{Digest, PublicKey};

use super::*;

/// Executes `operations`, written as people write them; gives their codes.
fn run(accounts: &mut dyn Application, operations: &[&str]) -> Vec<u16> {
    run_as(accounts, &Signer::Key(key(1)), operations)
}

fn key(number: u8) -> PublicKey {
    PublicKey(Digest([number; 32]))
}

/// As [`run`], all signed by `signer`.
fn run_as(accounts: &mut dyn Application, signer: &Signer, operations: &[&str]) -> Vec<u16> {
    let read = |text: &&str| {
        let json = serde_json::from_str(text).expect("JSON");
        accounts
            .operation_from_json(&json)
            .expect("it may enter a block")
    };
    let operations: Vec<Vec<u8>> = operations.iter().map(read).collect();
    let operations: Vec<&[u8]> = operations.iter().map(Vec::as_slice).collect();
    let block = Block {
        height: accounts.height() + 1,
        timestamp_us: 0,
        operations: &operations,
        sealed: true,
    };
    let signers = Signers::new(vec![signer.clone(); operations.len()], Default::default());
    let done = accounts.execute_signed(&block, &signers);
    done.results.iter().map(|outcome| outcome.code).collect()
}

fn balances(accounts: &dyn Application) -> BTreeMap<Bytes, Bytes> {
    accounts
        .entries()
        .filter(|(key, _)| key[0] != 255)
        .collect()
}

#[test]
fn money_moves_and_none_is_made_or_lost() {
    let mut accounts = (PLUGIN.make)();
    let codes = run(
        &mut *accounts,
        &[
            r#"{"open": {"account": "ada", "balance": 10}}"#,
            r#"{"open": {"account": "bea", "balance": 18446744073709551615}}"#,
            r#"{"open": {"account": "cleo", "balance": 0}}"#,
            r#"{"open": {"account": "ada", "balance": 99}}"#,
            r#"{"transfer": {"from": "ada", "to": "cleo", "amount": 7}}"#,
            r#"{"transfer": {"from": "ada", "to": "cleo", "amount": 7}}"#,
            r#"{"transfer": {"from": "ada", "to": "bea", "amount": 1}}"#,
            r#"{"transfer": {"from": "ada", "to": "dora", "amount": 1}}"#,
        ],
    );
    let refused = [
        Refusal::Exists,
        Refusal::Overdraft,
        Refusal::TooMuch,
        Refusal::NoAccount,
    ];
    let [exists, overdraft, too_much, no_account] = refused.map(|code| code as u16);
    assert_eq!(codes, [0, 0, 0, exists, 0, overdraft, too_much, no_account]);
    let want = [("ada", "3"), ("bea", "18446744073709551615"), ("cleo", "7")];
    let want = want.map(|(account, balance)| (account.into(), balance.into()));
    assert_eq!(balances(&*accounts), BTreeMap::from(want));
}

#[test]
fn only_the_owner_and_the_vote_move_money_out_of_an_account() {
    let billing = |number| Signer::Client {
        key: key(number),
        member: "alice".into(),
        name: "billing".into(),
    };
    let mut accounts = (PLUGIN.make)();
    let ada = r#"{"open": {"account": "ada", "balance": 10}}"#;
    let bea = r#"{"open": {"account": "bea", "balance": 10}}"#;
    assert_eq!(run_as(&mut *accounts, &billing(2), &[ada]), [0]);
    assert_eq!(run(&mut *accounts, &[bea]), [0]);
    let both = [
        r#"{"transfer": {"from": "ada", "to": "bea", "amount": 1}}"#,
        r#"{"transfer": {"from": "bea", "to": "ada", "amount": 1}}"#,
    ];
    let no = Refusal::NotOwner as u16;
    for (signer, codes) in [
        (Signer::Key(key(1)), [no, 0]),
        (Signer::Key(key(2)), [no, no]),
        (billing(3), [0, no]),
        (Signer::Vote, [0, 0]),
    ] {
        assert_eq!(run_as(&mut *accounts, &signer, &both), codes, "{signer:?}");
    }
}

#[test]
fn what_may_not_enter_a_block_says_what_to_write() {
    let accounts = (PLUGIN.make)();
    let long = format!(
        r#"{{"open": {{"account": "{}", "balance": 1}}}}"#,
        "a".repeat(257)
    );
    for (operation, says) in [
        (
            r#"{"put": {"key": "a", "value": "b"}}"#,
            "expected `open` or `transfer`",
        ),
        (
            r#"{"open": {"account": "", "balance": 1}}"#,
            "the account name must not be empty",
        ),
        (&long, "at most 256 bytes"),
        (
            r#"{"transfer": {"from": "a", "to": "a", "amount": 1}}"#,
            "two different accounts",
        ),
    ] {
        let json = serde_json::from_str(operation).expect("JSON");
        let refused = accounts.operation_from_json(&json).expect_err(operation);
        assert!(refused.reason.contains(says), "{refused}");
    }
}

#[test]
fn the_first_operation_is_done() {
    let mut accounts = (PLUGIN.make)();
    let first = accounts
        .first_operation()
        .expect("one is offered")
        .to_string();
    assert_eq!(run(&mut *accounts, &[&first]), [0]);
}
