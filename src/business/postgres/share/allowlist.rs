//! Holds back the tables and columns that the operator has not chosen to share.
//!
//! Shared data cannot be taken back, so a migration alone must never disclose more. The operator
//! allows all that the first run selects, whatever `--tables`, `--columns` or a publication
//! newly lists, and an item whose code is given in `--widen`. The schemas on the ledger are the
//! only record of the allowlist, so it survives the loss of the slot and a restore.
//!
//! Invariants:
//! - The allowlist follows a table's OID and a column's number, so a rename cannot transfer it.
//!   Names are used only after a restore, and for the replacement of a table that is selected by
//!   its name. Tested by `renames_and_replacements_do_not_share_what_is_held_back`.

use std::collections::{BTreeMap, BTreeSet};

use super::super::connect::quoted;
use super::Plan;
use super::catalog::{Attribute, Definition};
use super::entry::{Entries, Entry};
use super::widening::code_of;

/// What may be shared. The default value allows only what a publication or `--columns` lists.
#[derive(Default)]
pub(super) struct Allowlist {
    owner: String,
    /// The numbers of the columns that may be shared, by the OID of their table.
    numbers: BTreeMap<u32, BTreeSet<i16>>,
    /// The names of those columns, by the schema and name of their table.
    names: BTreeMap<(String, String), Vec<String>>,
    start: Start,
}

/// What a command line allows. It covers only what exists when `share` starts.
#[derive(Default)]
struct Start {
    is_first_run: bool,
    /// The entries of `--tables` that have not selected a shared table before.
    new_selectors: Vec<String>,
    /// The tables that were being shared from another database, or before a restore.
    restored: BTreeSet<(String, String)>,
    codes: Vec<String>,
}

/// A selected table, and the way in which it was selected.
pub(super) struct Candidate<'a> {
    pub(super) definition: &'a Definition,
    /// The columns that the selection includes.
    pub(super) columns: Vec<&'a Attribute>,
    /// The entry of `--tables` that names the table.
    pub(super) selector: Option<&'a String>,
    /// Whether the operator's publication lists the table itself.
    pub(super) is_in_publication: bool,
    /// Whether the operator has listed each of `columns`, or has confirmed such a list.
    pub(super) are_columns_listed: bool,
}

/// A table or a column that is not shared until the operator confirms it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hold {
    /// The number of the column, or `None` for the whole table.
    pub(super) column: Option<i16>,
    pub(super) what: String,
    /// Identifies the item in `--widen`. It fits no later item with the same name.
    pub(super) code: String,
}

impl Allowlist {
    /// Returns an allowlist with the `entries` on the ledger, and with what the command line adds.
    /// `identity` is that of the source database.
    pub(super) fn at_start(
        plan: &Plan<'_>,
        entries: &Entries,
        identity: &str,
        is_first_run: bool,
    ) -> Self {
        let mut allowlist = Self::default();
        allowlist.owner.clone_from(&plan.owner);
        allowlist.start.is_first_run = is_first_run;
        allowlist.start.codes.clone_from(&plan.widening_codes);
        allowlist.start.new_selectors = plan.choice.selectors().to_vec();

        for (name, entry) in entries {
            let origin = &entry.origin;
            let selectors = &mut allowlist.start.new_selectors;
            selectors.retain(|selector| origin.selector.as_ref() != Some(selector));

            // A renamed table also has an entry under its former name, which may have more columns.
            let is_successor = |other: &Entry| other.is_live() && other.origin.oid == origin.oid;
            if entry.is_live() || !entries.values().any(is_successor) {
                let numbers = allowlist.numbers.entry(origin.oid).or_default();
                numbers.extend(&origin.numbers);
            }

            let source_name = entry.source_name(name);
            if entry.is_live() && origin.source != identity {
                allowlist.start.restored.insert(source_name.clone());
            }
            let columns = entry.schema.columns.iter();
            let columns = columns.map(|column| column.name.clone());
            allowlist.names.insert(source_name, columns.collect());
        }
        allowlist
    }

    /// Returns the allowlist that remains once the tables at the start have been judged.
    pub(super) fn after_start(mut self) -> Self {
        self.start = Start::default();
        self
    }

    /// Returns what must be held back of `table`, and remembers the rest as allowed.
    pub(super) fn judge(&mut self, table: &Candidate<'_>) -> Vec<Hold> {
        let definition = table.definition;
        let target = &definition.root().name;
        let all = BTreeSet::from_iter(table.columns.iter().map(|column| column.number));

        let mut allowed = match self.known_columns(table) {
            Some(known) if !table.are_columns_listed => known,
            Some(_) => all,
            None => {
                let names = Vec::from_iter(table.columns.iter().map(|column| &column.name[..]));
                let what = format!("the table {target}, with the columns {}", names.join(", "));
                let hold = self.hold(definition, None, what);
                if !self.is_chosen(table) && !self.start.codes.contains(&hold.code) {
                    return vec![hold];
                }
                all
            }
        };

        let mut holds = Vec::new();
        let mut names = Vec::new();
        for column in &table.columns {
            if !allowed.contains(&column.number) {
                let what = format!("the column {} of {target}", quoted(&column.name));
                let hold = self.hold(definition, Some(column.number), what);
                if !self.start.codes.contains(&hold.code) {
                    holds.push(hold);
                    continue;
                }
                allowed.insert(column.number);
            }
            names.push(column.name.clone());
        }

        self.numbers.insert(definition.oid, allowed);
        self.names.insert(definition.full_name(), names);
        holds
    }

    /// Returns the allowed columns of a table that has been shared, or that takes the place of one.
    fn known_columns(&self, table: &Candidate<'_>) -> Option<BTreeSet<i16>> {
        if let Some(numbers) = self.numbers.get(&table.definition.oid) {
            return Some(numbers.clone());
        }

        // Otherwise, any table that is held back could be shared by giving it a former name.
        let name = table.definition.full_name();
        let is_named = table.selector.is_some() || table.is_in_publication;
        if !is_named && !self.start.restored.contains(&name) {
            return None;
        }

        let names = self.names.get(&name)?;
        let columns = table.columns.iter();
        let same = columns.filter(|column| names.contains(&column.name));
        Some(same.map(|column| column.number).collect())
    }

    /// Returns whether the operator has just chosen a table that has never been shared.
    fn is_chosen(&self, table: &Candidate<'_>) -> bool {
        let is_new = |selector| self.start.new_selectors.contains(selector);
        self.start.is_first_run || table.is_in_publication || table.selector.is_some_and(is_new)
    }

    fn hold(&self, table: &Definition, column: Option<i16>, what: String) -> Hold {
        // A column that is dropped and added again has the same name, but another number.
        let number = column.unwrap_or(table.last_number);
        let code = code_of(&format!("{} {} {number} {what}", self.owner, table.oid));
        Hold { column, what, code }
    }
}

/// Returns a problem for each of `holds` on which the operator has not decided.
pub(super) fn problems<'a>(plan: &Plan<'_>, holds: impl Iterator<Item = &'a Hold>) -> Vec<String> {
    let undecided = holds.filter(|hold| !plan.withheld_codes.contains(&hold.code));
    let describe = |Hold { what, code, .. }: &Hold| {
        format!(
            "{what} is held back; restart share with --withhold {code} to keep it private, or \
             share it with --widen {code}"
        )
    };
    undecided.map(describe).collect()
}
