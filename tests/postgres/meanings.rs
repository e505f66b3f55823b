//! A migration that touches no row cannot make `--where` select a row that was hidden.

use super::{assert_says, pair};

/// In the statements, `@` stands for the name of the case's table, whose column `x` has `kind`.
struct Case {
    setup: &'static str,
    kind: &'static str,
    /// The values of a selected row and of a hidden one.
    values: [&'static str; 2],
    condition: &'static str,
    migration: &'static str,
    /// The change that `share` names, or nothing if the migration is harmless.
    change: &'static str,
}

const TEXT: Case = Case {
    setup: "",
    kind: "varchar(9)",
    values: ["open", "draft"],
    condition: "x = 'open'",
    migration: "",
    change: "",
};
const ENUM: Case = Case {
    setup: "CREATE TYPE @_stage AS ENUM ('draft', 'open', 'void')",
    kind: "@_stage",
    ..TEXT
};
const FUNCTION: Case = Case {
    setup: "CREATE FUNCTION @_inner(text) RETURNS bool IMMUTABLE RETURN $1 = 'open';
        CREATE FUNCTION @_outer(text) RETURNS bool IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN RETURN @_inner($1); END'",
    condition: "@_outer(x)",
    ..TEXT
};
const CASES: [Case; 18] = [
    Case {
        migration: "ALTER TYPE @_stage RENAME VALUE 'open' TO 'sent';
            ALTER TYPE @_stage RENAME VALUE 'draft' TO 'open'",
        change: "the label 'open' of public.@_stage",
        ..ENUM
    },
    Case {
        condition: "x <> 'draft'",
        migration: "ALTER TYPE @_stage RENAME VALUE 'draft' TO 'new';
            ALTER TYPE @_stage ADD VALUE 'draft'",
        change: "the label 'draft' of public.@_stage",
        ..ENUM
    },
    Case {
        migration: "ALTER TYPE @_stage RENAME VALUE 'void' TO 'cancelled';
            ALTER TYPE @_stage ADD VALUE 'paid'; ALTER TYPE @_stage RENAME TO @_state",
        ..ENUM
    },
    Case {
        migration: "CREATE TYPE @_stage AS ENUM ('draft', 'open');
            ALTER TABLE @ ALTER x TYPE @_stage USING x::@_stage",
        ..TEXT
    },
    Case {
        condition: "x >= 'open'",
        migration: "CREATE TYPE @_stage AS ENUM ('open', 'draft');
            ALTER TABLE @ ALTER x TYPE @_stage USING x::@_stage",
        change: "the type of the column x",
        ..TEXT
    },
    Case {
        migration: "CREATE DOMAIN @_word AS text; ALTER TABLE @ ALTER x TYPE @_word",
        ..TEXT
    },
    Case {
        values: ["open", "OPEN"],
        migration: "ALTER TABLE @ ALTER x TYPE citext",
        change: "the type of the column x",
        ..TEXT
    },
    Case {
        values: ["open", "OPEN"],
        migration: "ALTER TABLE @ ALTER x TYPE varchar(9) COLLATE any_case",
        change: "the collation of the column x",
        ..TEXT
    },
    Case {
        setup: "CREATE DOMAIN @_word AS text",
        values: ["open", "opener"],
        condition: "x::@_word = 'open'",
        migration: "DROP DOMAIN @_word; CREATE DOMAIN @_word AS varchar(4)",
        change: "the type public.@_word",
        ..TEXT
    },
    Case {
        setup: "CREATE COLLATION @_rules FROM \"C\"",
        values: ["open", "OPEN"],
        condition: "x COLLATE @_rules = 'open'",
        migration: "DROP COLLATION @_rules; CREATE COLLATION @_rules FROM any_case",
        change: "the collation public.@_rules",
        ..TEXT
    },
    Case {
        kind: "int",
        values: ["3", "2"],
        condition: "x > 2",
        migration: "ALTER TABLE @ ALTER x TYPE bigint",
        ..TEXT
    },
    Case {
        setup: "CREATE TYPE @_pair AS (a int, b int)",
        kind: "@_pair",
        values: ["(1,0)", "(0,1)"],
        condition: "(x).a = 1",
        migration: "ALTER TYPE @_pair RENAME ATTRIBUTE a TO c;
            ALTER TYPE @_pair RENAME ATTRIBUTE b TO a",
        change: "the attribute a of public.@_pair",
    },
    Case {
        migration: "CREATE OR REPLACE FUNCTION @_inner(text) RETURNS bool IMMUTABLE RETURN true",
        change: "the function public.@_inner(text)",
        ..FUNCTION
    },
    Case {
        condition: "@_inner(x)",
        migration: "DROP FUNCTION @_inner;
            CREATE FUNCTION @_inner(text) RETURNS bool IMMUTABLE COST 7 RETURN $1 = 'open'",
        ..FUNCTION
    },
    Case {
        condition: "reverse(x) = 'nepo'",
        migration: "CREATE FUNCTION reverse(varchar) RETURNS text IMMUTABLE RETURN 'nepo'",
        change: "the function public.reverse(character varying)",
        ..TEXT
    },
    Case {
        setup: "CREATE OPERATOR === (FUNCTION = texteq, LEFTARG = text, RIGHTARG = text)",
        condition: "x === 'open'",
        migration: "DROP OPERATOR === (text, text);
            CREATE OPERATOR === (FUNCTION = textne, LEFTARG = text, RIGHTARG = text)",
        change: "the operator public.===(text,text)",
        ..TEXT
    },
    Case {
        kind: "int",
        values: ["1", "2"],
        condition: "x::text = '1'",
        migration: "CREATE FUNCTION @_text(int) RETURNS text IMMUTABLE RETURN '1';
            CREATE CAST (int AS text) WITH FUNCTION @_text(int)",
        change: "the function public.@_text(integer)",
        ..TEXT
    },
    Case {
        setup: "CREATE TEXT SEARCH CONFIGURATION @_words (COPY = simple)",
        values: ["open", "opened"],
        condition: "ts_match_vq(to_tsvector('@_words', x), 'open')",
        migration: "ALTER TEXT SEARCH CONFIGURATION @_words
            ALTER MAPPING FOR asciiword WITH english_stem",
        change: "the text search configuration public.@_words",
        ..TEXT
    },
];
const SHARED_SETUP: &str = "CREATE EXTENSION citext; CREATE TABLE mark (id int PRIMARY KEY);
    CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false)";

