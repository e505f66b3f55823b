//! The rows of one space, in the order of their keys.
//!
//! Every page of a list has the sums of all rows that match. So that paging through a space does
//! not add them up again each time, the keys are divided into *sections*, each of which remembers
//! its sums and its latest lists until one of its rows changes.
//!
//! Invariants:
//! - The sums of a range equal those of its rows.
//!   Tested by `the_sums_of_any_range_follow_all_changes`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use consortium_rulebook::Space;
use consortium_sheets::Json;

use super::row::Row;
use super::section::SectionRows;
use super::writers::Writers;
use crate::sums::Sums;

/// A longer section is split in two. A page adds up the rows of two sections and the sums of all
/// others, which is balanced for about 100,000 rows.
const SECTION_ROWS_MAX: usize = 512;

/// The keys from `from` up to but not including `until`. The default has all keys.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyRange {
    pub(crate) from: Bytes,
    pub(crate) until: Option<Bytes>,
}

#[derive(Default)]
struct Section {
    rows_count: usize,
    sums: OnceLock<Sums>,
    rows: OnceLock<Arc<SectionRows>>,
}

impl Section {
    fn forget_results(&mut self) {
        self.sums.take();
        self.rows.take();
    }
}

#[derive(Default)]
pub(crate) struct Table {
    rows: BTreeMap<Bytes, Arc<Row>>,
    /// The sections by their lowest possible keys, of which the first is empty.
    sections: BTreeMap<Bytes, Section>,
    /// The keys of the rows that stand for closed prefixes.
    closed: BTreeSet<Bytes>,
    /// The number of keys that are not UTF-8, and are therefore shown with escapes.
    escaped_keys_count: usize,
    writers: Writers,
    pub(crate) is_loaded: bool,
}

impl KeyRange {
    /// Returns the keys that are also in `other`.
    pub(crate) fn and(&self, other: &Self) -> Self {
        Self {
            from: Ord::max(&self.from, &other.from).clone(),
            until: self.until.iter().chain(&other.until).min().cloned(),
        }
    }

    /// Returns whether a key that begins with `prefix` can be in this range.
    pub(crate) fn overlaps(&self, prefix: &Bytes) -> bool {
        let first = Ord::max(&self.from, prefix);
        first.starts_with(prefix) && self.ends_after(first)
    }

    fn ends_after(&self, key: &Bytes) -> bool {
        self.until.as_ref().is_none_or(|until| key < until)
    }
}

impl Table {
    /// Returns the rows in `range`, except for those at and under a closed prefix.
    pub(crate) fn rows(&self, range: KeyRange) -> impl Iterator<Item = &Arc<Row>> {
        let mut prefixes = (0..range.from.len()).map(|length| &range.from[..length]);
        let mut closed = prefixes.find_map(|prefix| self.closed.get(prefix));

        let rows = self.rows.range(range.from.clone()..).map(|(_, row)| row);
        let rows = rows.take_while(move |row| range.ends_after(&row.key));
        rows.filter(move |&row| {
            if closed.is_none_or(|prefix| !row.key.starts_with(prefix)) {
                closed = row.is_closed_prefix().then_some(&row.key);
            }
            closed.is_none()
        })
    }

    /// Returns the sums of [`Table::rows`]. `space` must be the same in every call.
    pub(crate) fn sums(&self, range: &KeyRange, space: &Space) -> Sums {
        let mut sums = Sums::of([], space);
        self.visit_sections(range, |wanted, whole| {
            let add_up = || Sums::of(self.rows(wanted).map(Arc::as_ref), space);
            match whole {
                Some(section) => sums.merge(section.sums.get_or_init(add_up)),
                None => sums.merge(&add_up()),
            }
        });
        sums
    }

    /// Returns [`Table::rows`] section by section, so that they can be read without a lock.
    pub(crate) fn sections(&self, range: &KeyRange) -> Vec<Arc<SectionRows>> {
        let mut found = Vec::new();
        self.visit_sections(range, |wanted, whole| {
            let collect = || SectionRows::new(self.rows(wanted));
            found.push(match whole {
                Some(section) => Arc::clone(section.rows.get_or_init(collect)),
                None => collect(),
            });
        });
        found
    }

    /// Calls `visit` with each section's part of `range`, and with the section if that is whole.
    fn visit_sections(&self, range: &KeyRange, mut visit: impl FnMut(KeyRange, Option<&Section>)) {
        let before = self.sections.range::<Bytes, _>(..=&range.from).next_back();
        let first = before.map_or(&range.from, |(from, _)| from);
        let mut sections = self.sections.range::<Bytes, _>(first..).peekable();

        while let Some((from, section)) = sections.next()
            && range.ends_after(from)
        {
            let whole = KeyRange {
                from: from.clone(),
                until: sections.peek().map(|&(next, _)| next.clone()),
            };
            let wanted = whole.and(range);
            let is_whole = wanted == whole;
            visit(wanted, is_whole.then_some(section));
        }
    }

