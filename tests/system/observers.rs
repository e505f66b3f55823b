//! What a ledger makes of its overlay: blocks for observers, and evidence that a member is gone.
//!
//! Source: `docs/operate/configure.md`, `docs/operate/members.md`. In: a `dev`, verbs.
//! Out: what observers read, who is listed. Elsewhere: overlays themselves (`overlay`), many
//! observers (`sim`, `examples/campaign`).

use crate::support::{Dev, Place, assert_error, code, err, signal};

#[test]
fn observers_follow_over_a_tree_and_name_one_another() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, "--observers 3 --overlay hyparview");
    let puts = (0..50).map(|number| format!("put key-{number} value\n"));
    place.feed("submit - --dir ledger", &String::from_iter(puts));
    place.agree("--dir ledger", 7);
    let settings = place.json("config print --dir ledger/observer-1");
    let named = settings["observers"].as_array().expect("a list").iter();
    let named: Vec<_> = named.map(|observer| &observer["name"]).collect();
    assert_eq!(named, ["observer-0", "observer-2"]);

    let id = &place.json("member list --dir ledger")["members"][0]["id"];
    let id = id.as_str().expect("an id");
    let output = place.run(&format!("member remove {id} --gone --dir ledger"));
    assert_error(&err(&output), "no_failure_detection");
}

#[test]
fn a_member_that_is_gone_is_excluded_with_evidence_and_one_that_lives_is_not() {
    let place = Place::new();
    place.done("dev --no-start --members 4 --overlay swim:period_ms=200 --dir ledger");
    let _dev = Dev::start(&place, &[]);
    let status = place.json("status --dir ledger/member-3");
    let id = status["members"][0]["id"].as_str().expect("an id");
    let remove = || place.run(&format!("member remove {id} --gone --dir ledger"));
    let early = place.until("a member that all have heard", || {
        let knows = |member| {
            let list = place.json(&format!("member list --dir ledger/member-{member}"));
            !list.to_string().contains("\"dead\"")
        };
        (0..3).all(knows).then(remove)
    });
    assert_error(&err(&early), "member_not_gone");

    signal("KILL", Dev::members(&place)[3]);
    place.until("evidence that is taken", || {
        (code(&remove()) == 0).then_some(())
    });
    let log = place.json(&format!("member log --member {id} --dir ledger"));
    let log = log["history"].as_array().expect("a list");
    assert!(
        log.iter()
            .any(|entry| entry.to_string().contains("excluded"))
    );
    let opened = log[0]["height"].to_string();
    let block = place.json(&format!("block {opened} --dir ledger"));
    assert!(block.to_string().contains("\"accusers\":[\""), "{block}");
}
