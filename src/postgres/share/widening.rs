//! Stops a start of `share` that would disclose rows or columns which were hidden before.
//!
//! Shared data cannot be taken back, so `share` lists what would be added, with a code that the
//! operator must repeat in `--widen`. The code depends on the list and on the previous run. An
//! option that is left in a service's command line therefore permits nothing later.
//!
//! `restriction` compares the arguments with the stored bindings. This file adds what only the
//! ledger remembers: restrictions whose bindings are lost, and those of the member's audiences.

use consortium_client::confidential::Keyring;
use consortium_confidential::Names;
use consortium_tables::{Place, Schema, space_of};

use super::super::Halt;
use super::super::compare::{Ledger, State};
use super::super::halt::plain;
use super::Plan;
use super::catalog::Definition;
use super::entry::{Entries, Entry, assign_names, possible_names, short_hash};
use super::selection::Selection;
use super::table::Table;

/// Lists what `selection` adds to the tables `entries` of the same readers. `publication` is the
/// value of `--publication`.
pub(super) fn of_own_tables(
    selection: &Selection,
    entries: &Entries,
    publication: Option<&str>,
) -> Vec<String> {
    let mut additions = selection.additions.clone();
    let names = assign_names(&selection.tables, entries);
    for (name, entry) in entries {
        let origin = &entry.origin;
        let is_lost = entry.is_restricted() && !selection.was_bound(origin);
        let left_publication = origin
            .publication
            .as_deref()
            .filter(|it| Some(*it) != publication);
        let count = additions.len();
        for (table, its_name) in selection.tables.iter().zip(&names) {
            // The same rows can return under the name of a partition, or of a partitioned table.
            let Definition {
                ancestors, parts, ..
            } = &table.definition;
            let overlaps =
                ancestors.contains(&origin.oid) || parts.iter().any(|it| it.oid == origin.oid);
            let is_new = !entries.get(its_name).is_some_and(Entry::is_live);
            let has_its_rows = its_name == name || overlaps && is_new;
            if !has_its_rows {
                continue;
            }
            let is_shared = |name: &str| entry.schema.columns.iter().any(|it| it.name == name);
            let has_more_columns = !table.columns.iter().all(|it| is_shared(&it.name));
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
                && (origin.is_filtered || has_more_columns)
            {
                format!("the publication {left} restricted it before")
            } else {
                continue;
            };
            additions.push(format!("{} ({why})", table.describe()));
        }
        if is_lost && entry.is_live() && additions.len() == count {
            additions.push(format!(
                "{name}, if it is selected later (its stored --where and --columns are lost)"
            ));
        }
    }
    additions
}

/// Lists the tables that are new to these readers, and that one of the member's `audiences` gets
/// with a protection which is missing here.
pub(super) async fn of_new_tables(
    plan: &Plan<'_>,
    selection: &Selection,
    entries: &Entries,
    audiences: &[String],
) -> Result<Vec<String>, Halt> {
    let keyring = Keyring::new(&plan.client, None);
    let ledger = Ledger {
        keyring: Some(keyring),
        ..plan.ledger.clone()
    };
    let mut additions = Vec::new();
    let names = assign_names(&selection.tables, entries);
    for (table, name) in selection.tables.iter().zip(names) {
        let ours = Protection::of(plan, table);
        if entries.get(&name).is_some_and(Entry::is_live)
            || table.flaw.is_some()
            || ours == Protection::Rows
        {
            continue;
        }
        for audience in audiences.iter().filter(|it| **it != plan.owner) {
            let why = match protection_in(&ledger, audience, table).await? {
                None => format!("this key cannot read how {audience} restricts it"),
                Some(theirs) if theirs > ours => format!("{audience} gets {}", theirs.describe()),
                Some(_) => continue,
            };
            additions.push(format!("{} ({why})", table.describe()));
            break;
        }
    }
    Ok(additions)
}

/// The strongest way in which a table is protected. Audiences are meant to differ in their
/// conditions and lists, so only the absence of these suggests a mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Protection {
    Nothing,
    Encryption,
    Columns,
    Rows,
}

impl Protection {
    fn of(plan: &Plan<'_>, table: &Table) -> Self {
        if plan.is_for_audience() {
            Self::of_audience(table.is_filtered(), table.hides_columns())
        } else {
            Self::Nothing
        }
    }

    fn of_audience(is_filtered: bool, hides_columns: bool) -> Self {
        match (is_filtered, hides_columns) {
            (true, _) => Self::Rows,
            (false, true) => Self::Columns,
            (false, false) => Self::Encryption,
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Self::Nothing => "all of it",
            Self::Encryption => "it encrypted",
            Self::Columns => "only some columns",
            Self::Rows => "only some rows",
        }
    }
}

/// Returns how `audience` protects `table`, or `None` if our key cannot read that audience.
async fn protection_in(
    ledger: &Ledger,
    audience: &str,
    table: &Table,
) -> Result<Option<Protection>, Halt> {
    let keyring = ledger.keyring()?;
    let space = keyring.space(space_of(audience).as_bytes()).await?;
    // `share` uses no other kind of space, and a query in one would reveal the table's name.
    let Some(space) = space.filter(|it| !it.is_removed && it.names == Names::Hidden) else {
        return Ok(Some(Protection::Nothing));
    };
    if !space.readers.contains_key(&keyring.client().public()) {
        return Ok(None);
    }
    for name in possible_names(&table.definition) {
        let json = ledger
            .get(Place::Schema(&name).key(audience), State::Since(0))
            .await?;
        let schema = json.and_then(|json| Schema::read(&json).ok());
        let entry = schema.map(|schema| Entry::new(schema, ""));
        if let Some(entry) = entry.filter(|it| it.origin.schema == table.definition.schema) {
            let origin = &entry.origin;
            // Earlier releases did not record the kind of a restriction.
            let is_filtered =
                origin.is_filtered || entry.is_restricted() && origin.selection.is_none();
            return Ok(Some(Protection::of_audience(
                is_filtered,
                origin.hides_columns,
            )));
        }
    }
    Ok(Some(Protection::Nothing))
}

/// Fails unless there are no `additions` for `readers`, or `given` is their code. `run` is that of
/// the position on the ledger.
pub(super) fn confirm(
    additions: &[String],
    readers: &str,
    run: u32,
    given: Option<&str>,
) -> Result<(), Halt> {
    let code = short_hash(&format!("{run} {readers} {}", additions.join("\0")));
    let code = &code[..8];
    if additions.is_empty() || given == Some(code) {
        return Ok(());
    }
    let list: Vec<String> = additions.iter().map(|it| plain(it)).collect();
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
        let Err(Halt::Stop(what, next)) = confirm(&list, "bob", 1, None) else {
            panic!("an addition needs a code");
        };
        assert!(what.contains("the column cost"));
        let code = next.rsplit(' ').next();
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
