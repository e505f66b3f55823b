//! How shared tables cope with the ledger's bounds on work, with a member that has no room left,
//! and with the removal of a member's data.

use serde_json::json;

use super::destination::{put, schema};
use super::{Rig, assert_says, destination_of, pair};

#[test]
fn share_splits_a_costly_operation_and_continues_after_it_was_out_of_room() {
    let Some(mut rig) = pair() else { return };
    rig.alter(
        "CREATE TABLE t (id int PRIMARY KEY, body text);
        INSERT INTO t SELECT id, repeat('x', 60000) FROM generate_series(1, 70) id",
    );
    rig.replicate("t");
    // These deletions are short enough for one operation, which would move 4 MB into the history.
    rig.alter("DELETE FROM t WHERE id > 1");
    rig.wait_for_log("share", "they will be sent in smaller parts");
    rig.equal("t");

    // Bob's share now takes all the common room, and alice has none of her own.
    let vote = |rig: &Rig, account: &str, share: &str| {
        for member in rig.members_among(&["alice", "bob", "carol"]) {
            rig.done(&[
                "quota",
                "share",
                account,
                "--stored-bytes",
                share,
                "--dir",
                member,
            ]);
        }
    };
    vote(&rig, "bob", "1TiB");
    vote(&rig, "alice", "0");
    rig.alter("INSERT INTO t VALUES (100, 'waits for room')");
    let said = rig.stopped("share");
    assert_says(&said, "alice has used its share of stored_bytes");
    assert_says(&said, "consortium quota");
    vote(&rig, "alice", "default");
    rig.share(&["--tables", "t"]);
    rig.equal("t");
}

#[test]
fn a_vote_that_removes_the_rows_of_a_table_empties_its_copy() {
    let Some(mut rig) = destination_of(&["alice", "bob", "carol"]) else {
        return;
    };
    let share = |rig: &Rig, owner: &str, id: &str| {
        rig.create_space(owner);
        let row = put(&format!("table/t/{id}"), json!({"id": id}));
        rig.writes(owner, &[put("schema/t", schema(&[("id", "text")])), row]);
    };
    let remove = |rig: &Rig| {
        for member in rig.members_among(&["alice", "bob", "carol"]) {
            rig.done(&["quota", "remove-data", "alice", "--dir", member]);
        }
        rig.done(&["quota", "finish", "--dir", "bob"]);
    };

    share(&rig, "alice", "1");
    share(&rig, "carol", "1");
    rig.apply(&[]);
    rig.copy_is("alice.t", "(1)");
    remove(&rig);
    rig.copy_becomes("alice.t", "no longer shared");
    rig.copy_is("alice.t", "");

    // The owner has shared other rows by the time that `apply` learns of the next removal.
    share(&rig, "alice", "2");
    rig.copy_is("alice.t", "(2)");
    rig.kill("apply");
    remove(&rig);
    share(&rig, "alice", "3");
    rig.apply(&[]);
    rig.copy_is("alice.t", "(3)");
    rig.copy_becomes("alice.t", "current");
    rig.copy_is("carol.t", "(1)");
}
