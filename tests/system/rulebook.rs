//! Rulebooks on running members, and the examples that are built on them. The test of
//! `docs/use/rulebook.md` runs the ordinary commands, so this file checks what they say.

use std::fs;
use std::path::Path;

use crate::import::Ledger;
use crate::private_fields::shell::assert_contains;
use crate::support::{Dev, Place, assert_error, code, err};
use crate::wrong_clock::WrongClock;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Runs the script of an example, and returns what it has printed.
fn run_example(name: &str) -> String {
    let place = Place::new();
    let program = Path::new(env!("CARGO_BIN_EXE_consortium"));
    let programs = program.parent().expect("a directory").display();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap_or_default());

    let script = Path::new(ROOT).join("examples").join(name).join("run.sh");
    let mut script = place.other(&script, &[]);
    let output = script.env("PATH", path).output().expect("it runs");
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(code(&output), 0, "{printed}\n{}", err(&output));

    // A confidential space with fields always gets this one warning.
    let messages = err(&output);
    let mut warnings = messages.lines().filter(|line| line.contains("warning"));
    let is_expected = |line: &str| line.contains("the space prices hides its values");
    assert!(warnings.all(is_expected), "{messages}");
    printed
}

#[test]
#[ignore = "long: the tutorial runs the same rulebook"]
fn the_supply_chain_runs_and_its_three_abuses_are_rejected_by_their_rules() {
    let expected = [
        "rule \"both parties sign an order\" is not met",
        "rule \"only the bank marks an invoice paid\" is not met",
        "rule \"order must exist in orders\" is not met",
        "buyer,maker",
        "It met the rules that this rulebook declares for orders.",
        // The script itself fails if a wholesaler reads its competitor's price or invoice.
        "north sees deliveries/2",
        "275.25",
        "310.75",
    ];
    assert_contains(&run_example("supply-chain"), &expected);
}

/// The figures are worked out in `examples/construction/README.md`.
#[test]
#[ignore = "long: docs/use/computed.md runs the same features on a smaller ledger"]
fn the_building_project_computes_its_certificates_and_keeps_within_its_order() {
    let expected = [
        "\"sum\":10000.00",
        "\"increase\":7777.77,\"retention\":233.33,\"net_due\":7544.44",
        "\"increase\":3222.23,\"retention\":96.67,\"net_due\":3125.56",
        "rule \"no more is certified than was ordered\" is not met",
        "only its payee or its payer can write a record",
    ];
    assert_contains(&run_example("construction"), &expected);
}

/// The figures are worked out in `examples/pallets/README.md`.
#[test]
#[ignore = "long: runs a year of four members and two partners"]
fn the_pallet_pool_lives_through_a_year_and_proves_its_last_balance() {
    let printed = run_example("pallets");
    let expected = [
        "rule \"the receiver answers, or five days pass\" is not met",
        "rule \"the account stays within its overdraft\" is not met",
        "rule \"both sides sign other quantities, or the end of a dispute\" is not met",
        "rule \"neither account has a statement for this or a later month\" is not met",
        "\"eur\":15,\"half\":2,\"crate\":30,\"cage\":1,\"piece_days\":2118,\"net\":42.36",
    ];
    assert_contains(&printed, &expected);
    assert_eq!(
        printed.matches("\"net\":42.36").count(),
        1,
        "Ringpal has read the rent"
    );

    // January starts from the closed year, and has a handover that the proof must leave out.
    let (_, january) = printed.split_once("== January").expect("a step");
    let (january, audit) = january.split_once("== An auditor").expect("a step");
    assert_contains(january, &["\"eur\":95,"]);
    let balance = audit.lines().find(|line| line.contains("balance.eur"));
    let mut words = balance.expect("a proved balance").split_whitespace();
    assert!(words.any(|word| word == "115"), "{audit}");
}

#[test]
#[ignore = "long: hands over 600 packs between four members"]
fn the_recall_finds_every_pack_and_proves_who_had_it() {
    // Each pack was created and handed over twice, and 100 of them changed twice more.
    let expected = [
        "holder: maker → haulier, 600 packs",
        "100 \"holder\":\"hospital\"",
        "500 \"holder\":\"wholesaler\"",
        "2000 retained versions of 600 keys below. None is left out.",
    ];
    assert_contains(&run_example("recall"), &expected);
}

