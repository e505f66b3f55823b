//! `share` and `apply` against a member that requires tokens.

use std::fs;

use super::{Rig, servers};

/// Adds a token to alice, and writes its secret to the file `token`.
fn issue(rig: &Rig, name: &str, scopes: &str) {
    let line = format!("token add {name} --may {scopes} --for 1day --dir alice");
    let secret = rig.done(&line.split(' ').collect::<Vec<_>>());
    fs::write(rig.path("token"), secret).expect("written");
}

#[test]
fn share_and_apply_take_a_replaced_token_and_stop_at_a_rejected_one() {
    let Some(mut rig) = servers() else {
        return;
    };
    rig.new_ledger(&["alice"], &[]);
    rig.alter("CREATE TABLE item (id int PRIMARY KEY); INSERT INTO item VALUES (1)");
    let [url, api, genesis] = &rig.apply_without_member("bob");
    let apply = ["apply", url, api, genesis, "--token-file=token"];
    for (name, scopes, missing) in [
        ("narrow", "read:item", "the scope read"),
        ("reader", "read", "the scope submit"),
    ] {
        issue(&rig, name, scopes);
        rig.share(&["--tables=item", "--token-file=token"]);
        let said = rig.stopped("share");
        assert!(said.contains(missing), "{said}");
    }

    issue(&rig, "first", "read,submit");
    rig.share(&["--tables=item", "--token-file=token"]);
    rig.start("apply", &apply);
    rig.equal("item");
    issue(&rig, "second", "read,submit");
    rig.done(&["token", "revoke", "first", "--dir", "alice"]);
    rig.alter("INSERT INTO item VALUES (2)");
    rig.equal("item");

    rig.done(&["token", "revoke", "second", "--dir", "alice"]);
    rig.alter("INSERT INTO item VALUES (3)");
    for name in ["apply", "share"] {
        let said = rig.stopped(name);
        assert!(said.contains("revoked"), "{said}");
        assert!(said.contains(api.trim_start_matches("--api=")), "{said}");
    }
}
