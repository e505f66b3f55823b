//! Tests what an auditor sees: names in the membership's records, proofs in words, CSV files, and
//! archives that are read without any member.

use std::fs;
use std::io::Read;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::support::{Dev, Place, code, err, with_changed};

const ONLINE: &str = "--dir ledger";
const OFFLINE: &str = "--genesis ledger/genesis.json --archive backup";
/// Enough keys for three pages.
const BULK_KEYS: usize = 2100;

/// Returns the statement of the valid proof in `file`.
fn statement(place: &Place, file: &str) -> String {
    let verify = format!("verify --genesis ledger/genesis.json --proof {file}");
    let report = place.json(&verify);
    let statement = report["statement"].as_str().expect("a statement");
    assert!(place.done(&verify).contains(statement));
    statement.to_owned()
}

fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text}");
}

fn rows(file: &str) -> Vec<Vec<String>> {
    let file = file.strip_prefix('\u{feff}').expect("a byte order mark");
    let records = csv::Reader::from_reader(file.as_bytes()).into_records();
    let cells = |record: csv::StringRecord| record.iter().map(str::to_owned).collect();
    records.map(|it| cells(it.expect("a row"))).collect()
}

#[test]
fn members_are_named_in_commands_ballots_and_the_log() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice,bob,carol,dave");
    let done = |line: &str| place.done(line);
    let json = |line: &str| place.json(line);
    // The next command asks a member that may not have executed the previous one yet.
    let settle = || place.agree(ONLINE, 4);
    let list = json("member list --dir ledger");
    let members = list["members"].as_array().expect("members");
    let id = |name: &str| {
        let member = members.iter().find(|it| it["name"] == name).expect(name);
        member["id"].as_str().expect("an id")
    };

    let moved = json("member remove dave --dir ledger/alice");
    let ballot = moved["ballot"].as_str().expect("an open ballot");
    settle();
    let listed = &json("member list --dir ledger")["ballots"][0];
    assert_eq!(listed["what"], format!("exclude {}", id("dave")));
    assert_eq!(listed["description"], "remove dave");
    assert!(listed["opened_time"].is_string(), "{listed}");
    assert_has(&done("member list --dir ledger"), "bob,carol,dave");
    assert_eq!(
        json("member pending --dir ledger/alice"),
        json!({ "pending": [] })
    );
    let pending = &json("member pending bob --dir ledger/alice")["pending"][0];
    assert_eq!(
        (&pending["id"], &pending["proposer"]),
        (&json!(ballot), &json!("alice"))
    );
    place.until("status counts the ballot", || {
        let status = place.run("status --dir ledger/bob").stdout;
        String::from_utf8_lossy(&status)
            .contains("waiting for bob: 1 ballot (")
            .then_some(())
    });

    place.fails(
        "member weight erin 2 --dir ledger/bob",
        1,
        "no_member: no member is named 'erin'",
    );
    let create = format!(
        "space create s/ --dir ledger --as {} --writers",
        &id("alice")[..12]
    );
    let by_id = format!("{create} {}", id("bob"));
    place.fails(&by_id, 2, "invalid_name: bob");
    assert_eq!(json(&format!("{create} bob"))["owner"], "alice");

    let put = json!({ "do": [{ "put": { "key": "deal", "value": "yes" } }] });
    let propose =
        json!({ "propose": { "parties": ["carol"], "seconds": 86_400, "transact": put } });
    done(&format!(
        "submit --as alice --proof propose.proof {propose} --dir ledger"
    ));
    assert_has(
        &statement(&place, "propose.proof"),
        r#"set "deal" to "yes""#,
    );
    let pending = place.until("carol has the proposal", || {
        Some(json("member pending --dir ledger/carol")).filter(|it| it["pending"][1].is_object())
    });
    let kinds = pending["pending"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|it| &it["kind"]);
    assert_eq!(kinds.collect::<Vec<_>>(), ["ballot", "agreement"]);

    let open = json("ballot list --dir ledger/alice");
    assert_eq!(open["ballots"][0]["id"], *ballot);
    done("ballot approve dave --dir ledger/bob");
    done(&format!(
        "ballot approve {} --dir ledger/carol",
        &ballot[..12]
    ));
    let log = place.until("dave is off the list", || {
        let log = done("member log --dir ledger/alice");
        log.contains("dave is no longer on the list").then_some(log)
    });
    assert_has(&log, "ballot passed: remove dave");
    let log = json("member log --member dave --dir ledger/alice");
    let first = &log["history"][0];
    assert_eq!(
        (&first["by"], &first["by_name"]),
        (&json!(id("alice")), &json!("alice"))
    );
    assert_eq!(first["what"], format!("opened {ballot}"));
    assert_eq!(first["description"], "proposed: remove dave");
    assert_eq!(first["time"], listed["opened_time"]);
}

