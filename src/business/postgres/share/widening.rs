//! Stops a start of `share` that would disclose rows or columns which were hidden before.
//!
//! Shared data cannot be taken back, so `share` lists what would be added, with a code that the
//! operator must repeat in `--widen`. The code depends on the list and on the previous run. An
//! option that is left in a service's command line therefore permits nothing later.
//!
//! `restriction` compares the arguments with the stored bindings. This file adds what only the
//! ledger remembers: restrictions whose bindings are lost, and those of the member's audiences.

use std::collections::BTreeMap;

use consortium_client::confidential::Keyring;
use consortium_confidential::Names;
use consortium_tables::{Place, Schema, space_of};

use super::super::Halt;
use super::super::compare::{LedgerReader, State};
use super::super::connect::quoted;
use super::super::halt::plain;
use super::Plan;
use super::entry::{Entries, Entry, assign_names, possible_names, short_hash};
use super::restriction::Bindings;
use super::selection::Selection;
use super::source::SourceSession;
use super::table::{SourceColumn, Table};

/// Lists what `selection` adds to the tables `entries` of the same readers. `publication` is the
/// value of `--publication`, and `unchanged` is the result of `migrate::unchanged_tables`.
pub(super) fn of_own_tables(
    selection: &Selection,
    entries: &Entries,
    publication: Option<&str>,
    unchanged: &[String],
) -> Vec<String> {
    let mut additions = selection.additions.clone();
    let names = assign_names(&selection.tables, entries);
    for (name, entry) in entries {
        let origin = &entry.origin;
        let is_lost =
            entry.is_restricted() && !selection.was_bound(origin) && !unchanged.contains(name);
        let left_publication = origin
            .publication
            .as_deref()
            .filter(|earlier| Some(*earlier) != publication);

        let count = additions.len();
        for (table, its_name) in selection.tables.iter().zip(&names) {
            // The same rows can return under the name of a partition, or of a partitioned table.
            let overlaps = table.overlaps(origin.oid);
            let is_new = !entries.get(its_name).is_some_and(Entry::is_live);
            let has_its_rows = its_name == name || overlaps && is_new;
            // A change to a publication that shares partitions must not silently end their table.
            if !has_its_rows || table.is_held() && publication.is_none() {
                continue;
            }

            let new_columns = new_columns(table, entry);
            let why = if entry.is_restricted() && publication.is_some() {
                "it was shared with --where or --columns before, which --publication does not apply"
                    .into()
            } else if is_lost {
                "its stored --where and --columns are lost, and their names may refer to other \
                 columns now"
                    .into()
            } else if entry.is_restricted()
                && its_name != name
                && table.definition.oid != origin.oid
            {
                format!("its rows were restricted under the name {name}")
            } else if let Some(left) = left_publication
                && (origin.is_filtered || !new_columns.is_empty())
            {
                format!("the publication {left} restricted it before")
            } else {
                continue;
            };
            additions.push(format!("{} ({why})", table.describe()));
            let describe =
                |column| format!("{}: the column {column}, which was hidden", table.target());
            additions.extend(new_columns.iter().map(describe));
        }

        if is_lost && entry.is_live() && additions.len() == count {
            additions.push(format!(
                "{name}, if it is selected later (its stored --where and --columns are lost)"
            ));
        }
    }
    additions
}

/// Returns the quoted names of the selected columns of `table` that the readers of `entry` lack.
fn new_columns(table: &Table, entry: &Entry) -> Vec<String> {
    let is_shared = |column: &SourceColumn| {
        if table.definition.oid == entry.origin.oid {
            entry.origin.numbers.contains(&column.number)
        } else {
            entry
                .schema
                .columns
                .iter()
                .any(|shared| shared.name == column.name)
        }
    };
    let new = table.columns.iter().filter(|column| !is_shared(column));
    new.map(|column| quoted(&column.name)).collect()
}

