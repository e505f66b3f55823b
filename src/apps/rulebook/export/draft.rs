//! Edits the text of a rulebook, and leaves its comments and its layout as they are.

use std::collections::BTreeSet;

use consortium_application::records::Who;
use consortium_rules::{Rule, is_deceptive};
use toml_edit::{DocumentMut, Item, Table, TableLike, Value};

use super::{ExistingSpace, values};
use crate::book::Rulebook;
use crate::error::Error;
use crate::field::{Field, Kind};
use crate::kind::has_kind;
use crate::read::{default_prefix, normalized};
use crate::space::{Space, owners};

/// The rest of the comment for a space whose fields of the type `member` have become choices.
const MEMBERS_REPLACED: &str = " the export replaced the type \"member\" with one_of.\n\
    # This file now names companies that the ledger's rules for those fields do not allow.\n\
    # To allow them too, change the type back to \"member\".\n";

/// A rulebook that is being changed.
pub(super) struct Draft<'a> {
    document: DocumentMut,
    /// What the text declared before the first change.
    before: &'a Rulebook,
}

impl<'a> Draft<'a> {
    pub(super) fn new(text: &str, before: &'a Rulebook) -> Result<Self, Error> {
        let document = normalized(text).parse::<DocumentMut>();
        let document = document.map_err(|error| Error::at(text, 0, error.message()))?;
        Ok(Self { document, before })
    }

    pub(super) fn to_text(&self) -> String {
        self.document.to_string().trim_start_matches('\n').into()
    }

    /// Changes the text so that it declares `spaces`, and assumes that their types still apply.
    pub(super) fn describe(&mut self, spaces: &[ExistingSpace]) {
        let before = self.before;
        let current = |space: &Space| spaces.iter().find(|found| found.prefix == space.prefix);
        let can_refer_to = |name: &str| {
            let target = before.spaces.iter().find(|space| space.name == name);
            target.and_then(current).is_some_and(|to| !to.hides_keys)
        };
        let is_broken =
            |kind: &Kind| matches!(kind, Kind::Reference { space } if !can_refer_to(space));

        for space in &before.spaces {
            let Some(existing) = current(space) else {
                self.remove_space(&space.name);
                continue;
            };

            let private = Vec::from_iter(space.private_rules.iter().filter(|rule| rule.is_written));
            let stored = space.rule_set.rules();
            let generated = &stored[..stored.len() + private.len() - space.written_rules.len()];
            let written = existing.rule_set.rules().strip_prefix(generated);
            let table = self.space(&space.name);
            write_settings(table, &space.name, existing, Some(space));
            match written {
                // Private rules can stand between the others, and should stay in their places.
                Some(rules) if !private.is_empty() && rules == &stored[generated.len()..] => {}
                Some(rules) if !space.fields.iter().any(|field| has_kind(field, &is_broken)) => {
                    let is_private =
                        |rule: &&Rule| private.iter().any(|own| own.message == rule.message());
                    let kept = space.whole_rules.rules()[space.generated_count()..].iter();
                    let all = rules.iter().chain(kept.filter(is_private));
                    write_rules(table, &Vec::from_iter(all.cloned()), &space.written_rules);
                }
                Some(_) | None => self.remove_types(existing),
            }
        }

        for existing in spaces {
            if self.declared(existing).is_none() {
                self.add_space(existing);
            }
        }
        self.keep_members(spaces);
    }

    /// Replaces the fields and the key of a space with the rules that the ledger has for it.
    pub(super) fn remove_types(&mut self, existing: &ExistingSpace) {
        let Some(space) = self.declared(existing) else {
            return;
        };

        if self.space(&space.name).contains_key("fields") {
            let trailing = self.document.trailing().as_str().unwrap_or_default();
            let trailing = format!(
                "{trailing}\n# The export removed the types of the space {}, because the ledger's \
                 rules differ from them.\n",
                space.name
            );
            self.document.set_trailing(trailing);
        }

        self.remove_dependents(&space.name);
        let table = self.space(&space.name);
        for setting in ["key", "deletable", "finished", "fields", "totals"] {
            table.remove(setting);
        }
        write_rules(table, existing.rule_set.rules(), &[]);

        // The cases can no longer derive their keys.
        for (table, test) in cases(table).into_iter().zip(&space.cases) {
            let example = &test.steps[0].case.example;
            if space.key.is_some() && !test.has_steps && !table.contains_key("key") {
                let name = &example.key[example.space.len()..];
                set(table, "key", Some(values::string(name)));
            }
        }
    }

    /// Removes the columns and the actions that need the fields of the space `name`.
    fn remove_dependents(&mut self, name: &str) {
        for setting in ["columns", "sums", "amount"] {
            self.space(name).remove(setting);
        }

        for space in &self.before.spaces {
            for action in &space.actions {
                let is_dependent = action.target == name || action.inputs.contains_key(name);
                if is_dependent && self.spaces().contains_key(&space.name) {
                    subtable(self.space(&space.name), "actions").remove(&action.name);
                }
            }
        }
    }

