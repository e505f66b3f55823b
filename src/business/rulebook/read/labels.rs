//! Reads how desks show a rulebook: its labels, units and columns. None of it changes a rule.
//!
//! Invariants:
//! - No label reads like the name or the label of another item in the same list. Enforced by
//!   `Siblings`.

use std::collections::BTreeMap;

use super::is_invisible;
use super::item::{Item, Table};
use super::totals::named_field;
use crate::error::Error;
use crate::field::{Field, Kind};
use crate::figures::Figure;
use crate::kind::Form;
use crate::space::Space;

pub(super) const SPACE_SETTINGS: [&str; 5] = ["label", "columns", "sums", "amount", "actions"];
pub(super) const FIELD_SETTINGS: [&str; 4] = ["label", "labels", "unit", "multiline"];

const LABEL_CHARS_MAX: usize = 60;
const UNIT_CHARS_MAX: usize = 12;

/// The names of the items that a person must tell apart, by each text that stands for them.
pub(super) struct Siblings(BTreeMap<String, Vec<String>>);

impl Siblings {
    pub(super) fn new(names: impl IntoIterator<Item: AsRef<str>>) -> Self {
        let mut owners: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for name in names {
            let name = name.as_ref();
            owners
                .entry(appearance(name))
                .or_default()
                .push(name.into());
        }
        Self(owners)
    }

    /// Reads the setting `label` of the table `item`.
    pub(super) fn of(&mut self, item: Item<'_>) -> Result<Option<String>, Error> {
        item.table()?
            .read("label", |label| self.label(label, item.name()))
    }

    /// Reads the setting `labels` of `table`.
    pub(super) fn all(mut self, table: &Table<'_>) -> Result<BTreeMap<String, String>, Error> {
        let mut labels = BTreeMap::new();
        for item in table.entries("labels")? {
            labels.insert(item.name().into(), self.label(item, item.name())?);
        }
        Ok(labels)
    }

    fn label(&mut self, item: Item<'_>, name: &str) -> Result<String, Error> {
        let label = item.prose()?;
        let seen = appearance(&label);
        if seen.is_empty() || label.chars().count() > LABEL_CHARS_MAX {
            return Err(item.must_be("text of 1 to 60 characters"));
        }

        // A page for signing adds the name in parentheses, which a label must not imitate.
        for text in seen.split(['(', ')']).skip(1).chain([seen.as_str()]) {
            let mut owners = self.0.get(text).into_iter().flatten();
            if let Some(other) = owners.find(|owner| *owner != name) {
                return Err(item.error(&format!(
                    "with this label, {name} could be mistaken for {other}"
                )));
            }
        }
        self.0.entry(seen).or_default().push(name.into());
        Ok(label)
    }
}

/// Returns `text` without the differences that a reader overlooks.
fn appearance(text: &str) -> String {
    let is_blank = |letter: char| letter == '_' || letter.is_whitespace() || is_invisible(letter);
    text.replace(is_blank, "").to_lowercase()
}

