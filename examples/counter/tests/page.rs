//! Runs `quickstart` and the commands of `docs/use/write-an-application.md` with this program.
//!
//! `tests/system/docs/` explains how the blocks of a page are run.

use std::fs;
use std::path::Path;
use std::process::Command;

#[expect(dead_code, reason = "the counter suggests no first operation")]
#[path = "../../../tests/system/docs/typing.rs"]
mod typing;

const NAME: &str = "counter";
const PROGRAM: &str = env!("CARGO_BIN_EXE_counter");
const PAGE: &str = "docs/use/write-an-application.md";

fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).expect("the repository")
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect("the file exists")
}

#[test]
fn the_page_adds_to_the_counter_and_reads_it() {
    let transcript = typing::run_page(PAGE, &read(PAGE));
    let mut lines = transcript
        .lines()
        .skip_while(|line| !line.contains(" query"));
    assert_eq!(lines.nth(1), Some("12"), "{transcript}");
}

#[test]
fn the_page_shows_the_order_book_as_it_is_compiled() {
    let source = read("examples/order-book/src/book.rs");
    assert!(read(PAGE).contains(&source));
}

#[test]
fn the_readme_shows_the_whole_counter() {
    let source = read("examples/counter/src/main.rs");
    let (_comment, code) = source.split_once("\n\n").expect("a module comment");
    assert!(read("README.md").contains(code));
}

#[test]
fn the_quickstart_survives_its_leader_and_adds_a_member_from_a_checkpoint() {
    let output = Command::new(root().join("quickstart"))
        .arg(PROGRAM)
        .output()
        .expect("it runs");

    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}{errors}");
    assert!(printed.contains("fetched the checkpoint"), "{printed}");
}
