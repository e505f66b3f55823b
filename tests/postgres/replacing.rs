//! Replacing the key with which `share` writes to an audience.

use crate::pair;

#[test]
fn an_audience_continues_after_the_key_of_share_is_replaced() {
    let Some(mut rig) = pair() else { return };
    rig.alter("CREATE TABLE item (id int PRIMARY KEY); INSERT INTO item VALUES (1), (2)");
    rig.done(&["client", "add", "erp", "--dir", "alice"]);
    rig.apply(&[]);
    rig.share(&["--tables", "item", "--for", "bob", "--key", "erp"]);
    rig.copies("bob", "TABLE alice_for_bob.item", "TABLE item");

    let replaced = rig.json(&["client", "replace", "erp", "--dir", "alice"]);
    assert_eq!(replaced["remains"], serde_json::json!([]));
    let log = rig.stopped("share");
    assert!(log.contains("was replaced"), "{log}");
    rig.alter("INSERT INTO item VALUES (3); DELETE FROM item WHERE id = 1");
    rig.share(&["--tables", "item", "--for", "bob", "--key", "erp"]);
    rig.copies("bob", "TABLE alice_for_bob.item", "TABLE item");
}
