//! The tables of spaces equal the certified state, whatever partners and votes do.

use serde_json::json;

use super::{solo, solo_with};
use crate::postgres::run;
use crate::{Rig, assert_says, program};

impl Rig {
    pub(super) fn put_all(&self, entries: &[(&[u8], &[u8])]) {
        let put = |(key, value): &(&[u8], &[u8])| {
            let (key, value) = (hex::encode(key), hex::encode(value));
            json!({"put": {"key": key, "value": value}})
        };
        let changes = Vec::from_iter(entries.iter().map(put));
        let all = json!({"transact": {"do": changes, "encoding": "hex"}});
        self.cli(&format!("submit {all}"));
    }

    pub(super) fn passes_check(&mut self) {
        self.passes_check_with(&[]);
    }

    pub(super) fn passes_check_with(&mut self, options: &[&str]) {
        self.until("a check without differences", |rig| {
            let url = rig.bob.url("bob");
            let output = rig
                .command(&["apply", &url, "--dir=bob", "--check"])
                .args(options)
                .output();
            let output = output.expect("it runs");
            let report = String::from_utf8_lossy(&output.stdout);
            assert_ne!(output.status.code(), Some(4), "{report}");
            output.status.success()
        });
    }
}

#[test]
fn no_bytes_stop_the_copy_and_a_check_finds_what_was_changed_locally() {
    let Some(mut rig) = solo() else {
        return;
    };
    let deep = "[".repeat(20_000);
    let hostile: [(&[u8], &[u8]); 7] = [
        (b"t/\0", b"1"),
        (b"t/\xff", b"2"),
        (b"t/deep", deep.as_bytes()),
        (b"t/huge", b"1e131071"),
        (b"t/nul", br#""\u0000""#),
        (b"t/raw", b"\xff\0"),
        (b"t/twice", br#"{"n":1,"n":2}"#),
    ];
    rig.put_all(&hostile);
    let keys = Vec::from_iter((0..1100).map(|it| format!("t/n{it}")));
    rig.put_all(&Vec::from_iter(
        keys.iter().map(|it| (it.as_bytes(), &b"{}"[..])),
    ));
    rig.apply(&["--spaces=t/"]);
    rig.shows(
        "SELECT count(*), count(value), count(problem) FROM ledger.t",
        "1107|1102|5",
    );
    rig.passes_check();

    rig.local(
        "SET consortium.applies = on; DELETE FROM ledger.t WHERE key = 't/n7';
        UPDATE ledger.\"t/rows\" SET value = '3' WHERE key = 't/n999';
        INSERT INTO ledger.t (key) VALUES ('a'), ('t/n5x'), ('z')",
    );
    let (report, code) = rig.check();
    let stray = "not on the ledger";
    let want =
        json!({"a": stray, "t/n5x": stray, "t/n7": "missing", "t/n999": "changed", "z": stray});
    assert_eq!((&report[0]["differences"], code), (&want, Some(4)));
    rig.apply(&["--spaces=t/", "--again", "--history"]);
    rig.shows("SELECT count(*) FROM ledger.history", "1107");
    rig.passes_check();
    rig.rejects("DELETE FROM ledger.t", "read-only");

    rig.local("CREATE INDEX ON ledger.\"t/rows\" (((value ->> 'n')::int))");
    rig.put_all(&hostile);
    rig.put_all(&[(b"t/bad", br#"{"n":"x"}"#), (b"t/good", br#"{"n":1}"#)]);
    let rows =
        "SELECT key, value, problem ~ 'rejects' FROM ledger.t WHERE key IN ('t/bad', 't/good')";
    rig.shows(
        &format!("{rows} ORDER BY 1"),
        "t/bad||t\nt/good|{\"n\": 1}|",
    );

    let heard = rig.local(&format!(
        "LISTEN ledger;\n\\! cd {} && HOME=. {} submit del t/good --dir=bob --as=bob\n\
        DO $$ BEGIN WHILE EXISTS (SELECT FROM ledger.t WHERE key = 't/good') LOOP
            PERFORM pg_sleep(0.02); END LOOP; END $$; SELECT pg_sleep(0.1);",
        rig.path("").display(),
        program().display(),
    ));
    assert_says(&heard, r#"notification "ledger" with payload "t""#);
    let versions = "SELECT is_deleted, signers FROM ledger.history WHERE key = 't/good'";
    rig.shows(&format!("{versions} ORDER BY number"), "f|{bob}\nt|{bob}");

    // A lag alone does not fail the check, but the row without its value would.
    rig.cli("submit del t/bad");
    rig.shows("SELECT count(*) FROM ledger.t WHERE key = 't/bad'", "0");
    rig.kill("apply");
    rig.cli("submit put t/late 1");
    let (report, code) = rig.check();
    assert_eq!(code, Some(0));
    assert!(report[0]["behind"].as_u64() >= Some(1), "{report}");
}

#[test]
#[ignore = "long: it closes and removes a space"]
fn a_table_follows_its_space_from_its_creation_through_a_closing_to_its_removal() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.apply(&["--spaces=t/,u/", "--history"]);
    rig.warns("ledger.u does not follow u/");
    rig.done(&["submit", "put", "u/stranger", "0", "--dir=bob"]);
    rig.cli("space create u/ --writers bob --evict");
    for key in ["u/1", "u/2", "t/a/1", "t/b/1", "t/c/1"] {
        rig.cli(&format!("submit put {key} 1"));
    }
    let keys =
        |table: &str| format!("SELECT string_agg(key, ',' ORDER BY key) FROM ledger.{table}");
    rig.shows(&keys("u"), "u/1,u/2");
    rig.shows(&keys("history"), "t/a/1,t/b/1,t/c/1,u/1,u/2");

    for closed in ["t/a/", "t/c/"] {
        rig.close(closed);
    }
    rig.forget_archives();
    rig.cli("space remove u/ --vote");
    rig.cli("submit put u/2 unprotected");
    rig.cli("submit put u/3 unprotected");
    let states = "SELECT name, state, closed FROM ledger.spaces ORDER BY 1";
    rig.shows(states, "t|current|{t/a/,t/c/}\nu|removed|{}");
    rig.shows(&keys("u"), "u/1");
    rig.shows(&keys("t"), "t/a/1,t/b/1,t/c/1");
    rig.warns("that space was removed");
    rig.apply(&["--spaces=t/,fresh=t/", "--history"]);
    rig.shows(&keys("fresh"), "t/b/1");

    // Only the new table lacks the closed records, but a check can compare them in neither.
    let lacking =
        "SELECT name, state FROM ledger.spaces WHERE problem ~ 't/a/.*consortium archive'";
    rig.shows(lacking, "fresh|incomplete");
    rig.wait_for_log("apply", "ledger.fresh lacks records");
    let (report, code) = rig.check();
    assert_eq!(code, Some(1), "{report}");
    assert_eq!(report.to_string().matches("closed prefix").count(), 2);
}

#[test]
#[ignore = "long: further changes of a space"]
fn a_space_that_is_replaced_while_apply_is_down_is_not_followed() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.cli("space create p/ --writers bob --forgettable");
    rig.cli("submit put p/old 1");
    let options = ["--spaces=p/,t/", "--history", "--forgettable", "--again"];
    rig.apply(&options[..3]);
    let states = "SELECT state FROM ledger.spaces";
    let keys = "SELECT string_agg(key, ',' ORDER BY key) FROM
        (TABLE ledger.p UNION ALL TABLE ledger.t) every";
    let values = "SELECT count(raw) FROM ledger.history";
    rig.shows(states, "current\ncurrent");
    rig.shows(values, "1");

    rig.kill("apply");
    rig.cli("space remove t/");
    rig.cli("space remove p/ --entries --vote");
    for prefix in ["p/", "t/"] {
        let create = ["space", "create", prefix, "--writers=bob", "--dir=bob"];
        rig.until("the end of the removal", |rig| {
            rig.cli("submit put filler 1");
            run(&mut rig.command(&create)).is_ok()
        });
        rig.cli(&format!("submit put {prefix}new 2"));
    }
    rig.apply(&options[..3]);
    rig.shows(states, "removed\nremoved");
    rig.shows(keys, "");
    rig.shows(values, "0");
    rig.apply(&options);
    rig.shows(keys, "p/new,t/new");
}

#[test]
#[ignore = "long: further changes of a space"]
fn a_reader_that_is_added_later_sees_hidden_names_and_their_deletion() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.cli("space create _private/bob/s/ --writers bob --readers bob --hide-keys");
    for name in ["a", "b"] {
        rig.cli(&format!("submit put _private/bob/s/{name} 1"));
    }
    rig.apply(&["--spaces=_private/bob/s/", "--key=erp", "--history"]);
    let unread = r"SELECT count(*) FROM ledger.s WHERE key ^@ '\x' AND problem ~ 'not a reader'";
    rig.shows(unread, "2");
    rig.cli("space change _private/bob/s/ --add-readers bob/erp");
    let rows = "SELECT key, value FROM ledger.s ORDER BY 1";
    rig.shows(rows, "_private/bob/s/a|1\n_private/bob/s/b|1");
    rig.cli("submit put _private/bob/s/a 2");
    rig.cli("submit del _private/bob/s/a");
    rig.shows(rows, "_private/bob/s/b|1");
    let deleted = "SELECT key FROM ledger.history WHERE is_deleted";
    rig.shows(deleted, "_private/bob/s/a");
}

#[test]
fn forget_reaches_the_table_and_its_history_even_across_pruned_events() {
    let Some(mut rig) = solo_with(&["--checkpoint-blocks=8"], 100_000) else {
        return;
    };
    rig.cli("space create p/ --writers bob --forgettable");
    rig.cli("space create _private/bob/e/ --writers bob --readers bob --forgettable --hide-keys");

    // A value that is lost must not hold up the others. Reading it has moved it to its key.
    rig.cli("submit put p/lost 0");
    rig.cli("get p/lost");
    std::fs::remove_dir_all(rig.path("bob/data/forgettable")).expect("the member's values");

    let options = ["--spaces=p/,_private/bob/e/", "--history", "--forgettable"];
    rig.apply(&options);
    rig.shows(
        "SELECT count(*) FROM ledger.spaces WHERE state = 'current'",
        "2",
    );
    let prefixes = ["p/", "_private/bob/e/"];
    let for_both = |rig: &Rig, lines: &[&str]| {
        for (line, prefix) in lines.iter().flat_map(|line| prefixes.map(|it| (line, it))) {
            rig.cli(&line.replace('%', prefix));
        }
    };
    for_both(
        &rig,
        &[
            "submit put %a 1",
            "submit put %a 2",
            "submit put %b 3",
            "submit put %c 4",
        ],
    );
    let values = "SELECT string_agg(value::text, '' ORDER BY value) FROM
        (SELECT value FROM ledger.p UNION ALL SELECT value FROM ledger.e
            UNION ALL SELECT value FROM ledger.history) every";
    rig.shows(values, "11222233334444");
    for_both(&rig, &["forget %a"]);
    rig.shows(values, "33334444");
    let named = "SELECT count(*) FROM ledger.history WHERE key = '_private/bob/e/a'";
    assert_eq!(rig.local(named), "0");

    rig.kill("apply");
    for_both(
        &rig,
        &["forget %b", "submit put %b 5 --rewrite-erased", "forget %c"],
    );
    rig.prune();
    rig.apply(&options);
    rig.shows(values, "5555");
    rig.passes_check();
    rig.apply(&options[..2]);
    rig.shows(values, "");
}

#[test]
#[ignore = "long: further changes of a space"]
fn a_check_finds_agreements_that_were_changed_locally() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.apply_until_current(&["--outbox", "--spaces=t/"]);
    rig.local(
        "SELECT ledger.propose(n, '{bob/shop}', 't/' || n, '1') FROM generate_series(1, 9) n",
    );
    rig.shows("SELECT count(*) FROM ledger.agreements", "9");
    rig.passes_check();

    let ids = rig.local("SELECT id FROM ledger.agreements ORDER BY key");
    let ids = Vec::from_iter(ids.lines());
    rig.local(
        "DELETE FROM consortium.agreements WHERE key = 't/1';
        UPDATE consortium.agreements SET value = '2' WHERE key = 't/2';
        UPDATE consortium.agreements SET state = 'executed' WHERE key = 't/3';
        UPDATE consortium.agreements SET waiting_for = '{}' WHERE key = 't/4';
        UPDATE consortium.agreement_changes SET value = '2' WHERE key = 't/5';
        DELETE FROM consortium.agreement_changes WHERE key = 't/6';
        UPDATE consortium.agreements SET id = repeat('0', 64) WHERE key = 't/6'",
    );
    let want = json!({
        ids[0]: "missing", ids[1]: "changed", ids[2]: "changed", ids[3]: "changed",
        ids[4]: "changed", ids[5]: "missing", "0".repeat(64): "not on the ledger",
    });
    let (report, code) = rig.check();
    assert_eq!((&report[1]["differences"], code), (&want, Some(4)));

    rig.apply(&["--outbox", "--spaces=t/", "--again"]);
    rig.arrives("EXISTS (SELECT FROM ledger.agreements WHERE state = 'removed')");
    rig.passes_check();
}
