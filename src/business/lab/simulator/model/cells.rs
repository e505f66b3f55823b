//! The lines of the fees, which their order adds up per kind and month.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Object;

/// The figures of the flag `cells`, which belong to the space `orders`.
pub(super) const TOTAL: &str = "\
totals.hours = { sum = 'fees.lines.hours', per = ['kind', 'month(day)'] }
totals.hours_left = 'limit - 2 * hours'
";
/// The character before the kind in the key of a cell.
pub(crate) const SEPARATOR: char = '\u{1f}';

const DAYS: [&str; 5] = [
    "2027-01-31",
    "2026-12-31",
    "2027-02-01",
    "2027-01-01",
    "2028-01-15",
];

/// Returns a fee of half of `count`. Its day and its lines follow from its `number`.
pub(crate) fn fee(count: u8, number: usize) -> Value {
    // Small amounts with both signs often cancel each other.
    let hours = |shift: usize| ((number + shift) % 4) as i64 - 1;
    let lines = [("work", 0), ("travel", 2), ("work", 3)]
        .map(|(kind, shift)| json!({"kind": kind, "hours": hours(shift)}));
    json!({
        "order": "1",
        "amount": f64::from(count) / 2.0,
        "day": DAYS[number % DAYS.len()],
        "lines": lines[..=number % lines.len()],
    })
}

/// Returns the hours of this `kind` in `fees`, or only in those up to the end of `month`.
pub(super) fn hours<'a>(
    fees: impl Iterator<Item = &'a Object>,
    kind: &str,
    month: Option<&str>,
) -> i64 {
    let mut sum = 0;
    for fee in fees {
        let (Some(Value::String(day)), Some(Value::Array(lines))) =
            (fee.get("day"), fee.get("lines"))
        else {
            continue;
        };
        if month.is_none_or(|month| day[..month.len()] <= *month) {
            let own = lines.iter().filter(|line| line["kind"] == kind);
            sum += own.filter_map(|line| line["hours"].as_i64()).sum::<i64>();
        }
    }
    sum
}

/// Returns the entries that the members must have for `fees`, by their keys after the total's id.
pub(crate) fn recount<'a>(fees: impl Iterator<Item = &'a Object>) -> BTreeMap<String, Value> {
    let mut sums: BTreeMap<String, BTreeMap<&str, i64>> = BTreeMap::new();
    for fee in fees {
        let (Some(Value::String(day)), Some(Value::Array(lines))) =
            (fee.get("day"), fee.get("lines"))
        else {
            continue;
        };

        let year = &day[.."2027".len()];
        let month = &day[.."2027-01".len()];
        for line in lines {
            let kind = line["kind"].as_str().unwrap_or_default();
            for (period, part) in [("all", year), (year, month)] {
                let parts = sums.entry(format!("{period},1{SEPARATOR}{kind}"));
                *parts.or_default().entry(part).or_default() += line["hours"].as_i64().unwrap_or(0);
            }
        }
    }

    let mut entries = BTreeMap::new();
    for (key, mut parts) in sums {
        parts.retain(|_, sum| *sum != 0);
        if !parts.is_empty() {
            let total = parts.values().sum();
            parts.insert("total", total);
            entries.insert(key, json!(parts));
        }
    }
    entries
}
