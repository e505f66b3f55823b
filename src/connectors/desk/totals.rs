//! Counts rows, and adds up their numeric fields.
//!
//! The sums cover all fields of a space, so that all callers can share them. Only a [`View`] gets
//! them out again, without the fields that it hides.

use std::collections::BTreeMap;

use consortium_client::entries::Hidden;
use consortium_rulebook::{Field, Space};

use crate::access::view::View;
use crate::decimal::Decimal;
use crate::json::{Json, is_numeric};
use crate::mirror::row::Row;

/// The number of some rows, and the sum of each numeric field unless it cannot be computed.
#[derive(Clone)]
pub(crate) struct Totals {
    pub(crate) count: usize,
    sums: Vec<Option<Decimal>>,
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
        };
        for row in rows {
            totals.add(row, space);
        }
        totals
    }

    pub(crate) fn add(&mut self, row: &Row, space: &Space) {
        self.count += 1;
        for (sum, field) in self.sums.iter_mut().zip(numeric_fields(space)) {
            match row.fields().and_then(|fields| fields.get(&field.name)) {
                Some(Json::Number(digits)) => {
                    *sum = sum.and_then(|sum| sum.checked_add(Decimal::parse(digits)?));
                }
                None if is_missing(row, field) => *sum = None,
                None | Some(Json::Null) => {}
                // An earlier rulebook may have given the field another type.
                Some(_) => *sum = None,
            }
        }
    }

    /// Adds the totals of other rows of the same space.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.count += other.count;
        for (sum, other) in self.sums.iter_mut().zip(&other.sums) {
            *sum = sum.and_then(|sum| sum.checked_add((*other)?));
        }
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