/// Returns `template` for each case, with the name of its table.
fn each(template: impl Fn(&Case) -> String) -> Vec<String> {
    let fill = |(at, case)| template(case).replace('@', &format!("t{at}"));
    CASES.iter().enumerate().map(fill).collect()
}

#[test]
#[ignore = "long: many migrations, each with a condition"]
fn no_migration_changes_what_a_condition_selects() {
    let Some(mut rig) = pair() else { return };
    let tables = each(|case| {
        let (setup, kind, [shown, hidden]) = (case.setup, case.kind, case.values);
        format!(
            "{setup}; CREATE TABLE @ (id int PRIMARY KEY, x {kind}, note text);
            INSERT INTO @ VALUES (1, '{shown}', ''), (2, '{hidden}', 'secret');"
        )
    });
    rig.alter(SHARED_SETUP);
    rig.alter(&tables.concat());
    let arguments = [
        each(|_| "--tables=@".into()),
        each(|case| format!("--where=@: {}", case.condition)),
        vec!["--tables=mark".into(), "--for=bob".into()],
    ];
    let arguments = Vec::from_iter(arguments.iter().flatten().map(String::as_str));
    let copy = each(|_| "SELECT '@', id FROM alice_for_bob.@".into()).join(" UNION ALL ");
    let rows = |template: &dyn Fn(&Case) -> String| each(template).join(" UNION ALL ");
    rig.apply(&[]);
    rig.share(&arguments);
    rig.copies("bob", &copy, &rows(&|_| "SELECT '@', 1".into()));

    // The new rows reach the stream before a poll can have seen their migration.
    let migrations = each(|case| {
        let migration = case.migration;
        format!("BEGIN; {migration}; INSERT INTO @ SELECT id + 10, x, note FROM @; COMMIT;")
    });
    rig.alter(&(migrations.concat() + "INSERT INTO mark VALUES (1)"));
    let changes = each(|case| case.change.into());
    for (at, change) in changes.iter().enumerate() {
        if !change.is_empty() {
            rig.copy_becomes(&format!("alice/bob.t{at}"), "no longer shared");
            rig.wait_for_log("share", change);
        }
    }
    rig.copy_is("alice_for_bob.mark", "(1)");
    let unaffected = rows(&|case| {
        let is_harmless = case.change.is_empty();
        format!("SELECT '@', id FROM @ WHERE id = 1 OR id = 11 AND {is_harmless}")
    });
    rig.copies("bob", &copy, &unaffected);

    // A restart does not forget what the conditions meant.
    let option = rig.asks(&arguments, "a migration has changed");
    for change in &changes {
        assert_says(&rig.log("share"), change);
    }
    assert!(!rig.seen_by("bob").contains("secret"));
    rig.share(&[&arguments[..], &[&option]].concat());
    let selected = rows(&|case| format!("SELECT '@', id FROM @ WHERE {}", case.condition));
    rig.copies("bob", &copy, &selected);
}
