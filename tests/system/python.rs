//! The Python client: its own tests, with the built wheel installed.
//!
//! Source: `docs/use/python.md`. In: `clients/python`, the built program, and the Python that
//! `./test` installs or `TEST_PYTHON` names. Out: what the tool that failed said.
//! Holds: nothing is written into the checkout, and nothing is fetched.
//! Elsewhere: the tests themselves (`clients/python/tests`), and its lints (`.ci/lint-scripts`).

use std::path::{Path, PathBuf};
use std::process::Command;

use consortium_testing::tiered;
use tempfile::TempDir;

use crate::excerpt::excerpt;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// The line above each failure that `unittest` reports.
const FAILURES: &str = "======================================================================";

/// The modules of the default run. The others vary what the shared behaviours of all clients test.
const QUICK_MODULES: [&str; 8] = [
    "confidential",
    "entries",
    "events",
    "imports",
    "outcome",
    "rule_mentions",
    "tree",
    "updates",
];

/// Returns `TEST_PYTHON`, or else the Python that `./test` installs with the client's libraries.
pub(crate) fn interpreter() -> PathBuf {
    let installed = Path::new(ROOT).join("target/servers/python/bin/python");
    std::env::var_os("TEST_PYTHON").map_or(installed, PathBuf::from)
}

/// A copy of the client, and a Python with its tools.
struct Checkout {
    folder: TempDir,
    python: PathBuf,
}

impl Checkout {
    fn new() -> Option<Self> {
        let python = interpreter();
        if !python.exists() {
            consortium_testing::skip("Python with the client's tools is not installed");
            return None;
        }
        let folder = tempfile::tempdir().expect("a folder");
        let mut copy = Command::new("cp");
        let copy = copy.arg("-R").arg(format!("{ROOT}/clients/python/."));
        assert!(copy.arg(folder.path()).status().expect("cp runs").success());
        Some(Self { folder, python })
    }

    /// Runs `python -m` with `words`, which must succeed; gives what it said.
    fn run(&self, words: &str) -> String {
        let output = Command::new(&self.python)
            .arg("-m")
            .args(words.split(' '))
            .current_dir(self.folder.path())
            .env("PYTHONPATH", self.folder.path().join("installed"))
            .env("TEST_PROGRAM", env!("CARGO_BIN_EXE_consortium"))
            .env("TEST_GOLDEN", format!("{ROOT}/tests/golden"))
            .env("TEST_PAGE", format!("{ROOT}/docs/use/python.md"))
            .output()
            .expect("Python runs");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let status = output.status;
        assert!(
            status.success(),
            "{words}: {status}\n{}",
            excerpt(&said, FAILURES)
        );
        said
    }
}

#[test]
fn the_installed_wheel_passes_its_tests_with_members_that_run() {
    let Some(checkout) = Checkout::new() else {
        return;
    };
    checkout.run("build --no-isolation");
    checkout.run("pip install --no-index --no-deps -f dist --target installed consortium-client");
    let folder = checkout.folder.path();
    std::fs::remove_dir_all(folder.join("consortium")).expect("only the wheel is left");
    assert!(folder.join("installed/consortium/py.typed").exists());

    let modules = QUICK_MODULES.map(|name| format!(" tests.test_{name}"));
    let selected = tiered(modules.concat(), String::new());
    let said = checkout.run(&format!("unittest --verbose{selected}"));
    assert!(
        said.trim_end().ends_with("\nOK"),
        "{}",
        excerpt(&said, FAILURES)
    );
}