    /// Returns the closed prefixes that are not under another one.
    pub(crate) fn closed_prefixes(&self) -> Vec<&Bytes> {
        let mut prefixes = Vec::from_iter(&self.closed);
        prefixes.dedup_by(|inner, outer| inner.starts_with(outer));
        prefixes
    }

    /// Returns whether the keys are shown as they are stored, and so have the same order.
    pub(crate) fn has_plain_keys(&self) -> bool {
        self.escaped_keys_count == 0
    }

    /// Returns the keys under `prefix` that have only the trace of an erasure.
    pub(super) fn traces_under(&self, prefix: &Bytes) -> BTreeSet<Bytes> {
        let mut keys = self.keys_under(prefix);
        keys.retain(|key| self.rows[key].is_trace_of_erasure());
        keys
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Arc<Row>> {
        self.rows.get(key)
    }

    pub(crate) fn keys_under(&self, prefix: &Bytes) -> BTreeSet<Bytes> {
        let keys = self
            .rows
            .range(prefix.clone()..)
            .map(|(key, _)| key.clone());
        keys.take_while(|key| key.starts_with(prefix)).collect()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.is_loaded && !self.is_cut()
    }

    /// Returns whether rows were left out for lack of memory.
    pub(crate) fn is_cut(&self) -> bool {
        !self.left_out().is_empty()
    }

    /// Returns the writers of those rows, each with the values that all its rows have in common.
    pub(crate) fn left_out(&self) -> &BTreeMap<String, Json> {
        &self.writers.left_out
    }

    /// Prepares for a listing of the whole space, which may find room for all rows.
    pub(super) fn begin_refill(&mut self) {
        self.is_loaded &= !self.is_cut();
        self.writers.left_out.clear();
    }

    /// Returns whether the table has all its rows within a share of `bytes_max`.
    pub(super) fn fits(&self, bytes_max: usize) -> bool {
        self.is_complete() && self.writers.bytes() <= bytes_max
    }

    /// Stores `row`, unless a listing has already brought a later version.
    pub(crate) fn insert(&mut self, row: Arc<Row>, bytes_max: usize) {
        match self.get(&row.key) {
            Some(old) if old.is_after(&row) => return,
            Some(_) => self.remove(&row.key),
            None => {}
        }
        if row.is_absent() {
            return;
        }

        self.add(row);
        while self.writers.bytes() > bytes_max
            && let Some(key) = self.writers.next_to_leave().cloned()
        {
            self.writers.note_left_out(&self.rows[&key]);
            self.remove(&key);
        }
    }

    fn add(&mut self, row: Arc<Row>) {
        self.writers.add(&row);
        self.escaped_keys_count += usize::from(str::from_utf8(&row.key).is_err());
        if row.is_closed_prefix() {
            self.closed.insert(row.key.clone());
            self.forget_all_results();
        }

        let (from, section) = Self::change_section(&mut self.sections, &row.key);
        self.rows.insert(row.key.clone(), row);
        section.rows_count += 1;
        if section.rows_count > SECTION_ROWS_MAX {
            let upper = Section {
                rows_count: section.rows_count / 2,
                ..Section::default()
            };
            section.rows_count -= upper.rows_count;
            let middle = self.rows.range(from.clone()..).nth(section.rows_count);
            let (middle, _) = middle.expect("a section has the rows that it counts");
            self.sections.insert(middle.clone(), upper);
        }
    }

    /// Erases the value of a row. An erasure writes no version, so the row keeps the signers and
    /// the time of its write.
    pub(crate) fn forget(&mut self, erasure: &Row, bytes_max: usize) {
        let old = self.get(&erasure.key);
        if old.is_some_and(|old| old.is_after(erasure)) {
            return;
        }

        let row = Row {
            height: old.and_then(|old| old.height),
            time_us: old.and_then(|old| old.time_us),
            erased_at_us: erasure.time_us,
            signers: old.map(|old| old.signers.clone()).unwrap_or_default(),
            people: old.map(|old| old.people.clone()).unwrap_or_default(),
            ..erasure.clone()
        };
        self.insert(Arc::new(row), bytes_max);
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        let Some(old) = self.rows.remove(key) else {
            return;
        };
        self.writers.remove(&old);
        self.escaped_keys_count -= usize::from(str::from_utf8(key).is_err());
        if self.closed.remove(key) {
            self.forget_all_results();
        }

        let (from, section) = Self::change_section(&mut self.sections, key);
        section.rows_count -= 1;
        if section.rows_count == 0 && !from.is_empty() {
            let from = from.clone();
            self.sections.remove(&from);
        }
    }

    /// Returns the section of `key` with its lowest key, and discards what it remembers.
    fn change_section<'a>(
        sections: &'a mut BTreeMap<Bytes, Section>,
        key: &[u8],
    ) -> (&'a Bytes, &'a mut Section) {
        if sections.is_empty() {
            sections.insert(Bytes::new(), Section::default());
        }
        let mut before = sections.range_mut::<[u8], _>((Unbounded, Included(key)));
        let (from, section) = before.next_back().expect("the first section has any key");
        section.forget_results();
        (from, section)
    }

