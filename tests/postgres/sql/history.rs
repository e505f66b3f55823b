//! `ledger.history` has every version that the ledger retains, and shows what it lacks.

use std::fs;

use super::{SHORT_EXPIRY, solo_with};
use crate::Rig;
use crate::postgres::run;

const GAPS: &str = "SELECT space, key, reason FROM ledger.history_gaps ORDER BY 1, 2";
const PRIVATE_RULEBOOK: &str = "
edition = 2
members = ['bob']

[spaces.t]
owner = 'bob'
fields.n = 'integer'

[spaces.ready]
owner = 'bob'
fields.n = 'integer'

[spaces.p]
owner = 'bob'
fields.total = { type = 'integer', readers = ['bob'] }
fields.contact = { type = 'text', readers = ['bob'], erasable = true }
";

/// Returns a query for the versions in `space`, with `-` for a deletion and `!` for a lost one.
fn versions(space: &str) -> String {
    format!(
        "SELECT key, string_agg(
            coalesce(value ->> 'n', value::text, '-') || repeat('!', is_lost::int),
            '' ORDER BY time, height, number)
        FROM ledger.history WHERE space = '{space}' GROUP BY key ORDER BY key"
    )
}

impl Rig {
    fn submit_all(&self, operations: &[&str]) {
        for operation in operations {
            self.cli(&format!("submit {operation}"));
        }
    }

    /// Starts bob's member, and waits until it orders transactions.
    fn start_bob(&mut self) {
        self.start("bob", &["start", "--dir=bob"]);
        self.succeeds(&[
            "submit",
            "--dir=bob",
            "--as=bob",
            "put",
            "ready/1",
            r#"{"n":1}"#,
        ]);
    }
}

#[test]
#[ignore = "long: it waits until events are pruned"]
fn a_history_that_is_added_later_or_misses_events_gets_all_retained_versions() {
    let Some(mut rig) = solo_with(&["--checkpoint-blocks=8"], 100_000) else {
        return;
    };
    rig.cli("space create u/ --writers bob --keep-versions 2");
    rig.submit_all(&["put t/a 1", "put t/a 2", "put t/gone 1", "del t/gone"]);
    rig.submit_all(&["put u/a 1", "put u/a 2", "put u/a 3", "put t/closed/a 1"]);
    rig.close("t/closed/");
    rig.forget_archives();
    rig.apply(&["--spaces=t/"]);
    rig.shows("SELECT key, value FROM ledger.t", "t/a|2");
    rig.shows(GAPS, "t|t/|not_recorded");

    let options = ["--spaces=t/,u/", "--history"];
    let gaps = "t|t/closed/|closed\nu|u/a|not_retained";
    rig.apply(&options);
    rig.shows(GAPS, gaps);
    assert_eq!(rig.local(&versions("t")), "t/a|12\nt/gone|1-");
    assert_eq!(rig.local(&versions("u")), "u/a|23");

    // The ledger drops the first versions of this key, but events have delivered them.
    rig.submit_all(&["put u/b 1", "put u/b 2", "put u/b 3"]);
    rig.shows(&versions("u"), "u/a|23\nu/b|123");
    rig.kill("apply");
    rig.submit_all(&["put t/a 3", "del t/a", "put u/b 4", "put u/b 5"]);
    rig.prune();
    rig.apply(&options);
    rig.shows(&versions("t"), "t/a|123-\nt/gone|1-");
    rig.shows(&versions("u"), "u/a|23\nu/b|12345");
    rig.shows(GAPS, gaps);
}

#[test]
fn the_history_keeps_its_order_across_a_restore_and_marks_what_was_lost() {
    // The successor gives `apply` a new key, so the outbox has to pass a whole window.
    let Some(mut rig) = solo_with(&[], SHORT_EXPIRY) else {
        return;
    };
    let options = [
        "--spaces=t/,p/",
        "--history",
        "--outbox",
        "--forgettable",
        "--again",
    ];
    fs::write(rig.path("rulebook.toml"), PRIVATE_RULEBOOK).expect("written");
    rig.cli("rulebook propose rulebook.toml --as=bob");
    rig.submit_all(&[r#"put t/a {"n":1}"#, r#"put t/a {"n":2}"#]);
    rig.kill("bob");
    let founder = rig.done(&["key", "generate", "--dir=next", "--name=bob"]);
    fs::write(rig.path("founder.json"), founder).expect("written");
    rig.done(&[
        "restore",
        "--dir=bob",
        "--out=next/genesis.json",
        "--founder=founder.json",
    ]);

    // The old ledger continues, so the successor lacks these versions.
    rig.start_bob();
    rig.cli(r#"submit put p/1 {"total":5,"contact":"Ada"}"#);
    rig.apply(&options[..4]);
    let private = "SELECT value, hidden_fields, is_lost FROM ledger.history WHERE space = 'p'";
    rig.shows(private, r#"{"total": 5, "contact": "Ada"}|{}|f"#);
    rig.shows(&versions("t"), "t/a|12");
    let request = r#"SELECT ledger.put('lost', 't/a', '{"n":3}')"#;
    rig.local(request);
    assert_eq!(rig.settled(), "lost|executed|");
    rig.shows(&versions("t"), "t/a|123");
    rig.kill("apply");
    rig.kill("bob");

    fs::rename(rig.path("bob"), rig.path("old")).expect("renamed");
    fs::rename(rig.path("next"), rig.path("bob")).expect("renamed");
    fs::copy(rig.path("bob/genesis.json"), rig.path("genesis.json")).expect("copied");
    rig.start_bob();
    rig.submit_all(&[r#"put t/a {"n":4}"#, r#"put t/a {"n":5}"#]);
    rig.apply(&options);
    rig.shows(&versions("t"), "t/a|123!45");
    // The erasable field must go, because the successor cannot erase it.
    rig.shows(private, r#"{"total": 5}|{"contact": "unavailable"}|t"#);
    rig.shows(GAPS, "");
    rig.passes_check();

    assert_eq!(rig.settled(), "lost|unknown|lost");
    rig.warns("whose outcome is unknown");
    let dump = run(rig.bob.tool("pg_dump").args(["--clean", "bob"]));
    let dump = dump.expect("a dump");
    assert_eq!(rig.local(request), "unknown");
    rig.local("SELECT ledger.resolve('lost', 'pending')");
    assert_eq!(rig.settled(), "lost|executed|");
    rig.shows(&versions("t"), "t/a|123!453");

    // The database is restored while `apply` runs and no event arrives. The position is locked
    // first, so that the restore cannot deadlock with a commit.
    let lock = "LOCK consortium.position, consortium.outbox, consortium.requests";
    rig.local(&format!("BEGIN; {lock};\n{dump}\nCOMMIT;"));
    rig.shows(&versions("t"), "t/a|123!453");
    assert_eq!(rig.settled(), "lost|executed|");
}
