//! Interprets the stored data of `share` that lacks fields which are written today.
//!
//! That data consists of the schemas on the ledger and the bindings in the publication's comment.
//! Neither is converted in place. Each gets its missing fields when its table is next shared.

use std::collections::BTreeMap;

use super::super::Halt;
use super::Plan;
use super::check::compare_all;
use super::entry::{Entries, Entry, assign_names};
use super::filter::{SETTINGS, Settings};
use super::selection::Selection;

/// The settings that a filter has taken from the role, if it was stored without its settings.
const ROLE_SETTINGS: [&str; 4] = ["search_path", "timezone", "datestyle", "lc_monetary"];

impl Entry {
    /// Returns whether the entry does not name its source table, which then has the entry's name.
    pub(super) fn lacks_origin(&self) -> bool {
        self.origin.name.is_empty()
    }

    /// Returns the schema and name of the source table. `name` is that of the entry.
    pub(super) fn source_name(&self, name: &str) -> (String, String) {
        if self.lacks_origin() {
            return ("public".into(), name.into());
        }
        (self.origin.schema.clone(), self.origin.name.clone())
    }

    /// Returns whether the entry is restricted, but does not say whether that includes a condition.
    pub(super) fn lacks_selection(&self) -> bool {
        self.is_restricted() && self.origin.selection.is_none()
    }
}

/// Returns the settings of a filter that was stored without them. `defaults` are the role's.
pub(super) fn implied_settings(defaults: BTreeMap<String, String>) -> Settings {
    let ours = SETTINGS.map(|(name, value)| (name.into(), value.into()));
    let mut settings = BTreeMap::from(ours);
    let is_used = |(name, _): &(String, String)| ROLE_SETTINGS.contains(&&name[..]);
    settings.extend(defaults.into_iter().filter(is_used));
    settings.into_iter().collect()
}

/// Returns whether two printed conditions have the same constants. For a filter that was stored
/// without its settings, nothing else can show that it was read with other ones.
pub(super) fn has_same_constants(old_sql: &str, new_sql: &str) -> bool {
    fn constants(sql: &str) -> impl Iterator<Item = &str> {
        sql.split('\'').skip(1).step_by(2)
    }
    constants(old_sql).eq(constants(new_sql))
}

/// Returns the tables whose entries lack their selection, and of which `selection` has exactly the
/// columns and rows that are on the ledger. These continue after a restore without `--widen`.
pub(super) async fn unchanged_tables(
    plan: &Plan<'_>,
    selection: &Selection,
    entries: &Entries,
) -> Result<Vec<String>, Halt> {
    let mut found = Vec::new();
    let names = assign_names(&selection.tables, entries);
    for (table, name) in selection.tables.iter().zip(names) {
        // The entry does not say whether there was a condition, so assume that there was.
        let is_candidate = |entry: &Entry| {
            entry.lacks_selection()
                && table.is_filtered()
                && entry.hides_columns() == table.hides_columns()
        };
        if entries.get(&name).is_some_and(is_candidate) {
            found.push(name);
        }
    }

    if !found.is_empty() {
        let mut equal = compare_all(plan, false).await?;
        equal.retain(|checked| checked.rows > 0 && checked.differences_count == 0);
        found.retain(|name| {
            equal
                .iter()
                .any(|checked| checked.table == format!("{}.{name}", plan.owner))
        });
    }
    Ok(found)
}
