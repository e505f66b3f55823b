//! Builds the rule set of a space from its generated and its written rules.

use consortium_records::Mode;
use consortium_rules::{LARGE_RULES_MAX, Revision, RuleSet};

use super::item::{Item, Table};
use super::private;
use super::writers;
use crate::compile::{Compiler, Generated, is_in_key, key_fields, no_deletion, target};
use crate::derive::Names;
use crate::derive::rules::Limit;
use crate::error::Error;
use crate::field::{Derivation, Field, Kind};
use crate::rulebook::Edition;
use crate::space::Space;

impl<'a> Compiler<'a> {
    fn names(&self) -> Names<'a> {
        Names {
            spaces: self.spaces,
            zone: self.zone,
        }
    }
}

/// Returns the written rules that are about the totals of their own record.
pub(super) fn limits<'a>(
    items: &[Item<'a>],
    compiler: &Compiler<'a>,
) -> Result<Vec<Limit<'a>>, Error> {
    let mut limits = Vec::new();
    for (item, space) in items.iter().zip(compiler.spaces) {
        if space.totals.is_empty() {
            continue;
        }

        for entry in item.table()?.entries("rules")? {
            let source = entry.string()?;
            let expanded = compiler.names().written_rule(source, space);
            let (_, totals) = expanded.map_err(|flaw| entry.error(&flaw))?;
            limits.push(Limit {
                space,
                message: entry.name(),
                source,
                totals,
            });
        }
    }
    Ok(limits)
}

/// Compiles the rules of `space`, which `item` declares.
pub(super) fn add_rules<'a>(
    space: &mut Space,
    item: Item<'_>,
    compiler: &Compiler<'a>,
    limits: &[Limit<'a>],
) -> Result<(), Error> {
    let table = item.table()?;
    for (field, entry) in space.fields.iter().zip(table.entries("fields")?) {
        check_references(field, compiler).map_err(|flaw| entry.error(&flaw))?;
    }
    if let Some(key) = table.get("key") {
        check_separators(space, compiler).map_err(|flaw| key.error(&flaw))?;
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
    if is_protected(space, &table)? {
        further.push(no_deletion());
    }
    further.extend(writers::widen(space, compiler.members));

    let names = compiler.names();
    let declared = names.space(&space.name);
    if compiler.edition >= Edition::Second {
        space.rule_set.raise_to(Revision::Fourth);
        space.kept_totals = names.kept_totals(declared);
        let derived = names.derived_rules(declared, limits);
        further.extend(derived.map_err(|flaw| item.key_error(&flaw))?);
    }
    for rule in further {
        add(&mut space.rule_set, &rule)?;
        space.generated.push(rule);
    }

    let generated_count = space.rule_set.rules().len();
    for entry in table.entries("rules")? {
        add_written_rule(&mut space.rule_set, entry, declared, compiler)?;
        space.rule_lines.push(entry.line());
        space.rule_sources.push(entry.string()?.trim_ascii().into());
    }
    for rule in &space.rule_set.rules()[generated_count..] {
        let written = (rule.message().to_owned(), rule.expression().to_owned());
        space.written_rules.push(written);
    }

    check_defaults(space, &table)?;
    space.whole_rules = space.rule_set.clone();
    private::separate(space, item, compiler)
}

fn add_written_rule<'a>(
    set: &mut RuleSet,
    entry: Item<'_>,
    space: &'a Space,
    compiler: &Compiler<'a>,
) -> Result<(), Error> {
    let (Some(source), Edition::Second) = (entry.value().as_str(), compiler.edition) else {
        return entry.add_rule_to(set);
    };

    let expanded = compiler.names().written_rule(source, space);
    let (text, _) = expanded.map_err(|flaw| entry.error(&flaw))?;

    // Without short names, an error can point to its column.
    if text == source {
        return entry.add_rule_to(set);
    }
    let added = set.add(entry.name(), &text);
    added.map_err(|error| entry.error(&error.message))
}

fn check_defaults(space: &Space, table: &Table<'_>) -> Result<(), Error> {
    for (field, entry) in space.fields.iter().zip(table.entries("fields")?) {
        if let Some(Derivation::Constant(json)) = &field.derivation {
            let record = format!("{{\"{}\":{json}}}", field.name);
            let checked = space.check_partly(&space.prefix, record.as_bytes(), &|_| true);
            checked.map_err(|mismatch| entry.error(&format!("the default of {mismatch}")))?;
        }
    }
    Ok(())
}

/// Each field needs a rule. Generating or analysing thousands of them would take much memory.
pub(super) fn check_field_count(space: &Space, item: Item<'_>) -> Result<(), Error> {
    let columns = space.fields.iter().flat_map(Field::columns);
    if space.fields.len() + columns.count() > LARGE_RULES_MAX {
        return Err(item.key_error("this space has more fields than its 128 rules can check"));
    }
    Ok(())
}

pub(super) fn is_deletable(space: &Space, table: &Table<'_>) -> Result<bool, Error> {
    Ok(!is_protected(space, table)? && space.settings.mode != Mode::Once)
}

/// Returns whether a rule rejects deletions. That is the default for a record with a fixed field
/// outside its key, because a writer could create it again with another value.
fn is_protected(space: &Space, table: &Table<'_>) -> Result<bool, Error> {
    let has_totals = table.get("totals").is_some();
    if let Some(stated) = table.get("deletable") {
        if has_totals && stated.boolean()? {
            return Err(stated.error("a record with totals cannot be deleted, because they remain"));
        }
        return Ok(!stated.boolean()?);
    }

    let needs_protection = |field: &Field| field.is_fixed && !is_in_key(space, field);
    Ok(has_totals || space.is_enforced() && space.fields.iter().any(needs_protection))
}

/// Checks that a rule can build the keys that `field` refers to.
fn check_references(field: &Field, compiler: &Compiler<'_>) -> Result<(), String> {
    for column in field.columns() {
        check_references(column, compiler)?;
    }
    let Some(target) = target(compiler.spaces, &field.kind) else {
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

    for (field, separator) in key_fields(compiler.spaces, space, template) {
        let Some(separator) = separator else {
            continue;
        };

        let target_key = target(compiler.spaces, &field.kind).and_then(|to| to.key.as_ref());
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
