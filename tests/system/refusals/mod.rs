//! What is refused, with the reason and what to type: folders, keys, ports, transactions.
//!
//! Source: `docs/reference/command-line.md`. In: damaged folders, wrong requests.
//! Out: exit 1, statuses, sentences. Holds: nothing is lost: once the cause is gone the member
//! starts with what it had. Elsewhere: verbs (`cli.rs`).

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::support::{Place, assert_error, code, err, with_changed};
use bytes::Bytes;
use consortium::blocks::{SignedGroup, Transaction, codec};
use consortium::committee::Height;
use consortium::crypto::{Digest, SecretKey, Signature};
use serde_json::Value;

mod advice;

const MEMBER: &str = "one/member-0";

/// A ledger of one member that has a block, and does not run.
fn rested(tables: &str) -> (Place, Value) {
    let place = Place::new();
    place.done("dev --no-start --members 1 --dir one");
    let settings = place.path("one/member-0/member.toml");
    let text = fs::read_to_string(&settings).expect("is there");
    let line = text.lines().find(|line| line.starts_with("tables ="));
    let text = text.replace(line.expect("named"), &format!("tables = \"{tables}\""));
    fs::write(&settings, text).expect("written");
    let member = place.start(MEMBER);
    place.done(&format!("submit --dir {MEMBER} put key value"));
    let status = place.json(&format!("status --dir {MEMBER}"));
    assert_eq!(member.end("INT"), Some(0));
    (place, status["members"][0]["state_digest"].clone())
}

/// What is done to the bytes of a file.
type Change = Box<dyn FnOnce(&mut Vec<u8>)>;

/// Checks that the member fails to start with the `expected` error, and gives advice.
fn refused(place: &Place, expected: &str) {
    let (code, words) = place.ends(&format!("start --dir {MEMBER}"));
    assert_eq!(code, Some(1), "{expected}: {words}");
    assert!(words.contains("\n  next: "), "{words}");
    assert_error(&words, expected);
}

fn mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("ours");
}

#[test]
fn a_folder_that_does_not_fit_is_refused_and_keeps_what_it_has() {
    let (place, digest) = rested("redb");
    let file = |name: &str| place.path(&format!("{MEMBER}/{name}"));
    for (name, wide, right) in [("identity.key", 0o644, 0o600), ("", 0o757, 0o700)] {
        mode(&file(name), wide);
        refused(&place, "key_exposed: chmod");
        mode(&file(name), right);
    }
    let text = |text: &'static str| move |bytes: &mut Vec<u8>| *bytes = text.into();
    let flip = |at: usize| {
        move |bytes: &mut Vec<u8>| {
            // What follows the header is used; the file is zeros ahead.
            let used = (at..bytes.len()).find(|at| bytes[*at] != 0);
            bytes[used.expect("a record")] ^= 1;
        }
    };
    let check = |name: &str, change: Change, expected: &str| {
        with_changed(&file(name), change, || refused(&place, expected));
    };
    place.done("dev --no-start --members 1 --dir other");
    let other = fs::read(place.path("other/genesis.json")).expect("made");
    check(
        "genesis.json",
        Box::new(|bytes| *bytes = other),
        "not_a_founder",
    );
    check(
        "genesis.json",
        Box::new(text("{}")),
        "invalid_genesis: genesis.json",
    );
    check(
        "identity.key",
        Box::new(text("none")),
        "key_damaged: identity.key",
    );
    let log = "data/log/00000001.log";
    check(
        log,
        Box::new(flip(600)),
        "data_damaged: 00000001.log*offset",
    );
    check(
        log,
        Box::new(|bytes| bytes.truncate(700)),
        "data_damaged: 00000001.log",
    );
    check("data/STORE", Box::new(flip(25)), "data_damaged: STORE");
    check(
        "data/STORE",
        Box::new(text(STORE_2)),
        "needs_newer_program: consortium store 2",
    );
    let settings = fs::read_to_string(file("member.toml")).expect("is there");
    let settings = settings.replace("\"redb\"", "\"memory\"").into_bytes();
    let change = Box::new(|bytes: &mut Vec<u8>| *bytes = settings);
    check(
        "member.toml",
        change,
        "database_error: engine 'redb'*tables",
    );
    for (name, error) in [
        ("genesis.json", "invalid_genesis"),
        ("identity.key", "key_not_found"),
        ("consensus.key", "key_not_found"),
    ] {
        fs::rename(file(name), place.path("away")).expect("ours");
        refused(&place, &format!("{error}: {name}"));
        fs::rename(place.path("away"), file(name)).expect("ours");
    }
    fs::rename(file("data"), place.path("away")).expect("ours");
    refused(&place, "data_lost");
    fs::remove_dir_all(file("data")).ok();
    fs::rename(place.path("away"), file("data")).expect("ours");
    let _member = place.start(MEMBER);
    let status = place.json(&format!("status --dir {MEMBER}"));
    assert_eq!(status["members"][0]["state_digest"], digest);
}

