//! Writes the rulebook that a ledger can adopt next.
//!
//! The ledger stores only compiled rules, so types, comments and test cases can come only from the
//! rulebook in effect. The export therefore edits that text, and a first export edits an empty one.
//! It sets the edition, and adds each space that the text lacks, with its rules listed in full.

#[cfg(test)]
mod tests;
mod values;

use bytes::Bytes;
use consortium_records::SpaceTerms;
use consortium_rules::{RuleSet, is_deceptive};
use toml_edit::{DocumentMut, Item, Table, Value};

use crate::error::Error;
use crate::read::{default_prefix, normalized};
use crate::rulebook::{Edition, Rulebook};
use crate::space::{Space, owners};

/// No rulebook can describe the spaces.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// The previous text is invalid, or the spaces exceed the limits of a rulebook.
    #[error("the spaces do not fit into a rulebook: {}", .0.message)]
    Invalid(#[from] Error),
    /// The rulebook would declare something else than the ledger has.
    #[error("a rulebook cannot describe the space '{}'", prefix.escape_ascii())]
    #[non_exhaustive]
    Inexact {
        /// The prefix of the space.
        prefix: Bytes,
    },
    /// The ledger does not store which fields are private. A rulebook without them would have
    /// clients send their values as plain text.
    #[error(
        "the space '{}' has private fields, which the rulebook in effect does not declare",
        prefix.escape_ascii()
    )]
    #[non_exhaustive]
    PrivateFields {
        /// The prefix of the space.
        prefix: Bytes,
    },
}

/// Returns the text `previous` in edition 2, together with those of `spaces` that it lacks.
///
/// A text of edition 1 can have settings that edition 2 refuses, and only its authors can replace
/// them. The caller finds those by parsing the result, and with [`Rulebook::refusals`].
///
/// # Errors
///
/// Returns [`ExportError`] if a space cannot be declared exactly as the ledger has it.
pub fn export(previous: &str, spaces: &[SpaceTerms]) -> Result<String, ExportError> {
    let before = Rulebook::parse(previous)?;
    let is_new = |terms: &&SpaceTerms| declared(&before, terms).is_none();
    let added = Vec::from_iter(spaces.iter().filter(is_new));
    if added.is_empty() && before.edition == Edition::Second {
        return Ok(previous.into());
    }

    let document = normalized(previous).parse::<DocumentMut>();
    let mut document = document.map_err(|error| Error::at(previous, 0, error.message()))?;
    for terms in &added {
        add_space(&mut document, terms)?;
    }

    // The edition is set afterwards, so that its own errors do not make the export fail.
    let after = Rulebook::parse(&document.to_string())?;
    for terms in added {
        // A rulebook counts the owners among the readers.
        let mut expected = terms.clone();
        if let Some(readers) = &mut expected.readers {
            readers.extend(owners(&terms.owner));
        }

        if declared(&after, terms).map(Space::terms) != Some(expected) {
            let prefix = terms.prefix.clone();
            return Err(ExportError::Inexact { prefix });
        }
    }

    let Some(edition) = document.get_mut("edition").and_then(Item::as_value_mut) else {
        let text = document.to_string();
        return Ok(format!("edition = 2\n\n{}", text.trim_start_matches('\n')));
    };
    let comments = edition.decor().clone();
    *edition = Value::from(2);
    *edition.decor_mut() = comments;
    Ok(document.to_string())
}

fn declared<'a>(rulebook: &'a Rulebook, terms: &SpaceTerms) -> Option<&'a Space> {
    let space = rulebook.space_of(&terms.prefix);
    space.filter(|space| space.prefix == terms.prefix)
}

fn add_space(document: &mut DocumentMut, terms: &SpaceTerms) -> Result<(), ExportError> {
    let prefix = terms.prefix.clone();
    if terms.settings.has_private_fields() {
        return Err(ExportError::PrivateFields { prefix });
    }
    let rule_set = RuleSet::from_any_bytes(&terms.rule_set);
    let rule_set = rule_set.ok_or(ExportError::Inexact { prefix })?;

    let spaces = document.entry("spaces").or_insert_with(|| {
        let mut table = Table::new();
        table.set_implicit(true);
        Item::Table(table)
    });
    let spaces = spaces.as_table_like_mut();
    let spaces = spaces.expect("the parser must have checked that this is a table");
    let name = values::space_name(&terms.prefix, |name| spaces.contains_key(name));

    let mut table = settings(&name, terms);
    let mut rules = Table::new();
    for rule in rule_set.rules() {
        let expression = Item::Value(values::expression(rule.expression()));
        rules.insert_formatted(&values::message(rule.message()), expression);
    }
    if !rules.is_empty() {
        table.insert("rules", Item::Table(rules));
    }

    let mut space = Item::Table(table);
    if document["spaces"].is_inline_table() {
        space.make_value();
    }
    document["spaces"][&name] = space;
    Ok(())
}

/// Returns the settings of the space `name`, without those that have their defaults.
fn settings(name: &str, terms: &SpaceTerms) -> Table {
    let mut table = Table::new();
    let mut set = |setting: &str, value: Option<Value>| {
        if let Some(value) = value {
            table.insert(setting, Item::Value(value));
        }
    };

    let settings = &terms.settings;
    set("owner", Some(values::owner(&terms.owner)));
    set("writers", Some(values::list(settings.actual_writers())));
    set("readers", terms.readers.as_ref().map(values::list));

    let default = default_prefix(name, &terms.owner, terms.readers.is_some());
    if default.is_none_or(|default| default != terms.prefix) {
        match str::from_utf8(&terms.prefix) {
            Ok(text) if !text.contains(is_deceptive) => set("prefix", Some(values::string(text))),
            Ok(_) | Err(_) => {
                let digits = hex::encode(&terms.prefix);
                set("prefix_hex", Some(values::string(&digits)));
            }
        }
    }

    let flag = |is_set: bool| is_set.then(|| Value::from(true));
    let versions = i64::from(settings.keep.versions);
    set("hide_keys", flag(terms.hides_keys));
    set("forgettable", flag(settings.is_forgettable));
    set("mode", values::mode(settings.mode));
    set("keep_versions", (versions > 0).then(|| versions.into()));
    set("keep_for", values::duration(settings.keep.seconds));
    table
}
