//! Works out a private total from the proved history of the records that it adds up.
//!
//! A listing proves which records the ledger has now, but a ballot may have removed one since the
//! write. The members count every write and every removal by ballot in the group, so nothing is
//! missing if the listing has a version for each count. A closing hides nothing, because its
//! records stay in the Merkle tree: a page either has them from their book, or ends before them.
//!
//! Invariants:
//! - A total is known only if all its records are. Tested by
//!   `an_auditor_checks_the_rules_that_read_other_records_and_totals`.
//! - The pages of a listing leave no gap. Tested by `a_total_is_checked_from_closed_books`.

use std::collections::BTreeSet;

use consortium_records::unstable::{Measure, Total};
use consortium_records::{Entry, LIMIT_MAX, Query, Version};
use consortium_rulebook::unstable::share_in;
use consortium_rulebook::{PrivateTotal, Rulebook, View};

use super::evidence::{Evidence, Lack, newest_at};
use super::{PARTS_MAX, STATES_MAX, ShownRecord};
use crate::Page;

/// The most versions under the prefix of one total, which bounds the work that a file can cause.
const VERSIONS_MAX: usize = 4096;

impl Evidence {
    /// Returns `total` before and after the write, and adds its other records to `context`.
    pub(super) fn total(
        &self,
        total: &PrivateTotal<'_>,
        context: &mut Vec<ShownRecord>,
        lacks: &mut Vec<Lack>,
    ) -> Option<(View, View)> {
        let (own_key, write, previous) = self.versions()?;
        let (listing, listed_us) = self.histories(total, write.time_us, lacks)?;

        let mut before = Vec::new();
        let mut after = Vec::new();
        let mut times_us = Vec::new();
        let earlier_lacks = lacks.len();
        for entries in listing.chunk_by(|one, next| one.key == next.key) {
            if !entries.iter().any(|entry| is_in_group(total, entry)) {
                continue;
            }
            let key = &entries[0].key;
            let versions = entries.iter().filter_map(|entry| entry.version.as_ref());
            times_us.extend(versions.clone().map(|version| version.time_us));

            if key == own_key {
                let mut share_of = |version| share(total, &self.show(key, version, lacks)?);
                after.push(share_of(write));
                if write.number > 1 {
                    before.push(previous.and_then(share_of));
                }
            } else if versions
                .clone()
                .any(|version| version.time_us <= write.time_us)
            {
                // No proof shows the order of the writes within a block.
                let is_earlier = |version: &&Version| version.time_us < write.time_us;
                let version = newest_at(entries, write.time_us).filter(is_earlier);
                let record = version.and_then(|version| self.show(key, version, lacks));
                let units = record.as_ref().and_then(|record| share(total, record));
                before.push(units);
                after.push(units);
                context.extend(record.filter(|record| !context.contains(record)));
            }
        }

        // No file has room for so many parts, so collecting some of them would be in vain.
        let new_lacks = lacks[earlier_lacks..].iter();
        if new_lacks
            .filter(|lack| matches!(lack, Lack::Part(_)))
            .count()
            > PARTS_MAX
        {
            lacks.truncate(earlier_lacks);
        }

        let (count, since_us) = self.write_count(total, listed_us, lacks)?;
        times_us.retain(|time_us| *time_us > since_us);
        if since_us >= write.time_us || count != times_us.len() as i128 {
            return None;
        }
        Some((view_of_sum(total, before), view_of_sum(total, after)))
    }

    /// Returns all versions under the prefix of `total`, and the time of the newest state that
    /// shows some of them. Each closed book needs a page of its own.
    fn histories(
        &self,
        total: &PrivateTotal<'_>,
        since_us: u64,
        lacks: &mut Vec<Lack>,
    ) -> Option<(Vec<Entry>, u64)> {
        let mut query = Query::histories(total.prefix.clone(), None).limited(LIMIT_MAX);
        let mut entries = Vec::new();
        let mut time_us = since_us;
        for _ in 0..STATES_MAX {
            let page = self.page_of(query, since_us, lacks)?;
            time_us = time_us.max(page.time_us);
            entries.extend_from_slice(&page.answer.entries);
            if entries.len() > VERSIONS_MAX {
                return None;
            }

            match page.query.after(&page.answer) {
                Some(next) => query = next,
                None => return Some((entries, time_us)),
            }
        }
        None
    }

    /// Returns the page of `query`, from a state that is not older than `time_us`.
    fn page_of(&self, query: Query, time_us: u64, lacks: &mut Vec<Lack>) -> Option<&Page> {
        let mut pages = self.states.iter().map(|state| &state.page);
        let found = pages.find(|page| page.query == query && page.time_us >= time_us);
        if found.is_none() {
            lacks.push(Lack::State(query));
        }
        found
    }

    /// Returns the group's counter at `time_us` or later, and the time at which it began to count.
    fn write_count(
        &self,
        total: &PrivateTotal<'_>,
        time_us: u64,
        lacks: &mut Vec<Lack>,
    ) -> Option<(i128, u64)> {
        let counter = total.declared.counter();
        let query = Query::Get(total.counter_key.clone(), None);
        let page = self.page_of(query, time_us, lacks)?;
        let count = match page.answer.entries.first() {
            Some(entry) => counter.from_value(entry.version.as_ref()?.value.as_ref()?)?,
            None => 0,
        };

        // A counter starts again after a rulebook that lacks it.
        let mut since_us = None;
        let (mut rulebook, mut version) = self.rulebook_at(page.time_us, lacks)?;
        while has_counter(rulebook, &counter) {
            since_us = Some(version.time_us);
            if version.number == 1 {
                break;
            }
            (rulebook, version) = self.rulebook(version, lacks)?;
        }
        Some((count, since_us?))
    }
}

pub(crate) fn has_counter(rulebook: &Rulebook, counter: &Total) -> bool {
    let declarations = rulebook.declarations();
    declarations.is_some_and(|declared| declared.totals().contains(counter))
}

fn is_in_group(total: &PrivateTotal<'_>, entry: &Entry) -> bool {
    let value = entry
        .version
        .as_ref()
        .and_then(|version| version.value.as_ref());
    let found = value.and_then(|value| total.declared.counter().contribution(&entry.key, value));
    found.is_some_and(|(group, _)| group == total.group)
}

/// Returns what `record` adds to `total`, or `None` if a field that decides that is not shown or
/// does not fit.
fn share(total: &PrivateTotal<'_>, record: &ShownRecord) -> Option<i128> {
    let Some(json) = &record.value else {
        return Some(0);
    };
    let is_shown = |name: &String| {
        let certain = record.certain_fields.as_ref();
        certain.is_none_or(|certain| certain.contains(name))
    };

    let declared = total.declared;
    let found = declared.total.contribution(&record.key, json);
    let units = match found {
        Some((group, _)) if group == total.group => Some(share_in(declared, &record.key, json)?),
        Some(_) | None => None,
    };

    // The amount of a record that does not meet the condition can stay secret.
    let mut needed = declared.inputs.clone();
    if units.is_none()
        && let Measure::Sum { field, .. } = &declared.total.measure
    {
        needed.retain(|name| name != field);
    }
    needed.iter().all(is_shown).then_some(units.unwrap_or(0))
}

fn view_of_sum(total: &PrivateTotal<'_>, shares: Vec<Option<i128>>) -> View {
    let Some(units) = shares.into_iter().sum::<Option<i128>>() else {
        return View::Unknown;
    };
    View::Value {
        json: total.declared.total.to_value(units),
        hidden: BTreeSet::new(),
    }
}
