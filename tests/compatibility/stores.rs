//! Checks that the ledgers of formats 1 and 2, and a program of the first release, keep working.
//!
//! Commit c4c1c58 wrote `redb.tar` and `sled.tar`, which have a ledger of format 1 for each storage
//! engine. `format-2.tar` has a ledger of format 2, with names, votes, spaces and forgotten values
//! both before and after its checkpoint. Each also has the output of some commands, and today's
//! program must print the same.

use std::fs;
use std::path::{Path, PathBuf};

use consortium::blocks::{GENESIS_VERSION, Genesis};

use crate::fixture::{settle_ports, told, unpack, verifies, verify};
use crate::recorded::{fails, needs_upgrade, run, words};
use crate::support::{Dev, Place};
use serde_json::{Value, json};

const MEMBERS: usize = 4;
/// The view rotates after so many blocks, so that as many more reach a view whose keys are new.
const ROTATION_BLOCKS: usize = 16;

#[test]
#[ignore = "long: the same ledger as with sled, whose engine the later formats test"]
fn a_ledger_of_the_first_release_goes_on_with_its_tables_in_redb() {
    goes_on("redb");
}

#[test]
#[cfg(feature = "sled")]
fn a_ledger_of_the_first_release_goes_on_with_its_tables_in_sled() {
    goes_on("sled");
}

#[test]
fn a_ledger_of_format_2_is_upgraded_with_its_names_spaces_history_and_proofs() {
    let place = unpack("format-2.tar");
    settle_ports(&place);
    let dev = Dev::start(&place, &[]);
    stands_where_it_stood(&place);
    says_what_it_said(&place);
    repeats_its_answers(&place);
    repeats_its_id(&place);
    let put = |key: &str| format!("submit --key {key} put invoices/20 due");
    needs_upgrade(&place, &put("billing"));

    let upgraded = place.json(&["upgrade", "consent", "--dir", "ledger"]);
    assert_eq!(
        upgraded["rules"],
        json!({"format": GENESIS_VERSION, "revision": 0})
    );
    place.until_converted();
    repeats_its_answers(&place);
    // The members may have pruned the write's block by now, and its digest with it.
    repeat_its_id(&place);
    fails(&place, &put("former"), "writer");
    run(&place, &put("billing"));
    place.agree(&["--dir", "ledger"], MEMBERS);
    place.done(&["archive", "archive", "--dir", "ledger/member-0"]);
    assert_eq!(dev.0.end("INT"), Some(0));

    // The rows of `records` have moved into the page file, without a rebuild from the checkpoint.
    for number in 0..MEMBERS {
        let tables = place.path(&format!("ledger/member-{number}/data/tables"));
        let pages = fs::metadata(tables.join("pages")).expect("is there");
        assert!(pages.len() > 0 && !tables.join("REMADE").exists());
    }

    // This replays each member's log, and the archive from genesis, across the switches.
    verifies(&place);
    for proof in ["list.proof", "history.proof"] {
        verify(&place, "--proof", proof);
    }
    place.done(&words(
        "restore --archive archive --genesis ledger/genesis.json --dir successor",
    ));
    let successor = fs::read(place.path("successor/genesis.json")).expect("a genesis file");
    let successor: Genesis = serde_json::from_slice(&successor).expect("a genesis file");
    assert_eq!(successor.version, GENESIS_VERSION);

    // One member starts from its database, and another crosses the switches from a checkpoint.
    fs::remove_dir_all(place.path("ledger/member-3/data/tables")).expect("is there");
    let _dev = Dev::start(&place, &[]);
    place.agree(&["--dir", "ledger"], MEMBERS);
    for dir in ["ledger/member-0", "ledger/member-3"] {
        let status = place.json(&["upgrade", "status", "--dir", dir]);
        assert_eq!(status["since"], upgraded["since"], "{dir}");
    }
}

/// Asserts that the queries recorded with the ledger of format 2 still have the same answers.
fn repeats_its_answers(place: &Place) {
    let said = told(place, "said");
    for (line, before) in said.as_object().expect("answers by their words") {
        let line = crate::recorded::accepting_partial(line);
        for dir in ["ledger/member-0", "ledger/member-3"] {
            let words: Vec<&str> = line.split(' ').chain(["--dir", dir]).collect();
            let now = place.json(&words);
            assert!(still_says(&now, before), "{line} of {dir}: {now:#}");
        }
    }
}

#[test]
fn an_application_of_the_first_release_runs_unchanged() {
    let place = Place::new();
    let count = consortium_testing::members().to_string();
    let words = [
        "dev",
        "--dir",
        "ledger",
        "--application",
        "accounts",
        "--members",
        &count,
    ];
    let program = accounts();
    let _dev = Dev::run(place.other(&program, &words));
    let submit = |operation: Value| {
        let (status, told) = place.post("ledger/member-0", &json!({ "operation": operation }));
        let code = told["result"]["code"].as_u64().expect("a code");
        assert_eq!(status, if code == 0 { 200 } else { 422 }, "{told:#}");
        code
    };
    assert_eq!(
        submit(json!({"open": {"account": "ada", "balance": 10}})),
        0
    );
    assert_eq!(submit(json!({"open": {"account": "bea", "balance": 0}})), 0);
    let transfer = || json!({"transfer": {"from": "ada", "to": "bea", "amount": 7}});
    assert_eq!(
        [submit(transfer()), submit(transfer())],
        [0, 2],
        "3 are left"
    );
    let certified = ["get", "--dir", "ledger", "--certified", "bea"];
    let shown = place.other(&program, &certified).output();
    assert_eq!(shown.expect("it runs").stdout, b"7\n");
    place.agree(&["--dir", "ledger"], consortium_testing::members());
}

