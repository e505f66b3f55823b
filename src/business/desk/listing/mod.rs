//! Filters, searches, sorts, groups, adds up and exports the rows of one space.
//!
//! Comparisons with `_key` select a range of the table. If nothing else is asked for, a page takes
//! only its own rows and the table's sums. Any other list filters and sorts each section of the
//! table, unless that section remembers the result, and then merges the sections.
//!
//! Invariants:
//! - Every list and workbook takes its rows from `select`, together with what they lack. Only a
//!   caller who has asked for a partial answer gets one. Enforced by `Listed`.

mod column;
mod conditions;
mod found;
mod gaps;
mod language;
mod search;
#[cfg(test)]
mod tests;
mod workbook;

use std::sync::{Arc, RwLockReadGuard};

use consortium_sheets::{Locale, Zone};

use self::column::Column;
use self::conditions::Conditions;
use self::found::{Found, Group};
use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::access::view::View;
use crate::api::{self, Gap, Lack};
use crate::desk::Desk;
use crate::figures::ListFigures;
use crate::mirror::copy::LocalCopy;
use crate::mirror::current::Current;
use crate::mirror::row::Row;
use crate::mirror::section::SectionRows;
use crate::mirror::table::Table;
use crate::problem::{Code, Problem};
use crate::spaces::{ActiveRulebook, overlap};
use crate::sums::{Lacks, Sums};

pub(crate) const ROWS_DEFAULT: usize = 100;
const ROWS_MAX: usize = 1000;
/// A page ends early after this much, because each row can have 128 KiB.
const PAGE_BYTES_MAX: usize = 16 << 20;
const GROUPS_MAX: usize = 200;

/// The parameters of a list, as `http::parameters` describes them.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) filters: Vec<String>,
    pub(crate) search: String,
    /// Whether the records that a closing has frozen are left out.
    pub(crate) is_only_open: bool,
    pub(crate) sort: String,
    pub(crate) group_by: Option<String>,
    /// The locale of the person who reads the list.
    pub(crate) locale: Option<Locale>,
    pub(crate) time_zone: Zone,
    pub(crate) offset: usize,
    pub(crate) limit: usize,
    /// The figures that the rows have as further fields, if the caller has asked for them.
    pub(crate) figures: Option<ListFigures>,
}

impl Selection {
    /// Returns the names of the columns by which the list is filtered, sorted or grouped.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let filtered = self
            .filters
            .iter()
            .filter_map(|filter| filter.split(':').next());
        let sorted = self.sort.strip_prefix('-').unwrap_or(&self.sort);
        filtered.chain([sorted]).chain(self.group_by.as_deref())
    }

    /// Returns the columns of the space `name` that `caller` may read.
    fn view<'b>(
        &self,
        caller: &Caller,
        rulebook: &'b Arc<ActiveRulebook>,
        name: &str,
    ) -> Result<View<'b>, Problem> {
        let Some(figures) = &self.figures else {
            return Ok(caller.view(Right::Read, rulebook, name)?);
        };
        figures.require(rulebook)?;
        Ok(caller.view_with_figures(rulebook, name, figures.month)?)
    }
}

/// The copy from which a list is made.
struct Source<'a> {
    copy: RwLockReadGuard<'a, LocalCopy>,
    /// Why it may be out of date.
    gap: Option<Gap>,
}

/// The result of a selection.
struct Listed {
    rows: Vec<Arc<Row>>,
    sums: Sums,
    groups: Vec<Group>,
    /// Why rows may be old or missing.
    gaps: Vec<Gap>,
    /// Why some rows are in no group.
    group_gaps: Vec<Gap>,
    /// The first transaction that the rows may lack.
    sequence: u64,
}

impl Desk {
    pub(crate) fn list(
        &self,
        caller: &Caller,
        current: Current,
        space: &str,
        selection: &Selection,
    ) -> Result<api::Records, Problem> {
        let source = self.current_source(current, space)?;
        let rulebook = Arc::clone(&source.copy.rulebook);
        let view = &selection.view(caller, &rulebook, space)?;
        let mut listed = select_page(source, view, selection)?;

        listed.gaps.retain(Gap::is_avoidable);
        listed.gaps.append(&mut listed.group_gaps);
        gaps::refuse(&listed.gaps, "partial-records")?;

        let sums = listed.sums.show(view);
        let mut left_out = listed.sums.show_partly(view);
        left_out.retain(|name, _| !sums.contains_key(name));
        let blockers = left_out
            .iter()
            .filter_map(|(name, sum)| Some((name.clone(), sum.key.clone()?)));

        let groups = listed.groups.iter().take(GROUPS_MAX);
        let groups = groups.map(|(value, sums)| api::Group {
            value: value.clone(),
            count: sums.count(),
            totals: sums.show(view),
        });
        Ok(api::Records {
            records: self.show_page(&listed.rows, view),
            count: listed.sums.count(),
            is_complete: true,
            totals: sums,
            totals_left_out: left_out.keys().cloned().collect(),
            totals_blocked_by: blockers.collect(),
            groups: groups.collect(),
            groups_count: listed.groups.len(),
            cursor: self.cursor(listed.sequence),
        })
    }

