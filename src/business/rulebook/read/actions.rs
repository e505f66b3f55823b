//! Reads the actions of a space, and refuses those that could never be performed.

use std::collections::BTreeSet;

use consortium_records::Mode;

use super::cases::{json, named_space};
use super::item::{Item, Table};
use super::labels;
use super::totals::named_field;
use crate::action::{Action, Expression, Premise};
use crate::derive::{Input, Names, Purpose};
use crate::error::Error;
use crate::field::{Field, Kind, title_of};
use crate::private::PrivateRule;
use crate::space::Space;

/// A desk evaluates each action for every record of its space.
const ACTIONS_MAX: usize = 16;
const PARTIES_MAX: usize = 32;

const SETTINGS: [&str; 8] = [
    "label", "by", "when", "due", "task", "creates", "asks", "sets",
];

/// Reads the actions from the `table` of `space`.
pub(super) fn actions<'a>(
    table: &Table<'_>,
    space: &'a Space,
    names: Names<'a>,
) -> Result<Vec<Action>, Error> {
    let items = table.entries("actions")?;
    if let Some(item) = items.get(ACTIONS_MAX) {
        return Err(item.key_error("a space can have at most 16 actions"));
    }

    let mut labels = labels::Siblings::new(items.iter().map(|item| item.name()));
    let mut actions = Vec::new();
    for item in items {
        let name = super::fields::name(item)?;
        let table = item.table()?.only(&SETTINGS)?;
        let mut reader = Reader {
            names,
            space,
            inputs: BTreeSet::new(),
        };

        let parties = table.read("by", Item::list)?.unwrap_or_default();
        if !(1..=PARTIES_MAX).contains(&parties.len()) {
            return Err(
                item.key_error("an action needs `by`, a list of 1 to 32 fields or companies")
            );
        }
        let by = parties.into_iter().map(|party| reader.party(party));
        let by = by.collect::<Result<_, _>>()?;
        let when = table.read("when", |item| reader.expression(item, ""))?;
        let premises = reader.premises();
        let due = table.read("due", |item| reader.expression(item, "string"))?;
        let is_task = table.read("task", Item::boolean)?;

        let created = table.read("creates", |item| {
            named_space(item, item.string()?, names.spaces)
        })?;
        let target = created.unwrap_or(space);
        let asks = labels::field_names(&table, "asks", target)?;
        let sets = table.read("sets", |item| constants(item, target))?;
        let written = written_fields(&table, &asks, target)?;
        let reference = match created {
            Some(_) => check_creation(space, target, &written).map(Some),
            None => check_change(space, &written).map(|()| None),
        };

        let today = PrivateRule::of_formula(space, "today", &names.today());
        let mut action = Action {
            name: name.into(),
            label: title_of(name, labels.of(item)?.as_deref()),
            is_task: is_task.unwrap_or(when.is_some() || due.is_some()),
            by,
            when,
            due,
            target: target.name.clone(),
            reference: reference.map_err(|flaw| item.key_error(&flaw))?,
            asks,
            sets: sets.unwrap_or_else(|| "{}".into()),
            inputs: [(space.name.clone(), BTreeSet::new())].into(),
            looks_up: BTreeSet::new(),
            premises,
            today: today.map_err(|flaw| item.key_error(&flaw))?,
            line: item.key_error("").line,
        };
        reader.add_inputs(&mut action);
        actions.push(action);
    }
    Ok(actions)
}

/// Compiles the expressions of one action, and collects what they use.
struct Reader<'a> {
    names: Names<'a>,
    space: &'a Space,
    inputs: BTreeSet<Input>,
}

