//! Runs tests that are written in JavaScript against the built program.
//!
//! In: files for `node --test`. Out: what they said, where one failed.
//! Holds: a tool that is missing is named in a line that begins with `skipped: `.

use std::io::{Write as _, stderr};
use std::process::Command;

/// Whether the command of `words` succeeds; where not, says that `what` is left out for `need`.
pub(crate) fn has(words: &[&str], what: &str, need: &str) -> bool {
    let ran = Command::new(words[0]).args(&words[1..]).output();
    let is_there = ran.is_ok_and(|ran| ran.status.success());
    if !is_there {
        // Past the capture of a test that passes.
        writeln!(stderr(), "skipped: {what}: it needs {need}").expect("somebody listens");
    }
    is_there
}

pub(crate) fn has_node(what: &str) -> bool {
    let is_recent = "process.exit(parseInt(process.versions.node) >= 18 ? 0 : 1)";
    has(&["node", "-e", is_recent], what, "Node 18 or later")
}

/// Runs the tests of `file`, behind the words of a command that `wraps` them.
pub(crate) fn run(wraps: &[&str], file: &str) {
    let words = [wraps, &["node", "--test", "--test-reporter=spec", file]].concat();
    let ran = Command::new(words[0])
        .args(&words[1..])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .env("PROGRAM", env!("CARGO_BIN_EXE_consortium"))
        .output()
        .expect("node starts");
    let said = [ran.stdout, ran.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(ran.status.success(), "{file}:\n{said}");
}
