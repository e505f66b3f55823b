//! The functions of the outbox, and the outcomes that they get.

use super::solo;
use crate::postgres::run;
use crate::source::Session;
use crate::{assert_says, destination};

#[test]
fn each_kind_of_request_gets_the_outcome_that_the_ledger_gives_it() {
    let Some(mut rig) = solo() else {
        return;
    };
    // `apply` needs no more than this, and only a role that was allowed to can make requests.
    rig.local("CREATE ROLE app; CREATE ROLE copier LOGIN; GRANT CREATE ON DATABASE bob TO copier");
    let url = rig.bob.url("bob").replace("postgres@", "copier@");
    let options = [
        "--dir=bob",
        "--key=erp",
        "--outbox",
        "--spaces=t/",
        "--writes-under=_private/",
    ];
    rig.start("apply", &[&["apply", &url], &options[..]].concat());
    rig.arrives("(SELECT state = 'current' FROM ledger.spaces)");
    rig.local("GRANT USAGE ON SCHEMA ledger TO app");
    let as_app = "SET ROLE app; SELECT ledger.put('a', 't/a', '1')";
    rig.rejects(as_app, "permission denied for function put");
    rig.local("GRANT EXECUTE ON FUNCTION ledger.put(text, text, text) TO app");
    rig.local(as_app);

    rig.local(
        r#"BEGIN; SELECT ledger.put('never', 't/never', '1'); ROLLBACK;
            BEGIN;
            SELECT ledger.put('a', 't/a', '1');
            SELECT ledger.cas('b', 't/a', '1', '2'), ledger.cas('c', 't/a', '1', '3');
            SELECT ledger.delete('d', 't/none'), ledger.put('e', '_private/bob/none/1', 'secret');
            SELECT ledger.transact('f', '{"if": [{"absent": {"key": "t/f"}}],
                "do": [{"put": {"key": "t/f", "value": {"n": 1.10}}}, {"del": {"key": "t/a"}}]}');
            SELECT ledger.transact('g', '{"do": [7]}'), ledger.accept('h', repeat('0', 64));
            SELECT ledger.put('i', 't/big', repeat('x', 200000));
            SELECT ledger.propose('j', '{bob/shop}', 't/j', '\x00ff'::bytea);
            SELECT ledger.propose('k', '{bob/shop}', 't/k', '{"n": 1}', '1 hour');
            COMMIT"#,
    );
    let want = "a|executed|\nb|executed|\nc|rejected|mismatch\nd|rejected|absent\n\
            e|rejected|no_space\nf|executed|\ng|rejected|invalid\nh|rejected|agreement\n\
            i|rejected|invalid\nj|executed|\nk|executed|";
    assert_eq!(rig.settled(), want);
    assert_eq!(
        rig.local("SELECT key, value FROM ledger.t"),
        r#"t/f|{"n": 1.10}"#
    );
    rig.rejects("SELECT ledger.put('a', 't/a', '9')", "is in use");

    let id = rig.local("SELECT message FROM ledger.outbox WHERE id = 'j'");
    rig.cli(&format!("agreement accept {id} --key shop"));
    rig.local("SELECT ledger.reject('l', id) FROM ledger.agreements WHERE key = 't/k'");
    let agreements = "SELECT key, state, proposer, parties FROM ledger.agreements ORDER BY 1";
    let want = "t/j|executed|bob/erp|{bob/shop}\nt/k|rejected|bob/erp|{bob/shop}";
    rig.shows(agreements, want);
    let row = rig.local("SELECT raw, signers FROM ledger.t WHERE key = 't/j'");
    assert_eq!(row, r"\x00ff|{bob/erp,bob/shop}");
    rig.passes_check();
}

