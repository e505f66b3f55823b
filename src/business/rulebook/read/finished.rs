//! Reads the setting `finished`.

use serde_json::Value;

use super::item::Item;
use crate::error::Error;
use crate::field::Kind;
use crate::finished::Finished;
use crate::space::Space;

pub(super) fn read(item: Item<'_>, space: &Space) -> Result<Finished, Error> {
    let entries = item.table().map(|table| table.0).unwrap_or_default();
    if entries.is_empty() {
        return Err(item.must_be("fields with their values, such as { status = \"paid\" }"));
    }

    let mut fields = Vec::new();
    for entry in entries {
        let Some(field) = space.field(entry.name()) else {
            return Err(entry.key_error(&space.no_such_field(entry.name())));
        };
        if field.is_private() || !space.is_enforced() {
            return Err(entry.key_error("finished can use only fields that every member can read"));
        }
        fields.push((field.name.clone(), values(entry, &field.kind)?));
    }
    Ok(Finished { fields })
}

fn values(entry: Item<'_>, kind: &Kind) -> Result<Vec<Value>, Error> {
    if *kind == Kind::Boolean {
        return Ok(vec![entry.boolean()?.into()]);
    }
    let Kind::Choice(choices) = kind else {
        return Err(entry.key_error("finished can use only a boolean or a field with one_of"));
    };

    let wrong = || entry.must_be(&format!("one or more of {}", choices.join(", ")));
    let mut values = Vec::new();
    for item in entry.list().unwrap_or_else(|_| vec![entry]) {
        let value = item.string()?;
        if !choices.iter().any(|choice| choice == value) {
            return Err(wrong());
        }
        values.push(value.into());
    }
    if values.is_empty() {
        return Err(wrong());
    }
    Ok(values)
}
