//! Holds back a table that enters the selection of a running `share`, for example by moving into
//! its schema, if a start with that table would need `--widen`.
//!
//! A table that is selected from its creation has never been hidden from these readers, so it
//! passes, even if an audience's `share` happens to find it first.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::super::Halt;
use super::entry::Entries;
use super::selection::Selection;
use super::source::SourceSession;
use super::table::{Flaw, Table};
use super::{Plan, leftovers, widening};
use crate::statements::Statements;

#[derive(Default)]
pub(super) struct Arrivals {
    /// The selected tables that have been judged, by OID, each with what it would disclose.
    verdicts: RefCell<BTreeMap<u32, Option<String>>>,
    /// A table with a higher OID did not exist before the last poll.
    newest_oid: Cell<Option<u32>>,
}

pub(super) async fn newest_oid(source: &SourceSession) -> Result<u32, Halt> {
    let ask = "SELECT max(oid) FROM pg_class";
    Ok(source.client.value(ask, &[]).await?)
}

impl Arrivals {
    /// Admits the tables that have been checked at the start.
    pub(super) fn on_start(&self, selection: &Selection) {
        self.admit(selection, |table| table.flaw.is_none());
    }

    /// Admits the newly created tables. `newest_oid` was read before `selection`.
    pub(super) fn on_poll(&self, selection: &Selection, newest_oid: u32) {
        self.verdicts
            .borrow_mut()
            .retain(|oid, _| selection.table(*oid).is_some());

        if let Some(before) = self.newest_oid.replace(Some(newest_oid)) {
            // A new partitioned table can have an old table as a partition.
            self.admit(selection, |table| {
                table.definition.parts.iter().all(|part| part.oid > before)
            });
        }
    }

    fn admit(&self, selection: &Selection, is_admitted: impl Fn(&&Table) -> bool) {
        let tables = selection.tables.iter().filter(is_admitted);
        self.verdicts
            .borrow_mut()
            .extend(tables.map(|table| (table.definition.oid, None)));
    }

    /// Returns `selection`, with a flaw for each table that must be held back.
    pub(super) async fn screen(
        &self,
        plan: &Plan<'_>,
        source: &SourceSession,
        mut selection: Rc<Selection>,
        entries: &Entries,
    ) -> Result<Rc<Selection>, Halt> {
        // The operator alters a publication deliberately.
        if plan.choice.publication().is_some() {
            return Ok(selection);
        }

        // A poll can change the verdicts while we wait for the ledger.
        let mut verdicts = self.verdicts.borrow().clone();
        let fit = selection.tables.iter().filter(|table| table.flaw.is_none());
        let mut unknown = Vec::from_iter(fit.map(|table| table.definition.oid));
        unknown.retain(|oid| !verdicts.contains_key(oid));

        if !unknown.is_empty() {
            let audiences = leftovers::audiences(&plan.ledger, &plan.owner).await?;
            let mut found =
                widening::of_new_tables(plan, source, &selection, entries, &audiences).await?;
            for oid in unknown {
                let mut stored = self.verdicts.borrow_mut();
                verdicts.insert(oid, stored.entry(oid).or_insert(found.remove(&oid)).clone());
            }
        }

        for place in 0..selection.tables.len() {
            if let Some(Some(addition)) = verdicts.get(&selection.tables[place].definition.oid) {
                Rc::make_mut(&mut selection).tables[place].flaw = Some(Flaw {
                    what: "its readers could get data that was hidden before".into(),
                    next: format!("restart share and confirm with --widen to add {addition}"),
                });
            }
        }
        Ok(selection)
    }
}
