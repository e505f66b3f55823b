//! Runs the tests of the Python client in `clients/python/tests` against running members.
//!
//! They use the native module that Cargo has built, and the Python that `./test` installs or that
//! `TEST_PYTHON` names. `deploy/checks/clients` tests the wheel, and `.ci/lint-scripts` the types.

use std::path::{Path, PathBuf};
use std::process::Command;

use consortium_testing::tiered;

use crate::excerpt::excerpt;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// The line above each failure that `unittest` reports.
const FAILURES: &str = "======================================================================";

/// The modules of the default run. The others vary what the shared behaviours of all clients test.
const QUICK_MODULES: [&str; 9] = [
    "disclosure",
    "entries",
    "exact_json",
    "imports",
    "packages",
    "rulebook",
    "tree",
    "updates",
    "waiting",
];

/// Returns `TEST_PYTHON`, or else the Python that `./test` installs with the client's libraries.
pub(crate) fn interpreter() -> PathBuf {
    let installed = Path::new(ROOT).join("target/servers/python/bin/python");
    std::env::var_os("TEST_PYTHON").map_or(installed, PathBuf::from)
}

#[test]
fn the_package_passes_its_tests_with_members_that_run() {
    let python = interpreter();
    if !python.exists() {
        return consortium_testing::skip("Python with the client's tools is not installed");
    }

    let quick = Vec::from(QUICK_MODULES.map(|name| format!("tests.test_{name}")));
    let package = Path::new(ROOT).join("clients/python");
    let output = Command::new(python)
        .args(["-B", "-m", "unittest", "--verbose"])
        .args(tiered(quick, Vec::new()))
        .current_dir(&package)
        .env("PYTHONPATH", &package)
        .env("TEST_PROGRAM", env!("CARGO_BIN_EXE_consortium"))
        .env("TEST_GOLDEN", format!("{ROOT}/tests/golden"))
        .env("TEST_PAGE", format!("{ROOT}/docs/use/python.md"))
        .output()
        .expect("Python runs");

    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(
        output.status.success() && said.trim_end().ends_with("\nOK"),
        "{}",
        excerpt(&said, FAILURES)
    );
}
