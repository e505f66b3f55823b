//! Naming a client: its reading key arrives with its name request, and two options set its rights.

use super::keys::{found, start_all, url};
use super::*;

const DEALS: &str = "_private/alice/deals/";

/// Returns the line of the client `name`, which its machine makes without contacting a member.
fn consent(place: &Place, name: &str, options: &str) -> String {
    let line = format!("client consent alice/{name} --genesis ledger/genesis.json{options}");
    place.done(&line).trim().to_owned()
}

/// Runs a command with only the key of the client `name`, the genesis file and an address.
fn as_client(place: &Place, name: &str, line: &str) -> std::process::Output {
    let api = url(place, "alice");
    let line = format!("{line} --key {name} --genesis ledger/genesis.json --api {api}");
    place.run(&line)
}

#[test]
fn a_client_becomes_a_reader_without_a_command_after_its_name_request() {
    let place = &found("alice");
    let _members = start_all(place, "alice");
    let add_reader = |name: &str| format!("space change {DEALS} --add-readers alice/{name}");
    let add = |name: &str, line: &str| {
        let line = format!("client add {name} {line} --reads all --dir {DIR}");
        let output = place.run(&line);
        assert_eq!(code(&output), 0, "{}", err(&output));
        err(&output)
    };
    run(
        place,
        &format!("space create {DEALS} --readers alice --writers alice --as alice"),
    );
    run(place, &format!("submit put {DEALS}1 secret --as alice"));

    // The client may not submit, so only its member can have sent the announcement.
    for (name, line) in [("far", consent(place, "far", "")), ("near", "near".into())] {
        let said = add(name, &line);
        assert!(!said.contains("not announced"), "{said}");
        run(place, &format!("{} --as alice", add_reader(name)));
        let read = as_client(place, name, &format!("get {DEALS}1"));
        assert_eq!(read.stdout, b"secret\n", "{}", err(&read));
    }

    // These lines name the key and say what is missing. Repeating the command then completes it.
    let short = consent(place, "old", "")[..64 + 1 + 128].to_owned();
    let early = consent(place, "early", " --height 9000000");
    for (name, line, cause) in [
        ("old", short, "the name request does not carry it"),
        ("early", early, "client consent alice/early --height"),
    ] {
        let said = add(name, &line);
        assert!(said.contains(cause), "{said}");
        let grant = format!("{} --as alice", add_reader(name));
        fails(place, &grant, 1, "no_reading_key");

        add(name, &consent(place, name, ""));
        run(place, &grant);
    }

    let cut = &consent(place, "cut", "")[..500];
    fails(
        place,
        &format!("client add cut {cut}"),
        2,
        "no_consent: incomplete",
    );
    assert!(!run(place, "client list").contains("alice/cut"));
}

#[test]
fn two_options_set_both_the_scopes_and_the_limit() {
    let place = &found("alice");
    let _members = start_all(place, "alice");
    let rights = || {
        let listed = place.json(&format!("client list --dir {DIR}"));
        json!([listed["signers"][1]["may"], listed["signers"][1]["writes"]])
    };
    let refusal = |line: &str| {
        let output = as_client(place, "shop", line);
        assert_ne!(code(&output), 0, "{line}");
        err(&output)
    };

    for prefix in ["a/", "b/"] {
        run(
            place,
            &format!("space create {prefix} --writers everybody --as alice"),
        );
    }
    let added = place.run(&format!("client add shop --writes a/ --dir {DIR}"));
    assert_eq!(code(&added), 0, "{}", err(&added));
    assert!(err(&added).contains("--reads all --writes a/"));
    assert_eq!(rights(), json!(["read:a/,submit", ["a/"]]));
    let written = as_client(place, "shop", "submit put a/1 one");
    assert_eq!(code(&written), 0, "{}", err(&written));
    assert_error(&refusal("submit put b/1 one"), "limited");
    assert_error(&refusal("get b/1"), "forbidden: scope");

    for (options, want) in [
        ("--reads all", json!(["read", []])),
        ("--reads b/ --writes c/", json!(["read:b/,submit", ["c/"]])),
        // This changes only the scopes.
        ("--may monitor", json!(["monitor", ["c/"]])),
        ("--writes all", json!(["read,submit", null])),
        ("--writes none", json!([null, []])),
    ] {
        run(place, &format!("client allow shop {options}"));
        assert_eq!(rights(), want, "{options}");
    }

    for (options, cause) in [
        ("", "missing_argument"),
        (
            " --reads all --may read",
            "invalid_arguments: cannot be used with",
        ),
        (
            " --writes all --reads a/,,b/",
            "invalid_scope: invalid prefix",
        ),
    ] {
        fails(place, &format!("client allow shop{options}"), 2, cause);
    }
    assert_eq!(rights(), json!([null, []]));
}
