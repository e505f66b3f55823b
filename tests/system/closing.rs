//! Closes prefixes with the built program, and reads them from archives and through members.
//! `docs/use/closing.md` runs the simplest case, and `client::behaviours` covers the libraries.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::forgetting::{holding, lose};
use crate::support::{Dev, Place, with_changed};

fn offline(command: &str, archive: &str) -> String {
    format!("{command} --archive {archive} --genesis ledger/genesis.json")
}

fn column(page: &Value, items: &str, field: &str) -> Value {
    let items = page[items].as_array().expect("a list").iter();
    items.map(|it| it[field].clone()).collect()
}

fn warnings(place: &Place, member: usize) -> String {
    let status = place.json(&format!("status --dir ledger/member-{member}"));
    status["members"][0]["warnings"].to_string()
}

#[test]
fn each_member_makes_its_own_copy_and_serves_it() {
    let place = &Place::new();
    place.found("--members 4");
    let members = (0..4).map(|number| place.start(&format!("ledger/member-{number}")));
    let members: Vec<_> = members.collect();
    let at = |member: usize, line: &str| format!("{line} --dir ledger/member-{member}");
    let run = |member: usize, line: &str| place.json(&at(member, line));
    let level = || {
        let height = |member| run(member, "space show")["height"].as_u64();
        let newest = (0..4).map(height).max().flatten();
        place.until("members that agree", || {
            (0..4).all(|it| height(it) >= newest).then_some(())
        });
    };

    run(0, "space create i/ --writers everybody");
    // These values fill more than one pack and one batch.
    let long = |number: usize| format!("put i/26/long{number:02} {}\n", "x".repeat(100_000));
    let lines = String::from_iter((0..12).map(long)) + "put i/25 a\nput i/26/1 b\nput i/27 c\n";
    place.feed(&at(0, "submit -"), &lines);
    run(0, "submit put i/26/1 paid");
    level();

    let close = at(0, "space close i/26/ --archive zreo");
    place.says(&close, 1, "foreign_book: it has none");
    for (member, archive) in ["zero", "one", "two", "three"].into_iter().enumerate() {
        place.give_archive(&format!("ledger/member-{member}"), archive);
    }

    place.says(&at(0, "space close other/ --archive zero"), 1, "no_space");
    place.says(&at(1, "space close i/26/ --archive one"), 1, "denied");
    place.says(
        &at(0, "space close i/26/ --archive zero"),
        0,
        "runs `consortium space close i/26/`",
    );
    level();
    place.says(
        &at(0, "space close i/ --archive zero"),
        1,
        "closing_overlaps: overlaps the closed prefix i/26/",
    );
    place.says(&at(2, "submit put i/26/2 late"), 1, "closed");
    assert!(warnings(place, 1).contains("1 closed prefix waits for this member's copy"));
    assert!(!warnings(place, 0).contains("closed prefix"));

    // A book goes neither to another member's archive nor to a mistyped one.
    place.give_archive("ledger/member-1", "zero");
    place.says(
        &at(1, "space close i/26/ --archive zero"),
        1,
        "foreign_book: has the copy of member-0",
    );
    fs::remove_file(place.path("ledger/member-1/books.json")).expect("a list");
    place.give_archive("ledger/member-1", "one");
    place.says(
        &at(0, "space close i/26/ --archive zreo"),
        1,
        "foreign_book: own archive",
    );
    assert!(!place.path("zreo").exists());
    for (member, archive) in [(2, "two"), (3, "three")] {
        let close = format!("space close i/26/ --archive {archive}");
        assert_eq!(run(member, &close)["phase"], "copying");
    }
    assert_eq!(run(3, "get i/26/1")["value"], "paid");

    // A damaged pack is reported, and the next run repairs it.
    let packs = holding(&place.path("zero"), b"i/26/long11");
    let pack: &PathBuf = packs
        .iter()
        .find(|it| it.to_string_lossy().contains("/packs/"))
        .expect("a pack");
    with_changed(
        pack,
        |bytes| bytes[100] ^= 1,
        || {
            place.says(
                &offline("verify", "zero"),
                4,
                "verification_failed: it is damaged",
            );
            place.says(
                &offline("get i/26/long11", "zero"),
                4,
                "invalid_archive: it is damaged",
            );
            place.says(
                &at(0, "space close i/26/ --archive zero"),
                0,
                "is being repaired",
            );
            assert_eq!(place.json(&offline("verify", "zero"))["closed_books"], 1);
        },
    );

    assert_eq!(run(1, "space close i/26/ --archive one")["phase"], "closed");
    level();
    assert!(!warnings(place, 1).contains("closed"));
    for member in 0..4 {
        assert_eq!(run(member, "get i/26/1")["value"], "paid");
    }

    // The other three lose track of their archives.
    for member in [0, 2, 3] {
        fs::remove_file(place.path(&format!("ledger/member-{member}/books.json"))).expect("a list");
    }
    place.says(&at(2, "get i/26/1"), 1, "closed: /zero");
    place.says(&at(2, "get i/26/never"), 1, "closed: no usable copy");

    // A listing that leaves out the closed keys fails in every format, unless that is asked for.
    for format in ["table", "json", "csv"] {
        let list = format!("list i/ -o {format} --dir ledger/member-2");
        place.fails(&list, 1, "incomplete: closed");
    }
    let export = place.done("list i/ -o csv --partial --dir ledger/member-2");
    assert!(export.contains(r#""i/26/","#), "{export}");
    let around = run(2, "list i/ --partial");
    assert_eq!(around["partial"], true);
    assert_eq!(column(&around, "entries", "key"), json!(["i/25", "i/27"]));
    assert_eq!(column(&around, "closed", "prefix"), json!(["i/26/"]));
    let verify_history = "verify --genesis ledger/genesis.json --proof history";
    run(2, "history --prefix i/ --proof history --partial");
    let said = place.done(verify_history);
    assert!(
        said.contains(r#"not complete: it leaves out the closed keys under "i/26/""#),
        "{said}"
    );

    // Only member-1 serves the book, and a client that lists all members finds it.
    let api = |member| {
        run(member, "config print")["listen_api"]
            .as_str()
            .map(|it| format!("http://{it}"))
    };
    let apis = Vec::from_iter([0, 2, 3, 1].into_iter().filter_map(api)).join(",");
    for source in [
        "--dir ledger/member-1".into(),
        format!("--api {apis} --genesis ledger/genesis.json"),
    ] {
        let read = |line: &str| place.json(&format!("{line} {source}"));
        assert_eq!(read("get i/26/1")["value"], "paid");
        assert_eq!(
            column(&read("history i/26/1"), "entries", "value"),
            json!(["paid", "b"])
        );
        assert_eq!(
            read("list i/")["entries"].as_array().map(Vec::len),
            Some(15)
        );

        // The long values need a second page.
        let history = read("history --prefix i/ --proof history");
        assert_eq!(history["entries"].as_array().map(Vec::len), Some(16));
        let proved = &place.json(verify_history)["proof"]["pages"];
        assert_eq!(proved["complete"], true);
        assert_eq!(proved["answers"][0]["entries"], history["entries"]);
    }
    // It also supplies a copy that is made after the drop.
    place.give_archive("ledger/member-3", "late");
    let late = offline(&format!("space close i/26/ --api {apis}"), "late");
    assert_eq!(
        column(&run(3, &late), "confirmations", "member")
            .as_array()
            .map(Vec::len),
        Some(4)
    );

    // An archive of the blocks can be read across the closed prefix if it has the book too.
    run(0, "archive zero");
    let replayed = place.json(&offline("list i/", "zero"));
    assert_eq!(replayed["entries"].as_array().map(Vec::len), Some(15));
    place.done(&offline("verify", "zero"));

    drop(members);
    for (prefix, archive, versions) in [("i/", "zero", 16), ("i/26/", "late", 14)] {
        let command = format!("history --prefix {prefix} --proof history");
        place.done(&offline(&command, archive));
        let said = place.done(verify_history);
        let count = format!("had the {versions} retained versions");
        assert!(
            said.contains(&count) && said.contains("None is left out."),
            "{said}"
        );
    }
    assert_eq!(
        place.done(&offline("get i/26/1 --proof p", "late")),
        "paid\n"
    );
    let verify = "verify --genesis ledger/genesis.json --proof p";
    assert_eq!(
        place.json(verify)["proof"]["page"]["entries"][0]["value"],
        "paid"
    );
    place.says(
        &offline("get i/26/never --proof p", "late"),
        1,
        "absent: is proved absent",
    );
    assert_eq!(place.json(verify)["proof"]["state"]["key"], "i/26/never");
}

#[test]
fn closed_values_can_be_decrypted_and_erased() {
    let place = &Place::new();
    let _dev = Dev::start(place, "--members 2");
    let run = |line: &str| place.json(&format!("{line} --dir ledger"));
    let read = |line: &str| place.done(&offline(line, "books"));

    let space = "_private/member-0/deals/";
    run(&format!(
        "space create {space} --readers member-0 --writers member-0 --hide-keys --as member-0"
    ));
    run(&format!(
        "submit put {space}17 a-secret-price --as member-0"
    ));
    for option in ["--dry-run", "--vote"] {
        let line = format!("space close {space}1 {option} --dir ledger");
        place.says(&line, 1, "must_close_whole_space");
    }
    assert_eq!(
        run(&format!("space close {space} --archive books"))["phase"],
        "closed"
    );
    assert_eq!(
        read(&format!("get {space}17 --as member-0 --dir ledger")),
        "a-secret-price\n"
    );
    assert!(read(&format!("list {space} --as member-0 --dir ledger")).contains("a-secret-price"));
    assert_eq!(
        holding(&place.path("books"), b"a-secret-price"),
        [""; 0].map(PathBuf::from)
    );

    run("space create p/ --writers everybody --forgettable --as member-0");
    for name in ["Ada", "Bea", "Cyd", "Dot"] {
        run(&format!("submit put p/{name} {name}-Example"));
    }
    run("forget p/Ada --as member-0");
    run("submit put p/Eve Eve-Example");
    lose(&place.path("ledger"), b"Eve-Example", 2);
    let close = "space close p/ --archive books";
    place.says(
        &format!("{close} --dir ledger"),
        1,
        "book_incomplete: 1 in all, the first under the key p/Eve",
    );
    assert_eq!(
        run(&format!("{close} --allow-missing-values"))["phase"],
        "closed"
    );
    place.until("members without the values", || {
        holding(&place.path("ledger"), b"-Example")
            .is_empty()
            .then_some(())
    });
    assert_eq!(read("get p/Bea"), "Bea-Example\n");
    place.says(&offline("get p/Ada", "books"), 1, "forgotten");
    place.says(&offline("get p/Eve", "books"), 1, "not_archived");
    place.says(
        &offline("verify", "books"),
        1,
        "incomplete: lacks 1 of the forgettable values",
    );

    // Both commands erase what has been forgotten since, and nothing else.
    for (name, command) in [
        ("Bea", "archive books --dir ledger/member-0".to_owned()),
        (
            "Cyd",
            format!("{close} --allow-missing-values --dir ledger"),
        ),
    ] {
        let value = format!("{name}-Example");
        assert_eq!(holding(&place.path("books"), value.as_bytes()).len(), 1);
        place.done(&format!(
            "forget p/{name} --as member-0 --dir ledger/member-0"
        ));
        place.done(&command);
        assert_eq!(holding(&place.path("books"), value.as_bytes()).len(), 0);
        place.says(&offline(&format!("get p/{name}"), "books"), 1, "forgotten");
    }
    assert_eq!(read("get p/Dot"), "Dot-Example\n");
}

#[test]
fn a_prefix_takes_longer_values_of_a_field_only_on_request() {
    let place = &Place::new();
    let _dev = Dev::start(place, "--names alice,bob");
    let at = |member: &str, line: &str| format!("{line} --dir ledger/{member}");
    let run = |member: &str, line: &str| place.json(&at(member, line));

    let rulebook = "edition = 2\n[spaces.bills]\nowner = 'alice'\nwriters = ['alice', 'bob']\n\
                    key = '{order}/{number}'\nfields = { order = 'text', number = 'integer' }\n";
    place.write("rulebook.toml", rulebook);
    for member in ["alice", "bob"] {
        run(member, "rulebook propose rulebook.toml");
    }
    for order in ["HQ", "HQ/2026/01", "HQ/2027/01"] {
        let bill = json!({"order": order, "number": 1});
        let write = format!("submit put bills/{order}/1 {bill} --as bob");
        run("bob", &write);
    }

    for option in ["--dry-run", "--force", "--vote"] {
        let close = at("alice", &format!("space close bills/HQ/ {option}"));
        place.says(&close, 1, "closing_unsafe: bills/HQ/2026/01/1");
    }

    // One whole order needs no option. Otherwise a person makes the first copy.
    let request = run("alice", "space close bills/HQ/2027/01/");
    assert_eq!(request["awaited"], json!(["bob"]));
    run("alice", "space close bills/HQ/2026/ --include-nested");
    let consent = at("bob", "space close bills/HQ/2026/");
    place.says(&consent, 1, "closing_unsafe: bills/HQ/2026/01/1");
    let frozen = run("bob", "space close bills/HQ/2026/ --include-nested");
    assert_eq!(frozen["phase"], "copying");

    let until_closed = |prefix: &str| {
        place.done(&at("alice", "archive alice-books"));
        let close = format!("space close {prefix} --include-nested --archive alice-books");
        run("alice", &close);
        place.until("a closed prefix", || {
            for member in ["alice", "bob"] {
                place.done(&at(member, &format!("archive {member}-books")));
            }
            let shown = run("alice", "space show");
            let mut closings = shown["closings"].as_array()?.iter();
            let closing = closings.find(|closing| closing["prefix"] == prefix)?;
            (closing["phase"] == "closed").then_some(())
        });
    };
    until_closed("bills/HQ/2026/");

    // The operation itself freezes a nested record, as the command does with one that arrives just
    // after its check. No job then confirms the closing before a person has.
    let bill = json!({"order": "EU/1", "number": 1});
    run(
        "alice",
        &format!("submit put bills/EU/1/1 {bill} --as alice"),
    );
    let close = json!({"close": {"prefix": "bills/EU/"}});
    run("alice", &format!("submit {close} --as alice"));
    for member in ["alice", "bob"] {
        place.until("a warning", || {
            place.done(&at(member, &format!("archive {member}-books")));
            let status = place.run(&at(member, "status --check"));
            let status = String::from_utf8_lossy(&status.stdout);
            status.contains("stopped at a nested record").then_some(())
        });
    }

    let copy = at("alice", "space close bills/EU/ --archive alice-books");
    place.says(&copy, 1, "closing_unsafe: bills/EU/1/1");
    until_closed("bills/EU/");
}

#[test]
fn partners_see_the_effect_and_can_decline_cancel_or_vote() {
    let place = &Place::new();
    let _dev = Dev::start(place, "--names alice,bob");
    let at = |member: &str, line: &str| format!("{line} --dir ledger/{member}");
    let run = |member: &str, line: &str| place.json(&at(member, line));
    let says = |member: &str, line: &str, status, why| {
        place.says(&at(member, line), status, why);
    };
    let write = |key: &str| format!("submit put {key} due --as bob");

    place.write("rules", "known = 'get(\"packs/\" + new.id) != null'");
    run("alice", "space create packs/ --writers alice,bob");
    run("bob", "space create bills/ --writers bob --rules rules");
    for key in ["packs/2026/1", "packs/2027/1"] {
        run("bob", &write(key));
    }

    // A dry run agrees to nothing, and a partner cannot begin.
    let effect = &run("alice", "space close packs/ --dry-run")["effect"];
    assert_eq!(effect["entries"]["members"], json!({"bob": 2}));
    assert_eq!(
        column(effect, "reading_spaces", "prefix"),
        json!(["bills/"])
    );
    says("bob", "space close packs/", 1, "denied: belongs to alice");
    says("alice", "space close packs/202", 1, "closing_unsafe");

    // An open record keeps what it needs.
    run("bob", "submit put packs/2027/1 {} --as bob");
    run("bob", r#"submit put bills/1 {"id":"2027/1"} --as bob"#);
    says(
        "alice",
        "space close packs/2027/",
        1,
        "not_finished: bills/1",
    );

    // The partner declines a request, and ends the next one with a write.
    let request = run("alice", "space close packs/2026/");
    assert_eq!(request["awaited"], json!(["bob"]));
    assert_eq!(request["effect"]["entries"]["total"], 1);
    let shown = run("bob", "space show packs/");
    assert_eq!(
        column(&shown, "closing_requests", "contents"),
        json!([request["contents"]])
    );
    assert_eq!(
        run("bob", "space close packs/2026/ --cancel")["cancelled"],
        true
    );
    run("alice", "space close packs/2026/");
    run("bob", &write("packs/2026/1"));
    says(
        "bob",
        "space close packs/2026/",
        1,
        "denied: belongs to alice",
    );

    // Both agree, and the owner cancels before there is a copy.
    says("alice", "space close packs/2026/", 0, "waiting for bob");
    says("bob", "space close packs/2026/", 0, "1 record (1 by bob)");
    says("bob", &write("packs/2026/2"), 1, "closed");
    run("alice", "space close packs/2026/ --cancel");
    run("bob", &write("packs/2026/2"));

    // What a vote has frozen, only a vote reopens.
    let approve =
        |vote: &Value| format!("ballot approve {}", vote["ballot"].as_str().expect("open"));
    let vote = run("bob", "space close packs/2026/ --vote");
    assert_eq!(vote["effect"]["kind"], "close");
    says(
        "alice",
        "space close packs/2026/ --cancel",
        1,
        "cannot_cancel: ballot reject",
    );
    let tried = run("alice", &format!("{} --dry-run", approve(&vote)));
    assert_eq!(tried["effect"], vote["effect"]);
    says("alice", &approve(&vote), 0, "2 records (2 by bob)");
    says("alice", "space close packs/2026/ --cancel", 1, "needs_vote");
    run("", "space close packs/2026/ --cancel --vote");
    run("bob", &write("packs/2026/3"));

    // Joint owners both ask, once each.
    run("alice", "space change packs/ --owner alice,bob");
    run("bob", "space close packs/2026/");
    for is_cancelled in [true, false] {
        let result = run("bob", "space close packs/2026/ --cancel");
        assert_eq!(result["cancelled"], is_cancelled);
    }
    let first = run("alice", "space close packs/2026/");
    assert_eq!(first["awaited"], json!(["bob"]));
    let copied = run("bob", "space close packs/2026/ --archive bob-books");
    assert_eq!(copied["phase"], "copying");
    let closed = run("alice", "space close packs/2026/ --archive books");
    assert_eq!(closed["phase"], "closed");

    // The proposer and the voter of a removal are told about the closed books.
    run("alice", "space create claims/ --writers bob --forgettable");
    run("bob", &write("claims/2026/1"));
    run("", "space close claims/2026/ --archive books");
    let vote = run("alice", "space remove claims/ --entries --vote");
    assert_eq!(
        column(&vote["effect"], "erased_books", "prefix"),
        json!(["claims/2026/"])
    );
    says("bob", &approve(&vote), 0, "the closed books claims/2026/");
}