    fn declared(&self, existing: &ExistingSpace) -> Option<&'a Space> {
        let mut spaces = self.before.spaces.iter();
        spaces.find(|space| space.prefix == existing.prefix)
    }

    fn spaces(&mut self) -> &mut dyn TableLike {
        subtable(self.document.as_table_mut(), "spaces")
    }

    fn space(&mut self, name: &str) -> &mut dyn TableLike {
        subtable(self.spaces(), name)
    }

    fn add_space(&mut self, existing: &ExistingSpace) {
        let spaces = self.spaces();
        let name = values::space_name(&existing.prefix, |name| spaces.contains_key(name));

        let table = self.space(&name);
        write_settings(table, &name, existing, None);
        write_rules(table, existing.rule_set.rules(), &[]);
    }

    /// Removes a space, and its entries from the test cases of the others.
    fn remove_space(&mut self, name: &str) {
        self.remove_dependents(name);

        let remove_from = |table: &mut dyn TableLike, setting: &str| {
            if let Some(entries) = table.get_mut(setting).and_then(Item::as_table_like_mut) {
                entries.remove(name);
            }
        };
        remove_from(self.document.as_table_mut(), "spaces");
        remove_from(self.document.as_table_mut(), "case_state");

        let spaces = self.spaces().iter_mut();
        let spaces = spaces.filter_map(|(_, space)| space.as_table_like_mut());
        for case in spaces.flat_map(cases) {
            for setting in ["state", "puts", "deletes"] {
                remove_from(case, setting);
            }
        }
    }

    /// Keeps the values of the fields of the type `member`, because the ledger's rules list them.
    fn keep_members(&mut self, spaces: &[ExistingSpace]) {
        let before = self.before;
        let is_member = |kind: &Kind| *kind == Kind::Member;
        let lists_members = |space: &&Space| {
            let is_kept = spaces.iter().any(|found| found.prefix == space.prefix);
            is_kept
                && space.is_enforced()
                && space.fields.iter().any(|field| has_kind(field, &is_member))
        };
        let affected = Vec::from_iter(before.spaces.iter().filter(lists_members));
        if affected.is_empty() {
            return;
        }

        let mut named = BTreeSet::new();
        for space in spaces {
            let owners = owners(&space.owner);
            let readers = space.readers.iter().flatten();
            let all = owners
                .iter()
                .chain(space.settings.actual_writers())
                .chain(readers);
            named.extend(all.filter_map(Who::member).map(str::to_owned));
        }

        let listed = self.document.get("members").and_then(Item::as_array);
        let listed = listed.into_iter().flatten().filter_map(Value::as_str);
        named.extend(listed.map(str::to_owned));
        if named.is_subset(&before.members) {
            if named != before.members {
                let members = values::list(&before.members);
                set(self.document.as_table_mut(), "members", Some(members));
            }
            return;
        }

        // A choice between the earlier members compiles to the same rule.
        let mut comments = String::new();
        for space in affected {
            let fields = self.space(&space.name).get_mut("fields");
            if fields.is_some() {
                comments.push_str(&format!(
                    "\n# In the space {},{MEMBERS_REPLACED}",
                    space.name
                ));
            }
            replace_members(fields, &space.fields, &before.members);
        }

        // The fields may be in an inline table, which has no room for a comment.
        let trailing = self.document.trailing().as_str().unwrap_or_default();
        let trailing = format!("{trailing}{comments}");
        self.document.set_trailing(trailing);
    }
}

/// Turns each field of the type `member` into a choice between `members`.
fn replace_members(table: Option<&mut Item>, fields: &[Field], members: &BTreeSet<String>) {
    let Some(table) = table.and_then(Item::as_table_like_mut) else {
        return;
    };

    for field in fields {
        let settings = table.get_mut(&field.name).and_then(Item::as_table_like_mut);
        match (&field.kind, settings) {
            (Kind::Lines(inner), Some(settings)) => {
                replace_members(settings.get_mut("lines"), inner, members);
            }
            (Kind::Member, Some(settings)) => {
                settings.remove("type");
                set(settings, "one_of", Some(values::list(members)));
                settings.fmt();
            }
            (Kind::Member, None) => {
                let choice = Value::from_iter([("one_of", values::list(members))]);
                set(table, &field.name, Some(choice));
            }
            _ => {}
        }
    }
}

