//! Runs the saved plans and some seeds.

use std::fs;
use std::process::Command;

use consortium_testing::tiered;

/// A saved plan with this line needs real processes.
const REAL: &str = "# Run this with --real.";

/// Runs the simulator, checks its exit code, and returns its output.
fn business(arguments: &str, code: i32) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_business"))
        .args(arguments.split_whitespace())
        .args(["--jobs", "1", "--out", env!("CARGO_TARGET_TMPDIR")])
        .output()
        .expect("the simulator starts");

    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{arguments}\n{text}");
    text
}

/// Returns the name of each plan in `dir`, and the arguments that run it.
fn saved(dir: &str) -> Vec<(String, String)> {
    let mut plans = Vec::new();
    for entry in fs::read_dir(dir).expect("the directory exists").flatten() {
        let file = entry.file_name().display().to_string();
        let Some(name) = file.strip_suffix(".plan") else {
            continue;
        };

        let text = fs::read_to_string(entry.path()).expect("text");
        let option = if text.contains(REAL) { "--real" } else { "" };
        plans.push((name.into(), format!("{dir}/{file} {option}")));
    }

    assert!(!plans.is_empty(), "{dir} has no plans");
    plans
}

fn assert_plans_need_no_exception(dir: &str) {
    for (_, arguments) in saved(dir) {
        let output = business(&arguments, 0);
        assert!(!output.contains("needs the exception"), "{output}");
    }
}

#[test]
fn the_main_plans_pass_without_an_exception() {
    assert_plans_need_no_exception("plans");
}

#[test]
#[ignore = "long: each of these plans founds a ledger to repeat one rare order of steps"]
fn the_plans_of_fixed_faults_pass_without_an_exception() {
    assert_plans_need_no_exception("plans/long");
    assert_plans_need_no_exception("plans/plants");
}

#[test]
#[ignore = "long: each of these plans founds a ledger to repeat one rare order of steps"]
fn the_plans_that_meet_a_limit_need_no_other_exception() {
    for (_, arguments) in saved("plans/rejections") {
        let allowed = "needs the exception named-in-a-proposal";
        let output = business(&arguments, 0).replace(allowed, "");
        assert!(!output.contains("needs the exception"), "{output}");
    }
}

#[test]
#[ignore = "long: it checks the list of exceptions, and no behaviour of the product"]
fn every_exception_is_still_needed() {
    for (name, arguments) in saved("plans/exceptions") {
        let output = business(&format!("{arguments} --without {name}"), 1);
        assert!(
            output.contains(&format!("needs the exception {name}.")),
            "{output}"
        );
    }
}

#[test]
#[ignore = "long: it runs the plans of the planted bugs again"]
fn the_plan_of_a_planted_bug_fails_with_it() {
    for (bug, arguments) in saved("plans/plants") {
        business(&format!("{arguments} --plant {bug}"), 1);
    }
}

#[test]
fn seeds_pass_and_the_tenth_repeats_exactly() {
    let short = "--first 10 --seeds 1 --steps 15";
    business(tiered(short, "--first 7 --seeds 4 --steps 40"), 0);
}
