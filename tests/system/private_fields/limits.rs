//! If an input of a private limit is unknown, writes are refused and no breach is reported.

use super::shell::Shell;

const RULEBOOK: &str = r#"
edition = 2

[spaces.orders]
owner = "alice"
fields.cap = { type = "integer", readers = ["alice", "bob"] }
totals.owed = { sum = "bills.net", where = { status = "due" } }
rules.capped = 'owed <= cap'

[spaces.bills]
owner = "alice"
writers = ["alice", "bob", "carol"]
key = "{order}/{number}"
deletable = false
fields.order.refers_to = "orders"
fields.number = { type = "integer", default = "next" }
fields.status = { one_of = ["due", "paid"], default = "due" }
fields.note = { type = "text", optional = true }
fields.net = { type = "integer", fixed = true, readers = ["alice", "bob"] }
fields.running = { type = "integer", computed = "net + order.owed" }
"#;

#[test]
fn an_unknown_input_passes_no_limit_and_causes_no_breach() {
    let shell = Shell::start();
    shell.adopt(RULEBOOK);
    let bill = r#"put bills/ '{"order":"A","net":30}'"#;
    shell.run(r#"submit --as alice put orders/A '{"cap":100}'"#, 0);
    shell.run(&format!("submit --as alice {bill}"), 0);
    shell.run("submit --as alice set bills/A/1 status=paid", 0);
    shell.run("submit --as carol set bills/A/1 note=seen", 0);
    shell.says(
        "submit --as carol set bills/A/1 status=due",
        1,
        &["propose"],
    );

    for (terms, meanwhile) in [
        ("set orders/A cap:=20", "set bills/A/1 status=due"),
        (bill, "set orders/A cap:=40"),
    ] {
        let propose = format!("agreement propose --as alice --with carol {terms}");
        let (id, _) = shell.feed(&propose, "", 0);
        shell.run(&format!("submit --as alice {meanwhile}"), 0);
        let accept = format!("agreement accept {} --as carol", id.trim());
        shell.says(&accept, 1, &["let a reader accept"]);
    }

    shell.run(r#"submit --as alice put orders/B '{"cap":100}'"#, 0);
    for company in ["bob", "alice"] {
        shell.run(
            &format!("submit --as {company} {}", bill.replace('A', "B")),
            0,
        );
    }
    shell.run("get bills/B/2 --as alice", 0);

    // A vote on bob's data takes no input away, because alice relies on his bill.
    shell.says("quota remove-data bob", 0, &["bills/", "stay"]);
    shell.run("quota finish", 0);
    shell.says("get bills/B/2 --as alice", 0, &["60"]);
}
