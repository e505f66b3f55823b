//! Validates a batch of rows in one pass, and formats the new ones for `COPY`.
//!
//! The pass also finds the columns in which `canonical` recognises every value. The server need not
//! check those again. `COPY` checks nothing, so it is used only if that holds for all columns.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use consortium_tables::{Schema, join_key};
use serde_json::Value;

use super::canonical::Format;
use super::fault::{ASK_OWNER, Trouble};
use super::fields;
use super::rows::{BATCH_BYTES_MAX, Object, Rows};

/// The maximum size of the text for one `COPY`. A null takes no room in a row but three bytes here,
/// so a batch for a very wide table could otherwise grow many times over.
const COPY_BYTES_MAX: usize = 4 * BATCH_BYTES_MAX;

/// The result of validating some rows of one table.
pub(super) struct Inspection {
    /// The fields that the rows contain but the schema does not.
    pub(super) unknown_fields: BTreeSet<String>,
    /// For each column, whether all its values are certain to be printed unchanged.
    pub(super) is_canonical: Vec<bool>,
    /// The inserted rows in the text format of `COPY`, if it can be used. In a table without a key,
    /// each line ends with the row's key on the ledger.
    pub(super) copy_text: Option<Vec<u8>>,
}

/// Checks that each row is valid and is stored under its own key.
pub(super) fn inspect(schema: &Schema, rows: &Rows) -> Result<Inspection, Trouble> {
    let columns = &schema.columns;
    let names: Vec<&str> = columns.iter().map(|column| schema.field(column)).collect();
    let places: BTreeMap<&str, usize> = names.iter().copied().zip(0..).collect();
    let formats: Vec<Format> = columns
        .iter()
        .map(|column| Format::of(&column.kind))
        .collect();
    let key_places = schema.key_places();

    let mut found = Inspection {
        unknown_fields: BTreeSet::new(),
        is_canonical: vec![true; columns.len()],
        copy_text: Some(Vec::new()),
    };
    let mut values: Vec<Option<Cow<'_, str>>> = vec![None; columns.len()];
    for (key, change) in rows {
        let Some(row) = &change.row else {
            continue;
        };

        let wrong = |why| Trouble::fault(format!("the row {key} is invalid: {why}"), ASK_OWNER);
        values.fill(None);
        // The fields are normally in the order of the columns.
        let mut next = 0;
        let mut take = |name: &str, value| {
            let expected = (names.get(next) == Some(&name)).then_some(next);
            if let Some(place) = expected.or_else(|| places.get(name).copied()) {
                values[place] = value;
                next = place + 1;
            } else if !found.unknown_fields.contains(name) {
                found.unknown_fields.insert(name.into());
            }
        };
        if !fields::read(row, |name, value| take(name, Some(value))) {
            // The row was sanitized, so it names each field once and has only strings and nulls.
            let mut object: Object = serde_json::from_str(row).unwrap_or_default();
            if let Some(Value::String(why)) = object.remove("") {
                return Err(wrong(why));
            }
            for (name, value) in object {
                take(&name, value.as_str().map(|text| text.to_owned().into()));
            }
        }

        if key.contains('\0') || !schema.key.is_empty() && !is_key(key, &key_places, &values) {
            return Err(wrong("its key columns do not match its key".into()));
        }

        for (place, value) in values.iter().enumerate() {
            if found.is_canonical[place]
                && value
                    .as_ref()
                    .is_some_and(|text| !formats[place].recognises(text))
            {
                found.is_canonical[place] = false;
                found.copy_text = None;
            }
        }

        if !change.existed
            && let Some(text) = &mut found.copy_text
        {
            let serial = schema.key.is_empty().then_some(Some(&key[..]));
            write_line(text, values.iter().map(Option::as_deref).chain(serial));
        }
        found.copy_text.take_if(|text| text.len() > COPY_BYTES_MAX);
    }

    Ok(found)
}

/// Returns whether the `values` at `places` form `key`.
fn is_key(key: &str, places: &[usize], values: &[Option<Cow<'_, str>>]) -> bool {
    if let [place] = places
        && !key.contains(['%', '/'])
    {
        return values[*place].as_deref() == Some(key);
    }

    let parts = places.iter().map(|place| values[*place].as_deref());
    let parts = parts.collect::<Option<Vec<_>>>();
    parts.is_some_and(|parts| join_key(parts) == key)
}

/// Appends one row in the text format of `COPY`. There is at least one value.
fn write_line<'a>(line: &mut Vec<u8>, values: impl Iterator<Item = Option<&'a str>>) {
    let is_special = |byte: &u8| matches!(byte, b'\\' | b'\t' | b'\n' | b'\r');
    for value in values {
        match value.map(str::as_bytes) {
            None => line.extend_from_slice(b"\\N"),
            Some(text) if !text.iter().any(is_special) => line.extend_from_slice(text),
            Some(text) => {
                for byte in text {
                    match byte {
                        b'\\' => line.extend_from_slice(b"\\\\"),
                        b'\t' => line.extend_from_slice(b"\\t"),
                        b'\n' => line.extend_from_slice(b"\\n"),
                        b'\r' => line.extend_from_slice(b"\\r"),
                        plain => line.push(*plain),
                    }
                }
            }
        }
        line.push(b'\t');
    }

    line.pop();
    line.push(b'\n');
}
