//! Reading and writing records with private fields on the command line.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::shell::{Shell, assert_contains, assert_lacks, invoice};
use crate::support::err;

/// The internal names that a user must never come across.
const INTERNALS: [&str; 3] = ["_fields/", "#private-fields", "\"_private\""];

#[test]
fn the_commands_work_with_whole_records() {
    let shell = Shell::with_invoices();
    each_company_sees_its_own_fields(&shell);
    a_refused_write_repeats_no_private_value(&shell);
    a_company_chooses_the_keys_that_read_for_it(&shell);
    an_agreement_shows_whole_records(&shell);
    a_breach_is_marked(&shell);
    a_reader_erases_its_fields(&shell);
    field_spaces_stay_out_of_sight(&shell);
    a_write_says_what_its_keys_lack(&shell);

    // This must be last, because a member that has a token rejects requests without one.
    a_token_for_one_prefix_cannot_accept_a_set(&shell);
}

const ORDERS: &str = r#"
edition = 2
members = ["alice", "bob", "carol"]

[spaces.orders]
owner = "alice"
fields.seller = { type = "member", fixed = true }
fields.buyer = { type = "member", fixed = true }
fields.quantity = "integer"
totals.delivered = { sum = "invoices.quantity" }
rules = { "no more is delivered than was ordered" = "delivered <= quantity" }

[spaces.invoices]
owner = "alice"
writers = ["order.seller"]
key = "{order}/{number}"
deletable = false
fields.order = { refers_to = "orders" }
fields.number = { type = "integer", default = "next" }
fields.quantity = { type = "integer", fixed = true }
fields.left = { type = "integer", computed = "order.quantity - order.delivered - quantity" }
fields.net = { type = "integer", readers = ["order.seller", "order.buyer"] }
"#;

#[test]
fn a_line_waits_only_for_the_lines_that_it_depends_on() {
    const COUNT: usize = 40;
    let shell = Shell::start();
    shell.adopt(ORDERS);

    let put = |key: &str, record: Value| {
        json!({"put": {"key": key, "value": record.to_string()}}).to_string() + "\n"
    };
    let order = |number: usize, quantity: u32| {
        let record = json!({"seller": "alice", "buyer": "bob", "quantity": quantity});
        put(&format!("orders/{number}"), record)
    };
    let delivery = |number: usize| {
        let record = json!({"order": number.to_string(), "quantity": 2, "net": 30});
        put("invoices/", record)
    };

    let mut lines = Vec::from_iter((1..=COUNT).map(|number| order(number, 10)));
    lines.extend((1..=COUNT).map(delivery));
    lines.extend([delivery(COUNT), delivery(COUNT)]);
    lines.extend([order(COUNT, 100), delivery(COUNT)]);
    let (printed, _) = shell.feed("submit --as alice -o json -", &lines.concat(), 0);

    let mut heights = BTreeSet::new();
    for (number, line) in (1..=COUNT).zip(printed.lines().skip(COUNT)) {
        let result: Value = serde_json::from_str(line).expect(line);
        assert_eq!(result["new_keys"], json!([format!("invoices/{number}/1")]));
        heights.insert(result["height"].to_string());
    }
    assert_eq!(printed.lines().count(), lines.len());
    assert!(heights.len() <= COUNT / 2, "{heights:?}");

    for (number, left) in (1..).zip([8, 6, 4, 92]) {
        let get = format!("get invoices/{COUNT}/{number} --as bob");
        shell.says(&get, 0, &[&format!("\"left\":{left}")]);
    }
}

