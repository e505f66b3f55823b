//! The limits of format 3, as a user meets them on running members.

use std::io::Write;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::support::{Dev, Place, err};

/// Runs `submit -` with one operation on each line, and returns the result of each.
fn submit_all(place: &Place, operations: impl Iterator<Item = Value>) -> Vec<Value> {
    let mut input = tempfile::NamedTempFile::new().expect("a file");
    operations.for_each(|it| writeln!(input, "{it}").expect("the file is writable"));
    let mut command = place.program(&["submit", "--dir", "ledger", "-o", "json", "-"]);
    command.stdin(Stdio::from(input.reopen().expect("the file exists")));
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{}", err(&output));
    let lines = String::from_utf8(output.stdout).expect("text");
    let results = lines
        .lines()
        .map(|it| serde_json::from_str(it).expect("JSON"));
    results.collect()
}

#[test]
fn deletions_that_exceed_the_work_of_a_block_all_execute_in_order() {
    const KEYS: usize = 250;
    let place = Place::new();
    let _dev = Dev::start(&place, &["--members", "1"]);
    let put = |key: usize, value: &str| json!({"put": {"key": format!("k{key}"), "value": value}});
    let long = "x".repeat(130_000);
    submit_all(&place, (0..KEYS).map(|key| put(key, &long)));

    let deletions = (0..KEYS).map(|key| json!({"del": {"key": format!("k{key}")}}));
    let results = submit_all(&place, deletions.chain([put(KEYS - 1, "new")]));
    assert_eq!(results.len(), KEYS + 1);
    assert!(results.iter().all(|it| it["result"]["code"] == 0));
    let places = results
        .iter()
        .map(|it| (it["height"].as_u64(), it["index"].as_u64()));
    assert!(places.is_sorted());
    let listed = place.json(&["list", "k", "--dir", "ledger"]);
    assert_eq!(listed["entries"].as_array().map(Vec::len), Some(1));
}
