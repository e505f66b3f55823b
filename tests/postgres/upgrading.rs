//! A ledger and two databases that an earlier release has written continue with this release.
//!
//! `tests/compatibility/shared-tables.tar.gz` was made by commit f9668fb and never changes. It has
//! a ledger whose only member is alice, and dumps of her database and of bob's. After her first
//! transactions, she widened two columns of the table `item`, renamed `note` to `material` and
//! inserted a row. Bob's `apply --history` stopped there, because it needed an operator.
//!
//! `shared-audience.tar.gz` was made in the same way by commit ecc340d7. Alice shared `item` with
//! all members, and a part of `deal` with her client `buyer`, whose key bob's `apply` used.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::destination::{keyless_schema, put};
use super::postgres::run;
use super::{Rig, assert_says, destination_of, servers};

impl Rig {
    /// Moves a ledger whose only member is `member` to the newest format.
    pub(crate) fn upgrade_ledger(&mut self, member: &str) {
        self.succeeds(&["upgrade", "consent", "--dir", member]);
        self.wait_for_log(member, "the ledger has been upgraded to format 7");
    }
}

/// Restores the ledger and both databases from `fixture`, and starts the member.
fn restore(fixture: &str) -> Option<Rig> {
    let mut rig = servers()?;
    // The archive replaces everything but the member's settings, which have free ports.
    rig.done(&["dev", "--no-start", "--names", "alice", "--dir", "."]);
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(fixture);
    let mut tar = Command::new("tar");
    run(tar.arg("xzf").arg(archive).current_dir(rig.path(""))).expect("the archive is unpacked");
    let dump = |name| fs::read_to_string(rig.path(name)).expect("a dump");
    rig.alter(&dump("alice.sql"));
    rig.local(&dump("bob.sql"));
    rig.start("alice", &["start", "--dir", "alice"]);
    Some(rig)
}

#[test]
fn an_audience_of_the_second_release_continues_only_with_the_same_rows() {
    let Some(mut rig) = restore("tests/compatibility/shared-audience.tar.gz") else {
        return;
    };
    rig.local("CREATE VIEW states AS TABLE consortium.tables");
    let [url, api, genesis] = &rig.apply_without_member("bob");
    let apply = ["apply", url, api, genesis, "--key=buyer"];
    let check = [&apply[..], &["--check"]].concat();
    rig.start("apply", &[&apply[..], &["--history"]].concat());
    let heard = "(SELECT name, heard_at IS NOT NULL FROM consortium.tables)";
    rig.copy_is(heard, "(deal,f)(item,f)");

    let share = |rows| {
        [
            "--tables=deal",
            "--for=alice/buyer",
            "--audience=bob",
            "--columns=id,price",
            "--again",
            rows,
        ]
    };
    rig.upgrade_ledger("alice");
    rig.asks(&share("--where=buyer <> ''"), "are lost");
    rig.share(&share("--where=buyer = 'bob'"));
    rig.wait_for_log("share", "alice/bob shares");
    rig.alter("UPDATE deal SET price = price || '0'");
    rig.copy_is("alice_for_bob.deal", "(1,100)");
    rig.copy_is(heard, "(deal,t)(item,f)");
    rig.copy_is("(SELECT DISTINCT state FROM states)", "(current)");
    rig.copy_is("consortium.gaps", "");
    rig.done(&check);
}

#[test]
fn a_copy_without_a_key_that_had_its_rows_in_a_child_table_continues() {
    let Some(mut rig) = destination_of(&["alice"]) else {
        return;
    };
    let keyless = keyless_schema("line");
    let line = |number: u32| put(&format!("table/log/{number}"), json!({"line": "x"}));
    rig.create_space("alice");
    rig.writes("alice", &[put("schema/log", keyless), line(1)]);
    rig.apply(&[]);
    rig.copy_is("alice.log", "(x)");

    // These statements restore the form in which release 0.6.0 has stored the copy.
    rig.kill("apply");
    rig.local(
        r#"DROP VIEW alice.log; CREATE TABLE alice.log (line text);
        ALTER TABLE alice."log/rows" INHERIT alice.log;
        CREATE TRIGGER consortium_copy BEFORE INSERT ON alice.log
            EXECUTE FUNCTION consortium.refuse();
        CREATE VIEW lines AS TABLE alice.log;
        CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM alice.log"#,
    );
    rig.apply(&[]);
    assert_says(&rig.stopped("apply"), "drop the objects that use");

    rig.local("DROP MATERIALIZED VIEW counted");
    rig.apply(&[]);
    rig.writes("alice", &[line(2)]);
    rig.copy_is("lines", "(x)(x)");
    rig.kill("apply");
    rig.local("UPDATE consortium.position SET confirmed_at = NULL");
    rig.query_fails("TABLE lines", "not_current: alice.log is behind");
}

#[test]
fn copies_and_positions_of_the_first_release_continue() {
    let Some(mut rig) = restore("tests/compatibility/shared-tables.tar.gz") else {
        return;
    };
    rig.local("CREATE VIEW prices AS SELECT name, price FROM alice.item");
    // This function puts the view's schema on the search path of `apply`.
    rig.local(
        "CREATE FUNCTION twice(n numeric) RETURNS numeric IMMUTABLE LANGUAGE sql AS 'SELECT 2 * n';
        CREATE INDEX ON alice.item (twice(id))",
    );
    let old_height = rig.local("SELECT min(height) FROM consortium.history");

    let [url, api, genesis] = &rig.apply_without_member("bob");
    let check = ["apply", url, api, genesis, "--check"];
    rig.until("a check that asks for the upgrade", |rig| {
        run(&mut rig.command(&check)).is_err_and(|why| why.contains("run apply without --check"))
    });
    rig.start("apply", &["apply", url, api, genesis, "--history"]);
    rig.copy_is(
        "prices",
        r#"("countersunk screw",0.125)(bolt,0.120)(nut,0.050)"#,
    );
    rig.equal("item");
    rig.query_fails("TABLE prices", "not_current: alice.item is silent");
    rig.copy_is(
        "(SELECT column_name, key, value FROM consortium.dropped_values)",
        "(note,1,steel)(note,2,brass)",
    );

    // A dump does not contain the replication slot.
    rig.share_stops(
        &["--tables", "item", "--again"],
        "consortium upgrade consent",
    );
    rig.upgrade_ledger("alice");
    rig.alter("ALTER TABLE item ADD margin text DEFAULT 'secret'");
    rig.share(&["--tables", "item", "--again"]);
    rig.code_of("the column \"margin\"");
    rig.wait_for_log("share", "alice shares");
    rig.alter(
        "ALTER TABLE item DROP margin; ALTER TABLE item RENAME name TO title;
        DELETE FROM item WHERE id = 2",
    );
    rig.equal("item");
    rig.copy_is(
        &format!("(SELECT title, price FROM consortium.as_of(null::alice.item, {old_height}))"),
        "(bolt,0.100)(nut,0.050)(washer,0.010)",
    );
    rig.copy_is("consortium.gaps", "");
    rig.done(&check);
    assert!(!rig.log("apply").contains("paused"));
}
