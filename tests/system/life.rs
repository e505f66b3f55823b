//! Runs short lives of `campaign life`, which executes `docs/operate/procedures.md`.
//!
//! Even the shortest life fails if that page has a block of commands that no step uses.

use std::process::Command;

use crate::stores::{Settings, Store};

fn live(options: &str, variables: &Settings) {
    let status = Command::new(crate::python::interpreter())
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/examples/campaign"))
        .envs(variables.iter().cloned())
        .args(["-B", "-m", "life", "--program"])
        .arg(env!("CARGO_BIN_EXE_consortium"))
        .args(options.split(' '))
        .status();
    assert!(status.expect("`./test` installs Python").success());
}

#[test]
#[ignore = "long: it combines procedures that have tests of their own"]
fn a_business_survives_the_procedures_of_the_manual() {
    let steps = "replace-identity replace-key lose-disk";
    live(&format!("--only {steps}"), &[]);
}

#[test]
#[ignore = "long: it combines procedures that have tests of their own"]
fn a_business_with_a_rulebook_survives_the_procedures_of_the_manual() {
    let steps = "join replace-identity close-sales leave lose-disk";
    live(&format!("--rulebook --only {steps}"), &[]);
}

#[test]
#[ignore = "long: a life of 25 steps"]
fn a_business_survives_procedures_in_a_random_order() {
    live("--steps 25", &[]);
}

#[test]
#[ignore = "long: two lives of a minute each"]
fn a_business_is_restored_from_an_object_store_with_a_gap() {
    for store in [Store::s3_without_versions(), Store::azure()]
        .into_iter()
        .flatten()
    {
        let options = format!("--archive {} --only archive-outage lose-all", store.url);
        live(&options, &store.settings);
    }
}