/// Writes the settings of `existing` that differ from those that the table declared `before`.
fn write_settings(
    table: &mut dyn TableLike,
    name: &str,
    existing: &ExistingSpace,
    before: Option<&Space>,
) {
    let differs = |is_same: &dyn Fn(&Space) -> bool| !before.is_some_and(is_same);
    let settings = &existing.settings;

    // The defaults of the prefix, the writers and the readers depend on the owner.
    let has_new_owner = differs(&|space| space.owner == existing.owner);
    if has_new_owner {
        set(table, "owner", Some(values::owner(&existing.owner)));
    }
    if has_new_owner || differs(&|space| space.settings.writers == settings.writers) {
        set(
            table,
            "writers",
            Some(values::list(settings.actual_writers())),
        );
    }
    if has_new_owner || differs(&|space| space.readers == existing.readers) {
        set(
            table,
            "readers",
            existing.readers.as_ref().map(values::list),
        );
    }
    write_prefix(table, name, existing);

    let flag = |is_set: bool| is_set.then(|| Value::from(true));
    if differs(&|space| space.hides_keys == existing.hides_keys) {
        set(table, "hide_keys", flag(existing.hides_keys));
    }
    if differs(&|space| space.settings.is_forgettable == settings.is_forgettable) {
        set(table, "forgettable", flag(settings.is_forgettable));
    }
    if differs(&|space| space.settings.mode == settings.mode) {
        set(table, "mode", values::mode(settings.mode));
    }
    if differs(&|space| space.settings.keep.versions == settings.keep.versions) {
        let versions = i64::from(settings.keep.versions);
        set(
            table,
            "keep_versions",
            (versions > 0).then(|| versions.into()),
        );
    }
    if differs(&|space| space.settings.keep.seconds == settings.keep.seconds) {
        set(table, "keep_for", values::duration(settings.keep.seconds));
    }
}

fn write_prefix(table: &mut dyn TableLike, name: &str, existing: &ExistingSpace) {
    let default = default_prefix(name, &existing.owner, existing.readers.is_some());
    let is_stated = table.contains_key("prefix") || table.contains_key("prefix_hex");
    if is_stated || default.is_some_and(|default| default == existing.prefix) {
        return;
    }

    match str::from_utf8(&existing.prefix) {
        Ok(text) if !text.contains(is_deceptive) => {
            set(table, "prefix", Some(values::string(text)));
        }
        Ok(_) | Err(_) => {
            let digits = hex::encode(&existing.prefix);
            set(table, "prefix_hex", Some(values::string(&digits)));
        }
    }
}

/// Makes `rules` the written rules of a space. Those that it already has keep their comments,
/// and their short names if they were `compiled` to the same expression.
fn write_rules(space: &mut dyn TableLike, rules: &[Rule], compiled: &[(String, String)]) {
    if rules.is_empty() {
        space.remove("rules");
        return;
    }

    let table = subtable(space, "rules");
    let mut entries = Vec::new();
    for rule in rules {
        let is_known = compiled.contains(&(rule.message().into(), rule.expression().into()));
        let is_same =
            |item: &Item| is_known || item.as_str().map(str::trim_ascii) == Some(rule.expression());
        let expression = Item::Value(values::expression(rule.expression()));
        entries.push(match table.get_key_value(rule.message()) {
            Some((key, item)) if is_same(item) => (key.clone(), item.clone()),
            Some((key, _)) => (key.clone(), expression),
            None => (values::message(rule.message()), expression),
        });
    }

    table.clear();

    // Through `TableLike`, an inline table would lose the escapes of a message.
    for (key, item) in entries {
        match (space.get_mut("rules"), item) {
            (Some(Item::Value(Value::InlineTable(table))), Item::Value(value)) => {
                table.insert_formatted(&key, value);
            }
            (Some(Item::Table(table)), item) => {
                table.insert_formatted(&key, item);
            }
            _ => unreachable!("the rules must be a table of strings"),
        }
    }
}

/// Sets or removes a setting, and keeps the comments around it.
fn set(table: &mut dyn TableLike, name: &str, value: Option<Value>) {
    let Some(mut value) = value else {
        table.remove(name);
        return;
    };

    if let Some(old) = table.get_mut(name).and_then(Item::as_value_mut) {
        *value.decor_mut() = old.decor().clone();
        *old = value;
    } else {
        table.insert(name, Item::Value(value));
    }
}

/// Returns the table `name`, which is created if it is absent.
fn subtable<'a>(parent: &'a mut dyn TableLike, name: &str) -> &'a mut dyn TableLike {
    if !parent.contains_key(name) {
        let mut table = Table::new();
        table.set_implicit(true);
        parent.insert(name, Item::Table(table));
    }

    let table = parent.get_mut(name).and_then(Item::as_table_like_mut);
    table.expect("the parser must have checked that this is a table")
}

/// Returns the test cases of a space, which can be written as `[[...]]` or as a list.
fn cases(space: &mut dyn TableLike) -> Vec<&mut dyn TableLike> {
    let mut cases: Vec<&mut dyn TableLike> = Vec::new();
    match space.get_mut("cases") {
        Some(Item::ArrayOfTables(tables)) => {
            for table in tables.iter_mut() {
                cases.push(table);
            }
        }
        Some(Item::Value(Value::Array(values))) => {
            for table in values.iter_mut().filter_map(Value::as_inline_table_mut) {
                cases.push(table);
            }
        }
        _ => {}
    }
    cases
}
