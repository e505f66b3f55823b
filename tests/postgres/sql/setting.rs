//! Requests and agreements that set some fields of records.

use consortium_testing::tiered;

use super::private_fields::has_text;
use super::rulebook::space;
use super::solo;

#[test]
fn set_changes_only_its_fields_and_never_shows_confidential_ones_to_the_members() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.cli("space create people/ --writers bob --forgettable");
    rig.cli("space create _private/bob/s/ --writers bob --readers bob --hide-keys");
    rig.cli("space create _private/bob/e/ --writers bob --readers bob --forgettable");
    for key in ["t/a", "t/b", "people/1", "_private/bob/e/1"] {
        rig.cli(&format!(r#"submit put {key} {{"z":1.10,"n":0}}"#));
    }
    let spaces = "--spaces=t/,people/,_private/bob/s/,_private/bob/e/";
    rig.apply_until_current(&["--outbox", "--history", spaces]);

    rig.local("CREATE ROLE app; GRANT USAGE ON SCHEMA ledger TO app");
    for (call, why) in [
        (
            r#"SET ROLE app; SELECT ledger.set(0, 't/a', '{"n": 1}')"#,
            "permission denied",
        ),
        (
            r#"SELECT ledger.set(0, ARRAY['t/a', 'u/a'], '{"n": 1}')"#,
            "'u/a' is outside the spaces",
        ),
        (
            r#"SELECT ledger.set(0, '_private/bob/x/hidden', '{"n": 1}')"#,
            "'_private/bob/x/...' is outside the spaces",
        ),
        (
            r#"SELECT ledger.set(0, '{t/a,t/b}', '{"n": 1}')"#,
            "looks like an array",
        ),
        ("SELECT ledger.set(0, 't/a', NULL)", "is null"),
    ] {
        rig.rejects(call, why);
    }

    rig.local(
        r#"BEGIN;
        SELECT ledger.set('a', 't/a', '{"n": 1}');
        SELECT ledger.set('b', ARRAY['t/b', 't/a'], '{"m": 2.50}'::json);
        SELECT ledger.set('b', ARRAY['t/a', 't/b'], '{"m": 2.50}'::jsonb);
        SELECT ledger.set('c', ARRAY['t/a', 't/b'], '{"n": 9}', '{"n": 1}');
        SELECT ledger.set('d', 't/none', '{"n": 1}'), ledger.set('e', 't/a', '[1]');
        SELECT ledger.put('f', '_private/bob/s/hidden', '{"n":0}');
        SELECT ledger.set('g', '_private/bob/s/hidden', '{"secret": 1}');
        SELECT ledger.transact('h', '{"do": [{"put": {"key": "t/c", "value": {}}},
            {"set": {"keys": ["t/b", "_private/bob/s/hidden"], "fields": {"n": 3}}}]}');
        SELECT ledger.set('i', '_private/bob/s/hidden', '{"n": 4}', '{"secret": 2}');
        SELECT ledger.set('j', 'people/1', '{"secret": 1}');
        SELECT ledger.set('k', '_private/bob/e/1', '{"secret": 1}');
        COMMIT"#,
    );
    let want = "a|executed|\nb|executed|\nc|rejected|unmet\nd|rejected|unmet\ne|rejected|invalid\n\
        f|executed|\ng|executed|\nh|executed|\ni|rejected|unmet\nj|rejected|invalid\n\
        k|executed|";
    assert_eq!(rig.settled(), want);
    let erasable = rig.cli("get _private/bob/e/1 --as=bob");
    assert_eq!(erasable.trim(), r#"{"z":1.10,"n":0,"secret":1}"#);
    let texts = "SELECT convert_from(raw, 'UTF8') FROM (TABLE ledger.s UNION TABLE ledger.t) every";
    let want = [
        r#"{"n":3,"secret":1}"#,
        r#"{"z":1.10,"n":1,"m":2.50}"#,
        r#"{"z":1.10,"n":3,"m":2.50}"#,
        "{}",
    ];
    rig.shows(&format!("{texts} ORDER BY key"), &want.join("\n"));
    rig.shows("SELECT count(*) FROM ledger.history WHERE key = 't/a'", "3");
    rig.passes_check();

    let kept = "SELECT count(*) FROM consortium.requests r WHERE r::text ~ 'secret|hidden'";
    assert_eq!(rig.local(kept), "0");
    let has = |text: &str| has_text(&rig.path("bob/data/log"), text);
    assert!(has("2.50"), "the log has the public fields");
    assert!(!has("secret"));
    assert!(!has("hidden"));
}

#[test]
#[ignore = "long: a hand-over of many records"]
fn one_statement_proposes_a_hand_over_and_its_terms_show_every_record() {
    let Some(mut rig) = solo() else {
        return;
    };
    let count = tiered(300, 5000);
    rig.declare(&[space("packs", "", "holder = 'text'")]);
    rig.apply_until_current(&["--outbox", "--key=erp", "--history"]);
    rig.local(&format!(
        r#"SELECT ledger.put(n, 'packs/' || n, '{{"holder": "maker"}}')
        FROM generate_series(1, {count}) n"#
    ));
    let holders = "SELECT holder, signers, count(*) FROM ledger.packs GROUP BY 1, 2";
    rig.shows(holders, &format!("maker|{{bob/erp}}|{count}"));

    rig.local(
        r#"SELECT ledger.propose('pallet', '{bob/shop}', jsonb_set('{"title": "Pallet 7", "do":
            [{"set": {"fields": {"holder": "haulier"}, "expected": {"holder": "maker"}}}]}',
            '{do,0,set,keys}', jsonb_agg(key))) FROM ledger.packs;
        SELECT ledger.propose('rider', '{bob/shop}', '{"title": "Only a put", "do": [
            {"put": {"key": "packs/0", "value": {"holder": "shop"}}},
            {"set": {"key": "packs/1", "fields": {"holder": "eve"}}}]}');
        SELECT ledger.propose('single', '{bob/shop}', '{"title": "One pack", "do": [
            {"put": {"key": "packs/0", "value": {"holder": "shop"}}}]}')"#,
    );
    let terms = "SELECT title, a.key, operation, c.value ->> 'holder', count(*)
        FROM ledger.agreements a JOIN ledger.agreement_changes c ON c.agreement = a.id
        GROUP BY 1, 2, 3, 4 ORDER BY 1, 3";
    let want = format!(
        "One pack|packs/0|put|shop|1\nOnly a put||put|shop|1\nOnly a put||set|eve|1\n\
         Pallet 7||if_fields|maker|{count}\nPallet 7||set|haulier|{count}"
    );
    rig.shows(terms, &want);
    rig.passes_check();
    let steps = "SELECT transaction #> '{do,1}' FROM ledger.agreements WHERE title = 'Only a put'";
    let step = r#"{"set": {"keys": ["packs/1"], "fields": {"holder": "eve"}}}"#;
    assert_eq!(rig.local(steps), step);

    // The other party starts late, so it lists the agreements instead of reading their events.
    rig.bob.sql("postgres", "CREATE DATABASE shop");
    let url = rig.bob.url("shop");
    rig.apply_as("shop", &url, &["--outbox", "--key=shop"]);
    let has_all = "(SELECT count(*) = 3 FROM ledger.agreements)";
    rig.until("the terms", |rig| rig.bob.comes_true("shop", has_all, 1));
    assert_eq!(rig.bob.sql("shop", terms), want);
    rig.bob.sql(
        "shop",
        r#"SELECT ledger.accept('pallet', agreement) FROM ledger.agreement_changes
        GROUP BY agreement HAVING bool_and((operation = 'if_fields'
            OR operation = 'set' AND value = '{"holder": "haulier"}') IS TRUE)"#,
    );

    rig.shows(holders, &format!("haulier|{{bob/erp,bob/shop}}|{count}"));
    let versions = "SELECT count(*) FROM ledger.history WHERE value ->> 'holder' = 'haulier'";
    rig.shows(versions, &count.to_string());
    let is_settled = "(SELECT state = 'executed' AND message !~ 'holder' FROM ledger.outbox
        WHERE id = 'pallet')";
    rig.until("the outcome", |rig| {
        rig.bob.comes_true("shop", is_settled, 1)
    });
    rig.passes_check();

    // Withdrawn proposals lose their rows, and the one with a set loses its JSON form too.
    rig.local("SELECT ledger.reject(id, id) FROM ledger.agreements WHERE state = 'open'");
    let retained = "SELECT title, transaction IS NOT NULL, operation, count(*)
        FROM ledger.agreements a JOIN ledger.agreement_changes c ON c.agreement = a.id
        GROUP BY 1, 2, 3 ORDER BY 1, 3";
    let want = format!(
        "One pack|t|unknown|1\nOnly a put|f|unknown|1\n\
         Pallet 7|t|if_fields|{count}\nPallet 7|t|set|{count}"
    );
    rig.shows(retained, &want);
    rig.passes_check();

    // One edited row stands for open proposals that take all the room of their company.
    let propose = |title: &str, keys: usize| {
        // The terms have no room for the versions of so many records.
        let expected = if keys > 256 {
            r#"{"holder": "haulier"}"#
        } else {
            "{}"
        };
        format!(
            r#"SELECT ledger.propose('{title}', '{{bob/shop}}', jsonb_set('{{"title": "{title}",
                "do": [{{"set": {{"fields": {{"holder": "shop"}}, "expected": {expected}}}}}]}}',
                '{{do,0,set,keys}}', jsonb_agg('packs/' || n))) FROM generate_series(1, {keys}) n"#
        )
    };
    let open = "SELECT title, operation, count(*) FROM ledger.agreements a
        JOIN ledger.agreement_changes c ON c.agreement = a.id
        WHERE state = 'open' GROUP BY 1, 2 ORDER BY 1";
    rig.local(&propose("first", 1));
    rig.shows(open, "first|set|1");
    rig.local(
        "UPDATE consortium.agreement_changes SET raw = repeat(repeat('x', 1024), 65536)::bytea
        WHERE agreement IN (SELECT id FROM ledger.agreements WHERE state = 'open')",
    );
    rig.local(&propose("large", 300));
    rig.local(&propose("small", 2));
    rig.shows(open, "first|set|1\nlarge|unknown|1\nsmall|set|2");

    rig.local("SELECT ledger.reject(id, id) FROM ledger.agreements WHERE title = 'first'");
    rig.shows(open, "large|unknown|1\nsmall|set|2");
    rig.passes_check();
}
