//! A query gives the right figure or fails, unless its session has asked for less.

use serde_json::json;

use crate::destination::{put, schema};
use crate::tables::MEMBERS;
use crate::{Rig, assert_says, destination_of};

/// The servers of the tests show all rows, so these statements restore PostgreSQL's defaults.
const STRICT: &str = "SET consortium.allow_old = ''; SET consortium.allow_partial = '';";

/// Each kind of read, with its result before and after the second writes.
const READS: [(&str, &str, &str); 5] = [
    ("SELECT sum(value::int) FROM ledger.t", "700", "740"),
    ("SELECT count(*) FROM ledger.t WHERE key = 't/2'", "0", "1"),
    ("SELECT sum(cents) FROM alice.invoice", "700", "740"),
    ("TABLE own_view", "1400", "1480"),
    ("SELECT count(*) FROM ledger.agreements", "0", "0"),
];

impl Rig {
    /// Runs `query` in a session that has not asked for old or partial rows.
    #[track_caller]
    pub(super) fn strictly(&self, query: &str) -> String {
        self.local(&format!("{STRICT} {query}"))
    }

    #[track_caller]
    pub(crate) fn query_fails(&self, query: &str, error: &str) {
        self.rejects(&format!("{STRICT} {query}"), &format!("ERROR:  {error}"));
    }

    /// Writes the same amount to the space and to the shared table.
    fn bills(&self, number: u32, cents: u32) {
        let key = format!("t/{number}");
        let cents = cents.to_string();
        self.done(&["submit", "put", &key, &cents, "--dir=alice", "--as=alice"]);

        let row = json!({"id": number.to_string(), "cents": cents});
        self.writes("alice", &[put(&format!("table/invoice/{number}"), row)]);
    }

    /// Checks that nothing confirms the copies, which then serve only a session that asks for it.
    fn serves_only_old_rows(&mut self) {
        self.query_fails("SELECT consortium.catch_up('2 s')", "not_current");

        // This stands for waiting until the last confirmation has expired.
        self.local("UPDATE consortium.position SET confirmed_at = confirmed_at - interval '30 s'");
        self.query_fails("SELECT consortium.catch_up('2 s')", "not_current");
        let states = "SELECT state FROM ledger.spaces UNION SELECT state FROM consortium.tables";
        assert_eq!(self.local(states), "behind");

        for (query, old, _) in READS {
            self.query_fails(query, "not_current");
            let partial = format!("SET consortium.allow_partial = on; {query}");
            self.query_fails(&partial, "not_current");
            let asked = format!("SET consortium.allow_old = on; {query}");
            assert_eq!(self.strictly(&asked), old);
        }
    }
}

#[test]
fn a_query_is_refused_unless_its_table_is_current() {
    let Some(mut rig) = destination_of(&MEMBERS) else {
        return;
    };
    rig.cli("space create t/ --writers alice --as bob");
    rig.create_space("alice");
    let invoice = schema(&[("id", "text"), ("cents", "integer")]);
    rig.writes("alice", &[put("schema/invoice", invoice)]);
    rig.bills(1, 700);

    let options = ["--spaces=t/", "--outbox"];
    rig.apply_until_current(&options);
    rig.copy_becomes("alice.invoice", "current");
    rig.local(
        "CREATE VIEW own_view AS SELECT (SELECT sum(value::int) FROM ledger.t) + sum(cents)
            FROM alice.invoice;
        CREATE ROLE reader; GRANT USAGE ON SCHEMA ledger TO reader;
        GRANT SELECT ON ledger.t TO reader",
    );
    for (query, want, _) in READS {
        assert_eq!(rig.strictly(query), want);
    }
    let as_reader = format!("SET ROLE reader; {}", READS[0].0);
    assert_eq!(rig.strictly(&as_reader), "700");

    // `apply` has died, and its member misses the next writes.
    rig.kill("apply");
    rig.kill("bob");
    rig.bills(2, 40);
    rig.serves_only_old_rows();
    rig.query_fails(&as_reader, "not_current");

    // Both have just started, the member is behind, and it reaches no quorum.
    for member in ["alice", "carol", "dave"] {
        rig.kill(member);
    }
    rig.start("bob", &["start", "--dir=bob"]);
    rig.apply(&options);
    rig.serves_only_old_rows();

    for member in ["alice", "carol"] {
        rig.start(member, &["start", "--dir", member]);
    }
    rig.local("SELECT consortium.catch_up('2 min')");
    for (query, _, want) in READS {
        assert_eq!(rig.strictly(query), want);
    }

    // A copy that equals the ledger is old too if its owner has stopped writing.
    rig.local("UPDATE consortium.sources SET heard_at = now() - interval '31 min'");
    rig.query_fails(READS[2].0, "not_current: alice.invoice is silent");

    // A running `apply` loses its quorum.
    rig.kill("carol");
    rig.query_fails("SELECT consortium.catch_up('5 s')", "not_current");
    let snapshot = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT consortium.catch_up()";
    rig.query_fails(snapshot, "consortium.catch_up() cannot advance");
}

#[test]
fn a_sum_is_refused_if_its_table_lacks_a_closed_record_or_a_rejected_value() {
    let rulebook = "edition = 2\n[spaces.invoices]\nowner = 'bob'\nfields.cents = 'integer'";
    let Some(mut rig) = super::with_rulebook(rulebook) else {
        return;
    };
    rig.apply_until_current(&["--rulebook"]);
    for (key, cents) in [("2026/1", 700), ("2027/1", 40)] {
        rig.cli(&format!(r#"submit put invoices/{key} {{"cents":{cents}}}"#));
    }
    rig.close("invoices/2026/");
    rig.forget_archives();
    rig.local("SELECT consortium.catch_up()");

    // The table that has followed the closing keeps its rows through a reload.
    rig.apply(&["--rulebook", "--spaces=late=invoices/", "--again"]);
    let states = "SELECT name, state FROM ledger.spaces ORDER BY 1";
    rig.shows(states, "invoices|current\nlate|incomplete");
    let sum = "SELECT sum(cents) FROM ledger.invoices";
    assert_eq!(rig.strictly(sum), "740");
    let late = "SELECT sum(cents) FROM ledger.late";
    rig.query_fails(late, "not_current: ledger.late is incomplete");
    let partial = "SET consortium.allow_partial = on;";
    assert_eq!(rig.strictly(&format!("{partial} {late}")), "40");
    rig.warns("ledger.late is incomplete");

    // An index on a number serves the view for as long as no row can lack one.
    rig.local(
        r#"CREATE INDEX amounts ON ledger."invoices/rows" (cents);
        ALTER TABLE ledger."invoices/rows" ADD CHECK (cents < 1000)"#,
    );
    let plan = "SET enable_seqscan = off; EXPLAIN SELECT FROM ledger.invoices WHERE cents = 40";
    assert_says(&rig.strictly(plan), "amounts");

    rig.cli(r#"submit put invoices/2027/2 {"cents":5000}"#);
    rig.local("SELECT consortium.catch_up()");
    rig.query_fails(sum, "incomplete: ledger.invoices lacks the value of cents");
    assert_eq!(rig.strictly(&format!("{sum} WHERE key ~ '/1$'")), "740");
    assert_eq!(rig.strictly(&format!("{partial} {sum}")), "740");
}
