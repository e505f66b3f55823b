//! Filters, searches, sorts, groups, adds up and exports the rows of one space.
//!
//! Comparisons with `_key` select a range of the table. If nothing else is asked for, a page takes
//! only its own rows and the table's totals. Any other list filters and sorts each section of the
//! table, unless that section remembers the result, and then merges the sections.

mod column;
mod conditions;
mod found;
mod language;
mod search;
#[cfg(test)]
mod tests;
mod workbook;

use std::sync::Arc;

use icu_locale_core::Locale;

use self::column::Column;
use self::conditions::Conditions;
use self::found::Found;
use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::api;
use crate::desk::Desk;
use crate::mirror::table::Table;
use crate::problem::{Code, Problem};
use crate::spaces::short_key;

pub(crate) const ROWS_DEFAULT: usize = 100;
const ROWS_MAX: usize = 1000;
/// A page ends early after this much, because each row can have 128 KiB.
const PAGE_BYTES_MAX: usize = 16 << 20;
const GROUPS_MAX: usize = 200;

/// The parameters of a list, as `http::parameters` describes them.
pub(crate) struct Selection {
    pub(crate) filters: Vec<String>,
    pub(crate) search: String,
    pub(crate) sort: String,
    pub(crate) group_by: Option<String>,
    /// The locale of the person who reads the list.
    pub(crate) locale: Option<Locale>,
    pub(crate) offset: usize,
    pub(crate) limit: usize,
}

impl Desk {
    pub(crate) fn list(
        &self,
        caller: &Caller,
        space: &str,
        selection: &Selection,
    ) -> Result<api::Records, Problem> {
        let copy = self.mirror.read();
        let book = Arc::clone(&copy.book);
        let view = &caller.view(Right::Read, &book, space)?;

        if selection.limit > ROWS_MAX {
            return Err(Code::Invalid.because(format!("a list can have at most {ROWS_MAX} rows")));
        }

        let empty = Table::default();
        let table = copy.tables.get(space).unwrap_or(&empty);
        let is_complete = table.is_complete();
        let cursor = self.cursor(copy.cursor_for(space, 0));
        let closed = table.closed_prefixes().into_iter();
        let closed_prefixes = Vec::from_iter(closed.map(|key| short_key(view.space(), key)));

        let conditions = Conditions::of(selection, &book, view, table)?;
        let is_range = conditions.are_only_a_range()
            && selection.locale.is_none()
            && selection.group_by.is_none()
            && matches!(selection.sort.as_str(), "" | "_key")
            && table.has_plain_keys();

        let rows;
        let totals;
        let mut groups = Vec::new();
        if is_range {
            let in_range = table.rows(conditions.range.clone());
            rows = Vec::from_iter(
                in_range
                    .skip(selection.offset)
                    .take(selection.limit)
                    .cloned(),
            );
            totals = table.totals(&conditions.range, view.space());
            drop(copy);
        } else {
            // A long search must not hold up the task that keeps the copy current.
            let sections = table.sections(&conditions.range);
            drop(copy);

            let column = Column::of_order(&selection.sort, view)?;
            let found = Found::in_sections(sections, conditions, column);
            rows = found.page(selection);
            totals = found.totals();
            if let Some(name) = &selection.group_by {
                groups = found.groups(Column::named(name, view)?);
            }
        }

        let mut records = Vec::new();
        let mut bytes = 0;
        for row in &rows {
            if bytes > PAGE_BYTES_MAX {
                break;
            }
            bytes += row.bytes();
            records.push(self.show_row(view.of(row)));
        }

        let groups_count = groups.len();
        let shown = groups
            .into_iter()
            .take(GROUPS_MAX)
            .map(|(value, totals)| api::Group {
                value,
                count: totals.count,
                totals: totals.show(view),
            });
        Ok(api::Records {
            records,
            count: totals.count,
            is_complete,
            closed_prefixes,
            totals: totals.show(view),
            totals_left_out: totals.left_out(view),
            totals_blocked_by: totals.blocked_by(view),
            groups: shown.collect(),
            groups_count,
            cursor,
        })
    }
}
