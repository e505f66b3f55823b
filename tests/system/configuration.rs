//! `config check` agrees with `start`, and one environment can serve unrelated commands.

use std::fs;
use std::net::TcpListener;

use serde_json::Value;

use crate::support::{Place, assert_error, code, err, with_changed};

/// Creates the member `alice`, with timeouts that a busy machine meets.
fn founded() -> Place {
    let place = Place::new();
    let public = place.done("key generate --dir alice");
    place.write("alice.json", public);
    place.done("init --founder alice.json --out alice/genesis.json");
    let path = place.path("alice/member.toml");
    let mut settings = fs::read(&path).expect("settings");
    set(&mut settings, "progress_timeout_first_ms", "60000");
    set(&mut settings, "progress_timeout_least_ms", "60000");
    fs::write(path, settings).expect("written");
    place
}

fn set(settings: &mut Vec<u8>, key: &str, value: &str) {
    let text = String::from_utf8_lossy(settings).replace(&format!("\n{key} ="), "\n#");
    *settings = format!("{key} = {value}\n{text}").into();
}

/// Asserts that both commands fail with the same error and advice, which contain `reason`.
fn assert_both_reject(place: &Place, options: &[&str], reason: &str) {
    let [checked, started] = [&["config", "check"][..], &["start"]].map(|command| {
        let (code, text) = place.ends(&[command, &["--dir", "alice"], options].concat());
        assert_eq!(code, Some(1), "{command:?}, {reason}: {text}");
        text.split_once("error: ").expect(&text).1.to_owned()
    });
    assert!(checked.contains(reason), "{reason}: {checked}");
    assert_eq!(checked, started);
}

#[test]
fn config_check_rejects_the_settings_that_start_rejects() {
    let place = founded();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = format!("'{}'", taken.local_addr().expect("an address"));
    for (key, value, reason) in [
        ("tables", "'rebd'", "no table engine 'rebd'"),
        ("log_level", "'consortium=loud'", "log_level"),
        ("overlay", "'swam'", "full-gossip"),
        ("observer", "true", "must not set 'observer = true'"),
        ("listen_p2p", &taken, "(listen_p2p)"),
    ] {
        with_changed(
            &place.path("alice/member.toml"),
            |settings| set(settings, key, value),
            || assert_both_reject(&place, &[], reason),
        );
    }
    assert_both_reject(&place, &["--genesis", "absent.json"], "absent.json");
    place.done("config check --dir alice");
    assert!(!place.path("alice/data").exists());
}

#[test]
fn config_check_accepts_a_running_member_and_rejects_data_that_does_not_fit() {
    let place = founded();
    let member = place.start("alice");
    place.done("space create a/ --writers=alice --dir=alice");
    place.done("config check --dir alice");
    assert_eq!(member.end("INT"), Some(0));

    place.done("init --founder alice.json --name other");
    assert_both_reject(&place, &["--genesis", "genesis.json"], "contains chain");
    with_changed(
        &place.path("alice/data/STORE"),
        |bytes| bytes[25] ^= 1,
        || assert_both_reject(&place, &[], "damaged"),
    );
    with_changed(
        &place.path("alice/member.toml"),
        |settings| set(settings, "tables", "'memory'"),
        || assert_both_reject(&place, &[], "created by engine 'redb'"),
    );
    fs::remove_dir_all(place.path("alice/data")).expect("removed");
    assert_both_reject(&place, &[], "must not vote");
    fs::remove_file(place.path("alice/consensus.key")).expect("removed");
    assert_both_reject(&place, &[], "consensus.key");
}

#[test]
fn a_variable_without_its_command_is_never_ignored_in_silence() {
    let place = founded();
    let run = |line: &str, variables: &[(&str, &str)]| {
        let mut command = place.program("--dir alice -o json");
        command
            .args(line.split(' '))
            .envs(variables.iter().copied());
        let output = command.output().expect("the program runs");
        assert_eq!(code(&output), 0, "{line}: {}", err(&output));
        let document: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        (document, err(&output).to_string())
    };
    let (_, notes) = run("config check", &[("CONSORTIUM_TABLES", "invoice")]);
    assert!(notes.contains("CONSORTIUM_TABLES is ignored"), "{notes}");

    let readers = ("CONSORTIUM_FOR", "bob");
    let mut add = place.program("token add a --may=read --dir=alice");
    let refused = add.envs([readers]).output().expect("the program runs");
    assert_error(
        &err(&refused),
        "invalid_arguments: CONSORTIUM_TOKEN_ADD_FOR",
    );
    let (token, notes) = run(
        "token add c --may read",
        &[readers, ("CONSORTIUM_TOKEN_ADD_FOR", "1h")],
    );
    assert!(token["expires"].is_string(), "{token}");
    assert!(!notes.contains("CONSORTIUM_FOR"), "{notes}");
}
