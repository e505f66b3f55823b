//! How `share` copes with the ledger's bounds on work and with a member that has no room left.

use super::{assert_says, pair};

#[test]
fn share_splits_a_costly_operation_and_continues_after_it_was_out_of_room() {
    let Some(mut rig) = pair() else { return };
    rig.alter(
        "CREATE TABLE t (id int PRIMARY KEY, body text);
        INSERT INTO t SELECT id, repeat('x', 60000) FROM generate_series(1, 70) id",
    );
    rig.share(&["--tables", "t"]);
    rig.apply(&[]);
    rig.equal("t");
    // These deletions are short enough for one operation, which would move 4 MB into the history.
    rig.alter("DELETE FROM t WHERE id > 1");
    rig.wait_for_log("share", "they will be sent in smaller parts");
    rig.equal("t");

    // Bob's share now takes all the common room, and alice has none of her own.
    let vote = |rig: &super::Rig, account: &str, share: &str| {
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