/// As a later program may write it.
const STORE_2: &str = "consortium store 2\n00000000000000000000000000000000\ncb6e398e\n";

#[test]
fn a_port_in_use_is_named() {
    let (place, _) = rested("redb");
    let settings = place.read("one/member-0/member.toml");
    for key in ["listen_api", "listen_p2p"] {
        let line = settings.lines().find(|line| line.starts_with(key));
        let address = line.and_then(|line| line.split('"').nth(1));
        let address = address.expect("an address in quotes");
        let _taken = TcpListener::bind(address).expect("free");
        refused(&place, &format!("cannot_listen: {key}*{address}"));
    }
}

#[test]
fn tables_that_do_not_open_are_rebuilt_from_the_log() {
    // A full disk left such files.
    let engines: &[(&str, &str)] = &[
        ("redb", "tables.redb"),
        #[cfg(feature = "sled")]
        ("sled", "sled/conf"),
        #[cfg(feature = "sled")]
        ("sled", "sled/db"),
    ];
    for (engine, name) in engines {
        let (place, digest) = rested(engine);
        let path = place.path(&format!("{MEMBER}/data/tables/{name}"));
        let length = fs::metadata(&path).expect("is there").len();
        fs::write(&path, vec![0xa5; usize::try_from(length).expect("small")]).expect("written");
        let _member = place.start(MEMBER);
        let status = place.json(&format!("status --dir {MEMBER}"));
        assert_eq!(
            status["members"][0]["state_digest"], digest,
            "{engine} {name}"
        );
    }
}

/// `http::document` has the other refusals of a submission.
#[test]
fn a_transaction_that_is_wrong_is_refused_and_says_why() {
    let place = Place::new();
    place.done("dev --no-start --members 1 --dir one");
    let _member = place.start(MEMBER);
    let chain = place.genesis_in("one").chain();

    let group = |chain: &Digest, operation: &[u8]| {
        let transaction = Transaction {
            sequence: 1,
            expiry: Height(9),
            operation: Bytes::copy_from_slice(operation),
        };
        SignedGroup::sign(chain, &SecretKey::from_seed([7; 32]), &[transaction])
    };
    let put = b"\x01\x01\0\0\0k\x01\0\0\0v";
    let mut unsigned = group(&chain, put);
    unsigned.signature = Signature([0; 64]);

    let cases: [(&str, Vec<u8>, &[u16]); 4] = [
        ("empty", Vec::new(), &[400]),
        ("unsigned", codec::encode(&unsigned), &[401]),
        (
            "of another ledger",
            codec::encode(&group(&Digest::ZERO, put)),
            &[401],
        ),
        (
            "without operation",
            codec::encode(&group(&chain, b"")),
            &[400, 422],
        ),
    ];
    for (what, bytes, statuses) in cases {
        let (status, body) = place.post_bytes(MEMBER, "", "application/octet-stream", &bytes);
        assert!(statuses.contains(&status), "{what}: {status} {body}");
        assert!(
            body["message"].is_string() && body["help"].is_string(),
            "{what}: {body}"
        );
    }
}

