//! `deliver --rows` sends the rows that `share` publishes, including those for an audience.

use std::fs;

use serde_json::{Value, json};

use super::{Rig, source_of};

/// Waits until the delivery `name` has sent `count` events, and returns a summary of each.
fn delivered(rig: &mut Rig, name: &str, count: usize) -> Vec<Value> {
    let read = |rig: &Rig| fs::read_to_string(rig.path(name)).unwrap_or_default();
    rig.until(name, |rig| read(rig).matches('\n').count() >= count);
    let summary = |line: &str| {
        let event: Value = serde_json::from_str(line).expect("JSON");
        let note = |row: &str| event["data"][row]["note"].as_str().map(str::len);
        json!([
            event["subject"],
            event["data"]["op"],
            note("before"),
            note("after")
        ])
    };
    read(rig).lines().map(summary).collect()
}

#[test]
fn rows_arrive_with_their_old_values_and_an_audience_only_for_its_reader() {
    let Some(mut rig) = source_of(&["alice", "bob"]) else {
        return;
    };
    rig.done(&["reading-key", "announce", "--dir", "bob", "--as", "bob"]);
    rig.alter("CREATE TABLE deal (id int PRIMARY KEY, note text)");
    rig.alter("CREATE TABLE news (LIKE deal INCLUDING ALL, terms jsonb)");
    rig.alter("INSERT INTO deal VALUES (1, 'a')");
    rig.share_as("deals", &["--tables", "deal", "--for", "bob"]);
    for (name, reader) in [("reader", "--as=bob"), ("stranger", "--key=stranger")] {
        let command = ["--json-values", "--", "/usr/bin/tee", "-a", name];
        let options = ["deliver", name, "--rows", "--dir", "bob", reader];
        rig.start(name, &[&options[..], &command].concat());
    }
    delivered(&mut rig, "reader", 1);
    // This row needs several ledger operations.
    rig.alter("UPDATE deal SET note = repeat('b', 300000)");
    rig.alter("DELETE FROM deal");
    delivered(&mut rig, "reader", 3);
    rig.alter("INSERT INTO news VALUES (1, 'cc', '[1, true]'), (2, NULL, NULL)");
    rig.share(&["--tables", "news"]);
    let expected = [
        json!(["alice/bob.deal", "c", null, 1]),
        json!(["alice/bob.deal", "u", 1, 300_000]),
        json!(["alice/bob.deal", "d", 300_000, null]),
        json!(["alice.news", "c", null, 2]),
        json!(["alice.news", "c", null, null]),
    ];
    assert_eq!(delivered(&mut rig, "reader", 5), expected);
    assert_eq!(delivered(&mut rig, "stranger", 2), expected[3..]);

    let text = fs::read_to_string(rig.path("stranger")).expect("it was read");
    let events: Vec<Value> = text.lines().flat_map(serde_json::from_str).collect();
    let rows = [
        json!({"id": "1", "note": "cc", "terms": [1, true]}),
        json!({"id": "2", "note": null, "terms": null}),
    ];
    assert!(events.iter().map(|it| &it["data"]["after"]).eq(&rows));
    assert!(events[0]["order"].as_str() < events[1]["order"].as_str());
    let transaction = events[0]["data"]["source"]["sequence"].to_string();
    assert_eq!(events[0]["sequence"], format!("{transaction:0>20}"));
}
