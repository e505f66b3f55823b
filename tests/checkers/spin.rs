//! Spin searches every state of two models: `decision.pml`, which decides one height across changes
//! of the leader, and `view_change.pml`, which changes the committee.
//!
//! A model without errors could also be one that does nothing, or whose properties cannot fail. The
//! tests therefore require that each model reaches its goals, and
//! that every rule is needed.

use std::fs;
use std::process::Command;

use super::output_of;

/// A model and what is expected of it.
struct Model {
    source: &'static str,
    /// The variables that must become true in some run.
    goals: &'static [&'static str],
    /// Each switch that removes a rule, with a property that must then fail.
    rules: &'static [(&'static str, &'static str)],
}

const DECISION: Model = Model {
    source: include_str!("decision.pml"),
    goals: &["decided_without_accept", "witnessed_over_lock"],
    rules: &[
        ("WITHOUT_WITNESSES", "agreement"),
        ("WITHOUT_LOCK_OVER_WRITES", "agreement"),
        ("WITHOUT_WRITES_OVER_LOCK", "agreement"),
        ("WITHOUT_LOCK_WINNING_TIE", "agreement"),
        ("WITHOUT_EARLIEST_DATE", "agreement"),
        ("WITHOUT_LATER_WRITES", "agreement"),
        ("WITHOUT_SECOND_WITNESS", "bound_is_stored"),
        ("WITHOUT_UNANIMITY", "agreement"),
        ("WITHOUT_PROVED_LOCK", "agreement"),
        ("WITHOUT_ONE_RULE_FOR_ALL", "agreement"),
        ("WITHOUT_DURABLE_WRITE", "agreement"),
        ("WITHOUT_DURABLE_LOCK", "agreement"),
        ("WITHOUT_PROMISE_IN_REPORT", "no_false_evidence"),
        ("WITHOUT_LATE_ACCEPT", "decision_spreads"),
        ("WITHOUT_PROMISE_IN_LATE_ACCEPT", "no_false_evidence"),
        ("WITHOUT_RESIGNATION", "no_false_evidence"),
        ("WITHOUT_DURABLE_FIRST_PROPOSAL", "no_false_evidence"),
    ],
};

const VIEW_CHANGE: Model = Model {
    source: include_str!("view_change.pml"),
    goals: &["completed_with_late_key", "completed_after_second_call"],
    rules: &[
        ("WITHOUT_LAST_BLOCK", "one_successor"),
        ("WITHOUT_LAST_BLOCK", "one_chain"),
        ("WITHOUT_EMPTY_BLOCK", "one_successor"),
        ("WITHOUT_LATEST_ASSEMBLE", "seats_have_keys"),
        ("WITHOUT_ANNOUNCED_COMMITTEE", "next_view_is_fresh"),
        ("WITHOUT_CERTIFICATE_FIRST", "next_view_is_provable"),
        ("WITHOUT_LATE_KEYS", "change_completes"),
        ("WITHOUT_CALL_IN_KEY", "seats_have_keys"),
        ("WITHOUT_FRESH_MINIMUM", "next_view_is_fresh"),
        ("WITHOUT_CARRIED_MAXIMUM", "no_forged_history"),
        ("WITHOUT_ERASURE", "no_forged_history"),
        ("WITHOUT_ERASURE_ON_LEAVING", "no_forged_history"),
        ("WITHOUT_KEEPING_CARRIED_KEY", "seats_have_keys"),
        ("WITHOUT_KEEPING_KEY_UNTIL_CERTIFIED", "change_completes"),
        ("WITHOUT_LATE_THEFT", "no_forged_history"),
    ],
};

/// What Spin prints if it has left out states. It reports no error in that case.
const TRUNCATIONS: [&str; 3] = [
    "max search depth too small",
    "Search not completed",
    "MEMLIM",
];

fn has_spin() -> bool {
    let is_installed = Command::new("spin").arg("-V").output().is_ok();
    if !is_installed {
        consortium_testing::skip("Spin is not installed");
    }
    is_installed
}

/// Generates the verifier with these preprocessor definitions, runs it, and returns its report.
fn search(model: &Model, definitions: &[&str]) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("model.pml"), model.source).expect("the model is written");

    let definitions = definitions.iter().map(|name| format!("-D{name}"));
    output_of(
        Command::new("spin")
            .args(definitions)
            .args(["-a", "model.pml"])
            .current_dir(&directory),
    );

    // Every step uses shared variables, so partial order reduction would save nothing.
    output_of(
        Command::new("cc")
            .args(["-w", "-DSAFETY", "-DNOREDUCE", "-DMEMLIM=1024"])
            .args(["-o", "pan", "pan.c"])
            .current_dir(&directory),
    );
    output_of(Command::new(directory.path().join("pan")).current_dir(&directory))
}

/// Requires that Spin finds a state in which `property` is false. It is the only assertion then.
fn assert_violated(model: &Model, property: &str, switches: &[&str]) {
    let definition = format!("PROPERTY={property}");
    let report = search(model, &[switches, &[definition.as_str()]].concat());

    let is_violated = report.contains("pan:1: assertion violated");
    assert!(is_violated, "{property} holds with {switches:?}:\n{report}");
}

/// Requires that a complete search finds no error, and that the model reaches each of its goals.
fn assert_holds(model: &Model) {
    if !has_spin() {
        return;
    }

    let report = search(model, &[]);
    println!("{report}");
    assert!(report.contains("Full statespace search"));
    assert!(report.contains("errors: 0\n"));
    for truncation in TRUNCATIONS {
        assert!(!report.contains(truncation), "{truncation}");
    }

    for goal in model.goals {
        assert_violated(model, &format!("!{goal}"), &[]);
    }
}

/// Requires a counterexample for every switch of the model.
fn assert_rules_are_needed(model: &Model) {
    let is_separator = |letter: char| !letter.is_ascii_uppercase() && letter != '_';
    let words = model.source.split(is_separator);
    for switch in words.filter(|word| word.starts_with("WITHOUT_")) {
        let is_listed = model.rules.iter().any(|(listed, _)| *listed == switch);
        assert!(is_listed, "{switch} is not among the model's rules");
    }
    if !has_spin() {
        return;
    }

    for (switch, property) in model.rules {
        assert_violated(model, property, &[switch]);
    }
}

#[test]
#[ignore = "long: it searches more than a million states"]
fn a_decision_keeps_every_property_in_every_state() {
    assert_holds(&DECISION);
}

#[test]
#[ignore = "long: it compiles a verifier for each rule"]
fn removing_any_rule_of_a_decision_gives_a_counterexample() {
    assert_rules_are_needed(&DECISION);
}

#[test]
#[ignore = "long: it searches more than a million states"]
fn a_change_of_the_committee_keeps_every_property_in_every_state() {
    assert_holds(&VIEW_CHANGE);
}

#[test]
#[ignore = "long: it compiles a verifier for each rule"]
fn removing_any_rule_of_a_change_of_the_committee_gives_a_counterexample() {
    assert_rules_are_needed(&VIEW_CHANGE);
}