    /// Discards what all sections remember, because a closed prefix can hide rows in any of them.
    fn forget_all_results(&mut self) {
        for section in self.sections.values_mut() {
            section.forget_results();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::rights::Right;
    use crate::access::view::View;
    use crate::api::RecordState;
    use crate::mirror::row::Body;
    use crate::spaces::ActiveRulebook;

    #[test]
    fn a_later_write_replaces_an_inherited_row_that_has_a_greater_height() {
        let row = |time_us, height| {
            Arc::new(Row {
                height: Some(height),
                time_us: Some(time_us),
                ..Row::new("packs/1".into(), Body::Text(Bytes::new()))
            })
        };

        let mut table = Table::default();
        for (time_us, height, stored_height) in [(100, 40, 40), (300, 5, 5), (200, 4, 5)] {
            table.insert(row(time_us, height), usize::MAX);
            let stored = table.get(b"packs/1").expect("a row");
            assert_eq!(stored.height, Some(stored_height));
        }
    }

    #[test]
    fn a_full_table_leaves_out_only_the_rows_of_its_largest_writer() {
        let row = |writer: &str, number: usize| {
            let fields = format!(r#"{{"payee":"{writer}","number":{number}}}"#);
            let mut row = Row::with_fields(format!("bills/{writer}/{number}"), &fields);
            row.signers = vec![format!("{writer}/desk")];
            Arc::new(row)
        };

        let bytes_max = 10 * row("sparks", 10).bytes();
        let mut table = Table::default();
        for (writer, numbers) in [("volt", 0..2), ("sparks", 0..50), ("volt", 2..4)] {
            numbers.for_each(|number| table.insert(row(writer, number), bytes_max));
        }

        assert_eq!(table.len(), 10);
        assert_eq!(table.keys_under(&"bills/volt/".into()).len(), 4);
        let common = Json::parse(br#"{"payee":"sparks"}"#).unwrap();
        assert_eq!(
            *table.left_out(),
            BTreeMap::from([("sparks".into(), common)])
        );
    }

    #[test]
    fn the_sums_of_any_range_follow_all_changes() {
        let text = "[spaces.a]\nowner = 'alice'\nfields = { n = 'integer', secret = 'integer' }";
        let rulebook = ActiveRulebook::parse(text).unwrap();
        let grant = toml::from_str("read = ['*']\nhide = ['a.secret']").unwrap();
        let view = View::new(&grant, Right::Read, &rulebook, "a").unwrap();
        let key = |number: usize| Bytes::from(format!("a/{number:04}"));

        let check = |table: &Table, model: &BTreeMap<usize, usize>| {
            for (from, until) in [(0, 9999), (7, 8), (300, 2900), (1150, 1700), (900, 800)] {
                let range = KeyRange {
                    from: key(from),
                    until: Some(key(until)),
                };
                let sums = table.sums(&range, view.space());
                let wanted = model.iter().filter(|(key, _)| (from..until).contains(*key));
                let values = Vec::from_iter(wanted.map(|(_, value)| *value));

                assert_eq!(sums.count(), Some(values.len()));
                assert_eq!(table.rows(range).count(), values.len());
                let sum = values.iter().sum::<usize>().to_string();
                assert_eq!(sums.show(&view), BTreeMap::from([("n".into(), sum)]));
            }
        };

        let mut table = Table::default();
        let mut model = BTreeMap::new();
        for value in 0..4000 {
            let number = value * 7 % 3000;
            let row = Row::with_fields(key(number), &format!(r#"{{"n":{value},"secret":1}}"#));
            table.insert(Arc::new(row), usize::MAX);
            model.insert(number, value);
            if value % 500 == 0 {
                check(&table, &model);
            }
        }
        check(&table, &model);
        assert!(table.sections.len() > 5);

        for number in (0..900).chain([2500]) {
            table.remove(&key(number));
            model.remove(&number);
        }
        check(&table, &model);

        for prefix in ["a/1", "a/11"] {
            let closed = Row::new(prefix.into(), Body::Lacking(RecordState::Closed));
            table.insert(Arc::new(closed), usize::MAX);
        }
        assert_eq!(table.closed_prefixes(), ["a/1"]);
        let mut open = model.clone();
        open.retain(|number, _| !(1000..2000).contains(number));
        check(&table, &open);

        table.remove(b"a/1");
        table.remove(b"a/11");
        check(&table, &model);
    }
}
