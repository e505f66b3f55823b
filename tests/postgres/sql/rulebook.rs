//! The tables that a rulebook declares, and what its later versions do to them.

use std::fs;

use bytes::Bytes;
use consortium::application::records::{Declarations, Operation, RulebookProposal};
use serde_json::json;

use super::solo;
use crate::postgres::run;
use crate::source::Session;
use crate::{Rig, assert_says};

const STATES: &str = "SELECT name, state FROM ledger.spaces ORDER BY 1";

/// Returns the declaration of a space of bob. `settings` and `fields` have one item on each line.
pub(super) fn space(name: &str, settings: &str, fields: &str) -> String {
    format!(
        "[spaces.{name}]\nowner = 'bob'\nwriters = ['bob']\n{settings}\n\
         [spaces.{name}.fields]\n{fields}\n"
    )
}

impl Rig {
    /// Puts a rulebook with these spaces into effect.
    pub(super) fn declare(&self, spaces: &[String]) {
        let text = format!("edition = 2\n{}", spaces.concat());
        fs::write(self.path("rulebook.toml"), text).expect("the file is written");
        self.cli("rulebook propose rulebook.toml --as bob");
    }

    /// Puts `text` into effect after the version `replaced`, without parsing it.
    fn declare_unchecked(&self, replaced: u64, text: &str) {
        let basis = RulebookProposal::basis_of(replaced, []);
        let mut proposal = RulebookProposal::new(basis, text.into(), Vec::new());
        proposal.declarations = Some(Declarations::new(Vec::<(Bytes, Vec<String>)>::new()));
        let proposal = Operation::ProposeRulebook(proposal.into()).to_bytes();

        let id = self
            .submit_unchecked("bob", proposal.expect("a valid operation"))
            .value;

        // An approval has its tag, the proposer's name, the id, a flag and no secrets.
        let approval = hex::decode(format!("3b03{}{id}0100", hex::encode("bob")));
        let result = self.submit_unchecked("bob", approval.expect("the id is in hex"));
        assert_says(&result.value, "in effect");
    }

    /// Waits until `table` has these columns after those that every table has.
    fn has_typed_columns(&mut self, table: &str, want: &str) {
        let ask = format!(
            "SELECT string_agg(attname || ' ' || atttypid::regtype, ', ' ORDER BY attnum)
            FROM pg_attribute
            WHERE attrelid = 'ledger.{table}'::regclass AND attnum > 9"
        );
        self.shows(&ask, want);
    }
}

