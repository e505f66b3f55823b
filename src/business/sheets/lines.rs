//! Reads JSON Lines, which keep their own names and types.

use std::io::{BufRead, BufReader, Read};

use serde_json::value::RawValue;

use crate::column::Kind;
use crate::error::{Doubt, Error, Problem};
use crate::json::{self, Object};
use crate::number;
use crate::options::Options;
use crate::reader::{Entry, Outcome, joined_name};
use crate::row::field_name;
use crate::text::{MARK, Text};

/// Returns whether a file that starts with `sample` has JSON Lines.
///
/// # Errors
///
/// Fails if it has one JSON array instead.
pub(crate) fn recognise(sample: &str) -> Result<bool, Problem> {
    let mut start = sample.trim_start();
    let has_comment = is_comment(start);
    while is_comment(start) {
        start = start.split_once('\n').unwrap_or_default().1.trim_start();
    }

    if let Some(items) = start.strip_prefix('[')
        && items.trim_start().starts_with('{')
    {
        return Err(Problem::JsonArray);
    }

    // The header `#id,name` can be followed by a row that starts with a GUID in braces.
    let fields = start.strip_prefix('{');
    Ok(fields.is_some_and(|fields| !has_comment || fields.trim_start().starts_with('"')))
}

fn is_comment(line: &str) -> bool {
    line.starts_with('#') || line.starts_with("//")
}

/// The objects of a file.
pub(crate) struct Lines<R> {
    text: BufReader<Text<R>>,
    line: u64,
}

impl<R: Read> Lines<R> {
    pub(crate) fn new(text: Text<R>) -> Self {
        let text = BufReader::new(text);
        Self { text, line: 0 }
    }

    /// Returns the next line that is neither empty nor a comment.
    fn next_line(&mut self) -> Result<Option<String>, Error> {
        let mut row = String::new();
        while row.trim().is_empty() || is_comment(row.trim_start()) {
            row.clear();
            self.line += 1;
            self.text.get_mut().begin_row();
            let length = self.text.read_line(&mut row).map_err(|error| {
                let mut error = Error::from(error);
                error.line.get_or_insert(self.line);
                error
            })?;
            if length == 0 {
                return Ok(None);
            }
            if row.starts_with(MARK) {
                row.remove(0);
            }
        }
        Ok(Some(row))
    }

    /// Fails if no row has one of the fields to omit or rename, because a mistyped name would
    /// publish a field for good. Returns the text, as far as it has been read.
    pub(crate) fn check_names(mut self, options: &Options) -> Result<Text<R>, Error> {
        let renamed = options.renamed.iter().map(|(name, _)| name);
        let mut missing = Vec::from_iter(renamed.chain(&options.omitted));
        while let Some(name) = missing.first() {
            let Some(row) = self.next_line()? else {
                let name = (*name).clone();
                return Err(Problem::NoField { name }.into());
            };
            if let Ok(object) = json::object(row.trim()) {
                missing.retain(|name| find(&object, name).is_none());
            }
        }
        Ok(self.text.into_inner())
    }

    pub(crate) fn next_entry(&mut self, options: &Options) -> Result<Option<Outcome>, Error> {
        let Some(row) = self.next_line()? else {
            return Ok(None);
        };
        let object = match json::object(row.trim()) {
            Ok(object) => object,
            Err(problem) => return Ok(Some(Err(problem.at(self.line)))),
        };

        let name = name(&object, options);
        let value = reshaped(object, options).and_then(|object| json::of_object(&object));
        Ok(Some(Entry::of(self.line, name, value, options)))
    }
}

fn is_same_name(one: &str, other: &str) -> bool {
    field_name(one) == field_name(other)
}

/// Returns the field `name`, or else one that differs from it only in case and spaces.
fn find<'a>(object: &Object<'a>, name: &str) -> Option<&'a RawValue> {
    let similar = || {
        let found = object.iter().find(|(other, _)| is_same_name(name, other));
        found.map(|(_, value)| value)
    };
    object.get(name).or_else(similar).copied()
}

/// Returns the key of `object`, without the prefix.
fn name(object: &Object<'_>, options: &Options) -> Result<Vec<u8>, Problem> {
    let mut parts = Vec::new();
    for column in options.key_names(|name| find(object, name).is_some()) {
        let similar = object.keys().filter(|name| is_same_name(name, column));
        if !object.contains_key(column) && similar.count() > 1 {
            let name = column.to_owned();
            return Err(Problem::RepeatedColumn { name });
        }

        let field = find(object, column).map_or("", RawValue::get);
        if !field.starts_with(|c: char| c.is_ascii_digit() || c == '-') {
            parts.push((column, serde_json::from_str(field).unwrap_or_default()));
            continue;
        }

        let mut types = options.types.iter();
        let stated = types.find(|(name, _)| is_same_name(name, column));
        let part = match stated {
            Some((_, Kind::Integer)) => number::without_zero_fraction(field).unwrap_or(field),
            None if number::is_float_id(field) => {
                return Err(Doubt::FloatKey.about(column, field));
            }
            Some(_) | None => field,
        };
        parts.push((column, part.to_owned()));
    }
    joined_name(parts)
}

/// Omits and renames fields.
fn reshaped<'a>(object: Object<'a>, options: &Options) -> Result<Object<'a>, Problem> {
    if options.omitted.is_empty() && options.renamed.is_empty() {
        return Ok(object);
    }

    let mut result = Object::new();
    for (name, value) in object {
        if options
            .omitted
            .iter()
            .any(|other| is_same_name(&name, other))
        {
            continue;
        }

        let mut renamed = options.renamed.iter();
        let renamed = renamed.find(|(other, _)| is_same_name(&name, other));
        let name = renamed.map_or(name, |(_, new_name)| new_name.clone());
        if result.insert(name.clone(), value).is_some() {
            return Err(Problem::RepeatedColumn { name });
        }
    }
    Ok(result)
}
