//! `member pending` lists closings and the requests of joint owners. `auditing` and `upgrade` cover
//! its other kinds.

use serde_json::Value;

use crate::support::{Dev, Place};

/// Waits until exactly the given kinds wait for the member `name`, and returns their entries.
fn until_pending(place: &Place, name: &str, kinds: &[&str]) -> Vec<Value> {
    let line = format!("member pending --dir ledger/{name}");
    place.until(&format!("{kinds:?} wait for {name}"), || {
        let pending = place.json(&line)["pending"].as_array()?.clone();
        let found = pending.iter().map(|it| it["kind"].as_str());
        let is_expected = found.eq(kinds.iter().copied().map(Some));
        is_expected.then_some(pending)
    })
}

#[test]
fn closings_and_requests_of_joint_owners_wait_until_their_command_is_run() {
    let place = &Place::new();
    let _dev = Dev::start(place, "--names alice,bob");
    let done = |line: &str| place.done(&format!("{line} --dir ledger"));

    done("space create orders/ --writers everybody --as alice");
    done("space change orders/ --owner alice,bob --as alice");
    done("space change orders/ --once --as alice");
    let pending = until_pending(place, "bob", &["owner_request"]);
    assert_eq!(pending[0]["proposer"], "alice");
    until_pending(place, "alice", &[]);
    done("space change orders/ --once --as bob");
    until_pending(place, "bob", &[]);

    // Only Alice has written under the first prefix, so it freezes without Bob's agreement.
    done("space create packs/ --writers everybody --as alice");
    done("submit put packs/2025/1 sent --as alice");
    done("submit put packs/2026/1 sent --as bob");
    let close = |prefix: &str, name: &str| {
        place.give_archive(&format!("ledger/{name}"), &format!("{name}-archive"));
        let line = format!("space close {prefix} --archive {name}-archive --dir ledger/{name}");
        place.done(&line);
    };
    close("packs/2025/", "alice");
    close("packs/2026/", "alice");

    let pending = until_pending(place, "bob", &["closing_request", "closing"]);
    for (entry, prefix) in pending.iter().zip(["packs/2026/", "packs/2025/"]) {
        let command = format!("`consortium space close {prefix}`");
        assert!(entry["next_step"].to_string().contains(&command), "{entry}");
        assert!(entry["effect"].to_string().contains("1 record"), "{entry}");
    }
    until_pending(place, "alice", &[]);

    close("packs/2025/", "bob");
    close("packs/2026/", "bob");
    until_pending(place, "bob", &[]);
}