#[test]
fn columns_follow_the_rulebook_without_breaking_the_objects_that_read_them() {
    let Some(mut rig) = solo() else {
        return;
    };
    let packs = |fields: &str| [space("packs", "", &format!("holder = 'member'\n{fields}"))];
    rig.declare(&packs("lot = 'text'\nnote = 'text'"));
    rig.cli(r#"submit put packs/1 {"holder":"bob","lot":"7","note":"old"}"#);
    rig.apply(&["--outbox", "--history"]);
    let holders = "SELECT holder, count(*) FROM ledger.packs GROUP BY 1";
    rig.shows(holders, "bob|1");
    rig.rejects("SELECT ledger.put(1, 't/a', '1')", "outside the spaces");

    rig.local(
        "CREATE VIEW lots AS SELECT key, lot, note FROM ledger.packs;
        CREATE INDEX ON ledger.\"packs/rows\" (lot);
        ALTER TABLE ledger.\"packs/rows\" ADD weight json",
    );
    let prepare = "PREPARE holders AS SELECT holder FROM ledger.packs; EXECUTE holders;
        BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
    let mut reader = Session::open_at(&rig.bob, "bob", prepare);

    // One field is added and another is removed, under a snapshot from before that.
    let weight = "weight = { type = 'decimal', places = 2, optional = true }";
    rig.declare(&packs(&format!("lot = 'text'\n{weight}")));
    let columns = "holder text, lot text, note text, weight json, weight_ numeric";
    rig.has_typed_columns("packs", columns);
    assert_eq!(reader.try_query("EXECUTE holders").as_deref(), Some("bob"));

    // The reader's lock delays the next change of the columns, but not the rows.
    rig.local("CREATE VIEW shouted AS SELECT upper(lot) FROM ledger.packs");
    rig.declare(&packs(&format!("lot = 'integer'\n{weight}")));
    rig.shows(STATES, "packs|incomplete");
    rig.cli(r#"submit put packs/2 {"holder":"bob","lot":8,"weight":1.5}"#);
    rig.shows(holders, "bob|2");
    reader.run("COMMIT");

    rig.apply(&["--outbox", "--history"]);
    rig.warns("the view public.shouted cannot be recreated");
    rig.until("a check that reports the incomplete table", |rig| {
        let output = rig.check_command().output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        output.status.code() == Some(1) && said.contains("ledger.packs is incomplete")
    });
    rig.local("DROP VIEW shouted");
    rig.shows(STATES, "packs|current");
    rig.shows("TABLE lots ORDER BY 1", "packs/1||old\npacks/2|8|");
    let rows = "SELECT weight_, problem FROM ledger.packs ORDER BY key";
    rig.shows(rows, "|the field 'lot' does not fit its type\n1.50|");
    rig.shows("SELECT count(*) FROM ledger.history", "2");
    rig.passes_check();

    // A dump keeps the columns working, and a check notices one that was changed by hand.
    rig.kill("apply");
    let dump = run(rig.bob.tool("pg_dump").args(["--clean", "bob"]));
    rig.local(&dump.expect("a dump"));
    rig.local(
        "SET consortium.applies = on;
        ALTER TABLE ledger.\"packs/rows\" DISABLE TRIGGER consortium_columns;
        UPDATE ledger.\"packs/rows\" SET holder = 'eve' WHERE key = 'packs/1';
        ALTER TABLE ledger.\"packs/rows\" DROP note CASCADE",
    );
    let (report, code) = rig.check();
    let want = json!({"packs/1": "changed"});
    assert_eq!((&report[0]["differences"], code), (&want, Some(4)));
    rig.apply(&["--outbox", "--history", "--again"]);
    rig.cli(r#"submit put packs/3 {"holder":"bob","lot":9}"#);
    rig.shows(holders, "bob|3");
    let columns = "holder text, lot bigint, weight json, weight_ numeric";
    rig.has_typed_columns("packs", columns);
    rig.passes_check();
}

#[test]
#[ignore = "long: further changes of a rulebook"]
fn typed_columns_survive_any_confidential_value_and_are_erased_with_it() {
    let Some(mut rig) = solo() else {
        return;
    };
    let fields = "order = 'text'\ntime = 'time'\ntime_ = 'integer'\nxmin = 'boolean'
        dueDate = 'date'\nplace = 'decimal'\nt = { one_of = ['a', \"b'\"] }
        scan = { type = 'document', optional = true }\nitems = { lines = { n = 'integer' } }
        breach = { type = 'text', optional = true }";
    let people = space("people", "forgettable = true", "name = 'text'");
    let deals = |readers: &str| space("deals", &format!("readers = [{readers}]"), fields);
    rig.declare(&[deals("'bob'"), people.clone()]);
    let good = r#"{"order":"17","time":"2027-01-31T13:00:00.9999999+01:00","time_":5e2,"xmin":true,
        "dueDate":"2028-02-29","place":1.250,"t":"b'","items":[{"n":1}]}"#;
    let good: String = good.split_whitespace().collect();
    rig.cli(&format!("submit put _private/bob/deals/good {good}"));

    let options = ["--outbox", "--forgettable", "--key=erp"];
    rig.apply(&options);
    let unread = "SELECT \"order\", problem ~ 'not a reader' FROM ledger.deals";
    rig.shows(unread, "|t");
    let strict = [deals("'bob', 'bob/erp'"), people.clone()];
    rig.declare(&strict);
    let typed = "\"order\", time__ AT TIME ZONE 'UTC', time_, xmin_, dueDate, place, t, items";
    rig.shows(
        &format!("SELECT {typed}, problem FROM ledger.deals"),
        r#"17|2027-01-31 12:00:00.999999|500|t|2028-02-29|1.250|b'|[{"n": 1}]|"#,
    );

    // The outbox refuses such mistakes itself, and keeps no key in the message.
    rig.local(
        r#"SELECT ledger.put('a', '_private/bob/deals/a', '{"order": 1}'),
            ledger.put('b', 'people/b', '"Ada"')"#,
    );
    rig.shows(
        "SELECT id, code FROM ledger.outbox WHERE id IN ('a', 'b') ORDER BY id",
        "a|invalid_record\nb|undeclared",
    );
    let message = rig.local("SELECT message FROM ledger.outbox WHERE id = 'a'");
    assert_eq!(message, "order must be text");

    // Other writers can store anything, and so can this one while the space has no fields.
    let loose = "[spaces.deals]\nowner = 'bob'\nwriters = ['bob']\nreaders = ['bob', 'bob/erp']\n";
    rig.declare(&[loose.to_owned(), people]);
    let bad_line = good.replace(r#""n":1"#, r#""n":"1""#);
    rig.cli(&format!("submit put _private/bob/deals/lines {bad_line}"));
    rig.local(
        r#"SELECT ledger.put(name, '_private/bob/deals/' || name, value) FROM (VALUES
            ('array', '[1]'), ('empty', '{}'), ('nul', '{"order": "\u0000"}'), ('text', 'order'),
            ('ranges', '{"order": null, "time": "2027-01-31T12:00:00+99:00", "time_": 1e30,
                "dueDate": "2027-02-29", "t": "c"}'),
            ('types', '{"order": 1, "time": "now", "time_": 1.5, "xmin": "true", "place": "NaN",
                "dueDate": "today", "t": ["a"], "scan": [], "items": {}}')
        ) hostile(name, value);
        SELECT ledger.put('ada', 'people/1', '{"name": "Ada"}')"#,
    );
    rig.settled();
    rig.declare(&strict);
    let problems = format!(
        "SELECT substr(key, 20), num_nonnulls({typed}, scan, breach_), left(problem, 30)
        FROM ledger.deals WHERE problem IS NOT NULL ORDER BY 1"
    );
    let want = [
        "array|0|the value is not a JSON object",
        "empty|0|the field 'order' is missing",
        "lines|8|a line of 'items' does not fit",
        "nul|0|the value has the character U+",
        "ranges|0|the field 'order' is missing",
        "text|0|the value is not JSON",
        "types|0|the field 'order' does not fit",
    ];
    rig.shows(&problems, &want.join("\n"));

    let export = rig.cli("list _private/bob/deals/ -o csv --as=bob --partial");
    let row = |name: &str| {
        let start = format!("\"_private/bob/deals/{name}\"");
        export
            .lines()
            .find(|line| line.starts_with(&start))
            .expect(name)
    };
    assert_says(row("good"), r#""present","","","{"#);
    assert_says(row("types"), r#""breach","","order must be text","""#);
    assert_says(row("array"), r#""the value must be a JSON object","""#);

    let names = "SELECT name, problem FROM ledger.people";
    rig.shows(names, "Ada|");
    rig.cli("forget people/1");
    rig.shows(names, "|the value was forgotten");
    let url = rig.bob.url("bob");
    rig.succeeds(&["apply", &url, "--dir=bob", "--key=erp", "--check"]);
}

#[test]
#[ignore = "long: further changes of a rulebook"]
fn a_table_keeps_its_space_when_the_rulebook_renames_or_replaces_it() {
    let Some(mut rig) = solo() else {
        return;
    };
    let numbers = |name: &str, settings: &str| space(name, settings, "n = 'integer'");
    rig.apply(&["--rulebook", "--outbox", "--history", "--forgettable"]);
    rig.arrives("NOT EXISTS (SELECT FROM ledger.outbox)");
    rig.local("CREATE VIEW ledger.mine AS SELECT 1");
    let others = [numbers("history", ""), numbers("mine", "")].concat();
    rig.declare(&[numbers("a", ""), others]);
    rig.shows(STATES, "a|current\nhistory_|current\nmine_|current");
    rig.local(r#"SELECT ledger.put(1, 'a/1', '{"n": 1}')"#);
    assert_eq!(rig.settled(), "1|executed|");
    rig.cli(r#"submit put history/4 {"n":4}"#);

    // This also leaves out one space, and corrects the kind of another that is still empty.
    rig.declare(&[
        numbers("b", "prefix = 'a/'"),
        numbers("a", "prefix = 'other/'"),
        numbers("mine", "forgettable = true"),
    ]);
    for (key, n) in [("a/2", 2), ("other/3", 3), ("mine/5", 5)] {
        rig.cli(&format!(r#"submit put {key} {{"n":{n}}}"#));
    }
    let sums = ["a", "b", "a_", "history_", "mine_"]
        .map(|table| format!("(SELECT sum(n) FROM ledger.{table})"));
    let sums = format!("SELECT {}", sums.join(", "));
    rig.shows(&sums, "3|3|3|4|5");
    rig.shows("SELECT count(*) FROM ledger.history", "7");
    let problems = "SELECT name, problem FROM ledger.spaces WHERE problem IS NOT NULL";
    rig.shows(
        problems,
        "history_|the rulebook no longer declares history/",
    );
    let put = "SELECT ledger.put(3, 'history/7', '{}')";
    rig.rejects(put, "outside the spaces");

    // A later release may write a rulebook that this one cannot parse.
    rig.declare_unchecked(2, "future = true");
    rig.warns("apply cannot read the ledger's rulebook");
    rig.local("DROP TABLE ledger.\"b/rows\" CASCADE");
    rig.apply(&["--rulebook", "--outbox", "--history", "--forgettable"]);
    rig.local("SELECT ledger.delete(2, 'a/2')");
    rig.shows("SELECT sum(n) FROM ledger.a", "1");
    rig.shows("SELECT count(*) FROM ledger.spaces", "4");
    rig.shows(
        problems,
        "history_|the rulebook no longer declares history/",
    );
}

#[test]
#[ignore = "long: further changes of a rulebook"]
fn the_outbox_leaves_the_prefix_of_a_space_that_has_become_confidential() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.declare(&[space("a", "", "time = 'text'")]);
    rig.apply(&["--outbox"]);
    rig.shows(STATES, "a|current");
    rig.declare(&[space("a", "readers = ['bob']", "time = 'text'")]);

    let problem = "SELECT problem FROM ledger.spaces WHERE name = 'a'";
    let successor = "the rulebook has replaced a/ with _private/bob/a/, whose table is ledger.a_";
    rig.shows(problem, successor);
    let prefixes = "SELECT prefixes FROM consortium.outbox";
    rig.shows(prefixes, "{_private/bob/a/}");
    let note = "the field time into the column time_ of ledger.a_";
    assert!(rig.log("apply").contains(note));

    rig.apply(&["--outbox", "--rulebook", "--writes-under=a/"]);
    rig.arrives("(SELECT 'a/' = ANY (prefixes) FROM consortium.outbox)");
}

#[test]
#[ignore = "long: further changes of a rulebook"]
fn a_table_that_is_newer_than_the_restored_state_is_reloaded_under_its_name() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.declare(&[space("a", "", "n = 'integer'")]);
    rig.cli(r#"submit put a/1 {"n":1}"#);
    rig.apply(&["--rulebook"]);
    rig.shows("SELECT n FROM ledger.a", "1");

    // This is what a restore with --clean leaves, if the dump is older than the table.
    rig.kill("apply");
    rig.local("UPDATE consortium.spaces SET state = state #- '{tables,a}'");
    rig.cli(r#"submit put a/1 {"n":2}"#);
    rig.apply(&["--rulebook"]);
    rig.shows("SELECT n FROM ledger.a", "2");
    rig.shows(STATES, "a|current");
    rig.has_typed_columns("a", "n bigint");
}

#[test]
#[ignore = "long: further changes of a rulebook"]
fn a_rulebook_changes_nothing_for_a_job_that_names_its_spaces_or_has_none() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.bob.sql("postgres", "CREATE DATABASE shared");
    let shared = rig.bob.url("shared");
    rig.start("shared", &["apply", &shared, "--dir=bob"]);
    rig.apply(&["--outbox", "--spaces=t/,u/"]);
    rig.shows(STATES, "t|current\nu|missing");

    rig.declare(&["t", "u", "v"].map(|name| space(name, "", "n = 'integer'")));
    rig.local(r#"SELECT ledger.put(1, 't/1', '{"n": 1}'), ledger.put(2, 'u/1', '{"n": 2}')"#);
    let both = "SELECT count(*) FROM (TABLE ledger.t UNION ALL TABLE ledger.u) every";
    rig.shows(both, "2");
    rig.shows(STATES, "t|current\nu|current");
    rig.has_typed_columns("t", "");
    rig.rejects("SELECT ledger.put(3, 'v/1', '1')", "outside the spaces");

    rig.start("shared", &["apply", &shared, "--dir=bob", "--again"]);
    rig.wait_for_log("shared", "applies the shared tables");
    let has_nothing = "SELECT to_regnamespace('ledger'), count(*) FROM consortium.sources";
    assert_eq!(rig.bob.sql("shared", has_nothing), "|0");

    rig.apply(&["--outbox"]);
    rig.shows(STATES, "t|current\nu|current\nv|current");
    rig.has_typed_columns("v", "n bigint");
    rig.has_typed_columns("t", "");
    rig.apply(&["--rulebook"]);
    rig.shows("SELECT n FROM ledger.t", "1");
}
