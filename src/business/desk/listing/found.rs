//! Filters and sorts each section of a table, and merges the sections into pages and groups.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Selection;
use super::column::Column;
use super::conditions::{Conditions, Verdict};
use super::language::Language;
use crate::access::view::View;
use crate::mirror::row::Row;
use crate::mirror::section::{Matches, SectionRows};
use crate::sums::{Lacks, Sums};

/// The rows that meet the conditions of a list, sorted by `column` within each section.
pub(super) struct Found<'a> {
    pub(super) sections: Vec<Arc<SectionRows>>,
    pub(super) matches: Vec<Arc<Matches>>,
    column: Column<'a>,
    view: &'a View<'a>,
    language: Language,
}

pub(super) type Group = (Option<String>, Sums);

impl<'a> Found<'a> {
    /// Examines those of `sections` that do not remember this list.
    pub(super) fn in_sections(
        sections: Vec<Arc<SectionRows>>,
        conditions: Conditions<'a>,
        column: Column<'a>,
    ) -> Self {
        let view = conditions.view;
        let list = conditions.digest(column);

        let scan = |rows: &[Arc<Row>]| {
            // The index keeps rows with equal cells in the order of their keys.
            let mut cells = Vec::new();
            let mut undecided = Vec::new();
            let mut sums = Sums::of([], view.space());
            for (row, index) in rows.iter().zip(0..) {
                match conditions.judge(row) {
                    Verdict::Included => {
                        cells.push((column.sort_cell(view.of(row), &conditions.language), index));
                        sums.add(row, view.space());
                    }
                    Verdict::Undecided(lack) => {
                        undecided.push((index, lack));
                        sums.add_doubt(lack, Some(&row.key));
                    }
                    Verdict::Excluded => {}
                }
            }
            cells.sort_unstable();
            let order = cells.into_iter().map(|(_, index)| index).collect();
            Matches {
                order,
                undecided: undecided.into(),
                sums,
            }
        };

        let matches = sections.iter().map(|section| section.matches(list, scan));
        Self {
            matches: matches.collect(),
            sections,
            column,
            view,
            language: conditions.language,
        }
    }

    pub(super) fn sums(&self) -> Sums {
        let mut sums = Sums::of([], self.view.space());
        for matches in &self.matches {
            sums.merge(&matches.sums);
        }
        sums
    }

    /// Returns the page that `selection` asks for. It merges the sections only up to its end.
    pub(super) fn page(&self, selection: &Selection) -> Vec<Arc<Row>> {
        let is_descending = selection.sort.starts_with('-');
        let row_at = |section: usize, rank: usize| {
            let mut order = self.matches[section].order.iter();
            let index = if is_descending {
                order.nth_back(rank)
            } else {
                order.nth(rank)
            };
            Some(&self.sections[section].rows[usize::from(*index?)])
        };
        let head_at = |section, rank| {
            let cell = self
                .column
                .sort_cell(self.view.of(row_at(section, rank)?), &self.language);
            Some((cell, section, rank))
        };

        let mut heads =
            BTreeSet::from_iter((0..self.sections.len()).filter_map(|section| head_at(section, 0)));
        let merged = std::iter::from_fn(|| {
            let (_, section, rank) = if is_descending {
                heads.pop_last()?
            } else {
                heads.pop_first()?
            };
            heads.extend(head_at(section, rank + 1));
            row_at(section, rank)
        });
        let page = merged.skip(selection.offset).take(selection.limit);
        page.cloned().collect()
    }

    /// Returns the sums for each value of `column`, and the reasons why some rows are in none of
    /// them. The largest group comes first, unless the list is sorted by the same column.
    pub(super) fn groups(&self, column: Column<'_>, sort: &str) -> (Vec<Group>, Lacks) {
        let space = self.view.space();
        let mut groups = BTreeMap::new();
        let mut ungrouped = Lacks::new();
        for (section, matches) in self.sections.iter().zip(&self.matches) {
            // A group is named as its first row spells the value, whatever the list's order.
            let mut indexes = Vec::from_iter(matches.order.iter().map(|index| (*index, None)));
            indexes.extend(
                matches
                    .undecided
                    .iter()
                    .map(|(index, lack)| (*index, Some(*lack))),
            );
            indexes.sort_unstable();

            for (index, doubt) in indexes {
                let row = &section.rows[usize::from(index)];
                let mut visible = self.view.of(row);
                if let Some(lack) = column.lack_in(visible) {
                    let Some(outline) = visible.outline_with(column.name()) else {
                        ungrouped
                            .entry(lack)
                            .or_insert_with(|| Some(row.key.clone()));
                        continue;
                    };
                    visible = outline;
                }

                let (_, (_, sums)) = groups.entry(column.cell(visible)).or_insert_with(|| {
                    let value = column.text(visible).map(Cow::into_owned);
                    let place = column.sort_cell(visible, &self.language);
                    (place, (value, Sums::of([], space)))
                });
                match doubt {
                    Some(lack) => sums.add_doubt(lack, Some(&row.key)),
                    None => sums.add(row, space),
                }
            }
        }

        let mut groups = Vec::from_iter(groups.into_values());
        if sort == column.name() {
            groups.sort_by(|(one, _), (other, _)| one.cmp(other));
        } else if sort.strip_prefix('-') == Some(column.name()) {
            groups.sort_by(|(one, _), (other, _)| other.cmp(one));
        } else {
            groups.sort_by_key(|(_, (_, sums))| Reverse(sums.known_count));
        }
        let groups = groups.into_iter().map(|(_, group)| group);
        (groups.collect(), ungrouped)
    }
}