fn each_company_sees_its_own_fields(shell: &Shell) {
    shell.put(1, r#""total":1234.50,"contact":"Ada Lovelace""#);
    shell.run("submit --as alice set invoices/1 total:=1111.25", 0);

    let printed = shell.says("get invoices/1 --as alice", 0, &["1111.25", "Ada"]);
    assert_lacks(&printed, &["hidden"]);
    for command in [
        "get invoices/1",
        "list invoices/",
        "history invoices/1",
        "diff 0",
    ] {
        // Only `get` is about what one reader may see. A listing can be taken for all there is.
        let json = format!("{command} --as bob -o json");
        if !command.starts_with("get") {
            shell.fails(&json, 1, "incomplete: private");
        }
        let bob = shell.says(&format!("{json} --partial"), 0, &["1111.25"]);
        assert_contains(&bob, &["\"hidden_fields\"", "\"contact\"", "\"not_party\""]);
        assert_lacks(&bob, &["Ada"]);

        let carol = shell.run(&format!("{command} --as carol"), 0);
        assert_contains(
            &carol,
            &[
                "hidden fields: contact, terms, total",
                "not written for this company",
            ],
        );
        assert_lacks(&carol, &["1111.25", "Ada"]);
        assert_lacks(&(bob + &carol), &INTERNALS);
    }
    shell.says("get invoices/1", 0, &["no reader was named"]);

    let height = &shell.json("history invoices/1 --partial", 0)["entries"][1]["height"];
    shell.says(
        &format!("get invoices/1 --at {height} --as bob"),
        0,
        &["1234.50"],
    );
}

fn a_refused_write_repeats_no_private_value(shell: &Shell) {
    for option in ["", "--dry-run"] {
        let line = format!("submit --as alice {option} set invoices/1 total:=7777.77");
        let printed = shell.fails(
            &line,
            1,
            "invalid_record: the total never rises*nothing was sent",
        );
        assert_lacks(&printed, &["7777.77"]);
    }

    let record = invoice(r#""total":20"#);
    let line = format!("submit --as alice --dry-run put invoices/2 '{record}'");
    shell.says(&line, 0, &["would pass"]);
    shell.run("get invoices/2", 1);

    // The second line is checked against what the first has written.
    let lines = ["30", "20", "25"].map(|total| {
        let value = invoice(&format!(r#""total":{total}"#));
        json!({"put": {"key": "invoices/2", "value": value}}).to_string() + "\n"
    });
    let (_, messages) = shell.feed("submit --as alice -", &lines.concat(), 1);
    assert_contains(&messages, &["line 3", "the total never rises"]);
    shell.says("get invoices/2 --as bob", 0, &["\"total\":20"]);
}

fn a_company_chooses_the_keys_that_read_for_it(shell: &Shell) {
    shell.run("client add shop --as bob", 0);
    assert_eq!(
        shell.json("client readers --as bob", 0)["readers"],
        json!(["bob"])
    );
    shell.says("get invoices/1 --key shop", 0, &["client readers --add"]);
    let write = "submit --key shop set invoices/1 total:=1000.75";
    shell.fails(write, 1, "invalid_record: client readers --add");

    shell.fails(
        "client readers --add shpo --as bob",
        1,
        "no_client: bob/shpo",
    );
    shell.fails(
        "client readers --add alice/shop --as bob",
        2,
        "no_client: alice/shop",
    );
    shell.says("client readers --add shop --as bob", 0, &["bob/shop"]);
    shell.says("get invoices/1 --key shop", 0, &["1111.25"]);
    shell.run(write, 0);

    let replaced = shell.run("client replace shop --as bob", 0);
    assert_lacks(&(replaced + &shell.run("member pending", 0)), &INTERNALS);
    shell.says("get invoices/2 --key shop", 0, &["\"total\":20"]);

    shell.run("client readers --remove shop --as bob", 0);
    shell.run("submit --as alice set invoices/1 total:=999.25", 0);
    assert_lacks(&shell.run("get invoices/1 --key shop", 0), &["999.25"]);
}

fn an_agreement_shows_whole_records(shell: &Shell) {
    let record = invoice(r#""total":6543.21,"contact":"Grace""#);
    let line = format!("agreement propose --as alice --with bob put invoices/3 '{record}'");
    let (id, _) = shell.feed(&line, "", 0);
    let id = id.trim();

    for reader in ["", "--as carol"] {
        let shown = shell.says(&format!("agreement show {id} {reader}"), 0, &["hidden"]);
        assert_lacks(&shown, &["6543.21", "_fields/"]);
    }
    assert_lacks(&shell.run("member pending bob", 0), &["_fields/"]);
    assert_lacks(&shell.run("agreement list bob", 0), &["_fields/"]);

    let accepted = shell.run(&format!("agreement accept {id} --as bob"), 0);
    assert_contains(&accepted, &["6543.21", "hidden", "contact", "executed"]);
    assert_lacks(&accepted, &INTERNALS);
}

/// The bank cannot see that the invoice is too large to be paid.
fn a_breach_is_marked(shell: &Shell) {
    shell.run("submit --as carol set invoices/3 status=paid", 0);

    let rule = "only small invoices are paid";
    let failure = format!("record_in_breach: {rule}");
    let mut printed = String::new();
    for options in ["", "--partial", "--at 2999-01-01"] {
        printed += &shell.fails(&format!("get invoices/3 --as bob {options}"), 4, &failure);
    }

    printed += &shell.says("list invoices/3 --as bob", 0, &["(BREACH)", rule]);
    for format in ["csv", "csv --fields"] {
        let list = format!("list invoices/3 --as bob -o {format}");
        printed += &shell.fails(&list, 1, "incomplete: in breach");
    }
    assert_lacks(&printed, &["6543.21", "seller"]);

    let listed = shell.json("list invoices/3 --as bob", 1)["entries"][0].take();
    for entry in [listed, shell.json("get invoices/3 --as bob", 4)] {
        assert_eq!(entry["state"], "breach");
        assert!(entry["value"].is_null(), "{entry}");
        assert_eq!(entry["breach"]["version"], 2);
    }
    shell.run("get invoices/3 --as carol", 0);
}

fn a_reader_erases_its_fields(shell: &Shell) {
    shell.run("forget invoices/2 --as alice", 1);
    shell.fails("forget invoices/typo --as alice", 1, "nothing_to_erase");
    shell.fails(
        "forget invoices/1 --as bob",
        1,
        "denied: only alice can erase",
    );
    shell.run("forget invoices/1 --as alice", 0);

    let get = "get invoices/1 --as alice";
    assert_lacks(&shell.fails(get, 1, "incomplete: erased"), &["999.25"]);
    let printed = shell.says(&format!("{get} --partial"), 0, &["999.25", "were erased"]);
    let history = shell.run("history invoices/1 --as alice --reveal -o json", 1);
    assert_lacks(&(printed + &history), &["Ada"]);
}

fn a_write_says_what_its_keys_lack(shell: &Shell) {
    let put = format!("put invoices/4 '{}'", invoice(r#""total":1"#));
    shell.fails(&format!("submit {put}"), 1, "unknown_name: client add");
    shell.fails(
        &format!("submit --key shop {put}"),
        1,
        "reader_not_declared: client readers --add",
    );

    // The command tells its own machine of the new key, so it runs as if on another one.
    let mut replace = shell.place.program("member identity --dir ledger/bob");
    let replaced = replace
        .env("CONSORTIUM_HOME", shell.place.path("elsewhere"))
        .output();
    let messages = err(&replaced.expect("it runs"));
    let (_, accept) = messages
        .split_once("`consortium client accept ")
        .expect(&messages);
    let (accept, _) = accept.split_once('`').expect(&messages);

    shell.fails(
        &format!("submit --as alice {put}"),
        1,
        "key_mismatch: client accept bob KEY",
    );
    shell.run(&format!("client accept {accept} --as alice"), 0);
    shell.run(&format!("submit --as alice {put}"), 0);
}

/// Such a token cannot read the rulebook, and even a public field can break a private rule.
fn a_token_for_one_prefix_cannot_accept_a_set(shell: &Shell) {
    let propose = "agreement propose --as carol --with bob set invoices/4 status=paid";
    let (id, _) = shell.feed(propose, "", 0);
    let add = "token add narrow --may read:invoices/,submit --dir ledger/bob";
    let (token, _) = shell.feed(add, "", 0);
    shell.write("narrow.token", &token);

    let place = &shell.place;
    let access = format!(
        "--api http://{} --genesis ledger/genesis.json --token-file narrow.token",
        place.api_address("ledger/bob")
    );
    let get = format!("get elsewhere {access}");
    place.until("the limit of the token", || {
        let messages = err(&place.run(&get));
        messages.contains("has only read:invoices/").then_some(())
    });

    let accept = format!("agreement accept {} --key shop {access}", id.trim());
    shell.fails(
        &accept,
        1,
        "unsupported: needs a token that may read the whole ledger",
    );
}

fn field_spaces_stay_out_of_sight(shell: &Shell) {
    assert_lacks(&shell.run("space show invoices/", 0), &["warning"]);
    let lines = [
        "space show",
        "space show -o json",
        "list _private/",
        "space repair --as alice",
    ];
    for line in lines {
        assert_lacks(
            &shell.run(line, 0),
            &["_private/alice/_fields/", INTERNALS[1]],
        );
    }
    assert_eq!(
        shell.json("space show", 0)["spaces"][0]["private_fields"],
        true
    );
    shell.says(
        "space show _private/alice/_fields/",
        0,
        &["lasting/alice,bob/"],
    );
}
