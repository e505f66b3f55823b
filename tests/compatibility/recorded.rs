//! Checks a stored ledger against its file `expected.json`.
//!
//! From format 3, a script wrote each stored ledger with the release of its format. It knew the
//! result of each operation and the output of each command in advance, and listed them in that file
//! once the ledger had confirmed them. To find the scripts of a format, run
//! `git log -- tests/compatibility/format_N/script`.

use std::fs;

use consortium::blocks::GENESIS_VERSION;
use serde_json::{Value, json};

use crate::fixture::{founders, settle_ports, told, verifies, verify};
use crate::support::{Dev, Place, assert_error, code, err};

/// Verifies everything offline, and returns the events that executing the archive produces.
pub(crate) fn replays_identically(place: &Place) -> Vec<Value> {
    verifies(place);
    let expected = told(place, "expected");
    for (file, texts) in expected["proofs"].as_object().expect("proofs") {
        let shown = verify(place, "--proof", file).to_string();
        for text in texts.as_array().expect("a list") {
            let text = text.as_str().expect("text");
            assert!(shown.contains(text), "{file} lacks {text}: {shown}");
        }
    }
    let tail = "tail --archive archive --genesis ledger/genesis.json --from 0 -o json";
    let events = place.done(&words(tail));
    let events = events.lines().map(serde_json::from_str);
    let events: Vec<Value> = events.collect::<Result<_, _>>().expect("JSON");
    for wanted in expected["results"].as_array().expect("a list") {
        let event = &events[wanted["event"].as_u64().expect("a number") as usize];
        let result = &event["result"];
        let mut bytes = result["value"].as_str().expect("a result").to_owned();
        if result["encoding"] == "utf8" {
            bytes = hex::encode(bytes);
        }
        let found = json!({"event": event["sequence"], "code": result["code"], "bytes": bytes});
        assert_eq!(found, *wanted, "{event}");
    }
    events
}

/// Starts the members, and checks that the stored commands print what they did before. Alice starts
/// from her local database, and bob has to rebuild his from the checkpoint and the log.
pub(crate) fn resume(place: &Place) -> (Dev, Value) {
    settle_ports(place);
    fs::remove_dir_all(place.path("ledger/bob/data/tables")).expect("a database");
    let (dev, expected) = (Dev::start(place, &[]), told(place, "expected"));
    place.agree(&["--dir", "ledger"], founders(place).len());
    for (command, output) in reads(&expected) {
        match output {
            Some(output) => assert_eq!(read(place, command).trim_end(), output, "{command}"),
            None => fails(place, command, ""),
        }
    }
    (dev, expected)
}

/// Runs a stored command. Its release printed what was left of a partly erased record unasked.
fn read(place: &Place, command: &str) -> String {
    run(place, &accepting_partial(command))
}

pub(crate) fn accepting_partial(command: &str) -> String {
    match command.split(' ').next() {
        Some("get" | "list" | "history" | "diff") => format!("{command} --partial"),
        Some(_) | None => command.to_owned(),
    }
}

/// Returns the stored commands that only read, each with its output unless it fails.
fn reads(expected: &Value) -> impl Iterator<Item = (&str, Option<&str>)> {
    let all = expected["reads"].as_array().expect("a list").iter();
    let all = all.map(|read| {
        (
            read["command"].as_str().expect("a command"),
            read["output"].as_str(),
        )
    });
    all.filter(|(command, _)| !command.starts_with("submit"))
}

/// Repeats the `expected` reads once the members agree, and returns each with its exit code and
/// output.
fn read_all(place: &Place, expected: &Value) -> Vec<(String, i32, Vec<u8>)> {
    place.agree(&["--dir", "ledger"], founders(place).len());

    let mut results = Vec::new();
    for (command, _) in reads(expected) {
        let line = format!("{} --dir ledger", accepting_partial(command));
        let output = place.run(&words(&line));
        results.push((command.to_owned(), code(&output), output.stdout));
    }
    results
}

/// Moves the ledger to the newest format, and checks that the `expected` reads do not notice.
pub(crate) fn upgrade(place: &Place, expected: &Value) {
    // The first new block expires old history in any format, so the comparison starts after it.
    place.done(&words("upgrade consent --dir ledger/bob"));
    let before = read_all(place, expected);

    let status = place.json(&words("upgrade consent --dir ledger"));
    assert_eq!(
        status["rules"],
        json!({"format": GENESIS_VERSION, "revision": 0})
    );
    place.until_converted();
    assert_eq!(read_all(place, expected), before);
}

