//! The outbox fills in computed fields, defaults and keys.

use super::{Rig, with_rulebook};

const RULEBOOK: &str = r#"
edition = 2

[spaces.orders]
owner = "bob"
fields.percent = { type = "integer", default = 5 }
fields.sum = { type = "integer", readers = ["bob"] }
totals = { certified = { sum = "certificates.gross" }, remaining = "sum - certified" }
rules = { "no more is certified than was ordered" = 'certified <= sum' }

[spaces.accounts]
owner = "bob"
fields.opening = { type = "integer", fixed = true }
totals.sent = { sum = "moves.quantity", per = ["kind", "month(day)"] }
totals.balance = "opening - sent"

[spaces.moves]
owner = "bob"
fields.account.refers_to = "accounts"
fields.day = "date"
fields.kind.one_of = ["eur", "crate"]
fields.quantity = "integer"

[spaces.certificates]
owner = "bob"
key = "{order}/{number}"
deletable = false

[spaces.certificates.fields]
order = { refers_to = "orders", fixed = true }
number = { type = "integer", default = "next" }
gross = { type = "decimal", places = 2, readers = ["bob"] }
retention = { type = "decimal", places = 2, computed = "round(gross * order.percent / 100, 2)" }
"#;

#[test]
fn requests_get_their_figures_and_keys_in_order() {
    let Some(mut rig) = with_rulebook(RULEBOOK) else {
        return;
    };
    rig.apply_until_current(&["--outbox", "--rulebook"]);

    rig.local(
        r#"BEGIN;
        SELECT ledger.put('a', 'orders/A', '{"sum":1000}');
        SELECT ledger.put('b', 'certificates/', '{"order":"A","gross":777.77}');
        SELECT ledger.put('c', 'certificates/', '{"order":"A","gross":100}');
        SELECT ledger.put('d', 'certificates/', '{"order":"A","gross":77.77,"retention":3.88}');
        SELECT ledger.put('e', 'certificates/', '{"order":"A","gross":200}');
        SELECT ledger.set('f', 'certificates/A/2', '{"gross":120}');
        COMMIT"#,
    );
    let outcomes = "a|executed|\nb|executed|\nc|executed|\nd|rejected|invalid_record\n\
                    e|rejected|invalid_record\nf|executed|";
    assert_eq!(rig.settled(), outcomes);

    let keys = rig.local("SELECT key FROM ledger.outbox WHERE id IN ('b', 'c') ORDER BY id");
    assert_eq!(keys, "certificates/A/1\ncertificates/A/2");
    let figures = "SELECT string_agg(retention::text, ' ' ORDER BY key) FROM ledger.certificates";
    rig.shows(figures, "38.89 6.00");
    let totals = "SELECT key, certified, remaining FROM ledger.orders_totals WHERE remaining > 0";
    rig.shows(totals, "orders/A|897.77|102.23");

    let message = rig.local("SELECT message FROM ledger.outbox WHERE id = 'd'");
    assert!(message.contains("retention"), "{message}");
    assert!(!message.contains("3.89"), "{message}");

    rig.local(
        r#"SELECT ledger.put('g', 'accounts/A', '{"opening":10}');
        SELECT ledger.put(d, 'moves/' || d,
            jsonb_build_object('account', 'A', 'day', d, 'kind', 'eur', 'quantity', 3))
        FROM unnest(ARRAY['2026-12-31', '2027-02-01']) d"#,
    );
    let months = r#"SELECT month, "balance.eur" FROM ledger.accounts_months ORDER BY month"#;
    rig.shows(months, "2026-12-01|7\n2027-02-01|4");
    rig.local("SELECT ledger.delete('h', 'moves/2026-12-31')");
    rig.shows(months, "2027-02-01|7");

    independent_requests_share_a_block(&mut rig);
}

fn independent_requests_share_a_block(rig: &mut Rig) {
    rig.local(
        r#"BEGIN;
        SELECT ledger.put('new' || n, 'orders/' || n, '{"sum":150}') FROM generate_series(1, 20) n;
        SELECT ledger.put('many' || n, 'certificates/',
            jsonb_build_object('order', n::text, 'gross', 100)) FROM generate_series(1, 20) n;
        SELECT ledger.put('over', 'certificates/', '{"order":"20","gross":100}');
        SELECT ledger.set('raise', 'orders/20', '{"sum":200,"percent":10}');
        SELECT ledger.put('within', 'certificates/', '{"order":"20","gross":100}');
        COMMIT"#,
    );
    let last = "over|rejected|invalid_record\nraise|executed|\nwithin|executed|";
    let outcomes = rig.settled();
    assert!(outcomes.ends_with(last), "{outcomes}");

    let blocks = "SELECT count(*), count(DISTINCT height) FROM consortium.requests
        WHERE id LIKE 'many%' AND state = 'executed'";
    assert_eq!(rig.local(blocks), "20|1");
    let figures = "SELECT string_agg(retention::text, ' ' ORDER BY key) FROM ledger.certificates
        WHERE key LIKE 'certificates/20/%'";
    rig.shows(figures, "5.00 10.00");
}
