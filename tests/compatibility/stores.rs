//! Ledgers, answers and programs of earlier releases go on in this one.
//!
//! Source: `tests/compatibility/`, made by commit c4c1c58, which wrote formats of version 1. In: a
//! `dev` folder of four members for each engine of tables, its archive, a client's home, what its
//! verbs said, and the source of an application. Out: today's program says the same and goes on.
//! `format-2.tar` is the same of a ledger of format 2, with names, votes, spaces and forgotten
//! values both below its checkpoint and above.
//! Holds: nothing in that folder ever changes; a release that changes a format adds its own beside.
//! Elsewhere: bytes that are signed or hashed (`golden`), both releases in one committee
//! (`examples/campaign`, neighbours).

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::support::{Dev, Place};
use serde_json::{Value, json};

const MEMBERS: usize = 4;
/// Length of a member's log file in each archive, which leaves out the zeros at its end.
const LOG_FILE_MIB: [(&str, u64); 3] = [("redb", 64), ("sled", 64), ("format-2", 1)];
/// The view rotates after so many blocks, so that as many more reach a view whose keys are new.
const ROTATION_BLOCKS: usize = 16;

#[test]
fn a_ledger_of_the_first_release_goes_on_with_its_tables_in_redb() {
    goes_on("redb");
}

#[test]
#[cfg(feature = "sled")]
fn a_ledger_of_the_first_release_goes_on_with_its_tables_in_sled() {
    goes_on("sled");
}

#[test]
fn a_ledger_of_format_2_goes_on_with_its_names_spaces_and_history() {
    let place = goes_on("format-2");
    let genesis = ["verify", "--genesis", "ledger/genesis.json", "--proof"];
    for proof in ["list.proof", "history.proof"] {
        place.done(&[&genesis[..], &[proof]].concat());
    }
    // The rows of `records` have moved into the page file, without a rebuild from the checkpoint.
    for number in 0..MEMBERS {
        let tables = place.path(&format!("ledger/member-{number}/data/tables"));
        let pages = fs::metadata(tables.join("pages")).expect("is there");
        assert!(pages.len() > 0 && !tables.join("REMADE").exists());
    }
    // One member makes its tables anew, and so executes the blocks above the checkpoint again.
    fs::remove_dir_all(place.path("ledger/member-3/data/tables")).expect("is there");
    let _dev = Dev::start(&place, &[]);
    place.agree(&["--dir", "ledger"], MEMBERS);
    repeats_its_answers(&place);
    let put = |key| {
        [
            "submit",
            "--dir",
            "ledger",
            "--key",
            key,
            "put",
            "invoices/20",
            "due 1",
        ]
    };
    assert_eq!(
        crate::support::code(&place.run(&put("former"))),
        1,
        "it is no writer"
    );
    place.done(&put("billing"));
}