/// Adds the settings of this module to `spaces`, which `items` declare.
pub(super) fn add(items: &[Item<'_>], spaces: &mut [Space]) -> Result<(), Error> {
    let mut of_spaces = Siblings::new(items.iter().map(|item| item.name()));
    let mut units = BTreeMap::new();
    for (item, space) in items.iter().zip(&mut *spaces) {
        let table = item.table()?;
        space.label = of_spaces.of(*item)?;
        space.columns = column_names(&table, "columns", space)?;
        space.amount = table.read("amount", |item| number(item, space))?;
        space.sums = column_names(&table, "sums", space)?;
        for item in table.read("sums", Item::list)?.unwrap_or_default() {
            if space.figure(item.string()?).is_none() {
                number(item, space)?;
            }
        }

        let names = space.fields.iter().map(|field| &field.name);
        let mut siblings = Siblings::new(names.chain(space.figures.iter().map(|own| &own.name)));
        for (item, field) in table.entries("fields")?.into_iter().zip(&mut space.fields) {
            add_to_field(item, field, &mut siblings)?;
            units.insert((space.name.clone(), field.name.clone()), field.unit.clone());
            for column in field.columns() {
                let path = format!("{}.{}", field.name, column.name);
                units.insert((space.name.clone(), path), column.unit.clone());
            }
        }
        for (item, figure) in table.entries("totals")?.into_iter().zip(&mut space.figures) {
            if let Ok(table) = item.table() {
                figure.label = siblings.of(item)?;
                figure.unit = table.read("unit", unit)?;
            }
        }
    }

    for space in spaces {
        for index in 0..space.figures.len() {
            let inherited = inherited_unit(&space.figures[index], space, &units);
            let figure = &mut space.figures[index];
            figure.unit = figure.unit.take().or(inherited);
        }
    }
    Ok(())
}

/// Returns the unit that all inputs of `figure` have, unless it does more than add and subtract.
/// `units` has those of all fields, by the names of their spaces and their paths.
fn inherited_unit(
    figure: &Figure,
    space: &Space,
    units: &BTreeMap<(String, String), Option<String>>,
) -> Option<String> {
    figure.places?;

    let mut paths = Vec::new();
    for declared in space.totals_in(figure) {
        paths.push((declared.source.clone(), declared.summed()?.to_owned()));
    }
    for name in &figure.fields {
        paths.push((space.name.clone(), name.clone()));
    }

    let first = units.get(paths.first()?)?;
    if paths.iter().any(|path| units.get(path) != Some(first)) {
        return None;
    }
    first.clone()
}

/// Reads the list `setting`, which names different fields and figures of `space`. The name of a
/// figure with cells stands for all its columns.
fn column_names(table: &Table<'_>, setting: &str, space: &Space) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    for item in table.read(setting, Item::list)?.unwrap_or_default() {
        let name = item.string()?;
        let mut named = Vec::new();
        if let Some(figure) = space.figure(name) {
            named.extend(figure.columns().into_iter().map(|column| column.name));
            named.retain(|column| name == figure.name || column == name);
        } else {
            named.push(named_field(item, name, space)?.name.clone());
        }

        if named.is_empty() {
            return Err(item.error(&format!(
                "{name} is not a column: a cell is one only if one_of lists its values"
            )));
        }
        if named.iter().any(|column| names.contains(column)) {
            return Err(item.error(&format!("this list has {name} twice")));
        }
        names.append(&mut named);
    }
    Ok(names)
}

fn add_to_field(item: Item<'_>, field: &mut Field, siblings: &mut Siblings) -> Result<(), Error> {
    if item.value().is_str() {
        return Ok(());
    }
    let table = item.table()?;

    field.label = siblings.of(item)?;
    field.unit = table.read("unit", unit)?;
    if field.unit.is_some() && !Form::of(&field.kind).is_number() {
        return Err(item.error("only a number can have a unit"));
    }
    field.is_multiline = table.flag("multiline")?;
    if field.is_multiline && field.kind != Kind::Text {
        return Err(item.error("only text can have several lines"));
    }

    if let Some(labels) = table.get("labels") {
        let Kind::Choice(choices) = &field.kind else {
            return Err(
                labels.key_error("only a field with one_of has labels: did you mean 'label'?")
            );
        };
        labels
            .table()?
            .only(&Vec::from_iter(choices.iter().map(String::as_str)))?;
        field.choice_labels = Siblings::new(choices).all(&table)?;
    }

    if let Kind::Lines(cells) = &mut field.kind {
        let mut siblings = Siblings::new(cells.iter().map(|cell| &cell.name));
        for (item, cell) in table.entries("lines")?.into_iter().zip(cells) {
            add_to_field(item, cell, &mut siblings)?;
        }
    }
    Ok(())
}

/// A unit is shown beside a number, so it must not pass for a sign or for further digits.
fn unit(item: Item<'_>) -> Result<String, Error> {
    let unit = item.prose()?;
    let is_allowed = |letter: char| {
        letter.is_alphabetic() && !is_invisible(letter) || " %‰°/²³$£€¥".contains(letter)
    };
    if !(1..=UNIT_CHARS_MAX).contains(&unit.chars().count()) || !unit.chars().all(is_allowed) {
        return Err(
            item.must_be("up to 12 letters and symbols without digits, such as GBP, % or m²")
        );
    }
    Ok(unit)
}

fn number(item: Item<'_>, space: &Space) -> Result<String, Error> {
    let field = named_field(item, item.string()?, space)?;
    if !Form::of(&field.kind).is_number() {
        return Err(item.error(&format!("{} is not a number", field.name)));
    }
    Ok(field.name.clone())
}

/// Reads the list `setting`, which names different fields of `space`.
pub(super) fn field_names(
    table: &Table<'_>,
    setting: &str,
    space: &Space,
) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    for item in table.read(setting, Item::list)?.unwrap_or_default() {
        let name = &named_field(item, item.string()?, space)?.name;
        if names.contains(name) {
            return Err(item.error(&format!("this list has {name} twice")));
        }
        names.push(name.clone());
    }
    Ok(names)
}