#[test]
fn a_request_waits_until_an_old_ledger_has_been_upgraded() {
    let Some(mut rig) = destination() else {
        return;
    };
    rig.new_ledger(&["bob"], &["--format=5"]);
    rig.apply(&["--outbox"]);
    rig.arrives("NOT EXISTS (SELECT FROM ledger.outbox)");
    rig.local("SELECT ledger.put('a', 't/a', '1')");
    let request = "SELECT state, code, message ~ 'consortium upgrade' FROM ledger.outbox
        WHERE id = 'a'";
    rig.shows(request, "pending|waiting|t");

    rig.upgrade_ledger("bob");
    assert_eq!(rig.settled(), "a|executed|");
}

#[test]
fn json_is_compared_as_values_and_terms_are_shown_as_rows() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.cli("space create people/ --writers bob --forgettable");
    rig.cli(r#"submit put t/a {"b":1.0,"a":[2]}"#);
    rig.apply_until_current(&["--outbox", "--spaces=t/", "--writes-under=people/"]);

    for mistyped in [
        "ledger.put('x', 'tt/a', '1')",
        r#"ledger.transact('x', '{"do": [{"del": {"key": "t/a"}}, {"del": {"key": "u/a"}}]}')"#,
    ] {
        rig.rejects(&format!("SELECT {mistyped}"), "outside the spaces");
    }

    rig.local(
        r#"BEGIN;
        SELECT ledger.cas(1, 't/a', '{"a": [2], "b": 1}'::json, '{"c":3}');
        SELECT ledger.cas(2, 't/a', '{"c": 3}'::jsonb, '{"c":4}');
        SELECT ledger.cas(3, 't/a', '{"c": 3}'::jsonb, '5');
        SELECT ledger.cas(4, 't/a', '{"c": 4}', '5');
        SELECT ledger.transact(5::bigint, '{"do": [{"put": {"key": "t/n", "value": null}}]}');
        SELECT ledger.put(6, 'people/1', 'Ada'), ledger.forget(7, 'people/1');
        SELECT ledger.propose(8, '{bob/shop}', '{"if": [{"absent": {"key": "t/p"}}],
            "do": [{"put": {"key": "t/p", "value": 7}}, {"del": {"key": "t/n"}}]}');
        COMMIT"#,
    );
    let want = "1|executed|\n2|executed|\n3|rejected|mismatch\n4|rejected|mismatch\n\
        5|executed|\n6|executed|\n7|executed|\n8|executed|";
    assert_eq!(rig.settled(), want);
    let rows = "SELECT key, value FROM ledger.t ORDER BY 1";
    rig.shows(rows, "t/a|{\"c\": 4}\nt/n|null");
    let forgotten = run(&mut rig.command(&["get", "people/1", "--dir=bob"]));
    assert_says(&forgotten.expect_err("it is erased"), "forgotten");
    let terms = "SELECT operation, key, value FROM ledger.agreement_changes ORDER BY number";
    rig.shows(terms, "if_absent|t/p|\nput|t/p|7\ndelete|t/n|");

    rig.local("SELECT ledger.propose(9, '{bob/shop}', 'people/2', 'Ada')");
    assert_says(&rig.settled(), "9|rejected|invalid");
    let message = rig.local("SELECT message FROM ledger.outbox WHERE id = '9'");
    assert_says(&message, "in a forgettable space");

    // The repeated request is made and settled after this transaction has taken its snapshot.
    let snapshot = "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1;";
    let mut session = Session::open_at(&rig.bob, "bob", snapshot);
    let request = "SELECT ledger.put('again', 't/again', '1')";
    rig.local(request);
    rig.settled();
    assert_eq!(session.try_query(request).as_deref(), Some("pending"));
    session.run("COMMIT;");
}

