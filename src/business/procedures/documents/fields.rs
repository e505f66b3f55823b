//! Finds the documents in a record, and puts one into a field.
//!
//! A *path* names the place of a document: `scan` is a field, `items.0.photo` is a field of the
//! first line of `items`, and the empty path is the whole value. The other fields keep their exact
//! text, because converting a number could round it.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_documents::Document;
use consortium_records::FieldSet;
use consortium_rulebook::{Field, Kind, Space};
use serde_json::Value;
use serde_json::value::RawValue;

use super::Error;

type Object<'a> = BTreeMap<String, &'a RawValue>;

/// A document with its place in a value.
#[derive(Clone)]
pub struct Found {
    pub path: String,
    pub document: Document,
}

/// Returns the documents in `value`, which may be a whole record or the fields of a set. It needs
/// no rulebook, because a document is recognised by its form.
pub fn documents_in(value: &[u8]) -> Vec<Found> {
    let mut found = Vec::new();
    for (path, text) in places_in(value) {
        if let Some(document) = Document::from_json(text.as_bytes()) {
            found.push(Found { path, document });
        }
    }
    found
}

/// Returns the document at `path` in `value`, or else the only one.
pub fn choose(value: &[u8], path: Option<&str>) -> Result<Found, Error> {
    let mut found = documents_in(value);
    match path {
        Some(path) => found.retain(|each| each.path == path),
        None if found.iter().any(|each| each.path.is_empty()) => found.truncate(1),
        None => {}
    }

    if found.len() > 1 {
        let paths = found.into_iter().map(|each| each.path).collect();
        return Err(Error::SeveralFields { paths });
    }
    found.pop().ok_or(Error::NotDocument)
}

/// Returns whether `value` has nothing but the document that was `found` in it.
pub(super) fn is_alone(value: &[u8], found: &Found) -> bool {
    if !found.path.is_empty() {
        let record = with_document(b"{}", &found.path, &found.document);
        return record.is_some_and(|record| record == value);
    }

    // An application can put fields of its own beside those of the document.
    let parse = |text: &[u8]| serde_json::from_slice::<Value>(text).ok();
    parse(value) == parse(&found.document.to_json())
}

/// Returns the top-level field of `space` that has a document at `path`.
pub fn declared<'a>(space: &'a Space, path: &str) -> Option<&'a Field> {
    let named = |fields: &'a [Field], name: &str| fields.iter().find(|field| field.name == name);
    let mut steps = path.split('.');
    let top = named(&space.fields, steps.next()?)?;

    let mut field = top;
    while let Kind::Lines(fields) = &field.kind {
        steps.next()?.parse::<usize>().ok()?;
        field = named(fields, steps.next()?)?;
    }
    (field.kind == Kind::Document && steps.next().is_none()).then_some(top)
}

/// Returns whether a field that `space` declares as a document has a value that would not be
/// fetched as its writer suggests.
pub(super) fn has_lookalike(space: &Space, value: &[u8]) -> bool {
    let mut places = places_in(value).into_iter();
    places.any(|(path, text)| {
        let has_at = object(text).is_some_and(|fields| fields.contains_key("at"));
        let document = Document::from_json(text.as_bytes());
        let is_valid = document.is_some_and(|document| document.at().is_some() == has_at);
        !is_valid && declared(space, &path).is_some()
    })
}

/// Returns `record` with `document` at `path`, or `None` if it is not an object or lacks the line.
pub fn with_document(record: &[u8], path: &str, document: &Document) -> Option<Bytes> {
    let set = |name: &str, text: &str| {
        let fields = format!("{{{}:{text}}}", Value::from(name));
        FieldSet::new([""], fields).apply(Some(record)).ok()
    };
    let Some((name, rest)) = path.split_once('.') else {
        return set(path, &String::from_utf8(document.to_json()).ok()?);
    };

    let (index, rest) = rest.split_once('.')?;
    let fields = object(str::from_utf8(record).ok()?)?;
    let lines = lines(fields.get(name)?.get())?.into_iter();
    let mut lines = Vec::from_iter(lines.map(|line| line.get().to_owned()));

    let line = lines.get_mut(index.parse::<usize>().ok()?)?;
    *line = String::from_utf8(with_document(line.as_bytes(), rest, document)?.into()).ok()?;
    set(name, &format!("[{}]", lines.join(",")))
}

/// Returns the path and the text of each object in `value` that is in a place for a document. The
/// whole value comes first.
fn places_in(value: &[u8]) -> Vec<(String, &str)> {
    let Ok(record) = str::from_utf8(value) else {
        return Vec::new();
    };

    let mut places = vec![(String::new(), record)];
    for (name, field) in object(record).unwrap_or_default() {
        for (index, line) in lines(field.get()).into_iter().flatten().enumerate() {
            for (inner, field) in object(line.get()).unwrap_or_default() {
                if field.get().starts_with('{') {
                    places.push((format!("{name}.{index}.{inner}"), field.get()));
                }
            }
        }
        if !name.is_empty() && field.get().starts_with('{') {
            places.push((name, field.get()));
        }
    }
    places
}

fn object(text: &str) -> Option<Object<'_>> {
    serde_json::from_str(text).ok()
}

fn lines(text: &str) -> Option<Vec<&RawValue>> {
    serde_json::from_str(text).ok()
}
