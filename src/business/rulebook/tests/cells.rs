//! Totals of lines, and totals that are kept per field and month.

use super::{assert_passes, assert_refused};

const POOL: &str = r#"
edition = 2

[spaces.accounts]
owner = "a"
fields.overdraft = "integer"
totals.received = { sum = "moves.lines.quantity", by = "to", per = ["kind", "month(day)"] }
totals.sent = { sum = "moves.lines.quantity", by = "from", per = ["kind", "month(day)"] }
totals.pieces = { sum = "moves.lines.quantity", by = "to" }
totals.ended = { count = "ends", per = ["month(day)"] }
rules.covered = '["eur", "crate"].all(k, received[k] - sent[k] + overdraft >= 0)'

[spaces.moves]
owner = "a"
fields.from = { refers_to = "accounts" }
fields.to = { refers_to = "accounts" }
fields.day = "date"
fields.lines = { lines = { kind = { one_of = ["eur", "crate"] }, quantity = "integer" } }
rules.open = 'new == null || to.ended.inMonth(day) == 0'

[spaces.ends]
owner = "a"
mode = "once"
fields.account = { refers_to = "accounts" }
fields.day = "date"
fields.state = { one_of = ["issued", "paid"], default = "issued" }
fields.eur = { type = "integer", computed = 'account.received["eur"].upToMonth(day)' }

[case_state]
accounts.A = { overdraft = 10 }
accounts.B = { overdraft = 0 }
"#;

/// Returns a step that moves `quantity` pallets and one crate from A to B.
fn moving(key: &str, day: &str, quantity: i64) -> String {
    format!(
        "[[spaces.moves.cases.steps]]
        key = '{key}'
        new.from = 'A'
        new.to = 'B'
        new.day = '{day}'
        new.lines = [{{ kind = 'eur', quantity = {quantity} }}, {{ kind = 'crate', quantity = 1 }}]"
    )
}

#[test]
fn rules_and_formulas_read_a_cell_a_month_or_all_months_up_to_one() {
    let december = moving("1", "2026-12-31", 1);
    let january = moving("2", "2027-01-31", 2);
    let february = moving("3", "2027-02-01", 4);
    let too_many = moving("4", "2027-03-01", 4);
    let too_early = moving("4", "1949-12-31", 1);
    let locked = moving("4", "2027-01-02", 1);
    let last = moving("4", "2027-02-02", 3);

    assert_passes(&format!(
        r#"{POOL}
        [[spaces.moves.cases]]
        name = "three months"
        {december}
        {january}
        {february}
        expect.accounts.B.pieces = 10
        expect.accounts.B.'received["eur"]' = 7
        expect.accounts.B.'received["crate"]' = 3
        expect.accounts.B.'sent["eur"]' = 0
        expect.accounts.B.'received["eur"].inMonth("2027-01")' = 2
        expect.accounts.B.'received["eur"].inMonth("2028-01")' = 0
        expect.accounts.B.'received["eur"].upToMonth("2026-11")' = 0
        expect.accounts.B.'received["eur"].upToMonth("2027-01-01")' = 3
        expect.accounts.B.'received["eur"].upToMonth("2030-01")' = 7
        {too_many}
        rejected = "covered"
        {too_early}
        rejected = "day must be in the years 1950 to 2149"

        [[spaces.moves.cases.steps]]
        space = "ends"
        key = "1"
        new = {{ account = "B", day = "2027-01-31" }}
        expect.ends.1.eur = 3
        {locked}
        rejected = "open"
        {last}
        "#
    ));
}

#[test]
fn a_limit_holds_for_each_record_that_a_line_refers_to() {
    assert_passes(
        r#"
        edition = 2
        [spaces.products]
        owner = "a"
        fields.made = "integer"
        totals.sold = { sum = "sales.items.units" }
        rules.available = "sold <= made"

        [spaces.sales]
        owner = "a"
        fields.items = { lines = { product = { refers_to = "products" }, units = "integer" } }

        [[spaces.sales.cases]]
        name = "the second line is too large"
        state.products = { X = { made = 5 }, Y = { made = 1 } }
        [[spaces.sales.cases.steps]]
        key = "1"
        new.items = [{ product = "X", units = 2 }, { product = "Y", units = 1 }]
        expect.products = { X = { sold = 2 }, Y = { sold = 1 } }
        [[spaces.sales.cases.steps]]
        key = "2"
        new.items = [{ product = "X", units = 1 }, { product = "Y", units = 1 }]
        rejected = "available"
        "#,
    );
}

#[test]
fn a_total_or_a_reading_that_would_have_no_cell_is_refused() {
    let per = r#"["kind", "month(day)"]"#;
    let nested = format!("{}k{}", "sent[".repeat(5), "]".repeat(5));
    let action = "actions.go = { by = ['a'], when = 'to.pieces > 0', sets.day = '2027-01-01' }\n\
                  rules.open =";
    let unrelated = "totals.late = { count = 'ends', per = ['state'] }\n\
                     totals.mixed = 'sent + late'\n\
                     totals.pieces";
    for (old, new, expected) in [
        ("sent[k]", "sent", "as sent[kind]"),
        ("sent[k]", "sent[k][k]", "as sent[kind]"),
        ("sent[k]", nested.as_str(), "inside each other"),
        (per, r#"["kind"]"#, "not kept per month"),
        (per, r#"["month(day)", "kind"]"#, "last entry"),
        (per, r#"["day"]"#, "month(day)"),
        (per, r#"["month(kind)"]"#, "month(day)"),
        (per, r#"["kind", "kind"]"#, "already has"),
        (per, r#"["kind", "from", "to"]"#, "at most two"),
        ("moves.lines.quantity", "moves.day.quantity", "no lines"),
        ("\"date\"", "{ type = 'date', optional = true }", "optional"),
        ("\"date\"", "{ type = 'date', readers = ['a'] }", "private"),
        ("totals.pieces", unrelated, "no cell in common"),
        ("rules.open =", action, "an action cannot"),
    ] {
        assert_refused(&POOL.replacen(old, new, 1), expected);
    }
}