/// Lists the tables that were shared from another database than `identity`, and in which a column
/// that is held back may have taken the name of a shared one since.
pub(super) fn of_restored_tables(
    selection: &Selection,
    entries: &Entries,
    identity: &str,
) -> Vec<String> {
    let mut additions = Vec::new();
    let names = assign_names(&selection.tables, entries);
    for (table, name) in selection.tables.iter().zip(names) {
        let is_doubtful = |entry: &Entry| {
            entry.origin.source != identity && !entry.lacks_origin() && !entry.has_places_of(table)
        };
        if !table.is_held() && entries.get(&name).is_some_and(is_doubtful) {
            additions.push(format!(
                "{} (these columns had other places before the restore, so their names may refer \
                 to other columns now)",
                table.describe()
            ));
        }
    }
    additions
}

/// Lists the tables that are new to these readers, and that one of the member's `audiences` gets
/// with a protection which is missing here. The keys are their OIDs.
pub(super) async fn of_new_tables(
    plan: &Plan<'_>,
    source: &SourceSession,
    selection: &Selection,
    entries: &Entries,
    audiences: &[String],
) -> Result<BTreeMap<u32, String>, Halt> {
    // `--end` leaves the entries live, although their readers have received nothing since.
    let is_continued = source.has_slot_or_publication().await?;

    let mut tables = Vec::new();
    let names = assign_names(&selection.tables, entries);
    for (table, name) in selection.tables.iter().zip(names) {
        let is_shared = is_continued && entries.get(&name).is_some_and(Entry::is_live);
        let has_every_protection =
            plan.is_for_audience() && table.is_filtered() && table.hides_columns();
        if !is_shared && !has_every_protection && table.flaw.is_none() {
            tables.push(table);
        }
    }

    let mut ledger = plan.ledger.clone();
    ledger.set_keyring(Keyring::new(&plan.client, None));
    let mut additions = BTreeMap::new();
    for audience in audiences.iter().filter(|audience| **audience != plan.owner) {
        if tables.is_empty() {
            break;
        }

        let theirs = entries_of(&ledger, source, audience).await?;
        let bindings = source.bindings_of(audience).await?;
        tables.retain(|table| {
            let why = match &theirs {
                None => format!("this key cannot read how {audience} restricts it"),
                Some(theirs) => {
                    let theirs = Protection::in_audience(theirs, &bindings, table);
                    let Some(missing) = theirs.missing_from(Protection::of(plan, table)) else {
                        return true;
                    };
                    format!("{audience} gets {missing}")
                }
            };
            additions.insert(
                table.definition.oid,
                format!("{} ({why})", table.describe()),
            );
            false
        });
    }
    Ok(additions)
}

/// The ways in which a table is protected, none of which replaces another. Audiences are meant to
/// differ in their conditions and lists, so only the absence of these suggests a mistake.
#[derive(Clone, Copy, Default)]
struct Protection {
    is_encrypted: bool,
    is_filtered: bool,
    hides_columns: bool,
}

impl Protection {
    fn of(plan: &Plan<'_>, table: &Table) -> Self {
        Self {
            is_encrypted: plan.is_for_audience(),
            is_filtered: table.is_filtered(),
            hides_columns: table.hides_columns(),
        }
    }

    /// Returns how the audience with these `entries` and `bindings` protects the rows of `table`,
    /// under any name.
    fn in_audience(entries: &Entries, bindings: &Bindings, table: &Table) -> Self {
        let mut found = Self::default();
        let definition = &table.definition;
        let names = Vec::from_iter(possible_names(definition));

        for (name, entry) in entries {
            let origin = &entry.origin;
            let has_its_name = origin.schema == definition.schema
                && (origin.name == definition.name || names.contains(name));
            if has_its_name || table.overlaps(origin.oid) {
                found.is_encrypted = true;
                found.is_filtered |= origin.is_filtered || entry.lacks_selection();
                found.hides_columns |= entry.hides_columns();
            }
        }

        // Only its binding remembers a table after another one has taken over its entry.
        for (_, binding) in bindings.iter().filter(|(oid, _)| table.overlaps(**oid)) {
            let listed = binding.numbers.as_ref();
            found.is_encrypted = true;
            found.is_filtered |= binding.filter.is_some();
            found.hides_columns |=
                listed.is_some_and(|numbers| numbers.len() < table.columns.len());
        }
        found
    }