#[test]
fn the_tutorial_shows_parts_of_the_rulebook_of_the_example() {
    let read = |path| fs::read_to_string(Path::new(ROOT).join(path)).expect(path);
    let example = read("examples/supply-chain/rulebook.toml");
    let tutorial = read("docs/tutorial.md");

    let (_, shown) = tutorial
        .split_once("```toml rulebook.toml\n")
        .expect("a block");
    let (shown, _) = shown.split_once("```").expect("its end");
    assert_contains(&example, &Vec::from_iter(shown.split("\n\n")));
}

/// Runs a command on the ledger, checks its exit code, and returns all that it has printed.
#[track_caller]
fn run(place: &Place, line: &str, exit: i32) -> String {
    let line = format!("{line} --dir ledger");
    let output = place.run(&line);
    let printed = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        err(&output)
    );
    assert_eq!(code(&output), exit, "{line}: {printed}");
    printed
}

#[track_caller]
fn says(place: &Place, line: &str, exit: i32, expected: &[&str]) {
    assert_contains(&run(place, line, exit), expected);
}

#[track_caller]
fn fails(place: &Place, line: &str, exit: i32, expected: &str) {
    assert_error(&run(place, line, exit), expected);
}

const FIRST: &str = "\
edition = 2
[spaces.stock]
owner = 'alice'
writers = ['alice', 'bob']
fields = { count = 'integer' }

[spaces.deals]
owner = 'alice'
readers = ['alice']
";

#[test]
fn two_companies_plan_approve_and_prove_the_versions_of_a_rulebook() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice,bob");
    let write = |name: &str, text: &str| place.write(name, text);
    write("first", FIRST);
    write(
        "windows",
        &format!("\u{feff}{}", FIRST.replace('\n', "\r\n")),
    );
    write("other", &format!("{FIRST}# another text\n"));
    write("typo", &FIRST.replace("'bob'", "'bop'"));
    write("broken", &FIRST.replace("'integer'", "'integr'"));
    write(
        "second",
        &FIRST
            .replace(
                "'integer' }",
                "'integer' }\nrules = { small = 'new.count < 10' }",
            )
            .replace("readers = ['alice']", "readers = ['bob']"),
    );

    fails(
        &place,
        "rulebook check broken",
        2,
        "invalid_rulebook: line 5,*'integer'",
    );
    fails(&place, "rulebook plan typo", 1, "invalid_rulebook: bop");
    a_file_that_could_publish_a_private_field_is_refused(&place);
    partners_see_the_same_plan_and_approve_exactly_its_text(&place);
    a_plan_names_the_entries_and_agreements_that_stop_fitting(&place);
    only_a_rulebook_changes_a_space(&place);
    an_added_reader_gets_the_secrets_from_the_owner(&place);
    a_proof_names_the_version_that_governed_a_write(&place);
}

fn a_file_that_could_publish_a_private_field_is_refused(place: &Place) {
    let private = "[spaces.bills]\nowner = 'alice'\n\
                   fields.total = { type = 'decimal', readers = ['alice'] }\n";
    let with_notes = format!("edition = 2\n{private}[spaces.notes]\nowner = 'alice'\n");
    for (text, reason) in [
        (private, "edition = 2"),
        (&with_notes, "notes has no fields"),
    ] {
        place.write("unsafe", text);
        for command in ["check", "plan", "propose --as alice"] {
            says(place, &format!("rulebook {command} unsafe"), 1, &[reason]);
        }
    }
}

fn partners_see_the_same_plan_and_approve_exactly_its_text(place: &Place) {
    // This space stays outside the rulebook.
    run(place, "space create notes/ --writers bob --as bob", 0);

    let plan = place.done("rulebook plan first --dir ledger");
    let plan = plan.trim();
    assert_contains(plan, &["The rulebook lacks notes/"]);
    assert_contains(plan, &["It needs the approval of alice and bob."]);
    says(
        place,
        "rulebook propose first --as alice",
        0,
        &[plan, "It waits for bob."],
    );
    says(place, "member pending bob", 0, &[plan, "rulebook approve"]);
    says(place, "member pending alice", 0, &["nothing is waiting"]);
    place.until("a warning for bob", || {
        let status = place.run("status --check --dir ledger/bob");
        let problems = String::from_utf8_lossy(&status.stdout);
        problems.contains("1 proposed rulebook waits").then_some(())
    });

    fails(place, "rulebook approve other --as bob", 1, "no_proposal");
    fails(
        place,
        "rulebook approve first --key shop",
        1,
        "not_a_member",
    );
    says(place, "rulebook reject first --as bob", 0, &["is recorded"]);
    says(place, "member pending bob", 0, &["nothing is waiting"]);
    assert!(!run(place, "space show", 0).contains("stock/"));

    says(
        place,
        "rulebook propose windows --as bob",
        0,
        &["in effect as version 1."],
    );
    says(
        place,
        "rulebook approve first --as alice",
        0,
        &["in effect as version 1."],
    );
    says(
        place,
        "rulebook plan first",
        0,
        &["No change: this is version 1"],
    );
    assert_eq!(run(place, "rulebook show 1", 0), FIRST);
}

