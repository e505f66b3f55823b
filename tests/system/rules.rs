//! Rules on running members. The test of `docs/use/rules.md` runs the ordinary commands, so this
//! file has what must fail or warn.

use serde_json::json;

use crate::support::{Dev, Place, code, err};

/// Runs a command on the ledger, checks its exit code, and returns its standard error.
fn run(place: &Place, line: &str, exit: i32) -> String {
    let line = format!("{line} --dir ledger");
    let output = place.run(&line);
    assert_eq!(code(&output), exit, "{line}: {}", err(&output));
    err(&output)
}

fn says(place: &Place, line: &str, exit: i32, expected: &str) {
    place.says(&format!("{line} --dir ledger"), exit, expected);
}

/// Returns the messages of the rules that `space show` prints with these arguments.
fn shown(place: &Place, arguments: &str) -> Vec<String> {
    let line = format!("space show {arguments} --dir ledger");
    let text = place.done(&line);
    let lines = text.lines().filter_map(|line| line.strip_prefix('"'));
    let messages = lines.filter_map(|line| Some(line.split_once('"')?.0.to_owned()));
    messages.collect()
}

#[test]
fn rules_are_set_tried_weakened_and_proved_from_the_command_line() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice,bob");
    let (positive, small) = ("positive = 'new > 0'\r\n", "small = 'new < 10'\r\n");
    for (name, text) in [
        ("one rule", format!("\u{feff}{positive}")),
        ("one", positive.into()),
        ("two", format!("{positive}{small}")),
        ("none", String::new()),
        ("listed", "listed = 'new <= get(\"n/1\") + 0.5'".into()),
        ("kept", "kept = 'onForget(false)'".into()),
        ("stays", "stays = 'new != null && signed(\"alice\")'".into()),
        ("reading", "known = 'get(\"open/\" + key) == new'".into()),
    ] {
        place.write(name, text);
    }
    run(&place, "space create n/ --writers alice --rules two", 0);
    run(&place, "submit --as alice put n/1 5", 0);
    // A scratch pad takes this key only until it has a protected space.
    run(&place, "submit put c/1 junk", 0);
    dry_runs_change_nothing(&place);
    a_sole_owner_is_told_how_to_start_the_vote(&place);
    joint_owners_weaken_rules_together(&place);
    unprotected_reads_cause_warnings(&place);
    a_claimed_space_gets_its_writers_after_its_rules(&place);
    frozen_entries_are_reported_before_rules_are_set(&place);
    only_a_vote_erases_against_a_rule(&place);
}

fn frozen_entries_are_reported_before_rules_are_set(place: &Place) {
    run(place, "space create z/ --writers alice", 0);
    run(place, "submit --as alice put z/1 60.5", 0);
    run(place, "submit --as alice put z/2 60.6", 0);
    let frozen = "would_freeze: z/2 would be frozen, because rule \"listed\" is not met";
    says(place, "space change z/ --rules listed --dry-run", 1, frozen);
    assert!(shown(place, "z/").is_empty());
    says(place, "space change z/ --rules listed", 0, "freeze 1 of 2");
}

fn only_a_vote_erases_against_a_rule(place: &Place) {
    run(place, "space change f/ --rules kept", 0);
    run(place, "submit --as alice put f/1 secret", 0);
    says(
        place,
        "forget f/1 --as alice",
        1,
        "rule: \"kept\" is not met",
    );
    run(place, "forget f/1 --vote", 0);
    says(place, "get f/1", 1, "forgotten");
}

fn a_claimed_space_gets_its_writers_after_its_rules(place: &Place) {
    let create = "space create c/ --writers bob --evict --rules one --as alice --dir ledger";
    let space = place.json(create);
    assert_eq!(space["writers"], json!(["bob"]));
    says(place, "submit --as bob put c/1 0", 1, "rule");

    // If the rules are rejected, the writers must not be able to write without them.
    let create = "space create _tables/alice/ --writers bob --evict --rules one --as alice";
    says(place, create, 1, "bad_rules: only your key may write there");
    let listed = place.json("space show _tables/ --dir ledger");
    let writers = listed["spaces"][0]["writers"].as_array().expect("a list");
    assert!(!writers.contains(&json!("bob")), "{listed}");
}

