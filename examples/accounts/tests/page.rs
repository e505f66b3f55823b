//! Runs the commands of the page about handlers, with the program of this package.
//!
//! The page is `docs/use/handlers.md`.
//! `tests/system/docs/` explains how the blocks of a page are run.

use std::fs;
use std::path::Path;

#[path = "../../../tests/system/docs/typing.rs"]
mod typing;

const NAME: &str = "accounts";
const PROGRAM: &str = env!("CARGO_BIN_EXE_accounts");

fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = package.ancestors().nth(2);
    root.expect("this package stands two folders below the root")
}

#[test]
fn the_page_opens_accounts_moves_money_and_proves_a_balance() {
    let name = "docs/use/handlers.md";
    let page = fs::read_to_string(root().join(name)).expect("is there");
    let said = typing::run_page(name, &page);
    // What was typed stands behind a `$`; what it said follows.
    let after = |command: &str| {
        let mut lines = said.lines().skip_while(|line| !line.contains(command));
        assert!(lines.next().is_some(), "the page types {command}:\n{said}");
        let answer = lines.take_while(|line| !line.starts_with("$ "));
        answer.collect::<Vec<_>>().join("\n")
    };
    let overdraft = after("\"amount\": 70");
    assert!(overdraft.contains("code 3 'ada' has 3"), "{overdraft}");
    let stranger = after("--key mallory");
    assert!(stranger.contains("code 5 'ada' belongs to"), "{stranger}");
    assert_eq!(after("get --certified --proof bea.proof bea"), "7");
    assert!(!after("verify --genesis").is_empty());
}

#[test]
fn what_dev_says_to_type_next_opens_an_account() {
    let said = typing::run_next_steps("accounts");
    assert!(said.contains("{\"open\":{\"account\":\"ada\""), "{said}");
}