fn a_plan_names_the_entries_and_agreements_that_stop_fitting(place: &Place) {
    let wrong = "submit --as bob put stock/nails {\"count\":\"5\"}";
    fails(place, wrong, 1, "rule: count must be a whole number");
    run(place, "submit --as bob put stock/nails {\"count\":50}", 0);
    run(place, "submit --as bob put stock/bolts {\"count\":5}", 0);
    run(
        place,
        "submit --as alice put _private/alice/deals/1 secret",
        0,
    );

    let propose = |count: u8| {
        let line =
            format!("agreement propose --as bob --with alice set stock/bolts count:={count}");
        run(place, &line, 0)[..64].to_owned()
    };
    let too_many = propose(11);
    let few = propose(9);

    let plan = run(place, "rulebook plan second", 0);
    let expected = [
        "The record stock/nails does not fit: rule \"small\" is not met.",
        "1 of 2 records would stop fitting.",
        &format!("The agreement {too_many} of bob would fail: for stock/bolts, rule \"small\""),
        "Permanent: bob can read all past and future values",
    ];
    assert_contains(&plan, &expected);
    assert!(!plan.contains(&few), "{plan}");
}

fn only_a_rulebook_changes_a_space(place: &Place) {
    for line in [
        "space change stock/ --remove-writers bob --as alice",
        "space change stock/ --add-writers everybody --vote",
        "space create other/ --writers bob --as bob",
    ] {
        says(place, line, 1, &["rulebook"]);
    }
    says(place, "rulebook plan first", 0, &["the ledger matches it"]);

    says(place, "rulebook export", 0, &["spaces were left out (1)"]);

    let exported = run(place, "rulebook export notes/", 0);
    assert_contains(&exported, &["count = 'integer'", "[spaces.notes]"]);
    place.write("exported", exported);
    says(
        place,
        "rulebook plan exported",
        0,
        &["No change to any space."],
    );
}

fn an_added_reader_gets_the_secrets_from_the_owner(place: &Place) {
    run(place, "rulebook propose second --as alice", 0);
    says(
        place,
        "rulebook approve second --as bob",
        0,
        &["in effect as version 2."],
    );
    run(place, "get _private/alice/deals/1 --as bob", 1);

    says(place, "member pending alice", 0, &["give bob access"]);
    says(
        place,
        "rulebook approve second --as alice",
        0,
        &["bob can now read"],
    );
    says(place, "get _private/alice/deals/1 --as bob", 0, &["secret"]);
}

fn a_proof_names_the_version_that_governed_a_write(place: &Place) {
    run(place, "submit --as bob put stock/nails {\"count\":1}", 0);
    for version in [1, 2] {
        let line = format!("rulebook prove stock/nails --version {version} --proof p");
        run(place, &line, 0);

        let verified = place.done("verify --genesis ledger/genesis.json --proof p");
        let expected =
            format!("under version {version} of the rulebook, which alice, bob approved");
        assert_contains(&verified, &[&expected, "It met the rules"]);
    }
}