#[test]
fn a_ledger_of_format_2_is_upgraded_with_its_history_and_proofs() {
    let place = Place::new();
    unpack("format-2", &place);
    settle_ports(&place);
    let dev = Dev::start(&place, &[]);
    let upgraded = place.json(&["upgrade", "consent", "--format", "3", "--dir", "ledger"]);
    assert_eq!(upgraded["rules"], json!({"format": 3, "revision": 0}));
    let put = "submit --dir ledger --key billing put invoices/20 due";
    says_what_it_said(&place);
    repeats_its_answers(&place);
    place.done(&put.split(' ').collect::<Vec<_>>());
    place.agree(&["--dir", "ledger"], MEMBERS);
    place.done(&["archive", "archive", "--dir", "ledger/member-0"]);
    assert_eq!(dev.0.end("INT"), Some(0));

    // This replays each member's log, and the archive from genesis, across the switch.
    verifies(&place);
    for proof in ["list.proof", "history.proof"] {
        place.done(&[
            "verify",
            "--genesis",
            "ledger/genesis.json",
            "--proof",
            proof,
        ]);
    }
    let restore = "restore --archive archive --genesis ledger/genesis.json --dir successor";
    place.done(&restore.split(' ').collect::<Vec<_>>());
    assert_eq!(told(&place, "successor/genesis")["version"], 3);

    // One member starts from its database, and another crosses the switch from a checkpoint.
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
    let words = ["dev", "--dir", "ledger", "--application", "accounts"];
    let program = accounts();
    let _dev = Dev::run(place.other(&program, &words));
    let submit = |operation: Value| {
        let (status, told) = place.post("ledger/member-0", &json!({ "operation": operation }));
        assert_eq!(status, 200, "{told:#}");
        told["result"]["code"].as_u64().expect("a code")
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
    place.agree(&["--dir", "ledger"], MEMBERS);
}

/// Opens the ledger in the archive `name`, holds it against what was true then, and stops it.
fn goes_on(name: &str) -> Place {
    let place = Place::new();
    unpack(name, &place);
    verifies(&place);
    settle_ports(&place);
    let dev = Dev::start(&place, &[]);
    stands_where_it_stood(&place);
    says_what_it_said(&place);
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
    place
}

/// Every folder, the archive and the proofs hold against the genesis document.
fn verifies(place: &Place) {
    let verify = |words: &[&str]| {
        place.done(&[&["verify", "--genesis", "ledger/genesis.json"], words].concat());
    };
    for number in 0..MEMBERS {
        verify(&["--dir", &format!("ledger/member-{number}")]);
    }
    verify(&["--archive", "archive"]);
    for proof in ["submit.proof", "get.proof", "absent.proof"] {
        verify(&["--proof", proof]);
    }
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

/// Keys, events and the place of an id are those of then.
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
    let id = ["submit", "--id", "order-17", "put", "greeting", "hello"];
    let (again, before) = (
        place.json(&[&id[..], &["--dir", "ledger"]].concat()),
        told(place, "id"),
    );
    for field in ["client", "sequence", "height", "index", "block", "result"] {
        let is_same = still_says(&again[field], &before[field]);
        assert!(is_same, "{field}: {again:#}");
    }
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

/// What a verb said when the ledger was made.
fn told(place: &Place, what: &str) -> Value {
    let text = fs::read(place.path(&format!("{what}.json"))).expect("is there");
    serde_json::from_slice(&text).expect("JSON")
}

/// Moves the members to ports that are free here, as `docs/operate/configure.md` tells those who
/// move one: the genesis document names the old ones for ever.
fn settle_ports(place: &Place) {
    place.done(&["init", "--members", &MEMBERS.to_string(), "--dir", "ports"]);
    let settings = |folder: &str, number: usize| {
        let path = place.path(&format!("{folder}/member-{number}/member.toml"));
        (fs::read_to_string(&path).expect("is there"), path)
    };
    let free: Vec<toml::Table> = (0..MEMBERS)
        .map(|number| settings("ports", number).0.parse().expect("settings"))
        .collect();
    let peers = free.iter().enumerate();
    let peers = peers.map(|(number, free)| format!("member-{number} = {}\n", free["listen_p2p"]));
    let peers: String = peers.collect();
    for (number, free) in free.iter().enumerate() {
        let (text, path) = settings("ledger", number);
        let lines = text.lines().map(|line| match line.split_once(" = ") {
            Some((key, _)) if key.starts_with("listen_") => format!("{key} = {}\n", free[key]),
            _ => format!("{line}\n"),
        });
        let text: String = lines.collect();
        assert!(
            text.ends_with("[peers]\n"),
            "the table of peers is the last"
        );
        fs::write(path, text + &peers).expect("written");
    }
}

/// Unpacks the plain tar archive (POSIX.1-1988, ustar) called `name` into `place`.
fn unpack(name: &str, place: &Place) {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compatibility");
    let bytes = fs::read(archive.join(format!("{name}.tar"))).expect("is there");
    let known = LOG_FILE_MIB.iter().find(|(known, _)| *known == name);
    let (_, mib) = known.expect("one of the archives");
    let mut rest = &bytes[..];
    while let Some((head, behind)) = rest.split_at_checked(512).filter(|(head, _)| head[0] != 0) {
        let text = |from: usize, length: usize| {
            let field = head[from..from + length].split(|byte| *byte == 0).next();
            str::from_utf8(field.expect("one piece")).expect("text")
        };
        let number =
            |from, length| u32::from_str_radix(text(from, length).trim(), 8).expect("octal");
        let path = place.path(text(345, 155)).join(text(0, 100));
        let length = number(124, 12) as usize;
        match head[156] {
            b'5' => fs::create_dir_all(&path).expect("a folder"),
            _ => fs::write(&path, &behind[..length]).expect("written"),
        }
        if path
            .parent()
            .is_some_and(|folder| folder.ends_with("data/log"))
        {
            let file = fs::File::options()
                .write(true)
                .open(&path)
                .expect("is there");
            file.set_len(mib << 20).expect("a longer file");
        }
        fs::set_permissions(&path, Permissions::from_mode(number(100, 8))).expect("chmod");
        rest = &behind[length.next_multiple_of(512)..];
    }
}

/// The program of `tests/compatibility/accounts.rs`. It is an example of this package, which
/// `cargo test` builds; cargo called from here would build half of the tree anew.
fn accounts() -> PathBuf {
    let here = std::env::current_exe().expect("a test has a place");
    let folder = here.parent().and_then(Path::parent).expect("below target");
    let program = folder.join("examples/accounts");
    let is_there = program.exists();
    assert!(is_there, "build it first: cargo build --example accounts");
    program
}