fn dry_runs_change_nothing(place: &Place) {
    run(place, "space create f/ --writers alice --forgettable", 0);
    let private = "_private/alice/p/ --writers alice,bob --readers bob --hide-keys";
    run(place, &format!("space create {private} --rules stays"), 0);
    let tried = |operation: &str, exit, expected| {
        says(
            place,
            &format!("submit --dry-run {operation}"),
            exit,
            expected,
        );
    };
    tried("--as alice put n/1 6", 0, "nothing was submitted");
    tried("--as alice put f/1 secret", 0, "nothing was submitted");
    tried("--as alice put _private/alice/p/1 secret", 0, "would pass");
    tried(
        "--as bob put _private/alice/p/1 secret",
        1,
        "rule: \"stays\" is not met",
    );
    tried(
        "--as alice put n/1 60",
        1,
        "rule: rule \"small\" is not met",
    );
    tried("--as alice put n/1 six", 1, "rule: is not valid JSON");
    tried("--as alice cas n/1 4 6", 1, "mismatch");
    tried("--as bob put n/1 6", 1, "denied: only alice may write");
    tried("-", 2, "conflicting_options");
    let events = place.done("tail --prefix n/1 --dir ledger");
    assert_eq!(events.matches("\"put\"").count(), 1, "{events}");
}

fn a_sole_owner_is_told_how_to_start_the_vote(place: &Place) {
    let history = place.json("history n/1 --dir ledger");
    let height = &history["entries"][0]["height"];
    let weaken = ["space", "change", "n/", "--rules", "one rule"];
    let refused = place.run(&[&weaken[..], &["--dir", "ledger"]].concat());
    assert_eq!(code(&refused), 1, "{}", err(&refused));
    assert_eq!(shown(place, "n/"), ["positive", "small"]);

    let advice = err(&refused);
    let command = advice.split('`').find(|it| it.starts_with("consortium "));
    let command = shlex::split(command.expect(&advice)).expect("a shell command");
    place.done(&Vec::from_iter(command[1..].iter().map(String::as_str)));
    run(place, "submit --as alice put n/1 60", 0);
    assert_eq!(shown(place, "n/"), ["positive"]);
    let then = shown(place, &format!("n/ --at {height}"));
    assert_eq!(then, ["positive", "small"]);
    let listed = place.json("space show n/ --dir ledger");
    let expected = json!([{"message": "positive", "expression": "new > 0"}]);
    assert_eq!(listed["rules"][0]["rules"], expected);

    for (version, has_small) in [(1, true), (2, false)] {
        let rules = shown(place, &format!("n/1 --for-version {version} --proof p"));
        assert_eq!(rules.len(), 1 + usize::from(has_small));
        let verified = place.done("verify --genesis ledger/genesis.json --proof p");
        assert!(verified.contains("new > 0"), "{verified}");
        assert_eq!(verified.contains("new < 10"), has_small, "{verified}");
    }
    says(place, "space show n/1 --for-version 3", 1, "no_version");
}

fn joint_owners_weaken_rules_together(place: &Place) {
    run(place, "space create j/ --writers alice --as alice", 0);
    run(place, "space change j/ --owner alice,bob", 0);
    for (file, expected) in [("one", &["positive"][..]), ("none", &[])] {
        let change = format!("space change j/ --rules {file} --as");
        says(place, &format!("{change} alice"), 0, "waiting for bob");
        assert_ne!(shown(place, "j/"), expected);
        run(place, &format!("{change} bob"), 0);
        assert_eq!(shown(place, "j/"), expected);
    }
}

fn unprotected_reads_cause_warnings(place: &Place) {
    let create = "space create w/ --writers alice --forgettable --evict --rules reading";
    let said = run(place, create, 0);
    assert!(said.contains("no single space protects"), "{said}");
    assert!(said.contains("uses the contents of old or new"), "{said}");
    run(place, "space create open/ --writers everybody", 0);
    says(place, "space show w/", 0, "which everybody may write");
    says(
        place,
        "space create e/ --writers bob --rules none",
        2,
        "invalid_rules: no rules",
    );
}
