//! Reads who owns, writes and reads a space, where it lies, and what it retains.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_confidential::PRIVATE;
use consortium_records::{Keep, Mode, READERS_MAX, Rules, TABLES, WRITERS_MAX, Who};
use consortium_rules::{Revision, RuleSet};

use super::item::{Item, Table};
use super::labels::SPACE_SETTINGS;
use crate::error::{Error, suggestion};
use crate::space::{Space, owners};

/// The longest name of a space or field. It leaves room for a suffix in PostgreSQL's 63 bytes.
pub(crate) const NAME_BYTES_MAX: usize = 48;
const PREFIX_BYTES_MAX: usize = 1024;
/// The prefix of a confidential space leaves room for the hash of a hidden name.
const CONFIDENTIAL_PREFIX_BYTES_MAX: usize = 960;

const SETTINGS: [&str; 18] = [
    "description",
    "owner",
    "writers",
    "readers",
    "prefix",
    "prefix_hex",
    "hide_keys",
    "forgettable",
    "mode",
    "deletable",
    "finished",
    "keep_versions",
    "keep_for",
    "key",
    "fields",
    "totals",
    "rules",
    "cases",
];

pub(crate) const MODES: [(&str, Mode); 3] = [
    ("changeable", Mode::Change),
    ("append-only", Mode::Grow),
    ("once", Mode::Once),
];

/// The units of `keep_for` in seconds. A year has 365.25 days, as in `--keep-for`.
pub(crate) const UNITS: [(&str, u32); 5] = [
    ("year", 31_557_600),
    ("day", 86_400),
    ("hour", 3600),
    ("minute", 60),
    ("second", 1),
];

/// Reads a space without its fields, rules and cases.
pub(super) fn space(item: Item<'_>) -> Result<Space, Error> {
    let name = item.name();
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
    let is_valid = name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(is_allowed)
        && name.len() <= NAME_BYTES_MAX;
    if !is_valid {
        return Err(item.key_error(&format!(
            "'{name}' cannot name a space, because it also names an SQL table: use up to 48 \
             lower-case letters, digits and _, beginning with a letter, and set prefix if the keys \
             begin otherwise"
        )));
    }

    let table = item
        .table()?
        .only(&[&SETTINGS[..], &SPACE_SETTINGS].concat())?;
    let Some(owner) = table.read("owner", owner)? else {
        return Err(item.key_error(&format!("the space {name} needs owner = \"MEMBER\"")));
    };
    let readers = table.read("readers", |item| readers(item, &owner))?;
    let is_confidential = readers.is_some();

    let hides_keys = table.flag("hide_keys")?;
    if hides_keys && !is_confidential {
        let setting = table.get("hide_keys").unwrap_or(item);
        return Err(setting.key_error("only a confidential space can hide its keys: add readers"));
    }

    Ok(Space {
        name: name.into(),
        prefix: prefix(item, &table, &owner, is_confidential)?,
        description: table.read("description", Item::prose)?,
        label: None,
        columns: Vec::new(),
        sums: Vec::new(),
        amount: None,
        actions: Vec::new(),
        settings: settings(&table, &owner, is_confidential)?,
        owner,
        readers,
        hides_keys,
        key: None,
        finished: None,
        fields: Vec::new(),
        written_rules: Vec::new(),
        rule_set: RuleSet::large(Revision::Second),
        groups: Vec::new(),
        private_rules: Vec::new(),
        change_rules: Vec::new(),
        whole_rules: RuleSet::large(Revision::Second),
        type_rules: RuleSet::large(Revision::Second),
        generated: Vec::new(),
        writer_fields: Vec::new(),
        totals: Vec::new(),
        figures: Vec::new(),
        kept_totals: Vec::new(),
        formulas: Vec::new(),
        company_groups: Arc::default(),
        is_deletable: true,
        takes_absent_for_null: false,
        has_text_in_keys: false,
        cases: Vec::new(),
        line: item.key_error("").line,
        rule_lines: Vec::new(),
        rule_sources: Vec::new(),
    })
}

fn who(item: Item<'_>) -> Result<Who, Error> {
    let who = item.string()?.parse::<Who>();
    let who = who.map_err(|error| item.error(&error.to_string()))?;
    if who.member().is_some_and(|member| member.contains(',')) {
        return Err(item.error("write several names as a list, such as [\"alice\", \"bob\"]"));
    }
    Ok(who)
}

fn names(item: Item<'_>) -> Result<BTreeSet<Who>, Error> {
    let mut names = BTreeSet::new();
    for entry in item.list()? {
        if let Some(repeated) = names.replace(who(entry)?) {
            return Err(entry.error(&format!("this list has {repeated} twice")));
        }
    }
    Ok(names)
}

fn owner(item: Item<'_>) -> Result<Who, Error> {
    let owners = if item.value().is_array() {
        Vec::from_iter(names(item)?)
    } else {
        vec![who(item)?]
    };

    match &owners[..] {
        [] | [Who::Everybody] => return Err(item.error("a space must have a specific owner")),
        [only] => return Ok(only.clone()),
        _ => {}
    }

    if !owners.iter().all(|who| matches!(who, Who::Member(_))) {
        return Err(item.error("joint owners must be members, and not clients or keys"));
    }
    let joint = Vec::from_iter(owners.iter().map(Who::to_string)).join(",");
    let too_long = "the names of joint owners can have at most 64 bytes, with commas between them";
    joint.parse().map_err(|_| item.error(too_long))
}

