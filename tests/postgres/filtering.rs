//! `--where` selects the rows that `psql` selects, also after migrations.

use consortium_testing::tiered;
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;

use super::{assert_says, pair};
use crate::errors::assert_error;

/// Each of the database's settings differs from those of the sessions of `share`.
const SAMPLES: &str = r"
    CREATE SCHEMA app; CREATE EXTENSION citext SCHEMA app; SET search_path = public, app;
    ALTER DATABASE alice SET search_path = public, app;
    ALTER DATABASE alice SET timezone = 'Asia/Tokyo';
    ALTER DATABASE alice SET datestyle = 'SQL, DMY';
    ALTER DATABASE alice SET intervalstyle = sql_standard;
    CREATE TYPE app.stage AS ENUM ('new', 'done');
    CREATE FUNCTION app.is_bob(citext) RETURNS bool IMMUTABLE LANGUAGE plpgsql
        AS $$ BEGIN RETURN $1 = 'bob'; END $$;
    CREATE FUNCTION app.day(timestamptz) RETURNS date IMMUTABLE LANGUAGE sql AS 'SELECT $1::date';
    CREATE TABLE sample (id int PRIMARY KEY, who citext, at timestamptz, span interval,
        state stage, fee money);
    INSERT INTO sample VALUES (1, 'Bob', '2030-01-31 20:00Z', '-1 day', 'new', 1234.5),
        (2, 'Carol', '2030-01-31 10:00Z', '-1 day -3 hours', 'done', -2),
        (3, 'carol', '2030-02-01 20:00Z', '-1 day +3 hours', 'new', 13),
        (4, NULL, NULL, NULL, NULL, NULL)";
const CONDITIONS: [&str; 11] = [
    "who IS DISTINCT FROM 'carol'",
    "nullif(who, 'carol') IS NOT NULL",
    "CASE who WHEN 'bob' THEN true END",
    "who IN ('BOB', 'dave') OR who LIKE 'x%'",
    "(who, state) IS NOT DISTINCT FROM ('CAROL', 'done')",
    "is_bob(who)",
    "day(at) = '01/02/2030'",
    "at >= '01/02/2030'",
    "span > '-1 2:00'",
    "state < 'done'::stage",
    "fee IN ('1234.5', '-2')",
];

