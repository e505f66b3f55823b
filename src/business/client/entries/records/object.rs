//! A JSON object whose values keep their exact text, so that no number is ever rounded.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_records::raw_fields;
use consortium_rulebook::Group;

/// The top-level fields of a JSON object, in their order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Object(Vec<(String, String)>);

impl Object {
    /// Returns `None` unless `json` is an object that rules could read.
    pub(crate) fn parse(json: &[u8]) -> Option<Self> {
        raw_fields(json).map(Self)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    /// Returns the text of a field's value.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(own, _)| own == name);
        found.map(|(_, value)| value.as_str())
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Like [`Object::get`], but takes `null` for a missing field.
    pub(crate) fn filled(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| *value != "null")
    }

    /// Appends a field that the object does not have yet.
    pub(crate) fn push(&mut self, name: &str, value: &str) {
        assert!(!self.has(name), "an object must not repeat a field");
        self.0.push((name.to_owned(), value.to_owned()));
    }

    /// Returns an object with the fields whose names are `is_wanted`.
    pub(crate) fn select(&self, is_wanted: impl Fn(&str) -> bool) -> Self {
        let wanted = self.0.iter().filter(|(name, _)| is_wanted(name));
        Self(wanted.cloned().collect())
    }

    /// Moves the fields into the order of `names`. Others come last.
    pub(crate) fn sort_like(&mut self, names: &[&str]) {
        let position = |name: &str| names.iter().position(|other| *other == name);
        self.0
            .sort_by_key(|(name, _)| position(name).unwrap_or(names.len()));
    }

    /// Returns whether both have the same fields with the same text, in any order.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self
                .0
                .iter()
                .all(|(name, value)| other.get(name) == Some(value))
    }

    pub(crate) fn to_json(&self) -> Bytes {
        self.json_of(|_| true).into()
    }

    /// Returns the companies that can read `group` in this record.
    pub(crate) fn parties(&self, group: &Group) -> BTreeSet<String> {
        group.parties(&self.json_of(|name| group.reader_fields.contains(name)))
    }

    fn json_of(&self, is_wanted: impl Fn(&String) -> bool) -> Vec<u8> {
        let wanted = self.0.iter().filter(|(name, _)| is_wanted(name));
        let bytes = |(name, value): &(String, String)| name.len() + value.len() + r#""":,"#.len();
        let mut json = Vec::with_capacity(wanted.clone().map(bytes).sum::<usize>() + 1);

        json.push(b'{');
        for (index, (name, value)) in wanted.enumerate() {
            if index > 0 {
                json.push(b',');
            }
            serde_json::to_writer(&mut json, name).expect("a string must serialize to JSON");
            json.push(b':');
            json.extend(value.as_bytes());
        }
        json.push(b'}');
        json
    }
}