#[test]
fn a_restart_without_the_earlier_options_warns_and_loses_nothing() {
    let Some(mut rig) = solo() else {
        return;
    };
    let options = ["--key=erp", "--outbox", "--spaces=t/"];
    rig.apply_until_current(&options);

    rig.apply(&options[..1]);
    rig.wait_for_log("apply", "applies the shared tables");
    let log = rig.log("apply");
    assert_says(&log, "warning: ledger.t is no longer updated");
    assert_says(&log, "Add t=t/ to that option");
    assert_says(&log, "warning: the requests in ledger.outbox are not sent");
    assert_eq!(rig.local("SELECT state FROM ledger.spaces"), "excluded");
    rig.local("SELECT ledger.put('a', 't/a', '1')");
    rig.cli("submit put t/b 2");

    rig.apply(&["--key=erp", "--outbox", "--spaces=t=t/"]);
    assert_eq!(rig.settled(), "a|executed|");
    rig.shows("SELECT key FROM ledger.t ORDER BY 1", "t/a\nt/b");
    let log = rig.log("apply");
    assert!(!log.contains("is no longer updated"), "{log}");
    assert!(!log.contains("are not sent"), "{log}");
}

#[test]
fn secrets_are_encrypted_for_the_current_epoch_and_forgettable_values_are_uploaded() {
    let Some(mut rig) = solo() else {
        return;
    };
    let readers = "--writers bob --readers bob/erp,bob/shop";
    rig.cli(&format!(
        "space create _private/bob/s/ {readers} --hide-keys"
    ));
    rig.cli(&format!(
        "space create _private/bob/e/ {readers} --forgettable"
    ));
    rig.cli("space create people/ --writers bob --forgettable");
    rig.cli("client allow erp --writes _private/bob/,people/");
    rig.apply(&["--outbox", "--key=erp"]);
    rig.arrives("NOT EXISTS (SELECT FROM ledger.outbox)");
    let keys = ["_private/bob/s/1", "_private/bob/e/1", "people/1"];
    for (name, key) in ["s", "e", "p"].into_iter().zip(keys) {
        rig.local(&format!(
            "SELECT ledger.put('{name}1', '{key}', 'first'),
                ledger.cas('{name}2', '{key}', 'first', 'second'),
                ledger.cas('{name}3', '{key}', 'first', 'third')"
        ));
    }
    rig.local("SELECT ledger.put('t', 't/outside', '1')");
    let want = ["e", "p", "s"]
        .map(|it| format!("{it}1|executed|\n{it}2|executed|\n{it}3|rejected|mismatch"));
    assert_eq!(rig.settled(), want.join("\n") + "\nt|rejected|limited");
    for key in keys {
        assert_eq!(rig.cli(&format!("get {key} --key shop")).trim(), "second");
    }
    let kept = "SELECT count(*) FROM consortium.requests
        WHERE num_nonnulls(value, seed) > 0 OR key ^@ '_private/'";
    assert_eq!(rig.local(kept), "0");

    // `apply` has just used the old epoch, so the ledger may reject its first attempt.
    rig.local("SELECT ledger.put('u0', '_private/bob/s/2', 'old')");
    rig.settled();
    rig.cli("space change _private/bob/s/ --remove-readers bob/shop");
    rig.local(
        "SELECT ledger.put('u1', '_private/bob/s/2', 'a'),
            ledger.put('u2', '_private/bob/s/2', 'b')",
    );
    assert_says(&rig.settled(), "u1|executed|\nu2|executed|");
    assert_eq!(rig.cli("get _private/bob/s/2 --key erp").trim(), "b");
    let removed = ["get", "_private/bob/s/2", "--key=shop", "--dir=bob"];
    assert!(run(&mut rig.command(&removed)).is_err());

    let id = rig.cli("agreement propose --with bob/erp put _private/bob/e/2 agreed");
    rig.local(&format!("SELECT ledger.accept('v', '{}')", id.trim()));
    rig.local("SELECT ledger.propose('w', '{bob/shop}', '_private/bob/e/3', 'proposed')");
    assert_says(&rig.settled(), "v|executed|\nw|executed|");
    let id = rig.local("SELECT message FROM ledger.outbox WHERE id = 'w'");
    rig.cli(&format!("agreement accept {id} --key shop"));
    assert_eq!(rig.cli("get _private/bob/e/3 --key erp").trim(), "proposed");
    let shown = "SELECT count(*), count(raw), count(transaction) FROM ledger.agreements";
    assert_eq!(rig.local(shown), "2|0|0");
}
