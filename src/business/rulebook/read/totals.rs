//! Reads the totals of a space, which add up the records that refer to one of its own.

use consortium_records::unstable::{CELL_FIELDS_MAX, Cells, Measure, Total};

use super::cases::named_space;
use super::item::{Item, Table};
use crate::derive::SpaceTotal;
use crate::error::Error;
use crate::field::{Field, Kind};
use crate::space::Space;

/// The records that a total adds up, or their lines.
#[derive(Clone, Copy)]
struct Source<'a> {
    space: &'a Space,
    lines: Option<&'a Field>,
}

/// A field of a [`Source`].
struct Found<'a> {
    /// Its name, which is preceded by that of the lines and a dot if it is a field of a line.
    path: String,
    field: &'a Field,
}

impl<'a> Source<'a> {
    fn fields(self) -> Vec<Found<'a>> {
        let mut all = Vec::new();
        for field in &self.space.fields {
            let path = field.name.clone();
            all.push(Found { path, field });
        }
        if let Some(lines) = self.lines {
            for field in lines.columns() {
                let path = format!("{}.{}", lines.name, field.name);
                all.push(Found { path, field });
            }
        }
        all
    }

    /// Returns the field of the record or of a line that `item` calls `name`.
    fn find(self, item: Item<'_>, name: &str) -> Result<Found<'a>, Error> {
        let mut all = self.fields();
        all.retain(|found| found.path == name || found.field.name == name);
        if all.len() > 1 {
            return Err(item.error(&format!(
                "both the record and its lines have a field {name}: rename one of them"
            )));
        }

        match all.pop() {
            Some(found) => Ok(found),
            None => named_field(item, name, self.space).map(|field| Found {
                path: name.into(),
                field,
            }),
        }
    }
}

/// Reads the total that `item` declares in `target`. `spaces` are all those of the file.
pub(super) fn total(item: Item<'_>, target: &Space, spaces: &[Space]) -> Result<SpaceTotal, Error> {
    let name = super::fields::name(item)?;
    let mut fields = target.fields.iter();
    if fields.any(|field| field.name.eq_ignore_ascii_case(name)) {
        return Err(item.key_error(&format!("the space already has a field {name}")));
    }

    let settings = ["sum", "count", "by", "where", "per", "label"];
    let table = item.table()?.only(&settings)?;
    let (source, summed) = match (table.get("sum"), table.get("count")) {
        (Some(sum), None) => {
            let (source, summed) = summed(sum, spaces)?;
            (source, Some(summed))
        }
        (None, Some(count)) => {
            let space = named_space(count, count.string()?, spaces)?;
            (Source { space, lines: None }, None)
        }
        _ => return Err(item.key_error("a total needs exactly one of sum and count")),
    };
    if !source.space.is_enforced() || !target.is_enforced() {
        return Err(
            item.key_error("a confidential or forgettable space cannot take part in a total")
        );
    }

    let reference = reference(item, &table, source, target)?;
    let condition = table.read("where", |item| condition(item, source))?;
    let (per, month) = per(&table, source)?;
    let cells = Cells {
        reference: reference.clone(),
        summed: summed.as_ref().map(|summed| summed.path.clone()),
        places: match &summed {
            Some(summed) => places(item, summed.field)?,
            None => 0,
        },
        condition,
        lines: source.lines.map(|lines| lines.name.clone()),
        per: per.iter().map(|found| found.path.clone()).collect(),
        month,
    };

    Ok(SpaceTotal {
        name: name.into(),
        per: per.iter().map(|found| found.field.name.clone()).collect(),
        choices: per.iter().map(|found| choices(found.field)).collect(),
        month: cells.month.clone(),
        is_private: false,
        source: source.space.name.clone(),
        reference,
        inputs: inputs(&cells),
        readers: Vec::new(),
        is_amount_optional: summed.is_some_and(|summed| summed.field.is_optional),
        total: Total {
            source: source.space.prefix.clone(),
            measure: measure(cells),
        },
    })
}

/// A total that needs neither lines nor cells has the definition that format 6 gave it.
fn measure(cells: Cells) -> Measure {
    if cells.lines.is_some() || cells.is_divided() {
        return Measure::Cells(cells);
    }

    match cells.summed {
        Some(field) => Measure::Sum {
            reference: cells.reference,
            field,
            places: cells.places,
            condition: cells.condition,
        },
        None => Measure::Count {
            reference: cells.reference,
            condition: cells.condition,
        },
    }
}

/// Returns the fields of the record on which a total depends. Lines count as one field.
fn inputs(cells: &Cells) -> Vec<String> {
    let mut paths = vec![&cells.reference];
    paths.extend(&cells.summed);
    paths.extend(cells.condition.iter().map(|(path, _)| path));
    paths.extend(&cells.per);
    paths.extend(&cells.month);

    let mut inputs = Vec::new();
    for path in paths {
        let (name, _) = path.split_once('.').unwrap_or((path.as_str(), ""));
        if !inputs.iter().any(|known| known == name) {
            inputs.push(name.to_owned());
        }
    }
    inputs
}

