//! A row as the ledger holds it: a JSON object of text, without its nulls.
//!
//! Source: `docs/reference/tables.md`. In: the values of columns, JSON. Out: the other.
//! Holds: the same values give the same bytes; a new column that is null changes no row.
//! Elsewhere: which text stands for a value (`postgres::connect`).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, Serializer};

use super::place::join_key;
use super::schema::Schema;

/// Under this name, which no column has, stand the names of columns whose values are left out.
const LEFT_OUT: &str = "";

/// The values of a row, in the order of its schema's columns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row<'a> {
    schema: &'a Schema,
    /// None is null.
    pub values: Vec<Option<Cow<'a, str>>>,
    /// Places of columns whose values are too long to be shared; they read as null.
    pub left_out: Vec<usize>,
}

impl<'a> Row<'a> {
    /// A row of `schema`.
    pub fn new(schema: &'a Schema, values: impl IntoIterator<Item = Option<&'a str>>) -> Self {
        Self {
            schema,
            values: values.into_iter().map(|it| it.map(Cow::from)).collect(),
            left_out: Vec::new(),
        }
    }

    /// Reads what [`Row::to_json`] wrote, maybe under other columns; none where it is no row.
    pub fn read(schema: &'a Schema, json: &[u8]) -> Option<Self> {
        let mut read: BTreeMap<String, serde_json::Value> = serde_json::from_slice(json).ok()?;
        let names = read.remove(LEFT_OUT).map(serde_json::from_value);
        let names: BTreeSet<String> = names.transpose().ok()?.unwrap_or_default();
        let mut row = Self::new(schema, []);
        for (place, column) in schema.columns.iter().enumerate() {
            let value = read.remove(&column.name).map(serde_json::from_value);
            row.values.push(value.transpose().ok()?.flatten());
            row.left_out
                .extend(names.contains(&column.name).then_some(place));
        }
        Some(row)
    }

    /// Its key, of the columns at `places`; none where one of them is null.
    pub fn key(&self, places: &[usize]) -> Option<String> {
        let values = places.iter().map(|at| self.values.get(*at)?.as_deref());
        values.collect::<Option<Vec<_>>>().map(join_key)
    }

    /// Leaves out the longest value that is not of the key; false where there is none.
    pub fn leave_out_longest(&mut self) -> bool {
        let key = self.schema.key_places();
        let length = |at: usize| Some((self.values[at].as_ref()?.len(), at));
        let others = (0..self.values.len()).filter(|at| !key.contains(at));
        let Some((_, longest)) = others.filter_map(length).max() else {
            return false;
        };
        self.values[longest] = None;
        self.left_out.push(longest);
        true
    }

    /// Its bytes on the ledger.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("names and text have a JSON form")
    }
}

impl Serialize for Row<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeMap;
        let (mut object, mut left_out) = (serializer.serialize_map(None)?, Vec::new());
        for (place, (column, value)) in self.schema.columns.iter().zip(&self.values).enumerate() {
            match value {
                Some(value) => object.serialize_entry(&column.name, value)?,
                None if self.left_out.contains(&place) => left_out.push(&column.name),
                None => {}
            }
        }
        if !left_out.is_empty() {
            object.serialize_entry(LEFT_OUT, &left_out)?;
        }
        object.end()
    }
}
