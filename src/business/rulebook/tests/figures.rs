//! Formulas over totals, and the figures that a reader gets.

use std::collections::BTreeSet;

use super::{assert_passes, assert_refused, parse};
use crate::{Month, Rulebook, Tallies, View};

const POOL: &str = r#"
edition = 2

[spaces.accounts]
owner = "a"
columns = ["overdraft", "balance", "due"]
fields.overdraft = "integer"
rules.covered = '["eur", "crate"].all(k, available[k] >= 0)'

[spaces.accounts.totals]
opening = { sum = "openings.quantity", per = ["kind", "month(day)"] }
received = { sum = "moves.quantity", by = "to", per = ["kind", "month(day)"] }
sent = { sum = "moves.quantity", by = "from", per = ["kind", "month(day)"] }
balance = "opening + received - sent"
available = { computed = "balance + overdraft", label = "Can hand over" }
fees = { sum = "moves.fee", by = "from" }
due = "fees + fees"

[spaces.openings]
owner = "a"
fields.account = { refers_to = "accounts" }
fields.day = "date"
fields.kind = { one_of = ["eur", "crate"] }
fields.quantity = "integer"

[spaces.moves]
owner = "a"
fields.from = { refers_to = "accounts", fixed = true }
fields.to = { refers_to = "accounts", fixed = true }
fields.day = "date"
fields.kind = { one_of = ["eur", "crate"] }
fields.quantity = "integer"
fields.fee = { type = "decimal", places = 2, unit = "EUR" }
"#;

fn moving(day: &str, quantity: u32) -> String {
    format!(
        r#"{{"from":"A","to":"B","day":"{day}","kind":"eur","quantity":{quantity},"fee":0.25}}"#
    )
}

/// Returns the figures of the account A, which opens with 10 pallets and hands over 1, 2 and 4.
fn figures(rulebook: &Rulebook, month: Option<&str>, unknown: &str) -> String {
    let space = rulebook.space("accounts");
    let records = [
        (
            "openings/1",
            r#"{"account":"A","day":"2026-11-01","kind":"eur","quantity":10}"#.to_owned(),
        ),
        ("moves/1", moving("2026-12-31", 1)),
        ("moves/2", moving("2027-01-31", 2)),
        ("moves/3", moving("2027-02-01", 4)),
    ];
    let mut tallies = Tallies::default();
    for declared in &space.totals {
        for (key, record) in &records {
            tallies.add_record(declared, key.as_bytes(), record.as_bytes());
        }
        if declared.name == unknown {
            tallies.add_doubt(declared, Some("A"));
        }
    }

    let record = View::Value {
        json: r#"{"overdraft":5}"#.into(),
        hidden: BTreeSet::new(),
    };
    let month = month.map(|month| month.parse().unwrap());
    let mut shown = Vec::new();
    for (name, value) in space.figures_of(&record, &tallies.take(b"A"), month) {
        if !name.ends_with(".crate") && !name.starts_with("received") {
            shown.push(format!("{name}={}", value.unwrap_or_default()));
        }
    }
    shown.join(" ")
}

#[test]
fn a_reader_gets_each_cell_now_or_up_to_a_month_and_none_that_lacks_an_input() {
    let rulebook = parse(POOL);
    for (month, unknown, expected) in [
        (
            None,
            "",
            "opening.eur=10 sent.eur=7 balance.eur=3 available.eur=8 fees=0.75 due=1.50",
        ),
        (
            None,
            "sent",
            "opening.eur=10 sent.eur= balance.eur= available.eur= fees=0.75 due=1.50",
        ),
        (
            Some("2026-11"),
            "",
            "opening.eur=10 sent.eur=0 balance.eur=10",
        ),
        (
            Some("2027-01"),
            "",
            "opening.eur=10 sent.eur=3 balance.eur=7",
        ),
        (
            Some("2028-01"),
            "",
            "opening.eur=10 sent.eur=7 balance.eur=3",
        ),
    ] {
        assert_eq!(figures(&rulebook, month, unknown), expected, "{month:?}");
    }

    let space = rulebook.space("accounts");
    assert_eq!(
        space.columns,
        ["overdraft", "balance.eur", "balance.crate", "due"]
    );
    assert_eq!(space.figure("due").unwrap().unit.as_deref(), Some("EUR"));
    for text in ["2027-13", "2027-1", "+2027-01", "1949-12", "2027-01-31"] {
        assert!(text.parse::<Month>().is_err(), "{text}");
    }
}

