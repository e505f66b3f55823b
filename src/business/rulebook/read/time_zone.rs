//! Reads the time zone in which a rulebook's dates are meant.

use consortium_rules::unstable::is_time_zone;
use toml::de::DeTable;

use super::item::{Item, Table};
use super::normalized;
use crate::error::Error;
use crate::zones::{NamedZone, UTC, unpinned_rule};

impl NamedZone {
    /// Like [`Rulebook::named_zone`](crate::Rulebook::named_zone), without compiling `text`.
    pub fn of_text(text: &str) -> Option<Self> {
        let text = &normalized(text);
        let document = DeTable::parse(text).ok()?;
        let top = Table::new(text, document.get_ref());
        let pins = Table(top.entries("pinned").ok()?);
        read(&top, &pins).ok()?.1
    }
}

/// Returns the zone as a rule of the POSIX variable `TZ`, which is what the ledger's rules take,
/// and with its name if the file gives one.
pub(super) fn read(
    top: &Table<'_>,
    pins: &Table<'_>,
) -> Result<(String, Option<NamedZone>), Error> {
    let Some(item) = top.get("time_zone") else {
        return Ok((UTC.into(), None));
    };
    let name = item.string()?;

    // POSIX would take "UTC+2" for two hours behind UTC, so a fixed offset needs its long form.
    if is_time_zone(name) && (name.contains(',') || name.starts_with('<')) {
        return Ok((name.into(), None));
    }

    // A pin also serves a release whose database does not have the name yet.
    let rule = pins
        .read("time_zone", Item::string)?
        .or_else(|| unpinned_rule(name));
    let Some(rule) = rule.filter(|rule| is_time_zone(rule)) else {
        return Err(item.must_be(
            "a zone such as \"Europe/London\", or a rule of the variable TZ such as \
             \"GMT0BST,M3.5.0/1,M10.5.0\" or \"<+02>-2\"",
        ));
    };

    let zone = NamedZone {
        name: name.into(),
        rule: rule.into(),
    };
    Ok((rule.into(), Some(zone)))
}