#[test]
fn an_archive_answers_like_the_members_and_proves_its_answers() {
    let place = Place::new();
    let dev = Dev::start(&place, "--names alice");
    let done = |line: &str| place.done(&format!("{line} {ONLINE}"));
    done("space create people/ --writers alice --forgettable");
    for prefix in ["invoices/", "bulk/", "last"] {
        done(&format!("space create {prefix} --writers everybody"));
    }
    for line in ["people/1 Ada", "people/2 Bea", "invoices/17 open"] {
        done(&format!("submit --as alice put {line}"));
    }
    done("forget people/2 --as alice");
    // A new view ends an extent, and proofs after it need the committee change.
    place.done("key rotate --dir ledger/alice");
    place.until("the next view", || {
        (place.json("member list --dir ledger")["view"] == 1).then_some(())
    });
    done("submit --as alice --proof put.proof put invoices/17 =paid");
    let said = statement(&place, "put.proof");
    assert_has(
        &said,
        r#"The member alice signed a transaction to set "invoices/17" to "=paid""#,
    );
    assert_has(&said, r#"with the result "done (updated)"."#);
    let value = "x".repeat(500);
    let lines = (0..BULK_KEYS).map(|number| format!("put bulk/{number:04} {value}\n"));
    place.feed("submit - --dir ledger", &lines.collect::<String>());
    let height = place.json("submit put last one --dir ledger")["height"].as_u64();
    place.until("the archive has everything", || {
        let archived = place.json("archive backup --dir ledger/alice");
        let value = place.run(&format!("get people/1 {OFFLINE}")).stdout;
        (archived["height"].as_u64() >= height && value == b"Ada\n").then_some(())
    });

    let questions = [
        "get invoices/17",
        "list invoices/",
        "list -o csv --partial",
        "history invoices/17 -o csv --separator semicolon",
        "tail -o json",
        "tail --from 0 --prefix people/ -o json",
        "tail --from 0 --signer alice -o csv",
    ];
    let answers = questions.map(done);
    let all = place.json("list bulk/ --dir ledger");
    assert_eq!(all["entries"].as_array().map(Vec::len), Some(BULK_KEYS));
    assert_eq!(
        (&all["next"], &all["certified"]),
        (&Value::Null, &json!(true))
    );
    let entries = rows(&answers[2]);
    let invoice = entries
        .iter()
        .find(|row| row[0] == "invoices/17")
        .expect("a row");
    assert_eq!(
        [&invoice[1], &invoice[4], &invoice[7]],
        ["2", "alice", "'=paid"]
    );
    let paid = rows(&answers[6]).pop().expect("a row");
    assert_eq!(
        paid[5..10],
        ["put", "invoices/17", "'=paid", "0", "done (updated)"]
    );
    done(&format!("tail --from {} --proof again.proof", paid[0]));
    assert_has(
        &statement(&place, "again.proof"),
        r#"set "invoices/17" to "=paid""#,
    );
    assert_eq!(code(&place.run("status -o csv --dir ledger")), 2);

    let mut get = place.program("get invoices/17 --dir ledger");
    let output = get.env("CONSORTIUM_ARCHIVE", "elsewhere").output();
    assert_eq!(output.expect("it runs").stdout, b"=paid\n");

    stop_during_a_listing(&place, dev);
    for (question, answer) in questions.iter().zip(&answers) {
        assert_eq!(
            place.done(&format!("{question} {OFFLINE}")),
            *answer,
            "{question}"
        );
    }
    check_offline_proofs(&place);
    let output = place.run(&format!("tail --from 0 {OFFLINE}"));
    assert_has(&err(&output), "the archive ends at block");
    check_damage(&place);
}

/// A listing prints its first page before it fetches the last, so its memory is bounded.
fn stop_during_a_listing(place: &Place, dev: Dev) {
    let mut list = place.program("list bulk/ -o csv --dir ledger");
    let list = list.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut list = list.expect("it runs");
    let mut pipe = list.stdout.take().expect("a pipe");
    pipe.read_exact(&mut [0; 3]).expect("the output starts");
    // The pipe is full, so the command waits in its first pages.
    assert_eq!(dev.0.end("INT"), Some(0));
    let mut printed = String::new();
    pipe.read_to_string(&mut printed).expect("text");
    assert!(!list.wait().expect("it ends").success());
    assert!((2..BULK_KEYS).contains(&printed.lines().count()));
}

fn check_offline_proofs(place: &Place) {
    for (question, want) in [
        (
            "get invoices/17",
            r#"the key "invoices/17" had the value "=paid""#,
        ),
        (
            "history invoices/17",
            r#"alice wrote the value "=paid" as version 2"#,
        ),
        (
            "list bulk/ --limit 2",
            "more follow that this file does not show",
        ),
        (
            "tail --from 4 --prefix invoices/",
            r#"alice signed a transaction to set "invoices/17" to "open""#,
        ),
        (
            "tail --from 1000 --with-neighbours",
            "This file does not prove a name for that key",
        ),
    ] {
        place.done(&format!("{question} --proof offline.proof {OFFLINE}"));
        assert_has(&statement(place, "offline.proof"), want);
    }
    // That put was signed together with others.
    let grouped = format!("tail --from 1000 --proof grouped.proof {OFFLINE}");
    place.fails(&grouped, 1, "proof_has_neighbours");
    assert!(!place.path("grouped.proof").exists());

    // The statement quotes an unusual prefix, but the field that scripts read does not.
    place.done(&format!("list a:b --proof odd.proof {OFFLINE}"));
    assert_has(&statement(place, "odd.proof"), r#"list, prefix "a:b""#);
    let verify = "verify --genesis ledger/genesis.json --proof odd.proof";
    let report = place.json(verify);
    assert_eq!(report["proof"]["page"]["query"], "list, prefix a:b");
    for (question, want) in [
        ("get people/2", "forgotten"),
        ("get nothing", "absent"),
        ("list --at 999999", "above_archive"),
    ] {
        place.fails(&format!("{question} {OFFLINE}"), 1, want);
    }
}

/// Nothing from a damaged or missing object is printed.
fn check_damage(place: &Place) {
    let first = |dir| {
        fs::read_dir(dir)
            .expect("a directory")
            .flatten()
            .map(|it| it.path())
    };
    let chain = first(place.path("backup")).min().expect("a chain");
    let extent = first(chain.clone()).find(|it| it.extension().is_some_and(|it| it == "extent"));
    let extent = extent.expect("the first view's blocks");
    let tail = || place.run(&format!("tail --from 0 {OFFLINE}"));
    let flip = |bytes: &mut Vec<u8>| *bytes.last_mut().expect("bytes") ^= 1;
    let output = with_changed(&chain.join("tail"), flip, tail);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(code(&output), 4, "{}", err(&output));
    assert!(
        printed.contains("open") && !printed.contains("=paid"),
        "{printed}"
    );
    for missing in [extent.with_extension("proof"), extent] {
        fs::remove_file(missing).expect("removed");
        let output = tail();
        assert_eq!(
            (code(&output), output.stdout.len()),
            (4, 0),
            "{}",
            err(&output)
        );
    }
}

#[test]
fn the_proof_of_a_transaction_shows_keys_outside_its_prefix_only_on_request() {
    let place = Place::new();
    let _dev = Dev::start(&place, &[]);
    let put = |key| json!({ "put": { "key": key, "value": "yes" } });
    let both = json!({ "transact": { "do": [put("deal/1"), put("deal/2")] } });
    place.done(&format!("submit {both} {ONLINE}"));

    let tail = |rest| format!("tail --from 0 --proof saved.proof --prefix {rest} {ONLINE}");
    place.fails(&tail("deal/1"), 1, "proof_has_neighbours");
    assert!(!place.path("saved.proof").exists());
    place.done(&tail("deal/1 --with-neighbours"));
    place.done(&tail("deal/"));
}

#[test]
fn a_proof_file_shows_another_record_only_on_request() {
    for format in ["6", "7"] {
        let place = Place::new();
        let _dev = Dev::start(&place, &["--format", format]);
        place.done(&format!("submit put deal/1 asked {ONLINE}"));
        place.done(&format!("submit put deal/2 other {ONLINE}"));
        let shows_other = || {
            let file = place.read("saved.proof");
            fs::remove_file(place.path("saved.proof")).expect("removed");
            file.contains(&hex::encode("other"))
        };

        place.done(&format!("get deal/1 --proof saved.proof {ONLINE}"));
        assert!(!shows_other());

        for query in ["history deal/1", "history --prefix deal/1", "list deal/1"] {
            let mut line = format!("{query} --proof saved.proof {ONLINE}");
            if format == "6" {
                place.fails(&line, 1, "proof_has_neighbours");
                assert!(!place.path("saved.proof").exists());
                line += " --with-neighbours";
            }
            place.done(&line);
            statement(&place, "saved.proof");
            assert_eq!(shows_other(), format == "6", "{line}");
        }
    }
}
