//! Reads the totals of a space, which add up the records that refer to one of its own.

use consortium_records::unstable::{Measure, Total};

use super::cases::named_space;
use super::item::{Item, Table};
use crate::derive::SpaceTotal;
use crate::error::Error;
use crate::field::{Field, Kind};
use crate::space::Space;

/// Reads the total that `item` declares in `target`. `spaces` are all those of the file.
pub(super) fn total(item: Item<'_>, target: &Space, spaces: &[Space]) -> Result<SpaceTotal, Error> {
    let name = super::fields::name(item)?;
    let mut fields = target.fields.iter();
    if fields.any(|field| field.name.eq_ignore_ascii_case(name)) {
        return Err(item.key_error(&format!("the space already has a field {name}")));
    }

    let table = item
        .table()?
        .only(&["sum", "count", "by", "where", "label"])?;
    let (source, summed) = match (table.get("sum"), table.get("count")) {
        (Some(sum), None) => {
            let Some((space, field)) = sum.string()?.split_once('.') else {
                return Err(sum.must_be("a space and its field, such as \"invoices.amount\""));
            };
            let source = named_space(sum, space, spaces)?;
            (source, Some(named_field(sum, field, source)?))
        }
        (None, Some(count)) => (named_space(count, count.string()?, spaces)?, None),
        _ => return Err(item.key_error("a total needs exactly one of sum and count")),
    };
    if !source.is_enforced() || !target.is_enforced() {
        return Err(
            item.key_error("a confidential or forgettable space cannot take part in a total")
        );
    }

    let reference = reference(item, &table, source, target)?;
    let condition = table.read("where", |item| condition(item, source))?;
    let mut inputs = vec![reference.clone()];
    inputs.extend(summed.map(|field| field.name.clone()));
    inputs.extend(condition.iter().map(|(field, _)| field.clone()));

    let measure = match summed {
        Some(field) => Measure::Sum {
            reference: reference.clone(),
            field: field.name.clone(),
            places: places(item, field)?,
            condition,
        },
        None => Measure::Count {
            reference: reference.clone(),
            condition,
        },
    };
    Ok(SpaceTotal {
        name: name.into(),
        label: None,
        unit: None,
        places: 0,
        total: Total {
            source: source.prefix.clone(),
            measure,
        },
        is_private: false,
        source: source.name.clone(),
        reference,
        inputs,
        readers: Vec::new(),
        is_amount_optional: summed.is_some_and(|field| field.is_optional),
    })
}

pub(super) fn named_field<'a>(
    item: Item<'_>,
    name: &str,
    space: &'a Space,
) -> Result<&'a Field, Error> {
    if space.total(name).is_some() {
        return Err(item.error(&format!("{name} is a total, but this needs a field")));
    }
    let found = space.field(name);
    found.ok_or_else(|| item.error(&space.no_such_field(name)))
}

/// Returns the field with which the records of `source` refer to those of `target`.
fn reference(
    item: Item<'_>,
    table: &Table<'_>,
    source: &Space,
    target: &Space,
) -> Result<String, Error> {
    let chosen = table.read("by", Item::string)?;
    let mut candidates = Vec::new();
    for field in &source.fields {
        let refers = matches!(&field.kind, Kind::Reference { space } if *space == target.name);
        if refers && chosen.is_none_or(|name| name == field.name) {
            candidates.push(field.name.clone());
        }
    }

    match &candidates[..] {
        [only] => Ok(only.clone()),
        [] => Err(item.error(&format!(
            "{} has no field {}with refers_to = \"{}\"",
            source.name,
            chosen.map(|name| format!("'{name}' ")).unwrap_or_default(),
            target.name
        ))),
        [first, ..] => Err(item.error(&format!(
            "{} has several references to {}: choose one, as in by = \"{first}\"",
            source.name, target.name
        ))),
    }
}

fn condition(item: Item<'_>, source: &Space) -> Result<(String, String), Error> {
    let [entry] = item.table()?.0[..] else {
        return Err(item.must_be("one field with its value, such as { status = \"due\" }"));
    };

    let Kind::Choice(choices) = &named_field(entry, entry.name(), source)?.kind else {
        return Err(entry.key_error("a total can depend only on a field with one_of"));
    };
    let value = entry.string()?;
    if !choices.iter().any(|choice| choice == value) {
        return Err(entry.must_be(&format!("one of {}", choices.join(", "))));
    }
    Ok((entry.name().into(), value.into()))
}

/// A total is kept as a whole number of the field's smallest unit.
fn places(item: Item<'_>, field: &Field) -> Result<u8, Error> {
    if field.kind == Kind::Integer {
        return Ok(0);
    }
    let Kind::Decimal {
        places: Some(places),
    } = field.kind
    else {
        return Err(item.error(&format!(
            "{} cannot be added up: it must be an integer, or a decimal with places",
            field.name
        )));
    };
    Ok(places)
}
