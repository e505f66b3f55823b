//! Runs the commands of the page about writing an engine, with the program of this package.
//!
//! The page is `docs/use/write-an-engine.md`.
//! `tests/system/docs/` explains how the blocks of a page are run.

use std::fs;
use std::path::Path;

#[expect(dead_code, reason = "the other pages use the rest")]
#[path = "../../../tests/system/docs/typing.rs"]
mod typing;

const NAME: &str = "echo-engine";
const PROGRAM: &str = env!("CARGO_BIN_EXE_echo-engine");

fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = package.ancestors().nth(2);
    root.expect("this package stands two folders below the root")
}

#[test]
fn dev_runs_with_the_engine_and_a_write_is_proved() {
    let name = "docs/use/write-an-engine.md";
    let page = fs::read_to_string(root().join(name)).expect("is there");
    let said = typing::run_page(name, &page);
    for words in [
        "\"group_engine\": \"echo\"",
        "persistence  durable",
        "ledger_sequence",
    ] {
        assert!(said.contains(words), "'{words}' is not in:\n{said}");
    }
}