#[test]
fn a_formula_has_no_month_if_a_later_write_could_change_it() {
    let fixed = POOL.replace(
        r#"overdraft = "integer""#,
        "overdraft = { type = 'integer', fixed = true }",
    );
    assert!(figures(&parse(&fixed), Some("2026-12"), "").ends_with("available.eur=14"));
    assert!(!figures(&parse(POOL), Some("2026-12"), "").contains("available"));

    let text = POOL.replace("fees + fees", "sent - fees");
    let rulebook = parse(&text);
    assert!(figures(&rulebook, None, "").ends_with("due.eur=6.25"));
    assert!(!figures(&rulebook, Some("2026-12"), "").contains("due"));

    let text = text.replace("available[k]", r#"due[k].upToMonth("2026-12")"#);
    assert_refused(&text, "due has no months");
}

#[test]
fn a_formula_that_divides_by_zero_is_left_out_instead_of_being_unknown() {
    let average = "round(fees / (overdraft - 5), 2)";
    let rulebook = parse(&POOL.replace("fees + fees", average));
    assert!(figures(&rulebook, None, "").ends_with("fees=0.75"));
    assert!(figures(&rulebook, None, "fees").ends_with("fees= due="));

    let guarded = format!("overdraft == 5 ? 0 : {average}");
    let rulebook = parse(&POOL.replace("fees + fees", &guarded));
    assert!(figures(&rulebook, None, "").ends_with("due=0"));
}

#[test]
fn a_rule_sees_the_figure_that_a_reader_gets() {
    let step = |key: &str, day: &str, quantity: u32| {
        format!(
            "[[spaces.moves.cases.steps]]
            key = '{key}'
            new.from = 'A'
            new.to = 'B'
            new.day = '{day}'
            new.kind = 'eur'
            new.quantity = {quantity}
            new.fee = 0.25"
        )
    };
    let text = format!(
        r#"{POOL}
        [case_state]
        accounts = {{ A = {{ overdraft = 5 }}, B = {{ overdraft = 0 }} }}
        openings.1 = {{ account = "A", day = "2026-11-01", kind = "eur", quantity = 10 }}
        [[spaces.moves.cases]]
        name = "the balance"
        {}
        {}
        {}
        expect.accounts.A.'available["eur"]' = 8
        expect.accounts.A.'balance["eur"].upToMonth("2027-01")' = 7
        expect.accounts.A.due = 1.5
        {}
        rejected = "covered""#,
        step("1", "2026-12-31", 1),
        step("2", "2027-01-31", 2),
        step("3", "2027-02-01", 4),
        step("4", "2027-02-01", 9),
    );
    assert_passes(&text);
}

#[test]
fn a_formula_uses_only_the_numbers_of_its_own_record() {
    for (formula, message) in [
        ("overdraft * 2", "uses no total"),
        ("due + 1", "unknown name 'due'"),
        ("fees > 0", "must give a number"),
        ("sent[\\\"eur\\\"]", "write sent alone"),
        ("fees + get(key).overdraft", "cannot call get"),
    ] {
        let text = POOL.replace("fees + fees", formula);
        assert_refused(&text, message);
    }

    let text = POOL.replace("available[k]", "available");
    assert_refused(&text, "as available[VALUE]");
}

#[test]
fn a_write_changes_the_figures_of_the_records_that_it_always_refers_to() {
    let rulebook = parse(POOL);
    let changed = |key: &str, record: Option<&str>| {
        let space = rulebook.space("accounts");
        let keys = rulebook.figures_changed_by(space, key.as_bytes(), record.map(str::as_bytes))?;
        Some(Vec::from_iter(keys))
    };

    let record = moving("2027-01-01", 1);
    assert_eq!(
        changed("moves/1", Some(&record)).unwrap(),
        ["accounts/A", "accounts/B"]
    );
    assert_eq!(changed("accounts/C", Some("{}")).unwrap(), ["accounts/C"]);
    assert_eq!(changed("moves/1", None), None);
    assert_eq!(changed("openings/1", Some(r#"{"account":"A"}"#)), None);
}
