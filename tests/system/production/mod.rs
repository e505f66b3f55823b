//! Follows `docs/operate/production.md`, with each machine in a network namespace of its own.
//!
//! The guide consists of shell commands, so the scenario is the shell script `production/follow`.
//! It can also be run by hand, with the path of the program as its argument.

use std::process::{Command, Stdio};

/// The status with which the script reports that this machine cannot provide its namespaces.
const UNAVAILABLE: i32 = 77;

/// Seconds until a scenario that hangs is ended.
const SECONDS_MAX: &str = "300";

#[test]
fn four_organisations_that_follow_the_guide_run_a_ledger_that_only_they_can_use() {
    let output = Command::new("timeout")
        .args(["--signal=KILL", SECONDS_MAX])
        .args(["bash", "tests/system/production/follow"])
        .arg(env!("CARGO_BIN_EXE_consortium"))
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .stdin(Stdio::null())
        .output()
        .expect("bash runs");
    let steps = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(UNAVAILABLE) {
        consortium_testing::skip(&format!("the production guide: {errors}"));
        return;
    }
    assert!(
        output.status.success(),
        "{}\n{steps}{errors}",
        output.status
    );
    assert!(steps.ends_with("every section was followed\n"), "{steps}");
}