#[test]
fn who_answers_at_a_members_address_and_serves_another_ledger_is_not_that_member() {
    let place = Place::new();
    for ledger in ["one", "other"] {
        place.done(&["dev", "--no-start", "--members", "1", "--dir", ledger]);
    }
    let member = place.start(MEMBER);
    let line = |folder: &str| {
        let text = fs::read_to_string(place.path(folder).join("member.toml")).expect("is there");
        let mut lines = text.lines();
        let line = lines.find(|line| line.starts_with("listen_api ="));
        (line.expect("named").to_owned(), text)
    };
    let ((here, _), (there, settings)) = (line(MEMBER), line("other/member-0"));
    let settings = settings.replace(&there, &here);
    place.write("other/member-0/member.toml", settings);
    let asked = place.run("status --dir other/member-0 -o json");
    assert_eq!(code(&asked), 1);
    let told: Value = serde_json::from_slice(&asked.stdout).expect("a document");
    let row = &told["members"][0];
    let says = (&row["reachable"], &row["error"]);
    let stranger = Value::from("the member at that address serves another ledger");
    assert_eq!(says, (&Value::from(false), &stranger));
    assert_eq!(member.end("INT"), Some(0));
}

#[test]
fn another_ledgers_documents_are_called_that_and_cost_nobody_his_data() {
    let (place, _) = rested("redb");
    let golden = |name: &str| format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    let (other, proof) = (golden("genesis.json"), golden("transaction.proof.json"));
    let told = |words: &[&str], exit: i32| {
        let output = place.run(words);
        assert_eq!(code(&output), exit, "{words:?}: {}", err(&output));
        let told = err(&output);
        let (what, next) = told.rsplit_once("next: ").expect("what to do");
        for wrong in ["do not trust", "rejoin", "consortium dev"] {
            assert!(!next.contains(wrong), "{words:?}: {told}");
        }
        (what.to_owned(), next.to_owned())
    };
    let own = "one/genesis.json";
    let (what, _) = told(&["verify", "--genesis", own, "--proof", &proof], 4);
    assert!(what.contains("a proof of another ledger"), "{what}");
    let (what, next) = told(&["verify", "--genesis", &other, "--dir", MEMBER], 4);
    assert!(what.contains("the genesis file defines"), "{what}");
    assert!(next.contains("another ledger"), "{next}");
    // A healthy member in --dir has nothing to do with a fault in a file.
    let with_dir = ["verify", "--genesis", own, "--dir", MEMBER];
    let (_, next) = told(&[&with_dir[..], &["--proof", &proof]].concat(), 4);
    assert!(next.contains("its own ledger"), "{next}");
    let (what, _) = told(&["verify", "--genesis", own, "--proof", own], 4);
    assert!(what.contains("a genesis file, not a proof file"), "{what}");

    let _member = place.start(MEMBER);
    let url = place.json(&format!("status --dir {MEMBER}"))["members"][0]["api"].clone();
    let url = url.as_str().expect("an address");
    for words in [
        &["get", "key"][..],
        &["get", "key", "--certified"],
        &["tail"],
        &["tail", "--follow", "--from", "0"],
        &["block", "1"],
        &["status"],
        &["faults"],
        &["member", "list"],
        &["verify", "--views"],
        &["submit", "put", "key", "other"],
    ] {
        let named = ["--genesis", &other, "--api", url];
        let (what, next) = told(&[&named[..], words].concat(), 1);
        assert!(what.contains("another ledger"), "{words:?}: {what}");
        assert!(next.contains("--genesis"), "{words:?}: {next}");
    }
}