impl Reader<'_> {
    fn party(&mut self, item: Item<'_>) -> Result<Expression, Error> {
        let source = item.printable()?;
        let mut words = source.split('.');
        let Some(mut field) = words.next().and_then(|first| self.space.field(first)) else {
            return Ok(Expression {
                source: source.into(),
                formula: None,
            });
        };

        let unfit = || item.error(&format!("{source} is not a field of the type member"));
        for word in words {
            field = named_field(item, word, self.names.target(field).ok_or_else(unfit)?)?;
        }
        // An export can turn such a field into a choice between companies.
        if !matches!(field.kind, Kind::Member | Kind::Choice(_)) {
            return Err(unfit());
        }
        self.expression(item, "")
    }

    /// Compiles `item` as the argument of the function `conversion`, which can be empty.
    fn expression(&mut self, item: Item<'_>, conversion: &str) -> Result<Expression, Error> {
        let source = item.string()?.trim_ascii();
        let formula = self.names.with_absent_as_null(source, self.space);
        let expanded = self.names.expand(&formula, self.space, Purpose::Formula);
        let expanded = expanded.map_err(|flaw| item.error(&flaw))?;

        // A desk must know all inputs, in order to check rights and to notice changes.
        let mut built_in = expanded.built_in.iter();
        if let Some(name) = built_in.find(|name| !matches!(name.as_str(), "today" | "written")) {
            return Err(item.error(&format!(
                "an action cannot use {name}: use fields, totals, references, today and written"
            )));
        }
        for input in &expanded.inputs {
            let field = self.names.space(&input.space).field(&input.name);
            if field.is_some_and(|field| field.is_erasable) {
                return Err(item.error("an action cannot depend on an erasable field"));
            }
            let total = self.names.total(input);
            if total.is_some_and(|total| total.has_lines_or_cells()) {
                return Err(item.error(
                    "an action cannot depend on a total of lines or with per: check it in a rule",
                ));
            }
        }
        self.inputs.extend(expanded.inputs);

        // The line break ends a comment.
        let text = format!("{conversion}({}\n)", expanded.text);
        let formula = PrivateRule::of_formula(self.space, item.name(), &text);
        Ok(Expression {
            source: source.into(),
            formula: Some(formula.map_err(|flaw| item.error(&flaw))?),
        })
    }

    /// Returns what can change among the inputs of the expressions that have been read so far.
    fn premises(&self) -> BTreeSet<Premise> {
        let mut premises = BTreeSet::new();
        for input in &self.inputs {
            if input.is_total || !self.names.space(&input.space).keeps(&input.name) {
                premises.insert(Premise {
                    references: input.via.clone(),
                    total: input.is_total.then(|| input.name.clone()),
                });
            }
        }
        premises
    }

    fn add_inputs(self, action: &mut Action) {
        for input in self.inputs {
            if let Some(total) = self.names.total(&input) {
                let fields = action.inputs.entry(total.source.clone()).or_default();
                fields.extend(total.inputs.iter().cloned());
                action.looks_up.insert(total.source.clone());
                continue;
            }

            let field = self.names.space(&input.space).field(&input.name);
            if let Some(target) = field.and_then(|field| self.names.target(field)) {
                action.inputs.entry(target.name.clone()).or_default();
                action.looks_up.insert(target.name.clone());
            }
            action
                .inputs
                .entry(input.space)
                .or_default()
                .insert(input.name);
        }
    }
}

fn constants(item: Item<'_>, target: &Space) -> Result<String, Error> {
    let object = json(item)?;
    let checked = target.check_partly(&target.prefix, object.as_bytes(), &|_| true);
    checked.map_err(|mismatch| item.error(&mismatch.message))?;
    Ok(object)
}

fn written_fields<'a>(
    table: &Table<'_>,
    asks: &[String],
    target: &'a Space,
) -> Result<Vec<&'a Field>, Error> {
    let mut fields = Vec::from_iter(asks.iter().filter_map(|name| target.field(name)));
    for item in table.entries("sets")? {
        if asks.iter().any(|name| name == item.name()) {
            return Err(item.key_error("an action cannot both set a field and ask for it"));
        }
        fields.push(named_field(item, item.name(), target)?);
    }
    Ok(fields)
}

fn check_change(space: &Space, written: &[&Field]) -> Result<(), String> {
    if written.is_empty() || space.settings.mode != Mode::Change {
        return Err("an action needs `creates`, or `asks` or `sets` in a changeable space".into());
    }
    match written
        .iter()
        .find(|field| field.is_computed() || space.keeps(&field.name))
    {
        Some(field) => Err(format!(
            "{} is fixed or computed, so no action can change it",
            field.name
        )),
        None => Ok(()),
    }
}

/// Returns the field with which the new record of `target` refers to that of `space`.
fn check_creation(space: &Space, target: &Space, written: &[&Field]) -> Result<String, String> {
    if target.key.is_none() {
        return Err(format!(
            "{} needs `key`, so that an action can create its records",
            target.name
        ));
    }
    if let Some(field) = written.iter().find(|field| field.is_computed()) {
        return Err(format!("{} is computed, so leave it out", field.name));
    }

    let mut references = Vec::new();
    for field in &target.fields {
        if written.contains(&field) || field.derivation.is_some() {
            continue;
        }
        if matches!(&field.kind, Kind::Reference { space: name } if *name == space.name) {
            references.push(&field.name);
        } else if !field.is_optional {
            return Err(format!(
                "{} is required, so add it to `asks` or `sets`",
                field.name
            ));
        }
    }

    let [only] = references[..] else {
        return Err(format!(
            "{} must have exactly one reference to {} that the action does not ask for",
            target.name, space.name
        ));
    };
    Ok(only.clone())
}