/// Adopts the rulebook `text` again with a further comment, which must change no rule or
/// declaration. `version` is that of the declarations in effect.
pub(crate) fn compiles_to_the_stored_terms(place: &Place, text: &str, version: u64) {
    let text = format!("{text}# again\n");
    fs::write(place.path("again.toml"), text).expect("the file is written");
    let plan = ask(place, "rulebook plan again.toml");
    assert_eq!(plan["changes_spaces"], false, "{plan}");

    for member in founders(place) {
        run(place, &format!("rulebook propose again.toml --as {member}"));
    }
    let history = ask(place, "history _tables/rulebook,terms");
    let declarations = |version: u64| {
        let mut entries = history["entries"].as_array().expect("a list").iter();
        let entry = entries.find(|entry| entry["version"] == version);
        entry.expect("a version")["value"]
            .as_str()
            .expect("a value")
    };
    assert_eq!(declarations(version + 1), declarations(version));
}

/// Runs a write that the client must refuse, because it cannot protect it on this ledger.
pub(crate) fn needs_upgrade(place: &Place, line: &str) {
    let output = place.run(&words(&format!("{line} --dir ledger")));
    assert_error(&err(&output), "needs_upgrade");

    place.until("a warning of that", || {
        let status = place.run(&words("status --dir ledger -o json"));
        let status = String::from_utf8_lossy(&status.stdout);
        status.contains(r#""needs_upgrade""#).then_some(())
    });
}

/// Stops the members once they agree, and replays the old and the new blocks of one of them.
pub(crate) fn stop(place: &Place, dev: Dev) {
    place.agree(&["--dir", "ledger"], founders(place).len());
    assert_eq!(dev.0.end("INT"), Some(0));
    verify(place, "--dir", "ledger/alice");

    let is_rebuilt = place.path("ledger/alice/data/tables/REMADE").exists();
    assert!(!is_rebuilt, "the stored database must be converted");
}

pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command on the ledger, and returns its output.
pub(crate) fn run(place: &Place, line: &str) -> String {
    place.done(&words(&format!("{line} --dir ledger")))
}

/// Like [`run`], for the output in JSON.
pub(crate) fn ask(place: &Place, line: &str) -> Value {
    place.json(&words(&format!("{line} --dir ledger")))
}

/// Runs a command on the ledger that must fail with `reason`.
pub(crate) fn fails(place: &Place, line: &str, reason: &str) {
    let output = place.run(&words(&format!("{line} --dir ledger")));
    let message = err(&output);
    assert_eq!(code(&output), 1, "{line}: {message}");
    assert!(message.contains(reason), "{line}: {message}");
}

/// Returns the name of an event's operation, or its tag if events show it in hex. For a proposal to
/// vote on an operation of the application, it returns the tag of that operation.
pub(crate) fn kind(operation: &Value) -> &str {
    match (operation.as_str(), operation["bytes"].as_str()) {
        (Some(digits), _) => &digits[..2],
        (_, Some(own)) if own.starts_with("0015") => &own[12..14],
        (_, Some(own)) => &own[..4],
        (None, None) => {
            let mut names = operation.as_object().expect("an operation").keys();
            names.next().expect("a name")
        }
    }
}

/// Restores a successor from the archive, and returns the keys of the rows in its state file.
pub(crate) fn row_keys(place: &Place) -> Vec<Vec<u8>> {
    let restore = "restore --archive archive --genesis ledger/genesis.json --dir successor";
    place.done(&words(&format!("{restore} --allow-missing-values")));
    let state = fs::read(place.path("successor/genesis.state")).expect("a state file");
    let mut rest = &state[..];
    if let Some(partners) = rest.strip_prefix(b"consortium partners 1\n") {
        rest = partners;
        take_part(&mut rest).expect("the partners");
    }
    if let Some(ids) = rest.strip_prefix(b"consortium ids 1\n") {
        let (chunks, after) = ids.split_first_chunk().expect("a count");
        rest = after;
        for _ in 0..u32::from_le_bytes(*chunks) {
            take_part(&mut rest).expect("a chunk");
        }
    }
    let after = rest.strip_prefix(b"consortium state 1\n");
    let (executed, after) = after.and_then(<[u8]>::split_first_chunk).expect("a count");
    rest = &after[48 * u64::from_le_bytes(*executed) as usize + 8..];
    let keys_and_values = std::iter::from_fn(|| take_part(&mut rest));
    keys_and_values.step_by(2).map(<[u8]>::to_vec).collect()
}

/// Takes a u32 length and that many bytes from the start of `rest`.
fn take_part<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, after) = rest.split_first_chunk()?;
    let (part, after) = after.split_at(u32::from_le_bytes(*length) as usize);
    *rest = after;
    Some(part)
}
