//! Runs the commands of `docs/use/write-an-application.md` with the program of this package.
//!
//! `tests/system/docs/` explains how the blocks of a page are run.

use std::fs;
use std::path::Path;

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
