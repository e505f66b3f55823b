//! Builds the rule set of a space from its generated and its written rules.

use consortium_rules::{LARGE_RULES_MAX, RuleSet};

use super::item::{Item, Table};
use super::private;
use super::writers;
use crate::compile::{Compiler, Generated, is_in_key, no_deletion};
use crate::error::Error;
use crate::field::{Field, Kind};
use crate::space::Space;

/// Compiles the rules of `space`, which `item` declares.
pub(super) fn add_rules(
    space: &mut Space,
    item: Item<'_>,
    compiler: &Compiler<'_>,
) -> Result<(), Error> {
    let table = item.table()?;
    for (field, entry) in space.fields.iter().zip(table.entries("fields")?) {
        check_references(field, compiler).map_err(|flaw| entry.error(&flaw))?;
    }
    if let Some(key) = table.get("key") {
        check_separators(space, compiler).map_err(|flaw| key.error(&flaw))?;
    }

    // Each field needs a rule. Generating thousands of them would take much memory.
    if field_count(&space.fields) > LARGE_RULES_MAX {
        return Err(item.key_error("this space has more fields than its 128 rules can check"));
    }

    let add = |set: &mut RuleSet, rule: &Generated| {
        set.add(&rule.message, &rule.expression).map_err(|error| {
            let why = error.message;
            item.key_error(&format!(
                "this space has too many or too large fields: {why}"
            ))
        })
    };
    space.generated = compiler.type_rules(space);
    for rule in &space.generated {
        add(&mut space.type_rules, rule)?;
    }

    let mut further = Vec::new();
    if space.is_enforced() {
        space.rule_set = space.type_rules.clone();
        further = compiler.change_rules(space);
    }
    if !is_deletable(space, &table)? {
        further.push(no_deletion());
    }
    further.extend(writers::widen(space, compiler.members));
    for rule in further {
        add(&mut space.rule_set, &rule)?;
        space.generated.push(rule);
    }

    let generated_count = space.rule_set.rules().len();
    for entry in table.entries("rules")? {
        entry.add_rule_to(&mut space.rule_set)?;
        space.rule_lines.push(entry.line());
    }
    for rule in &space.rule_set.rules()[generated_count..] {
        let written = (rule.message().to_owned(), rule.expression().to_owned());
        space.written_rules.push(written);
    }

    space.whole_rules = space.rule_set.clone();
    private::separate(space, item, compiler)
}

/// Counts the fields, including those of their lines.
fn field_count(fields: &[Field]) -> usize {
    let mut count = fields.len();
    for field in fields {
        if let Kind::Lines(columns) = &field.kind {
            count += columns.len();
        }
    }
    count
}

/// By default, a record with a fixed field outside its key cannot be deleted, because a writer
/// could then create it again with another value.
fn is_deletable(space: &Space, table: &Table<'_>) -> Result<bool, Error> {
    let needs_protection = |field: &Field| field.is_fixed && !is_in_key(space, field);
    let is_protected = space.is_enforced() && space.fields.iter().any(needs_protection);
    let stated = table.read("deletable", Item::boolean)?;
    Ok(stated.unwrap_or(!is_protected))
}

/// Checks that a rule can build the keys that `field` refers to.
fn check_references(field: &Field, compiler: &Compiler<'_>) -> Result<(), String> {
    if let Kind::Lines(columns) = &field.kind {
        let mut columns = columns.iter();
        return columns.try_for_each(|column| check_references(column, compiler));
    }
    let Some(target) = compiler.target(&field.kind) else {
        return Ok(());
    };

    let flaw = if target.hides_keys {
        "hides its keys"
    } else if str::from_utf8(&target.prefix).is_err() {
        "has a prefix that is not text"
    } else {
        return Ok(());
    };
    Err(format!(
        "{} cannot refer to {}, which {flaw}: use the type text",
        field.name, target.name
    ))
}

/// Checks that no field of the key always or by declaration contains its separator.
fn check_separators(space: &Space, compiler: &Compiler<'_>) -> Result<(), String> {
    let Some(template) = &space.key else {
        return Ok(());
    };

    for (field, separator) in compiler.key_fields(space, template) {
        let Some(separator) = separator else {
            continue;
        };

        let target_key = compiler.target(&field.kind).and_then(|to| to.key.as_ref());
        let contains_separator = if let Kind::Choice(choices) = &field.kind {
            choices.iter().any(|choice| choice.contains(separator))
        } else if let Some(key) = target_key {
            let mut texts = key.parts.iter().map(|part| &part.before).chain([&key.end]);
            texts.any(|text| text.contains(separator))
        } else {
            false
        };
        if contains_separator {
            return Err(format!(
                "values of {} contain '{separator}', so two records could have the same key: \
                 choose another separator",
                field.name
            ));
        }
    }
    Ok(())
}
