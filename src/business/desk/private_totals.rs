//! Finds the private totals that will soon have as many records as a reader adds up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consortium_rulebook::{PRIVATE_TOTAL_RECORDS_MAX, Rulebook, SpaceTotal};

use crate::mirror::row::Row;
use crate::mirror::table::{KeyRange, Table};

/// This leaves the parties a tenth of the records in which to agree on a new order.
const NEARLY_FULL: usize = PRIVATE_TOTAL_RECORDS_MAX * 9 / 10;
/// Such records cannot be deleted, so a warning ends when none has been written for this long.
const QUIET_TIME: Duration = Duration::from_hours(7 * 24);

/// Returns a sentence for each nearly full total that is in use at `now`, since the Unix epoch.
pub(crate) fn nearly_full(
    book: &Rulebook,
    tables: &BTreeMap<String, Table>,
    now: Duration,
) -> BTreeSet<String> {
    let totals = book.spaces().iter().flat_map(|space| &space.totals);
    let mut findings = BTreeSet::new();
    for total in totals.filter(|total| total.is_private) {
        let Some(table) = tables.get(&total.source) else {
            continue;
        };

        // The records of one total are adjacent, so the sample meets every total that has so many.
        for row in table.rows(KeyRange::default()).step_by(NEARLY_FULL) {
            findings.extend(finding(book, total, table, row, now));
        }
    }
    findings
}

/// Judges the total to which `sample` contributes.
fn finding(
    book: &Rulebook,
    total: &SpaceTotal,
    table: &Table,
    sample: &Row,
    now: Duration,
) -> Option<String> {
    // Only the parties can do anything about it.
    let mut hidden = sample.hidden_fields.iter();
    if hidden.any(|field| total.inputs.contains(&field.name)) {
        return None;
    }

    let group = sample.fields()?.get(&total.reference)?.text()?;
    let key = total.total.key_prefix() + group;
    let prefix = book.private_total(key.as_bytes())?.prefix;
    let rows = table.rows(KeyRange {
        from: prefix.clone(),
        until: None,
    });
    let rows = rows.take_while(|row| row.key.starts_with(&prefix));
    let times_us = Vec::from_iter(rows.take(PRIVATE_TOTAL_RECORDS_MAX).map(|row| row.time_us));

    let written = Duration::from_micros(*times_us.iter().flatten().max()?);
    if times_us.len() < NEARLY_FULL || written + QUIET_TIME < now {
        return None;
    }
    let reference = &total.reference;
    Some(format!(
        "the {reference} {group:?} has at least {NEARLY_FULL} records in {}, and a private total \
         can have at most {PRIVATE_TOTAL_RECORDS_MAX}. Continue with a new {reference}",
        total.source
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::json::Json;

    #[test]
    fn a_total_is_reported_from_230_records_while_it_is_in_use() {
        let book = Rulebook::parse(
            "edition = 2
            spaces.orders = { owner = 'a', fields.n = 'integer', totals.t.sum = 'bills.net' }
            [spaces.bills]
            owner = 'a'
            key = '{order}/{n}'
            mode = 'once'
            fields.order.refers_to = 'orders'
            fields.n = 'integer'
            fields.net = { type = 'integer', readers = ['a'] }",
        );
        let book = book.expect("a valid rulebook");

        let mut table = Table::default();
        for (order, count) in [("A", 2), ("B", 229), ("B1", 230), ("C", 229)] {
            for number in 0..count {
                let fields = Json::parse(format!(r#"{{"order":"{order}"}}"#).as_bytes());
                let mut row = Row::with_fields(fields.expect("an object"));
                row.key = format!("bills/{order}/{number}").into();
                row.time_us = Some(0);
                table.insert(Arc::new(row), usize::MAX);
            }
        }
        let tables = BTreeMap::from([("bills".to_owned(), table)]);

        let findings = Vec::from_iter(nearly_full(&book, &tables, QUIET_TIME));
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert!(findings[0].contains("\"B1\""), "{findings:?}");
        assert!(nearly_full(&book, &tables, 2 * QUIET_TIME).is_empty());
    }
}
