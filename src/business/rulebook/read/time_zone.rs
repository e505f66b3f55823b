//! Reads the time zone in which a rulebook's dates are meant.

use consortium_rules::unstable::is_time_zone;

use super::item::Item;
use crate::error::Error;

/// The rule of a rulebook that names no zone.
pub(super) const UTC: &str = "UTC0";

const ZONES: &str = include_str!("time_zones.txt");

/// Returns the zone as a rule of the POSIX variable `TZ`, which is what the ledger's rules take.
pub(super) fn rule(item: Item<'_>) -> Result<String, Error> {
    let name = item.string()?;
    if let Some((rule, _)) = named_zones().find(|(_, known)| *known == name) {
        return Ok(rule.into());
    }
    if is_time_zone(name) && (name.contains(',') || name.starts_with('<')) {
        return Ok(name.into());
    }

    // POSIX would take "UTC+2" for two hours behind UTC, so a fixed offset needs its long form.
    Err(item.must_be(
        "a zone such as \"Europe/London\", or a rule of the variable TZ such as \
         \"GMT0BST,M3.5.0/1,M10.5.0\" or \"<+02>-2\"",
    ))
}

/// Returns each rule with the name of a zone that follows it.
fn named_zones() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = ZONES.lines().filter(|line| !line.starts_with('#'));
    lines.flat_map(|line| {
        let (rule, names) = line.split_once(' ').expect("a rule must have a zone");
        names.split(' ').map(move |name| (rule, name))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_named_zone_has_a_valid_rule() {
        assert!(super::named_zones().count() > 400);
        for (rule, name) in super::named_zones() {
            assert!(super::is_time_zone(rule), "{name}");
        }
    }
}