#[test]
fn only_its_proposer_can_withdraw_an_expired_proposal() {
    let Some(later) = WrongClock::new("+15d") else {
        return consortium_testing::skip("libfaketime is not installed");
    };
    let place = Place::new();
    let dev = Dev::start(&place, "--names alice,bob");
    place.write("first", FIRST);
    let propose = "rulebook propose first --as alice";
    says(&place, propose, 0, &["It waits for bob."]);
    assert_eq!(dev.0.end("INT"), Some(0));

    // A proposal lasts for 14 days. The first new block advances the ledger's time.
    let mut resume = place.program("dev --dir ledger");
    later.apply(&mut resume);
    let _dev = Dev::run(resume);
    for (line, exit, expected) in [
        ("client add later --as alice", 0, "alice/later"),
        ("rulebook reject first --as bob", 1, "no proposed rulebook"),
        ("rulebook reject first --as alice", 0, "is withdrawn"),
        (
            "rulebook reject first --as alice",
            1,
            "no proposed rulebook",
        ),
    ] {
        let line = format!("{line} --dir ledger");
        let mut command = place.program(&line);
        later.apply(&mut command);
        let output = command.output().expect("it runs");
        let printed = format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            err(&output)
        );
        assert_eq!(code(&output), exit, "{line}: {printed}");
        assert_contains(&printed, &[expected]);
    }
}

#[test]
#[ignore = "long: a variation of plans and closings"]
fn a_closing_ignores_a_former_member_and_a_plan_names_the_agreements_on_closed_keys() {
    let ledger = Ledger::of("alice,bob,carol");
    let first = "edition = 2\n[spaces.stock]\nowner = 'alice'\nwriters = ['alice']\n\
                 [spaces.stock.fields]\ncount = 'integer'\n";
    let second = format!("{first}[spaces.stock.rules]\nsmall = 'new.count < 10'\n");
    ledger.write("first", first);
    ledger.write("second", second);
    ledger.place.done("member leave --dir ledger/carol");
    ledger.place.until("the departure", || {
        let names = ledger.place.done("client list --dir ledger");
        (!names.contains("carol")).then_some(())
    });
    for member in ["alice", "bob"] {
        ledger.done(&format!("rulebook propose first --as {member}"));
    }

    let [closed, open] = ["stock/a/1", "stock/b/1"].map(|key| {
        ledger.done(&format!(r#"submit put {key} {{"count":1}} --as alice"#));
        let line = format!("agreement propose --as alice --with bob set {key} count:=11");
        ledger.done(&line)[..64].to_owned()
    });
    ledger.done("space close stock/a/ --archive books --force --as alice");
    // The members would otherwise serve the closed key from the book.
    fs::remove_dir_all(ledger.place.path("books")).expect("the books are deleted");

    let expected = [
        &format!("The agreement {closed} of alice was not tried")[..],
        &format!("The agreement {open} of alice would fail")[..],
    ];
    let plan = "rulebook plan second --dir ledger";
    assert_contains(&ledger.place.done(plan), &expected);
}

#[test]
fn after_an_upgrade_the_same_file_corrects_the_time_zone_and_protects_the_records() {
    const FILE: &str = "edition = 2\ntime_zone = 'America/Vancouver'\n\
        [spaces.orders]\nowner = 'alice'\nfields.item = 'text'\n\
        [spaces.invoices]\nowner = 'alice'\nfields.order.refers_to = 'orders'\n";
    const LAW: &str = "the law of the time zone America/Vancouver has changed";
    const UNPROTECTED: &str = "approved before format 7";

    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice --format 6");
    place.write("rulebook.toml", FILE);
    let run = |line: &str| {
        let words = line.split(' ').chain(["--dir", "ledger/alice"]);
        place.run(&Vec::from_iter(words))
    };
    let done = |line: &str| {
        let output = run(line);
        assert_eq!(code(&output), 0, "{line}: {}", err(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let until_warned = |expected: [bool; 2]| {
        place.until("the warnings", || {
            let status = String::from_utf8_lossy(&run("status --check").stdout).into_owned();
            ([LAW, UNPROTECTED].map(|text| status.contains(text)) == expected).then_some(())
        });
    };

    done("rulebook propose rulebook.toml");
    assert_eq!(done("rulebook show 1"), FILE);
    done(r#"submit --as alice put orders/1 {"item":"gears"}"#);
    done(r#"submit --as alice put invoices/1 {"order":"1"}"#);
    until_warned([true, false]);

    done("upgrade consent");
    until_warned([true, true]);

    let plan = done("rulebook propose rulebook.toml");
    assert_contains(&plan, &["becomes MST7", "refuse the deletion"]);
    until_warned([false, false]);
    assert_contains(&done("rulebook plan rulebook.toml"), &["No change"]);
    let deletion = run("submit --as alice del orders/1");
    assert_contains(&err(&deletion), &["under invoices/ refers to it"]);
}