    /// Describes a protection that `other` lacks.
    fn missing_from(self, other: Self) -> Option<&'static str> {
        if self.is_filtered && !other.is_filtered {
            Some("only some rows")
        } else if self.hides_columns && !other.hides_columns {
            Some("only some columns")
        } else {
            (self.is_encrypted && !other.is_encrypted).then_some("it encrypted")
        }
    }
}

/// Returns the tables of `audience`, or `None` if our key cannot read all of its space. The whole
/// space is read because its keys are hidden, and a renamed table's earlier name is unknown.
async fn entries_of(
    ledger: &LedgerReader,
    source: &SourceSession,
    audience: &str,
) -> Result<Option<Entries>, Halt> {
    let keyring = ledger.keyring()?;
    let prefix = space_of(audience);
    let mut entries = Entries::new();
    let space = keyring.space(prefix.as_bytes()).await?;

    // `share` uses no other kind of space.
    let Some(space) = space.filter(|space| !space.is_removed && space.names == Names::Hidden)
    else {
        return Ok(Some(entries));
    };
    if !space.readers.contains_key(&keyring.client().public()) {
        return Ok(None);
    }

    let schemas = Place::Schema("").key(audience);
    let mut stored = ledger.stored(&prefix, State::Since(0));
    while let Some((stored_key, version)) = stored.next().await? {
        let Ok((key, json)) = ledger.open(&stored_key, &version).await? else {
            return Ok(None);
        };
        if let Some(name) = key.strip_prefix(&schemas)
            && let Ok(schema) = Schema::read(&json)
        {
            // The OID is still valid if the audience was last shared before a failover.
            let origin = schema.origin.as_ref();
            let identity = origin.and_then(|origin| origin["source"].as_str());
            let identity = identity.filter(|identity| source.has_had_identity(identity));
            let identity = identity.unwrap_or(&source.identity).to_owned();
            entries.insert(name.into(), Entry::new(schema, &identity));
        }
    }
    Ok(Some(entries))
}

/// Returns the code with which the operator confirms what `text` describes.
pub(super) fn code_of(text: &str) -> String {
    short_hash(text)[..8].into()
}

/// Fails unless there are no `additions` for `readers`, or their code is `given`. `run` is that of
/// the position on the ledger.
pub(super) fn confirm(
    additions: &[String],
    readers: &str,
    run: u32,
    given: &[String],
) -> Result<(), Halt> {
    let code = code_of(&format!("{run} {readers} {}", additions.join("\0")));
    if additions.is_empty() || given.contains(&code) {
        return Ok(());
    }

    let list: Vec<String> = additions.iter().map(|addition| plain(addition)).collect();
    Err(Halt::stop(
        format!(
            "{readers} could get data that was hidden before:\n  {}",
            list.join("\n  ")
        ),
        format!(
            "shared data cannot be taken back, so check --for, --where and --columns. If you mean \
             to share this, add --widen {code}"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_permits_one_list_for_the_same_readers_once() {
        let list = ["the column cost".to_owned()];
        let Err(Halt::Stop(what, next)) = confirm(&list, "bob", 1, &[]) else {
            panic!("an addition needs a code");
        };
        assert!(what.contains("the column cost"));
        let code = &[next.rsplit(' ').next().unwrap().to_owned()];
        assert_eq!(confirm(&list, "bob", 1, code), Ok(()));
        assert_eq!(confirm(&[], "bob", 2, code), Ok(()));
        for (list, readers, run) in [
            (&list, "bob", 2),
            (&list, "carol", 1),
            (&["all rows".into()], "bob", 1),
        ] {
            let refused = confirm(list, readers, run, code);
            assert!(matches!(refused, Err(Halt::Stop(_, next)) if next.contains("--widen")));
        }
    }
}