#[test]
fn generated_conditions_select_what_psql_selects_in_the_copy_and_in_the_stream() {
    let Some(mut rig) = pair() else { return };
    rig.alter(SAMPLES);
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let mut pick = |all: &[&'static str]| *all.choose(rng).expect("a choice");
    let mut conditions = Vec::from(CONDITIONS.map(str::to_owned));
    conditions.push("fee IS NULL".into());
    for _ in 0..tiered(6, 200) {
        let operator = pick(&["AND", "OR", "AND NOT", "=", "IS DISTINCT FROM"]);
        conditions.push(format!(
            "({}) {operator} ({})",
            pick(&CONDITIONS),
            pick(&CONDITIONS)
        ));
    }
    let each = |template: &str| -> Vec<String> {
        let fill =
            |(at, it): (usize, &String)| template.replace('@', &format!("t{at}")).replace('?', it);
        conditions.iter().enumerate().map(fill).collect()
    };
    rig.alter(
        &each("CREATE TABLE @ (LIKE sample INCLUDING ALL); INSERT INTO @ TABLE sample;").concat(),
    );
    let arguments = [
        each("--tables=@"),
        each("--where=@: ?"),
        vec!["--for=bob".into()],
    ]
    .concat();
    rig.apply(&["--history"]);
    rig.share(&Vec::from_iter(arguments.iter().map(String::as_str)));
    let select = |from: &str| {
        each(&format!(
            "SELECT '@', id, date_part('epoch', at) FROM {from}"
        ))
        .join(" UNION ALL ")
    };
    let (copy, source) = (select("alice_for_bob.@"), select("@ WHERE ?"));
    rig.copies("bob", &copy, &source);
    rig.alter(&each("UPDATE @ SET id = id + 10; UPDATE @ SET id = id + 10;").concat());
    rig.copies("bob", &copy, &source);
    // Only the stream can have delivered the rows between the two updates.
    let between = "SELECT name, key::int + 10 FROM consortium.history
        WHERE key LIKE '1_' AND value IS NOT NULL";
    let keys = each("SELECT '@', id FROM @ WHERE ?").join(" UNION ALL ");
    rig.copies("bob", between, &keys);

    for (condition, why) in [
        ("--where=at > 'today'", "changes over time"),
        ("--where=id = 1) OR (true", "syntax error"),
    ] {
        rig.share(&["--tables=sample", "--for=bob", condition]);
        let said = rig.stopped("share");
        assert_says(&said, "correct --where");
        assert_says(&said, why);
    }
}

#[test]
#[ignore = "long: further changes that affect a condition"]
fn a_condition_follows_its_types_labels_and_functions_in_one_transaction() {
    let Some(mut rig) = pair() else { return };
    let parity = |value: u8| {
        format!("CREATE OR REPLACE FUNCTION parity() RETURNS int IMMUTABLE RETURN {value};")
    };
    rig.alter(&parity(0));
    rig.alter(
        "CREATE FUNCTION is_chosen(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql
            AS $$ BEGIN RETURN $1 % 2 = parity(); END $$;
        CREATE TABLE deal (id int PRIMARY KEY, kind int, status text, note text);
        INSERT INTO deal SELECT n, n % 2, 'sent' FROM generate_series(1, 140) n;
        INSERT INTO deal VALUES (0, 0, 'draft', 'secret')",
    );
    let condition = "deal.status = 'sent' AND is_chosen(kind)";
    let (copy, source) = (
        "TABLE alice_for_bob.deal",
        format!("SELECT * FROM deal WHERE {condition}"),
    );
    rig.apply(&["--history"]);
    let options = ["--tables=deal", "--for=bob", "--where", condition];
    rig.share(&options);
    rig.copies("bob", copy, &source);
    rig.alter("INSERT INTO deal VALUES (201, 0, 'sent')");
    rig.copies("bob", copy, &source);
    rig.alter(
        &(parity(1) + "INSERT INTO deal VALUES (202, 0, 'sent', 'secret'), (203, 1, 'sent', '')"),
    );
    rig.copy_becomes("alice/bob.deal", "no longer shared");
    rig.widen(&options, "the function public.parity()");
    rig.copies("bob", copy, &source);
    rig.alter(
        "CREATE TYPE stage AS ENUM ('draft', 'sent');
        ALTER TABLE deal ALTER status TYPE stage USING status::stage;
        INSERT INTO deal VALUES (204, 1, 'sent'), (205, 1, 'draft')",
    );
    rig.copies("bob", copy, &source);
    let kinds = "SELECT max((SELECT count(DISTINCT kind)
            FROM consortium.as_of(null::alice_for_bob.deal, h.height)))
        FROM (SELECT DISTINCT height FROM consortium.history) h";
    assert_eq!(rig.local(kinds), "1", "a copy was a mixture");

    rig.alter("ALTER TYPE stage RENAME VALUE 'sent' TO 'posted'");
    rig.wait_for_log("share", "correct --where");
    rig.copy_becomes("alice/bob.deal", "no longer shared");
    rig.alter("ALTER TYPE stage ADD VALUE 'sent'; UPDATE deal SET status = 'sent' WHERE id = 1");
    rig.widen(&options, "the label 'sent' of public.stage");
    rig.copies("bob", copy, &source);
    assert!(!rig.seen_by("bob").contains("secret"));

    let url = rig.alice.url("alice");
    let check = ["share", &url, "--dir=alice", "--for=bob", "--check"];
    rig.done(&check);
    rig.kill("share");
    rig.alter(&parity(0));
    assert_error(&rig.fails(&check), "tables_differ");
}
