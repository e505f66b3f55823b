//! The application's indexes, constraints and triggers neither break the copies nor lose values.
//!
//! From version 17, PostgreSQL builds an index without the search path. The tests therefore make an
//! index's function depend on that path only after they have created the index.

use serde_json::json;

use super::solo;
use crate::Rig;
use crate::destination::{put, schema};

const STATES: &str = "SELECT string_agg(state, ',' ORDER BY name) FROM ledger.spaces";

impl Rig {
    /// Adds a trigger that makes PostgreSQL skip every row.
    fn skip_rows(&self, event: &str, table: &str) {
        self.local(&format!(
            "CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
            CREATE TRIGGER skip BEFORE {event} ON {table} FOR EACH ROW EXECUTE FUNCTION skip()"
        ));
    }

    /// Gives each key its slot, in one transaction.
    fn assign(&self, slots: &[(&str, u32)]) {
        let value = |(_, slot): &(&str, u32)| json!({ "slot": slot }).to_string();
        let values = Vec::from_iter(slots.iter().map(value));
        let entries = slots.iter().zip(&values);
        let entries = entries.map(|((key, _), value)| (key.as_bytes(), value.as_bytes()));
        self.put_all(&Vec::from_iter(entries));
    }
}

#[test]
fn an_object_that_fails_pauses_only_its_table_and_no_stranger_captures_a_statement() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.cli("space create u/ --writers bob");
    rig.apply(&["--spaces=t/,u/", "--outbox", "--history"]);
    rig.shows(STATES, "current,current");
    rig.local(
        "REVOKE CREATE ON SCHEMA public FROM PUBLIC;
        CREATE FUNCTION helper(jsonb) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT $1::text';
        CREATE FUNCTION plain(jsonb) RETURNS text LANGUAGE sql IMMUTABLE
            AS 'SELECT public.helper($1)';
        CREATE INDEX ON ledger.\"t/rows\" (plain(value));
        CREATE OR REPLACE FUNCTION plain(jsonb) RETURNS text LANGUAGE sql IMMUTABLE
            AS 'SELECT helper($1)';
        CREATE TABLE seen (key text);
        CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO seen VALUES (NEW.key); RETURN NULL; END';
        CREATE TRIGGER see AFTER INSERT ON ledger.\"t/rows\" FOR EACH ROW EXECUTE FUNCTION see()",
    );
    rig.cli("submit put t/1 1");
    rig.shows("TABLE seen", "t/1");
    rig.passes_check();

    // With `public` on the path, this overload would replace the `unnest` of every write.
    rig.local("CREATE ROLE stranger; GRANT CREATE ON SCHEMA public TO stranger");
    rig.cli("submit put t/2 2");
    rig.shows(STATES, "paused,current");
    rig.local(
        "SET ROLE stranger; CREATE FUNCTION public.unnest(text[]) RETURNS SETOF text
            LANGUAGE plpgsql AS $$BEGIN RAISE 'captured'; END$$;
        RESET ROLE; REVOKE CREATE ON SCHEMA public FROM stranger;
        SELECT ledger.put('request', 'u/1', '1'::text)",
    );
    rig.shows("SELECT key, value FROM ledger.u", "u/1|1");
    assert_eq!(rig.settled(), "request|executed|");
    rig.warns("ledger.t is paused");
    let named = "SELECT state, problem ~ 'function .*(plain|see)' FROM ledger.spaces";
    assert_eq!(rig.local(&format!("{named} WHERE name = 't'")), "paused|t");

    rig.local("DROP FUNCTION public.unnest(text[])");
    rig.shows(STATES, "current,current");
    let keys = |table: &str| format!("SELECT string_agg(key, ',' ORDER BY key) FROM {table}");
    rig.shows(&keys("ledger.t"), "t/1,t/2");
    rig.shows(&keys("ledger.history"), "t/1,t/2,u/1");

    rig.local("CREATE TABLE notes (key text CONSTRAINT noted REFERENCES ledger.\"u/rows\")");
    rig.local("INSERT INTO notes VALUES ('u/1')");
    rig.cli("submit del u/1");
    let problem = "SELECT state, problem ~ 'noted' FROM ledger.spaces WHERE name = 'u'";
    rig.shows(problem, "paused|t");
    rig.local("DELETE FROM notes");
    rig.shows(&keys("ledger.u"), "");
    rig.shows(STATES, "current,current");

    for (event, operation, want) in [("INSERT", "put u/2 2", "u/2"), ("DELETE", "del u/2", "")] {
        rig.skip_rows(event, "ledger.\"u/rows\"");
        rig.cli(&format!("submit {operation}"));
        let problem = "SELECT state, problem ~ 'trigger skip' FROM ledger.spaces WHERE name = 'u'";
        rig.shows(problem, "paused|t");
        rig.local("DROP FUNCTION skip CASCADE");
        rig.shows(&keys("ledger.u"), want);
        rig.shows(STATES, "current,current");
    }
}