    pub(crate) fn partial_list(
        &self,
        caller: &Caller,
        current: Result<Current, Problem>,
        space: &str,
        selection: &Selection,
    ) -> Result<api::PartialRecords, Problem> {
        let source = self.any_source(current, space);
        let rulebook = Arc::clone(&source.copy.rulebook);
        let view = &selection.view(caller, &rulebook, space)?;
        let listed = select_page(source, view, selection)?;

        let groups = listed.groups.iter().take(GROUPS_MAX);
        let groups = groups.map(|(value, sums)| api::PartialGroup {
            value: value.clone(),
            known_count: sums.known_count,
            known_totals: sums.show_partly(view),
        });
        Ok(api::PartialRecords {
            known_records: self.show_page(&listed.rows, view),
            known_count: listed.sums.known_count,
            known_totals: listed.sums.show_partly(view),
            known_groups: groups.collect(),
            known_groups_count: listed.groups.len(),
            cursor: self.cursor(listed.sequence),
            gaps: [listed.gaps, listed.group_gaps].concat(),
        })
    }

    fn current_source(&self, current: Current, space: &str) -> Result<Source<'_>, Problem> {
        let copy = self.mirror.read_current(current, &[space])?;
        Ok(Source { copy, gap: None })
    }

    fn any_source(&self, current: Result<Current, Problem>, space: &str) -> Source<'_> {
        match current.and_then(|current| self.current_source(current, space)) {
            Ok(source) => source,
            Err(problem) => Source {
                copy: self.mirror.last_known(),
                gap: Some(Gap::new(Lack::NotCurrent, problem.message)),
            },
        }
    }

    fn show_page(&self, rows: &[Arc<Row>], view: &View<'_>) -> Vec<api::Record> {
        let mut records = Vec::new();
        let mut bytes = 0;
        for row in rows {
            if bytes > PAGE_BYTES_MAX {
                break;
            }
            bytes += row.bytes();
            records.push(self.show_row(view.of(row)));
        }
        records
    }
}

fn select_page(
    source: Source<'_>,
    view: &View<'_>,
    selection: &Selection,
) -> Result<Listed, Problem> {
    if selection.limit > ROWS_MAX {
        return Err(Code::Invalid.because(format!("a list can have at most {ROWS_MAX} rows")));
    }
    select(source, view, selection)
}

fn select(source: Source<'_>, view: &View<'_>, selection: &Selection) -> Result<Listed, Problem> {
    let Source { copy, gap } = source;
    let rulebook = Arc::clone(&copy.rulebook);
    let space = view.space();
    let empty = Table::default();
    let table = copy.tables.get(&space.name).unwrap_or(&empty);
    let sequence = copy.cursor_for(&space.name, 0);

    let mut conditions = Conditions::of(selection, &rulebook, view, table)?;
    if selection.is_only_open {
        let closed = copy.frozen_prefixes().iter().chain(table.closed_prefixes());
        conditions.skip(closed.filter_map(|prefix| overlap(space, prefix)));
    }
    let mut gaps = Vec::from_iter(gap);
    gaps.extend(gaps::of_table(table, &conditions));

    let is_range = conditions.are_only_a_range()
        && selection.figures.is_none()
        && selection.locale.is_none()
        && selection.group_by.is_none()
        && matches!(selection.sort.as_str(), "" | "_key")
        && table.has_plain_keys();

    let rows;
    let mut sums;
    let mut groups = Vec::new();
    let mut ungrouped = Lacks::new();
    if is_range {
        let in_range = table.rows(conditions.range.clone()).skip(selection.offset);
        rows = Vec::from_iter(in_range.take(selection.limit).cloned());
        sums = table.sums(&conditions.range, space);
        drop(copy);
    } else {
        // A long search must not hold up the task that keeps the copy current.
        let mut sections = table.sections(&conditions.range);
        drop(copy);
        if let Some(figures) = &selection.figures {
            for section in &mut sections {
                let wider = section
                    .rows
                    .iter()
                    .map(|row| Arc::new(figures.add_to(row, space)));
                *section = SectionRows::new(Vec::from_iter(wider).iter());
            }
        }

        let column = match selection.sort.strip_prefix('-').unwrap_or(&selection.sort) {
            "" => Column::Key,
            name => Column::named(name, view)?,
        };
        let found = Found::in_sections(sections, conditions, column);
        rows = found.page(selection);
        sums = found.sums();
        if let Some(name) = &selection.group_by {
            (groups, ungrouped) = found.groups(Column::named(name, view)?, &selection.sort);
        }
    }

    // A record that the desk lacks, or cannot place, may belong to any group.
    for (_, group) in &mut groups {
        for gap in &gaps {
            group.add_doubt(gap.reason, None);
        }
        for (lack, key) in &ungrouped {
            group.add_doubt(*lack, key.as_ref());
        }
    }
    for gap in &gaps {
        sums.add_doubt(gap.reason, None);
    }

    gaps.extend(gaps::of_rows(&sums.doubts, space));
    Ok(Listed {
        rows,
        sums,
        groups,
        gaps,
        group_gaps: gaps::of_rows(&ungrouped, space),
        sequence,
    })
}
