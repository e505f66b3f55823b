//! Runs tests that are written in JavaScript against the built program, with `node --test`.

use std::process::Command;

use crate::excerpt::excerpt;

/// The line above the failures that Node.js repeats at the end of its report.
const FAILURES: &str = "failing tests:";

/// Returns whether the command `args` succeeds. If it fails, reports that the test `what` is
/// skipped because `need` is missing.
pub(crate) fn has(args: &[&str], what: &str, need: &str) -> bool {
    let ran = Command::new(args[0]).args(&args[1..]).output();
    let is_there = ran.is_ok_and(|ran| ran.status.success());
    if !is_there {
        consortium_testing::skip(&format!("{what}: it needs {need}"));
    }
    is_there
}

pub(crate) fn has_node(what: &str) -> bool {
    let is_recent = "process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)";
    has(&["node", "-e", is_recent], what, "Node.js 26 or later")
}

/// Runs the tests in `file`. If `wraps` is not empty, that command starts Node.js.
pub(crate) fn run(wraps: &[&str], file: &str) {
    let args = [wraps, &["node", "--test", "--test-reporter=spec", file]].concat();
    let ran = Command::new(args[0])
        .args(&args[1..])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .env("PROGRAM", env!("CARGO_BIN_EXE_consortium"))
        .output()
        .expect("node starts");
    let text = [ran.stdout, ran.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert!(
        ran.status.success(),
        "{file}:\n{}",
        excerpt(&text, FAILURES)
    );
}
