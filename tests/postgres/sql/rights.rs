//! Only the roles that the operator has chosen can write to the ledger.

use super::solo;
use crate::postgres::run;
use crate::{Rig, assert_says};

const OPTIONS: [&str; 2] = ["--outbox", "--spaces=t/"];
const ROLES: &str = "CREATE ROLE erp; CREATE ROLE reports;
    CREATE ROLE etl IN ROLE pg_read_all_data, pg_write_all_data";

impl Rig {
    fn refuses(&self, role: &str, statement: &str, why: &str) {
        self.rejects(&format!("SET ROLE {role}; {statement}"), why);
    }
}

#[test]
fn only_intended_roles_write_whatever_postgresql_grants() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.local(ROLES);
    rig.apply_until_current(&OPTIONS);
    rig.local(
        "GRANT USAGE ON SCHEMA ledger TO erp, reports;
        GRANT EXECUTE ON FUNCTION ledger.put(text, text, text) TO erp;
        GRANT ALL ON ALL TABLES IN SCHEMA ledger TO reports;
        CREATE VIEW public.requests AS TABLE consortium.requests;
        GRANT UPDATE (value) ON public.requests TO reports",
    );
    rig.wait_for_log(
        "apply",
        "may write to the ledger: erp (put), postgres (superuser)",
    );
    rig.wait_for_log("apply", "so apply has revoked TRIGGER");

    for (role, statement, why) in [
        ("reports", "SELECT ledger.put(1, 't/a', '1')", "denied"),
        (
            "reports",
            "UPDATE public.requests SET value = ''",
            "read-only",
        ),
        (
            "etl",
            "UPDATE consortium.requests SET value = ''",
            "read-only",
        ),
        ("etl", "DELETE FROM consortium.agreements", "read-only"),
        ("etl", "DELETE FROM consortium.position", "read-only"),
        ("etl", "DELETE FROM consortium.wanted", "read-only"),
        (
            "postgres",
            "INSERT INTO consortium.spaces TABLE consortium.spaces",
            "--disable-triggers",
        ),
        (
            "postgres",
            "UPDATE ledger.outbox SET state = 'pending'",
            "a new id",
        ),
        ("postgres", "DELETE FROM ledger.outbox", "ledger.resolve"),
        ("postgres", "DELETE FROM ledger.agreements", "ledger.reject"),
    ] {
        rig.refuses(role, statement, why);
    }

    rig.local(
        "CREATE TABLE orders (id int);
        CREATE FUNCTION send() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
            AS $$BEGIN PERFORM ledger.put(NEW.id, 't/a', '1'); RETURN NEW; END$$;
        CREATE TRIGGER send AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION send()",
    );
    rig.wait_for_log("apply", "orders writes to the ledger");

    // The restored functions are open to PUBLIC, and to `reports` by default privileges.
    rig.kill("apply");
    let dump = run(rig
        .bob
        .tool("pg_dump")
        .args(["--no-owner", "--no-acl", "bob"]));
    let recreate = "DROP DATABASE bob (FORCE); CREATE DATABASE bob";
    rig.bob.sql("postgres", recreate);
    rig.local("ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO erp, reports");
    rig.local(&dump.expect("a dump"));
    rig.local("GRANT USAGE ON SCHEMA ledger TO erp, reports");
    let put = "SELECT ledger.put('a', 't/a', '1')";
    rig.refuses("reports", put, "do not count for the outbox");
    rig.refuses("etl", put, "do not count for the outbox");
    rig.local(&format!("SET ROLE erp; {put}"));

    rig.apply(&OPTIONS);
    assert_eq!(rig.settled(), "a|executed|");
    rig.wait_for_log("apply", "warning: PUBLIC could call accept, cas,");
    rig.refuses("reports", put, "permission denied for function put");
    rig.refuses("erp", "SELECT ledger.delete('b', 't/a')", "denied");

    rig.local("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA ledger TO PUBLIC");
    rig.refuses("reports", put, "permission denied");
    rig.arrives("NOT has_function_privilege('public', 'ledger.put(text, text, text)', 'EXECUTE')");
}

#[test]
fn an_outbox_of_release_0_4_keeps_its_grants_and_requests_and_only_warns() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.local(ROLES);
    rig.apply_until_current(&OPTIONS);
    rig.kill("apply");

    let earlier = include_str!("../../compatibility/outbox-0.4.0.sql");
    rig.local(&format!(
        "CREATE TEMP TABLE saved AS
            SELECT chain, next, height, window_blocks, key FROM consortium.outbox;
        DROP TABLE consortium.outbox, consortium.requests, consortium.known_writers,
            consortium.agreement_changes CASCADE;
        DROP FUNCTION consortium.request, consortium.kept_key, consortium.with_text_values;
        SELECT format('DROP FUNCTION %s', oid::regprocedure) FROM pg_proc
            WHERE pronamespace = 'ledger'::regnamespace \\gexec
        {earlier}
        INSERT INTO consortium.outbox (chain, next, height, window_blocks, key) TABLE saved;
        GRANT USAGE ON SCHEMA ledger TO erp;
        GRANT EXECUTE ON FUNCTION ledger.cas(text, text, jsonb, text) TO erp"
    ));
    let before = "SET ROLE erp; SELECT ledger.cas('a', 't/a', NULL::jsonb, '1')";
    rig.local(before);

    rig.apply(&OPTIONS);
    assert_eq!(rig.settled(), "a|executed|");
    assert_says(&rig.local(before), "executed");
    rig.local("SET ROLE erp; SELECT ledger.cas(7, 'outside', NULL::json, '1')");
    assert_eq!(rig.settled(), "7|executed|\na|executed|");
    rig.wait_for_log("apply", "warning: this outbox accepts requests for any key");
}

#[test]
#[ignore = "long: further attempts to change the order"]
fn neither_setval_nor_a_slow_clock_changes_the_order_of_requests_or_the_history() {
    let Some(mut rig) = solo() else {
        return;
    };
    let options = ["--outbox", "--spaces=t/", "--history"];
    rig.local(ROLES);
    rig.cli("submit put t/a 0");
    rig.apply(&options);
    rig.shows("SELECT count(*) FROM ledger.history", "1");
    rig.kill("apply");

    let set_all = |value: i64| {
        format!(
            "SET ROLE etl; SELECT setval(oid, {value}, false) FROM pg_class WHERE relkind = 'S';
            RESET ROLE"
        )
    };
    // The earlier requests then look as if the clock had been set back by an hour.
    let slow_clock = "UPDATE consortium.requests SET number = number + 3600000000;
        SELECT setval('consortium.requests_number_seq', max(number)) FROM consortium.requests";
    let steps = [
        (set_all(i64::MAX), "SERIALIZABLE"),
        (set_all(1000), "REPEATABLE READ"),
        (set_all(1), "SERIALIZABLE"),
        (slow_clock.to_owned(), "SERIALIZABLE"),
        (set_all(1), "READ COMMITTED"),
    ];
    for (id, (disturbance, level)) in (1..).zip(steps) {
        rig.local(&disturbance);
        rig.local(&format!(
            "BEGIN ISOLATION LEVEL {level}; SELECT ledger.put({id}, 't/a', '{id}'); COMMIT"
        ));
    }

    rig.apply(&options);
    let versions = "SELECT string_agg(value::text, '' ORDER BY number) FROM ledger.history";
    rig.shows(versions, "012345");
    rig.shows("SELECT count(*) FROM ledger.history_gaps", "0");
    rig.refuses("etl", "SELECT consortium.reserve_history(-1)", "read-only");
}