/// Opens the ledger in the archive `name`, holds it against what was true then, and stops it.
fn goes_on(name: &str) {
    let place = unpack(&format!("{name}.tar"));
    verifies(&place);
    settle_ports(&place);
    let dev = Dev::start(&place, &[]);
    stands_where_it_stood(&place);
    says_what_it_said(&place);
    repeats_its_id(&place);
    for number in 0..ROTATION_BLOCKS {
        let key = format!("later-{number}");
        place.done(&["submit", "--dir", "ledger", "put", &key, "value"]);
    }
    place.agree(&["--dir", "ledger"], MEMBERS);
    let (before, now) = (told(&place, "status"), status(&place));
    let view = |status: &Value| status["members"][0]["view"].as_u64();
    assert!(view(&now) > view(&before), "keys of today: {now:#}");
    assert_eq!(dev.0.end("INT"), Some(0));
    verifies(&place);
}

/// Every member is who it was, at its height or above.
fn stands_where_it_stood(place: &Place) {
    // `status` gives up on a member that is much slower than the others.
    let now = place.until("a status of every member", || {
        let now = status(place);
        let is_whole = (0..MEMBERS).all(|number| now["members"][number]["reachable"] == true);
        is_whole.then_some(now)
    });
    let before = told(place, "status");
    for number in 0..MEMBERS {
        let (before, now) = (&before["members"][number], &now["members"][number]);
        assert_eq!(now["id"], before["id"]);
        let height = |of: &Value| of["height"].as_u64().expect("a height");
        assert!(height(now) >= height(before), "{now:#}");
    }
    let ids = |members: &Value| {
        let members = members["members"].as_array().expect("a list").iter();
        members
            .map(|member| member["id"].clone())
            .collect::<Vec<_>>()
    };
    let listed = place.json(&["member", "list", "--dir", "ledger"]);
    assert_eq!(ids(&listed), ids(&told(place, "members")));
}

/// Checks that the keys and the events are the stored ones.
fn says_what_it_said(place: &Place) {
    let operations = fs::read_to_string(place.path("ops")).expect("is there");
    for operation in operations.lines() {
        let words: Vec<&str> = operation.split(' ').collect();
        let ["put", key, value] = words[..] else {
            panic!("no put: {operation}");
        };
        let got = place.run(&["get", "--dir", "ledger", key]);
        let got = String::from_utf8(got.stdout).expect("text");
        let deleted = key == "key-7";
        assert_eq!(got.trim_end(), if deleted { "" } else { value }, "{key}");
    }
    let events = fs::read_to_string(place.path("tail.jsonl")).expect("is there");
    let first: Value = serde_json::from_str(events.lines().next().expect("one")).expect("JSON");
    let first = first["sequence"].to_string();
    let tail = place.done(&["tail", "--dir", "ledger", "--from", &first, "-o", "json"]);
    let mut lines = tail.lines();
    for event in events.lines() {
        let parsed = |line: &str| -> Value { serde_json::from_str(line).expect("JSON") };
        let (before, now) = (
            parsed(event),
            parsed(lines.next().expect("it is still told")),
        );
        let fields = before.as_object().expect("fields").iter();
        for (field, value) in fields {
            assert!(still_says(&now[field], value), "{field} of {event}: {now}");
        }
    }
}

/// Checks that the stored id still refers to the transaction that has executed.
fn repeats_its_id(place: &Place) {
    assert_eq!(repeat_its_id(place)["block"], told(place, "id")["block"]);
}

/// Repeats the stored write, checks that it gets its first result, and returns the response.
fn repeat_its_id(place: &Place) -> Value {
    let again = place.json(&words(
        "submit --id order-17 put greeting hello --dir ledger",
    ));
    let before = told(place, "id");
    for field in ["client", "sequence", "height", "index", "result"] {
        let is_same = still_says(&again[field], &before[field]);
        assert!(is_same, "{field}: {again:#}");
    }
    again
}

/// Whether `now` says all that `before` said; an object may have more fields since.
fn still_says(now: &Value, before: &Value) -> bool {
    if let (Some(now), Some(before)) = (now.as_array(), before.as_array()) {
        let mut pairs = now.iter().zip(before);
        return now.len() == before.len() && pairs.all(|(now, before)| still_says(now, before));
    }
    match before.as_object() {
        Some(before) => before
            .iter()
            .all(|(field, value)| still_says(&now[field], value)),
        None => now == before,
    }
}

fn status(place: &Place) -> Value {
    place.json(&["status", "--dir", "ledger"])
}

/// The program of `tests/compatibility/accounts.rs`. It is an example of this package, which
/// `cargo test` builds; cargo called from here would build half of the tree anew.
fn accounts() -> PathBuf {
    let program = Path::new(env!("CARGO_BIN_EXE_consortium")).with_file_name("examples/accounts");
    let is_there = program.exists();
    assert!(is_there, "build it first: cargo build --example accounts");
    program
}
