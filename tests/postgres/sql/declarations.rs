//! The outbox refuses what the rulebook does not declare, and what would undo an erasure.

use serde_json::json;

use super::private_fields::has_text;
use super::with_rulebook;
use crate::{Rig, assert_says};

const RULEBOOK: &str = "
edition = 2

[spaces.orders]
owner = 'bob'
fields = { item = 'text' }

[spaces.people]
owner = 'bob'
forgettable = true
fields = { seller = 'text', contact = 'text' }

[spaces.deals]
owner = 'bob'
readers = []
hide_keys = true
forgettable = true

[spaces.invoices]
owner = 'bob'

[spaces.invoices.fields]
seller = 'member'
contact = { type = 'text', optional = true, readers = ['seller'], erasable = true }
";
/// A forgettable record, a confidential one, and one with an erasable field.
const ERASABLE_KEYS: [&str; 3] = ["people/1", "_private/bob/deals/1", "invoices/1"];

#[test]
fn a_request_publishes_nothing_undeclared_and_undoes_no_erasure() {
    let Some(mut rig) = with_rulebook(RULEBOOK) else {
        return;
    };
    rig.cli("client add erp --as bob");
    rig.apply_until_current(&["--outbox", "--rulebook", "--writes-under=*"]);

    undeclared_values_are_refused(&mut rig);
    for key in ERASABLE_KEYS {
        only_a_later_request_with_the_option_writes_again(&mut rig, key);
    }
    an_acceptance_undoes_no_erasure(&mut rig);
    assert!(!has_text(&rig.path("bob"), "zeppelin"));
}

fn undeclared_values_are_refused(rig: &mut Rig) {
    rig.local(
        r#"SELECT ledger.put('a', 'order/1', 'zeppelin');
        SELECT ledger.put('b', 'invoices/1', '{"seller":"bob","contakt":"zeppelin"}');
        SELECT ledger.put('c', 'invoices/1', '{"contact":"zeppelin');
        SELECT ledger.put('d', '_private/bob/none/1', 'zeppelin');
        SELECT ledger.cas('e', 'orders/1', '{"contact":"zeppelin"}', '{"item":"gears"}');
        SELECT ledger.set('f', 'orders/1', '{"contact":"zeppelin"}');
        SELECT ledger.set('g', 'invoices/1', '{"contakt":"zeppelin"}');
        SELECT ledger.transact('h', '{"do":[{"put":{"key":"other","value":"zeppelin"}}]}');
        SELECT ledger.propose('i', '{bob/erp}', 'orders/1', '{"contact":"zeppelin"}'::text);
        SELECT ledger.put('j', 'orders/1', '{"item":"gears"}')"#,
    );
    let refused = Vec::from_iter(('a'..='i').map(|id| format!("{id}|rejected|undeclared\n")));
    assert_eq!(rig.settled(), refused.concat() + "j|executed|");

    // A member that refuses a signed write gives the same code, but its message begins otherwise.
    let by_members = "SELECT count(*) FROM ledger.outbox
        WHERE code = 'undeclared' AND message !~ 'nothing was sent|^a key was refused'";
    assert_eq!(rig.local(by_members), "0");
}

fn only_a_later_request_with_the_option_writes_again(rig: &mut Rig, key: &str) {
    let write = |contact: &str, rewrites: bool| {
        let put = json!({ "key": key, "value": { "seller": "bob", "contact": contact } });
        let transaction = json!({ "do": [{ "put": put }], "rewrite_erased": rewrites });
        format!("SELECT ledger.transact('{key} {contact}', '{transaction}');")
    };
    let forget = |id: &str| format!("SELECT ledger.forget('{key} {id}', '{key}');");

    // The requests of one transaction are all queued before its erasure executes.
    let first = [write("Ada", false), forget("once"), write("Bea", false)];
    let outcomes = run(rig, &first);
    assert_eq!(outcomes, "executed|\nexecuted|\nrejected|erased", "{key}");

    assert_eq!(run(rig, &[write("Cleo", true)]), "executed|", "{key}");
    assert_says(&rig.cli(&format!("get {key} --as bob")), "Cleo");

    let outcomes = run(rig, &[forget("twice"), write("Dora", true)]);
    assert_eq!(outcomes, "executed|\nrejected|erased", "{key}");
}

fn an_acceptance_undoes_no_erasure(rig: &mut Rig) {
    rig.cli("reading-key announce --key erp");
    rig.cli("client readers --add erp --as bob");
    rig.cli(r#"submit put invoices/2 {"seller":"bob","contact":"Ada"}"#);
    let put = r#"put invoices/2 {"seller":"bob","contact":"Bea"}"#;
    let id = rig.cli(&format!("agreement propose --with bob {put} --key erp"));
    rig.cli("forget invoices/2");

    let accept = format!("SELECT ledger.accept('late', '{}');", id.trim());
    assert_eq!(run(rig, &[accept]), "rejected|erased");
}

/// Makes the `requests` in one transaction, and returns their states and codes.
fn run(rig: &mut Rig, requests: &[String]) -> String {
    let last = rig.local("SELECT max(number) FROM ledger.outbox");
    rig.local(&format!("BEGIN; {} COMMIT", requests.concat()));
    rig.settled();
    rig.local(&format!(
        "SELECT state, code FROM ledger.outbox WHERE number > {last} ORDER BY number"
    ))
}
