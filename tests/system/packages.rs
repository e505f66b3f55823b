//! Packs the Python and JavaScript clients as a release does, and runs the programs of the manual
//! with the installed packages, outside the checkout.

use std::path::Path;
use std::process::Command;

use crate::private_fields::shell::assert_contains;
use crate::python::interpreter;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const PROGRAM: &str = env!("CARGO_BIN_EXE_consortium");

/// Runs a script of `deploy`, which must succeed, and returns its output.
fn run(script: &str, arguments: &[&Path]) -> String {
    let output = Command::new(Path::new(ROOT).join("deploy").join(script))
        .args(arguments)
        .output()
        .expect("the script runs");

    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{script} failed:\n{said}");
    said
}

#[test]
fn the_wheel_and_the_npm_package_run_the_programs_of_the_manual() {
    let python = interpreter();
    if !python.with_file_name("maturin").exists() {
        return consortium_testing::skip("Python with the client's tools is not installed");
    }

    let program = Path::new(PROGRAM);
    let modules = program.parent().expect("the program is in a directory");
    let packages = tempfile::tempdir().expect("a temporary directory");
    run("steps/clients", &[modules, packages.path(), &python]);
    let said = run("checks/clients", &[packages.path(), program]);

    // The output of each program follows a line that ends with a colon.
    let (python, javascript) = said.split_once("javascript.md").expect("both pages run");
    assert_contains(
        python,
        &[":\ndenied: ", "('alice',) b'120 EUR'\n", "invoices/19"],
    );
    assert_contains(
        python,
        &[
            ":\nboth parties sign\n",
            "/17' b'price 120' ('alice', 'bob')",
        ],
    );
    assert_contains(
        javascript,
        &[
            ":\nboth parties sign\n",
            "deals/17 price 120 [ 'alice/maker', 'bob/bank' ]",
        ],
    );
}
