//! Counts rows, and adds up their numeric fields.
//!
//! The sums cover all fields of a space, so that all callers can share them. Only a [`View`] gets
//! them out again, without the fields that it hides.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_client::entries::Hidden;
use consortium_rulebook::{Field, Space};

use crate::access::view::View;
use crate::decimal::Decimal;
use crate::json::{Json, is_numeric};
use crate::mirror::row::Row;
use crate::spaces::short_key;

/// The number of some rows, and the sum of each numeric field unless it cannot be computed.
#[derive(Clone)]
pub(crate) struct Totals {
    pub(crate) count: usize,
    sums: Vec<Option<Decimal>>,
    /// For the index of a sum, the key of the first row whose value cannot be added.
    blockers: BTreeMap<usize, Bytes>,
}

fn numeric_fields(space: &Space) -> impl Iterator<Item = &Field> {
    space.fields.iter().filter(|field| is_numeric(field))
}

/// Returns whether the company may read `field` in `row`, but the desk could not get its value.
fn is_missing(row: &Row, field: &Field) -> bool {
    row.hidden_fields.iter().any(|hidden| {
        hidden.name == field.name
            && matches!(
                hidden.reason,
                Hidden::NoKey | Hidden::Unavailable | Hidden::Unreadable
            )
    })
}

impl Totals {
    pub(crate) fn of<'a>(rows: impl IntoIterator<Item = &'a Row>, space: &Space) -> Self {
        let mut totals = Self {
            count: 0,
            sums: vec![Some(Decimal::default()); numeric_fields(space).count()],
            blockers: BTreeMap::new(),
        };
        for row in rows {
            totals.add(row, space);
        }
        totals
    }

    pub(crate) fn add(&mut self, row: &Row, space: &Space) {
        self.count += 1;
        for (index, field) in numeric_fields(space).enumerate() {
            let value = match row.fields().and_then(|fields| fields.get(&field.name)) {
                _ if row.is_in_breach() => None,
                Some(Json::Number(digits)) => Decimal::parse(digits),
                None if is_missing(row, field) => None,
                None | Some(Json::Null) => continue,
                // An earlier rulebook may have given the field another type.
                Some(_) => None,
            };
            if value.is_none() {
                self.blockers
                    .entry(index)
                    .or_insert_with(|| row.key.clone());
            }
            self.sums[index] = self.sums[index].and_then(|sum| sum.checked_add(value?));
        }
    }

    /// Adds the totals of other rows of the same space.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.count += other.count;
        for (sum, other) in self.sums.iter_mut().zip(&other.sums) {
            *sum = sum.and_then(|sum| sum.checked_add((*other)?));
        }
        for (index, key) in &other.blockers {
            self.blockers.entry(*index).or_insert_with(|| key.clone());
        }
    }

    /// Returns the key of a record for each field whose sum is left out because of one.
    pub(crate) fn blocked_by(&self, view: &View<'_>) -> BTreeMap<String, String> {
        let mut keys = BTreeMap::new();
        for (index, field) in numeric_fields(view.space()).enumerate() {
            if let Some(key) = self.blockers.get(&index)
                && view.shows(&field.name)
            {
                keys.insert(field.name.clone(), short_key(view.space(), key));
            }
        }
        keys
    }

    /// Returns the fields whose sums have too many digits, or would skip a value.
    pub(crate) fn left_out(&self, view: &View<'_>) -> Vec<String> {
        let missing = self.visible(view).filter(|(_, sum)| sum.is_none());
        missing.map(|(name, _)| name).collect()
    }

    pub(crate) fn show(&self, view: &View<'_>) -> BTreeMap<String, String> {
        let sums = self.visible(view);
        sums.filter_map(|(name, sum)| Some((name, sum?.to_string())))
            .collect()
    }

    fn visible(&self, view: &View<'_>) -> impl Iterator<Item = (String, Option<Decimal>)> {
        let sums = numeric_fields(view.space()).zip(&self.sums);
        let shown = sums.filter(|(field, _)| view.shows(&field.name));
        shown.map(|(field, sum)| (field.name.clone(), *sum))
    }
}

#[cfg(test)]
mod tests {
    use consortium_rulebook::Rulebook;

    use super::*;
    use crate::access::rights::Right;
    use crate::spaces::Book;

    #[test]
    fn a_sum_is_left_out_while_one_of_its_records_is_in_breach() {
        let text = "[spaces.bills]\nowner = 'alice'\nfields.net = 'integer'";
        let book = Book::new(Rulebook::parse(text).unwrap(), text.into());
        let grant = toml::from_str("read = ['*']").unwrap();
        let view = View::new(&grant, Right::Read, &book, "bills").unwrap();

        let good = Row::with_fields(Json::parse(br#"{"net":7}"#).unwrap());
        let mut bad = good.clone();
        bad.key = "bills/2".into();
        bad.breach = Some("the sum is below 5".into());

        assert_eq!(Totals::of([&good], view.space()).show(&view)["net"], "7");
        let totals = Totals::of([&good, &bad], view.space());
        assert!(totals.show(&view).is_empty());
        assert_eq!(totals.blocked_by(&view)["net"], "2");
    }
}