/// Reads `SPACE.FIELD` or `SPACE.LINES.FIELD`.
fn summed<'a>(item: Item<'_>, spaces: &'a [Space]) -> Result<(Source<'a>, Found<'a>), Error> {
    let Some((space, path)) = item.string()?.split_once('.') else {
        return Err(item.must_be("a space and its field, such as \"invoices.amount\""));
    };
    let space = named_space(item, space, spaces)?;

    let mut source = Source { space, lines: None };
    if let Some((lines, name)) = path.split_once('.') {
        source.lines = Some(named_field(item, lines, space)?);
        if space.field_at(path).is_none() {
            return Err(item.error(&format!("{lines} has no lines with a field {name}")));
        }
    }
    Ok((source, source.find(item, path)?))
}

/// Reads the fields that choose a cell, and the path of the date that gives its month.
fn per<'a>(
    table: &Table<'_>,
    source: Source<'a>,
) -> Result<(Vec<Found<'a>>, Option<String>), Error> {
    let mut fields: Vec<Found<'a>> = Vec::new();
    let mut month = None;
    for item in table.read("per", Item::list)?.unwrap_or_default() {
        if month.is_some() {
            return Err(item.error("the month must be the last entry of per"));
        }

        let text = item.string()?;
        let date = text
            .strip_prefix("month(")
            .and_then(|rest| rest.strip_suffix(')'));
        let found = source.find(item, date.unwrap_or(text))?;
        if found.field.is_optional {
            return Err(item.error("an optional field cannot choose a cell: give it a default"));
        }

        let kind = &found.field.kind;
        let is_text = matches!(
            kind,
            Kind::Text | Kind::Choice(_) | Kind::Member | Kind::Reference { .. }
        );
        if date.is_some() && *kind == Kind::Date {
            month = Some(found.path);
        } else if date.is_some() || !is_text {
            return Err(item.must_be(
                "a text, a choice, a member or a reference, or a date as in \"month(day)\"",
            ));
        } else if fields.len() == CELL_FIELDS_MAX {
            return Err(item.error("a total can be kept per at most two fields and a month"));
        } else if fields.iter().any(|known| known.path == found.path) {
            return Err(item.error(&format!("per already has {text}")));
        } else {
            fields.push(found);
        }
    }
    Ok((fields, month))
}

fn choices(field: &Field) -> Vec<String> {
    let Kind::Choice(choices) = &field.kind else {
        return Vec::new();
    };
    choices.clone()
}

pub(super) fn named_field<'a>(
    item: Item<'_>,
    name: &str,
    space: &'a Space,
) -> Result<&'a Field, Error> {
    if space.total(name).is_some() || space.formula_total(name).is_some() {
        return Err(item.error(&format!("{name} is a total, but this needs a field")));
    }
    let found = space.field(name);
    found.ok_or_else(|| item.error(&space.no_such_field(name)))
}

/// Returns the field with which the records of `source` refer to those of `target`.
fn reference(
    item: Item<'_>,
    table: &Table<'_>,
    source: Source<'_>,
    target: &Space,
) -> Result<String, Error> {
    let chosen = table.read("by", Item::string)?;
    let mut candidates = Vec::new();
    for Found { path, field } in source.fields() {
        let refers = matches!(&field.kind, Kind::Reference { space } if *space == target.name);
        if refers && chosen.is_none_or(|name| name == field.name || name == path) {
            candidates.push(path);
        }
    }

    match &candidates[..] {
        [only] => Ok(only.clone()),
        [] => Err(item.error(&format!(
            "{} has no field {}with refers_to = \"{}\"",
            source.space.name,
            chosen.map(|name| format!("'{name}' ")).unwrap_or_default(),
            target.name
        ))),
        [first, ..] => Err(item.error(&format!(
            "{} has several references to {}: choose one, as in by = \"{first}\"",
            source.space.name, target.name
        ))),
    }
}

fn condition(item: Item<'_>, source: Source<'_>) -> Result<(String, String), Error> {
    let [entry] = item.table()?.0[..] else {
        return Err(item.must_be("one field with its value, such as { status = \"due\" }"));
    };

    let found = source.find(entry, entry.name())?;
    let Kind::Choice(choices) = &found.field.kind else {
        return Err(entry.key_error("a total can depend only on a field with one_of"));
    };
    let value = entry.string()?;
    if !choices.iter().any(|choice| choice == value) {
        return Err(entry.must_be(&format!("one of {}", choices.join(", "))));
    }
    Ok((found.path, value.into()))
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