#[test]
#[ignore = "long: further objects of the application"]
fn rows_exchange_their_values_under_a_unique_index_in_events_and_in_a_reload() {
    let Some(mut rig) = solo() else {
        return;
    };
    // The first and the last key are on different pages of a listing.
    let keys = Vec::from_iter((10..1100).map(|slot| (format!("t/m{slot}"), slot)));
    rig.assign(&Vec::from_iter(
        keys.iter().map(|(key, slot)| (&key[..], *slot)),
    ));
    rig.assign(&[("t/a", 1), ("t/b", 2), ("t/z", 3)]);
    rig.apply(&["--spaces=t/"]);
    rig.shows(STATES, "current");
    rig.local("CREATE UNIQUE INDEX ON ledger.\"t/rows\" ((value -> 'slot'))");
    let slots = "SELECT string_agg(coalesce(value ->> 'slot', '-'), '' ORDER BY key)
        FROM ledger.t WHERE key !~ '^t/m'";

    rig.assign(&[("t/a", 2), ("t/b", 3), ("t/z", 1)]);
    rig.shows(slots, "231");

    // These transactions are applied in one batch.
    rig.kill("apply");
    for step in [("t/a", 4), ("t/b", 2), ("t/a", 3)] {
        rig.assign(&[step]);
    }
    rig.apply(&["--spaces=t/"]);
    rig.shows(slots, "321");

    rig.kill("apply");
    rig.local("ALTER TABLE ledger.\"t/rows\" ADD CONSTRAINT needed CHECK (value IS NOT NULL)");
    rig.assign(&[("t/a", 1), ("t/z", 3)]);
    rig.apply(&["--spaces=t/", "--again"]);
    rig.shows(slots, "123");

    // This duplicate is real.
    rig.assign(&[("t/c", 1)]);
    rig.shows(STATES, "incomplete");
    rig.warns("t/c is left out");
    rig.local("ALTER TABLE ledger.\"t/rows\" DROP CONSTRAINT needed");
    rig.shows(slots, "12-3");
    rig.shows(STATES, "current");
}

#[test]
#[ignore = "long: further objects of the application"]
fn rows_of_a_shared_table_exchange_their_values_under_an_index_with_a_function() {
    let Some(mut rig) = solo() else {
        return;
    };
    let row = |id: &str, slot: &str| put(&format!("table/t/{id}"), json!({"id": id, "slot": slot}));
    let definition = schema(&[("id", "text"), ("slot", "text")]);
    rig.create_space("bob");
    rig.writes(
        "bob",
        &[put("schema/t", definition), row("a", "1"), row("b", "2")],
    );
    let url = rig.bob.url("bob");
    let access = ["--api", &rig.url_of("bob"), "--genesis=genesis.json"];
    rig.start("apply", &[&["apply", &url], &access[..]].concat());
    rig.copy_is("bob.t", "(a,1)(b,2)");

    rig.local(
        "REVOKE CREATE ON SCHEMA public FROM PUBLIC;
        CREATE FUNCTION helper(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT lower($1)';
        CREATE FUNCTION plain(text) RETURNS text LANGUAGE sql IMMUTABLE
            AS 'SELECT public.helper($1)';
        CREATE UNIQUE INDEX ON bob.\"t/rows\" (plain(slot));
        CREATE OR REPLACE FUNCTION plain(text) RETURNS text LANGUAGE sql IMMUTABLE
            AS 'SELECT helper($1)'",
    );
    rig.writes("bob", &[row("a", "2"), row("b", "1")]);
    rig.copy_is("bob.t", "(a,2)(b,1)");

    rig.skip_rows("INSERT", "bob.\"t/rows\"");
    rig.writes("bob", &[row("c", "3")]);
    rig.pauses("bob", "the trigger skip");
    rig.local("DROP FUNCTION skip CASCADE");
    rig.copy_is("bob.t", "(a,2)(b,1)(c,3)");
}
