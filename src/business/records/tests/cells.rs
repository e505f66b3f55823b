//! Totals of lines, and their cells for each kind and month.

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::rulebooks::terms;
use super::*;
use crate::unstable::{Cells, Measure, TOTAL_LINES_MAX, TOTALS, Total};

fn stock() -> Total {
    Total {
        source: "moves/".into(),
        measure: Measure::Cells(Cells {
            reference: "to".into(),
            summed: Some("lines.quantity".into()),
            places: 0,
            condition: Some(("state".into(), "done".into())),
            lines: Some("lines".into()),
            per: vec!["lines.kind".into()],
            month: Some("day".into()),
        }),
    }
}

fn movement(to: &str, day: &str, lines: &[(&str, i64)]) -> Value {
    let line = |(kind, quantity): &(&str, i64)| json!({"kind": kind, "quantity": quantity});
    let lines = Vec::from_iter(lines.iter().map(line));
    json!({"to": to, "day": day, "state": "done", "lines": lines})
}

fn declare(ledger: &mut Ledger, totals: &[Total]) -> String {
    let moves = terms("moves/", "alice", &["alice", "bob"]);
    ledger.declare_totals(&[moves], totals.to_vec())
}

/// Returns the value of each entry of [`stock`], by its key after the total's prefix.
fn entries(ledger: &Ledger) -> BTreeMap<String, Value> {
    let mut entries = BTreeMap::new();
    for (key, version) in ledger.listed(&stock().key_prefix()) {
        let value = serde_json::from_slice(&version.value.expect("a value"));
        entries.insert(key, value.expect("it is JSON"));
    }
    entries
}

#[test]
fn members_of_format_6_treat_a_total_with_cells_as_malformed() {
    let mut ledger = Ledger::of(6, Records::new());
    let refusal = declare(&mut ledger, &[stock()]);
    assert!(refusal.starts_with("malformed"), "{refusal}");

    ledger.format = 7;
    let accepted = declare(&mut ledger, &[stock()]);
    assert!(accepted.starts_with("done"), "{accepted}");
}

#[test]
fn a_line_changes_two_entries_which_go_with_its_record() {
    let mut ledger = Ledger::of(7, Records::new());
    declare(&mut ledger, &[stock()]);
    ledger.complete_totals();

    let records = [
        movement("a", "2026-12-31", &[("eur", 2), ("eur", 3)]),
        movement("a", "2027-01-01", &[("eur", 7)]),
        movement("a", "2027-02-01", &[("eur", -7)]),
    ];
    for (number, record) in records.iter().enumerate() {
        let write = put(&format!("moves/{number}"), &record.to_string());
        ledger.succeeds("bob", write);
    }
    let expected = json!({
        "all,a\u{1f}eur": {"total": 5, "2026": 5},
        "2026,a\u{1f}eur": {"total": 5, "2026-12": 5},
        "2027,a\u{1f}eur": {"total": 0, "2027-01": 7, "2027-02": -7},
    });
    assert_eq!(json!(entries(&ledger)), expected);

    for number in 0..records.len() {
        ledger.succeeds("bob", del(&format!("moves/{number}")));
    }
    assert!(ledger.listed(TOTALS).is_empty());
}

#[test]
fn a_record_cannot_reach_the_cell_of_another_or_make_an_entry_grow_without_bound() {
    let many = vec![("eur", 1); TOTAL_LINES_MAX + 1];
    let cases = [
        (movement("a", "1950-01-01", &[("eur", 1)]), 2),
        (movement("a", "2149-12-31", &many[1..]), 2),
        (movement("a", "2027-01-01", &many), 0),
        (movement("a", "1949-12-31", &[("eur", 1)]), 0),
        (movement("a", "2150-01-01", &[("eur", 1)]), 0),
        (movement("a", "2027-13-01", &[("eur", 1)]), 0),
        (movement("a", "2027-+1-01", &[("eur", 1)]), 0),
        (movement("a\u{1f}b", "2027-01-01", &[("eur", 1)]), 0),
        (movement("a", "2027-01-01", &[("b\u{1f}eur", 1)]), 0),
        (movement(&"é".repeat(80), "2027-01-01", &[("eur", 1)]), 2),
        (movement(&"a".repeat(81), "2027-01-01", &[("eur", 1)]), 0),
        (json!({"to": "a", "state": "done", "lines": [1, []]}), 0),
    ];
    for (record, count) in cases {
        let record = record.to_string();
        let found = stock().recount([(&b"moves/1"[..], record.as_bytes())]);
        assert_eq!(found.len(), count, "{record}");
    }
}

/// Works the entries out without the code that members use.
fn expected_entries(records: &BTreeMap<String, Value>) -> BTreeMap<String, Value> {
    let mut sums: BTreeMap<String, BTreeMap<String, i64>> = BTreeMap::new();
    for record in records.values().filter(|record| record["state"] == "done") {
        let to = record["to"].as_str().unwrap();
        let day = record["day"].as_str().unwrap();
        for line in record["lines"].as_array().unwrap() {
            let kind = line["kind"].as_str().unwrap();
            for (period, part) in [("all", &day[..4]), (&day[..4], &day[..7])] {
                let parts = sums.entry(format!("{period},{to}\u{1f}{kind}"));
                *parts.or_default().entry(part.into()).or_default() +=
                    line["quantity"].as_i64().unwrap();
            }
        }
    }

    let mut entries = BTreeMap::new();
    for (key, mut parts) in sums {
        parts.retain(|_, sum| *sum != 0);
        if !parts.is_empty() {
            let total = parts.values().sum();
            parts.insert("total".into(), total);
            entries.insert(key, json!(parts));
        }
    }
    entries
}

fn random_movement(rng: &mut ChaCha8Rng) -> Value {
    let mut lines = Vec::new();
    for _ in 0..rng.random_range(0..4) {
        let kind = *["eur", "crate", "a,b"].choose(rng).unwrap();
        lines.push((kind, rng.random_range(-2..3)));
    }

    let to = ["a", "a/b", "2027,a"].choose(rng).unwrap();
    let day = ["2026-12-31", "2027-01-01", "2027-01-31", "2027-02-01"].choose(rng);
    let mut record = movement(to, day.unwrap(), &lines);
    if rng.random_bool(0.2) {
        record["state"] = "open".into();
    }
    record
}

#[test]
fn cells_equal_a_recount_whenever_their_total_is_complete() {
    for seed in 0..consortium_testing::tiered(2, 40) {
        println!("seed {seed}");
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut ledger = Ledger::of(7, Records::new());
        declare(&mut ledger, &[]);

        let mut records = BTreeMap::new();
        let mut checks = 0;
        for step in 0..60 {
            match step {
                10 | 32 => assert!(declare(&mut ledger, &[stock()]).starts_with("done")),
                30 => assert!(declare(&mut ledger, &[]).starts_with("done")),
                11 | 40 => ledger = ledger.reloaded(),
                _ => {}
            }

            let mut block = Vec::new();
            for _ in 0..20 {
                let key = format!("moves/{}", rng.random_range(0..150));
                if rng.random_bool(0.2) {
                    records.remove(&key);
                    block.push(("bob", bytes(&del(&key))));
                } else {
                    let record = random_movement(rng);
                    block.push(("bob", bytes(&put(&key, &record.to_string()))));
                    records.insert(key, record);
                }
            }
            ledger.block(&block);

            if matches!(step, 10..30 | 32..) && ledger.records.usage().removals == 0 {
                assert_eq!(entries(&ledger), expected_entries(&records), "step {step}");
                checks += 1;
            }
        }
        assert!(checks > 20);
    }
}
