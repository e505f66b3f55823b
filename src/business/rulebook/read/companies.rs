//! Reads which companies a rulebook knows: those that it names, its groups, and whether it is open
//! to companies that join later.
//!
//! A group is only an abbreviation. Its name is replaced with its companies before the spaces are
//! read, so the ledger and the rest of this crate see ordinary lists.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::is_signer_name;
use consortium_records::Who;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

use super::fields;
use super::item::{Item, Table};
use crate::error::Error;
use crate::field::{Companies, Field, Kind};
use crate::kind::NAMED_KINDS;
use crate::space::{Space, owners};

/// The companies of each group, by the group's name.
pub(crate) type Groups = BTreeMap<String, BTreeSet<String>>;

/// The words that already have a meaning in a list of writers or in a rule.
const TAKEN_NAMES: [&str; 10] = [
    "everybody",
    "key",
    "old",
    "new",
    "now",
    "today",
    "height",
    "signers",
    "changes",
    "written",
];

/// Reads the table `groups` at the `top` of a file.
pub(super) fn groups(top: &Table<'_>) -> Result<Groups, Error> {
    let items = top.entries("groups")?;
    let mut groups = Groups::new();
    for item in &items {
        let name = fields::name(*item)?;
        let is_type = NAMED_KINDS.iter().any(|(kind, _)| *kind == name);
        if is_type || TAKEN_NAMES.contains(&name) {
            return Err(
                item.key_error(&format!("'{name}' already has a meaning: rename the group"))
            );
        }

        let mut companies = BTreeSet::new();
        for entry in item.list()? {
            let company = company(entry)?;
            if items.iter().any(|group| group.name() == company) {
                return Err(entry.error(&format!("{company} is a group: list its companies")));
            }
            companies.insert(company.to_owned());
        }
        if companies.is_empty() {
            return Err(item.must_be("a list of at least one company"));
        }
        groups.insert(name.to_owned(), companies);
    }
    Ok(groups)
}

fn company(item: Item<'_>) -> Result<&str, Error> {
    let name = item.string()?;
    if !is_signer_name(name) || !matches!(name.parse(), Ok(Who::Member(_))) {
        return Err(item.error(&format!("'{name}' cannot be the name of a member")));
    }
    Ok(name)
}

/// Replaces the groups in every setting of `document` that lists companies.
pub(super) fn replace_groups(document: &mut DeTable<'_>, groups: &Groups) {
    for space in tables_in(document, "spaces") {
        for setting in ["owner", "writers", "readers"] {
            replace_in(space, setting, groups);
        }
        for field in tables_in(space, "fields") {
            replace_in(field, "readers", groups);
        }
        for action in tables_in(space, "actions") {
            replace_in(action, "by", groups);
        }
    }
}

/// Returns the tables in the table `name`. Anything else is reported when the file is read.
fn tables_in<'t, 'i>(parent: &'t mut DeTable<'i>, name: &str) -> Vec<&'t mut DeTable<'i>> {
    let Some(DeValue::Table(table)) = parent.get_mut(name).map(Spanned::get_mut) else {
        return Vec::new();
    };

    let mut tables = Vec::new();
    for (_, value) in table.iter_mut() {
        if let DeValue::Table(inner) = value.get_mut() {
            tables.push(inner);
        }
    }
    tables
}

fn replace_in(table: &mut DeTable<'_>, setting: &str, groups: &Groups) {
    let Some(value) = table.get_mut(setting) else {
        return;
    };
    let entries = match value.get_ref().as_array() {
        Some(list) => list.to_vec(),
        None if setting == "owner" => vec![value.clone()],
        None => return,
    };
    if !entries.iter().any(|entry| expand(entry, groups).is_some()) {
        return;
    }

    // Groups may overlap, with each other and with the names that the list states.
    let stated = entries.iter().filter_map(|entry| entry.get_ref().as_str());
    let mut listed = BTreeSet::from_iter(stated.map(str::to_owned));
    let mut replaced = Vec::new();
    for entry in entries {
        let Some(names) = expand(&entry, groups) else {
            replaced.push(entry);
            continue;
        };
        for name in names {
            if listed.insert(name.clone()) {
                replaced.push(Spanned::new(entry.span(), DeValue::String(name.into())));
            }
        }
    }
    *value.get_mut() = DeValue::Array(DeArray::from_iter(replaced));
}

/// Returns the names that `entry` stands for, if it is `GROUP` or `GROUP/CLIENT`.
fn expand(entry: &Spanned<DeValue<'_>>, groups: &Groups) -> Option<Vec<String>> {
    let text = entry.get_ref().as_str()?;
    let (group, client) = text.split_at(text.find('/').unwrap_or(text.len()));
    let companies = groups.get(group)?.iter();
    Some(Vec::from_iter(
        companies.map(|company| format!("{company}{client}")),
    ))
}

/// Returns the companies that the file names in `members`, in a group or in one of `spaces`.
pub(super) fn named(
    top: &Table<'_>,
    groups: &Groups,
    spaces: &[Space],
) -> Result<BTreeSet<String>, Error> {
    let mut members = BTreeSet::from_iter(groups.values().flatten().cloned());
    for item in top.read("members", Item::list)?.unwrap_or_default() {
        let name = item.string()?;
        if !is_signer_name(name) || groups.contains_key(name) {
            return Err(item.error(&format!("'{name}' cannot be the name of a member")));
        }
        members.insert(name.to_owned());
    }

    for space in spaces {
        let owners = owners(&space.owner);
        let readers = space.readers.iter().flatten();
        let named = owners.iter().chain(&space.settings.writers).chain(readers);
        members.extend(named.filter_map(Who::member).map(str::to_owned));
    }
    Ok(members)
}

/// Checks that no field or total of `space` has the name of a group, which would then mean both.
pub(super) fn check_names(space: &Space, item: Item<'_>) -> Result<(), Error> {
    let totals = item.table()?.entries("totals")?;
    let fields = space.fields.iter().map(|field| field.name.as_str());
    let mut names = fields.chain(totals.iter().map(|total| total.name()));
    match names.find(|name| space.company_groups.contains_key(*name)) {
        Some(name) => Err(item.key_error(&format!(
            "{name} names both a group and something in this space: rename one"
        ))),
        None => Ok(()),
    }
}

/// Lets each of `fields` that has the plain type `member` name any company of the ledger.
pub(super) fn open_to_partners(fields: &mut [Field]) {
    for field in fields {
        if let Kind::Lines(columns) = &mut field.kind {
            open_to_partners(columns);
        } else if field.kind == Kind::Member && field.companies == Companies::Named {
            field.companies = Companies::Any;
        }
    }
}
