//! Counts rows, adds up their numeric fields, and remembers what those figures lack.
//!
//! The sums cover all fields of a space, so that all callers can share them. Only a [`View`] gets
//! them out again, without the fields that it hides.
//!
//! Invariants:
//! - A figure that lacks a value comes out only as a `PartialSum`.
//!   Tested by `a_sum_that_lacks_a_value_is_shown_only_as_a_partial_one`.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_rulebook::{Field, Space};
use consortium_sheets::{Json, is_numeric};

use crate::access::view::View;
use crate::api::{Lack, PartialSum};
use crate::decimal::Decimal;
use crate::mirror::row::Row;
use crate::spaces::short_key;

/// For each reason why something is missing, the first record that it concerns, if one is known.
pub(crate) type Lacks = BTreeMap<Lack, Option<Bytes>>;

/// The number of some rows, and the sum of each numeric field.
#[derive(Clone)]
pub(crate) struct Sums {
    pub(crate) known_count: usize,
    /// Why further rows may belong to these.
    pub(crate) doubts: Lacks,
    of_fields: Vec<Sum>,
}

#[derive(Clone)]
struct Sum {
    /// It is `None` once it has too many digits.
    known: Option<Decimal>,
    has_value: bool,
    /// The first row whose value cannot be added.
    blocker: Option<(Lack, Bytes)>,
}

fn numeric_fields(space: &Space) -> impl Iterator<Item = &Field> {
    space.fields.iter().filter(|field| is_numeric(field))
}

fn number_in(row: &Row, field: &Field) -> Result<Option<Decimal>, Lack> {
    if let Some(lack) = row.lack_of(&field.name) {
        return Err(lack);
    }
    match row.fields().and_then(|fields| fields.get(&field.name)) {
        Some(Json::Number(digits)) => Decimal::parse(digits).map(Some).ok_or(Lack::NotANumber),
        None | Some(Json::Null) => Ok(None),
        // An earlier rulebook may have given the field another type.
        Some(_) => Err(Lack::NotANumber),
    }
}

impl Sums {
    pub(crate) fn of<'a>(rows: impl IntoIterator<Item = &'a Row>, space: &Space) -> Self {
        let empty = Sum {
            known: Some(Decimal::default()),
            has_value: false,
            blocker: None,
        };
        let mut sums = Self {
            known_count: 0,
            doubts: Lacks::new(),
            of_fields: vec![empty; numeric_fields(space).count()],
        };
        for row in rows {
            sums.add(row, space);
        }
        sums
    }

    pub(crate) fn add(&mut self, row: &Row, space: &Space) {
        self.known_count += 1;
        for (sum, field) in self.of_fields.iter_mut().zip(numeric_fields(space)) {
            match number_in(row, field) {
                Ok(None) => {}
                Ok(Some(number)) => {
                    sum.known = sum.known.and_then(|known| known.checked_add(number));
                    sum.has_value = true;
                }
                Err(lack) => {
                    sum.blocker.get_or_insert_with(|| (lack, row.key.clone()));
                }
            }
        }
    }

    /// Notes that further rows, such as the one at `key`, may belong to these.
    pub(crate) fn add_doubt(&mut self, lack: Lack, key: Option<&Bytes>) {
        self.doubts.entry(lack).or_insert_with(|| key.cloned());
    }

    /// Adds the sums of other rows of the same space.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.known_count += other.known_count;
        for (lack, key) in &other.doubts {
            self.add_doubt(*lack, key.as_ref());
        }
        for (sum, other) in self.of_fields.iter_mut().zip(&other.of_fields) {
            sum.known = sum.known.and_then(|known| known.checked_add(other.known?));
            sum.has_value |= other.has_value;
            if sum.blocker.is_none() {
                sum.blocker.clone_from(&other.blocker);
            }
        }
    }

    /// Returns the number of the rows, if no others may belong to them.
    pub(crate) fn count(&self) -> Option<usize> {
        self.doubts.is_empty().then_some(self.known_count)
    }

    /// Returns the sums that lack no value.
    pub(crate) fn show(&self, view: &View<'_>) -> BTreeMap<String, String> {
        let sums = self.show_partly(view).into_iter();
        let whole = sums.filter(|(_, sum)| sum.lacks.is_none());
        whole
            .filter_map(|(name, sum)| Some((name, sum.known?)))
            .collect()
    }

    pub(crate) fn show_partly(&self, view: &View<'_>) -> BTreeMap<String, PartialSum> {
        let doubt = self.doubts.first_key_value();
        let doubt = doubt.map(|(lack, key)| (*lack, key.as_ref()));

        let mut shown = BTreeMap::new();
        for (field, sum) in numeric_fields(view.space()).zip(&self.of_fields) {
            if !view.shows(&field.name) {
                continue;
            }

            let blocker = sum.blocker.as_ref().map(|(lack, key)| (*lack, Some(key)));
            let (lacks, key) = blocker.or(doubt).unzip();
            let is_unknown = lacks.is_some() && !sum.has_value;
            let known = if is_unknown { None } else { sum.known };
            let partial = PartialSum {
                known: known.map(|known| known.to_string()),
                lacks,
                key: key.flatten().map(|key| short_key(view.space(), key)),
            };
            shown.insert(field.name.clone(), partial);
        }
        shown
    }
}
