//! The encoding of a row on the ledger, which is a JSON object with a string for each column.
//!
//! Equal values always produce equal bytes. Null columns are omitted, so adding a nullable column
//! does not change any existing row. Each value is stored under its column's field (see `schema`).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::place::join_key;
use super::schema::{Column, Schema};

/// The JSON field that lists the columns whose values were too long to share. Its name is empty, so
/// it cannot collide with a column.
pub(super) const LEFT_OUT: &str = "";

/// The values of a row, in the order of its schema's columns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row<'a> {
    pub(super) schema: &'a Schema,
    /// The text of each column, or `None` for null.
    pub values: Vec<Option<Cow<'a, str>>>,
    /// The indexes of the columns whose values were too long to share. They read as null.
    pub left_out: Vec<usize>,
}

impl<'a> Row<'a> {
    /// Creates a row from one value for each column of `schema`.
    pub fn new(schema: &'a Schema, values: impl IntoIterator<Item = Option<&'a str>>) -> Self {
        Self {
            schema,
            values: values
                .into_iter()
                .map(|value| value.map(Cow::from))
                .collect(),
            left_out: Vec::new(),
        }
    }

    /// Parses the output of [`Row::to_json`], which may have been written under a different schema.
    /// Returns `None` if it is not a valid row. The head of a [`LargeRow`](super::LargeRow) must be
    /// joined with its pieces first.
    pub fn read(schema: &'a Schema, json: &[u8]) -> Option<Self> {
        let mut read: BTreeMap<String, serde_json::Value> = serde_json::from_slice(json).ok()?;
        let names = read.remove(LEFT_OUT).map(serde_json::from_value);
        let names: BTreeSet<String> = names.transpose().ok()?.unwrap_or_default();

        let mut row = Self::new(schema, []);
        for (place, column) in schema.columns.iter().enumerate() {
            let field = schema.field(column);
            let value = read.remove(field).map(serde_json::from_value);
            row.values.push(value.transpose().ok()?.flatten());
            if names.contains(field) {
                row.left_out.push(place);
            }
        }
        Some(row)
    }

    /// Returns the key that consists of the columns at `places`, or `None` if one of them is null
    /// or there are none.
    pub fn key(&self, places: &[usize]) -> Option<String> {
        if let [place] = places {
            return Some(join_key([self.values.get(*place)?.as_deref()?]));
        }
        if places.is_empty() {
            return None;
        }

        let values = places.iter().map(|at| self.values.get(*at)?.as_deref());
        values.collect::<Option<Vec<_>>>().map(join_key)
    }

    /// Leaves out the longest value outside the key. Returns false if there is no such value.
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

    /// Returns the bytes that are stored on the ledger.
    pub fn to_json(&self) -> Vec<u8> {
        let columns = self.schema.columns.iter().zip(&self.values);
        let lengths =
            columns.filter_map(|(column, value)| Some(column.name.len() + value.as_ref()?.len()));
        // Each field adds four quotes, a colon and a comma.
        let mut json = Vec::with_capacity(lengths.map(|length| length + 6).sum::<usize>() + 1);
        serde_json::to_writer(&mut json, self).expect("a row must serialise to JSON");
        json
    }

    /// Returns the row as a JSON object with the current names of its columns, for display.
    pub fn by_name(&self) -> String {
        let mut json = Vec::new();
        self.write(&mut serde_json::Serializer::new(&mut json), |column| {
            &column.name
        })
        .expect("a row must serialise to JSON");
        String::from_utf8(json).expect("JSON must be UTF-8")
    }

    /// Returns the row for an event. It has the null columns, because the receiver could take a
    /// missing column for an unchanged one. A value that was left out is unknown, not null.
    pub(super) fn with_nulls(&self) -> serde_json::Value {
        let object = self.write(serde_json::value::Serializer, |column| &column.name);
        let mut object = object.expect("a row must serialise to JSON");
        for (place, column) in self.schema.columns.iter().enumerate() {
            if self.values[place].is_none() && !self.left_out.contains(&place) {
                object[&column.name] = serde_json::Value::Null;
            }
        }
        object
    }

    fn write<S: Serializer>(
        &self,
        serializer: S,
        label: impl Fn(&'a Column) -> &'a str,
    ) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        let mut left_out = Vec::new();
        for (place, (column, value)) in self.schema.columns.iter().zip(&self.values).enumerate() {
            match value {
                Some(value) => object.serialize_entry(label(column), value)?,
                None if self.left_out.contains(&place) => left_out.push(label(column)),
                None => {}
            }
        }

        if !left_out.is_empty() {
            object.serialize_entry(LEFT_OUT, &left_out)?;
        }
        object.end()
    }
}

impl Serialize for Row<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.write(serializer, |column| self.schema.field(column))
    }
}