fn readers(item: Item<'_>, owner: &Who) -> Result<BTreeSet<Who>, Error> {
    let mut readers = names(item)?;
    if readers.contains(&Who::Everybody) {
        return Err(item.error(
            "readers makes a space confidential, so it cannot include everybody: leave it out if \
             all members may read the space",
        ));
    }

    readers.extend(owners(owner));
    if readers.len() > READERS_MAX {
        return Err(item.error("a space can have at most 32 readers, including its owners"));
    }
    Ok(readers)
}

fn writers(item: Item<'_>) -> Result<BTreeSet<Who>, Error> {
    let writers = names(item)?;
    if writers.len() > WRITERS_MAX {
        return Err(item.error("a space can have at most 32 writers"));
    }
    Ok(writers)
}

fn settings(table: &Table<'_>, owner: &Who, is_confidential: bool) -> Result<Rules, Error> {
    let is_forgettable = table.flag("forgettable")?;
    let mode = table.read("mode", |item| mode(item, is_confidential || is_forgettable))?;
    let writers = table.read("writers", writers)?;
    let versions = table.read("keep_versions", |item| item.integer(1, u32::MAX.into()))?;

    Ok(Rules {
        writers: writers.unwrap_or_else(|| owners(owner)),
        mode: mode.unwrap_or_default(),
        keep: Keep {
            versions: versions.unwrap_or(0),
            seconds: table.read("keep_for", seconds)?.unwrap_or(0),
        },
        is_forgettable,
    })
}

fn mode(item: Item<'_>, hides_values: bool) -> Result<Mode, Error> {
    let name = item.string()?;
    let Some((_, mode)) = MODES.into_iter().find(|(known, _)| *known == name) else {
        let advice = suggestion(name, MODES.map(|(known, _)| known));
        return Err(item.error(&format!("unknown mode '{name}': {advice}")));
    };

    if mode == Mode::Grow && hides_values {
        return Err(item.error("a confidential or forgettable space cannot be append-only"));
    }
    Ok(mode)
}

/// Reads a duration such as `90 days`.
fn seconds(item: Item<'_>) -> Result<u32, Error> {
    let read = |text: &str| {
        let (count, unit) = text.split_at(text.find(|next: char| !next.is_ascii_digit())?);
        let unit = unit.strip_prefix(' ').unwrap_or(unit);
        let unit = unit.strip_suffix('s').unwrap_or(unit);
        let (_, unit_seconds) = UNITS.into_iter().find(|(name, _)| *name == unit)?;
        count.parse::<u32>().ok()?.checked_mul(unit_seconds)
    };

    match item.value().as_str().and_then(read) {
        Some(seconds) if seconds > 0 => Ok(seconds),
        _ => Err(item.must_be(
            "a number of years, days, hours, minutes or seconds, such as \"90 days\", from 1 \
             second to 136 years",
        )),
    }
}

/// Returns the prefix of a space that does not state one. A confidential space that a key owns has
/// no default.
pub(crate) fn default_prefix(name: &str, owner: &Who, is_confidential: bool) -> Option<String> {
    if !is_confidential {
        return Some(format!("{name}/"));
    }
    let first_owner = owner.member()?.split(',').next()?;
    Some(format!("{PRIVATE}{first_owner}/{name}/"))
}

fn prefix(
    space: Item<'_>,
    table: &Table<'_>,
    owner: &Who,
    is_confidential: bool,
) -> Result<Bytes, Error> {
    let (item, prefix) = match (table.get("prefix"), table.get("prefix_hex")) {
        (Some(_), Some(item)) => return Err(item.key_error("give either prefix or prefix_hex")),
        (Some(item), None) => (item, item.printable()?.into()),
        (None, Some(item)) => {
            let bytes = hex::decode(item.string()?);
            (
                item,
                bytes.map_err(|_| item.must_be("pairs of hex digits"))?,
            )
        }
        (None, None) => {
            let default = default_prefix(space.name(), owner, is_confidential);
            let missing = || space.key_error("a confidential space that a key owns needs a prefix");
            (space, default.ok_or_else(missing)?.into_bytes())
        }
    };

    match prefix_flaw(&prefix, is_confidential) {
        Some(flaw) => Err(item.error(flaw)),
        None => Ok(prefix.into()),
    }
}

fn prefix_flaw(prefix: &[u8], is_confidential: bool) -> Option<&'static str> {
    if !(1..=PREFIX_BYTES_MAX).contains(&prefix.len()) {
        return Some("a prefix must have 1 to 1,024 bytes");
    }
    if prefix.starts_with(TABLES.as_bytes()) || TABLES.as_bytes().starts_with(prefix) {
        return Some("_tables/ is reserved for shared tables: choose another prefix");
    }
    if !is_confidential {
        return None;
    }

    let private = prefix.strip_prefix(PRIVATE.as_bytes()).unwrap_or_default();
    if !private.contains(&b'/') {
        return Some("the prefix of a space with readers must begin with _private/OWNER/");
    }
    if prefix.len() > CONFIDENTIAL_PREFIX_BYTES_MAX {
        return Some("the prefix of a confidential space can have at most 960 bytes");
    }
    None
}
