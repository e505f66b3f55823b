//! Parses the filters of a list, and decides which rows belong to it.
//!
//! A filter on a value that the desk lacks neither holds nor fails, so such a row stays undecided
//! unless another filter rules it out. A search looks only at what the list shows.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_crypto::{Digest, sha256};

use super::Selection;
use super::column::{Cell, Column, is_day};
use super::language::Language;
use super::search::Term;
use crate::access::view::{View, Visible};
use crate::api::Lack;
use crate::mirror::row::Row;
use crate::mirror::table::{KeyRange, Table};
use crate::problem::{Code, Problem};
use crate::spaces::{ActiveRulebook, is_under, whole_key};

/// The most filters, and the most words of a search. Each takes a pass over all rows.
const TERMS_MAX: usize = 16;

enum Test<'a> {
    /// The cell compares with this one in one of these ways.
    Compare(Cell<'a>, &'static [Ordering]),
    /// The same for a time and a whole day in the reader's time zone.
    CompareDay(&'a str, &'static [Ordering]),
    Contains(Cow<'a, str>),
    Starts(Cow<'a, str>),
    IsEmpty(bool),
}

/// Whether a row belongs to a list.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Included,
    Excluded,
    Undecided(Lack),
}

/// The conditions of a list.
pub(super) struct Conditions<'a> {
    pub(super) range: KeyRange,
    pub(super) language: Language,
    pub(super) view: &'a View<'a>,
    /// The prefixes whose rows the caller has asked to leave out. They do not overlap.
    skipped_prefixes: BTreeSet<Bytes>,
    /// The filters that `range` does not stand for.
    filters: Vec<(Column<'a>, Test<'a>)>,
    words: Vec<Term>,
    /// The search and those filters, as they were written.
    terms: Vec<&'a str>,
}

impl<'a> Conditions<'a> {
    pub(super) fn of(
        selection: &'a Selection,
        rulebook: &'a ActiveRulebook,
        view: &'a View<'a>,
        table: &Table,
    ) -> Result<Self, Problem> {
        let words_count = selection.search.split_whitespace().count();
        if selection.filters.len().max(words_count) > TERMS_MAX {
            return Err(Code::Invalid.because(format!(
                "a list can have at most {TERMS_MAX} filters and {TERMS_MAX} words"
            )));
        }

        let language = Language::new(selection, rulebook)?;
        let mut conditions = Self {
            range: KeyRange::default(),
            words: Term::all_in(&selection.search, &language),
            language,
            view,
            skipped_prefixes: BTreeSet::new(),
            filters: Vec::new(),
            terms: vec![&selection.search],
        };
        for filter in &selection.filters {
            match parse_filter(filter, view, &conditions.language)? {
                (Column::Key, Test::Compare(Cell::Text(key), orderings))
                    if table.has_plain_keys()
                        && *orderings != [Ordering::Less, Ordering::Greater] =>
                {
                    let range = range_of(whole_key(view.space(), &key), orderings);
                    conditions.range = conditions.range.and(&range);
                }
                other => {
                    conditions.filters.push(other);
                    conditions.terms.push(filter);
                }
            }
        }
        Ok(conditions)
    }

    /// Leaves out the rows under these prefixes.
    pub(super) fn skip(&mut self, prefixes: impl Iterator<Item = Bytes>) {
        for prefix in BTreeSet::from_iter(prefixes) {
            if !self.skips(&prefix) {
                self.skipped_prefixes.insert(prefix);
            }
        }
    }

    pub(super) fn skips(&self, key: &Bytes) -> bool {
        is_under(&self.skipped_prefixes, key)
    }

    /// Returns whether every row in the range belongs to the list.
    pub(super) fn are_only_a_range(&self) -> bool {
        self.filters.is_empty() && self.words.is_empty() && self.skipped_prefixes.is_empty()
    }

    /// Returns a digest of all that decides which rows match, and their order by `column`.
    pub(super) fn digest(&self, column: Column<'_>) -> Digest {
        let fields = self.view.fields();
        let shown =
            fields.map(|field| (&field.name, &field.kind, &field.unit, &field.choice_labels));
        let inputs = (
            &self.terms,
            &self.skipped_prefixes,
            column.name(),
            Vec::from_iter(shown),
            &self.language.fingerprint,
        );
        sha256(&[format!("{inputs:?}").as_bytes()])
    }

    /// Decides whether a row in the range meets the other conditions.
    pub(super) fn judge(&self, row: &Row) -> Verdict {
        if self.skips(&row.key) {
            return Verdict::Excluded;
        }

        let visible = self.view.of(row);
        let mut lacks = Vec::new();
        for (column, test) in &self.filters {
            match column.lack_in(visible) {
                Some(lack) => lacks.push(lack),
                None if test.holds(*column, visible, &self.language) => {}
                None => return Verdict::Excluded,
            }
        }

        let declared = &self.view.space().fields;
        let mut words = self.words.iter();
        if !words.all(|word| word.is_in(visible, declared, &self.language)) {
            return Verdict::Excluded;
        }
        match lacks.into_iter().min() {
            None => Verdict::Included,
            Some(_) if self.rule_out(row) => Verdict::Excluded,
            Some(lack) => Verdict::Undecided(lack),
        }
    }

    /// Returns whether a filter fails on the outline of `row`.
    pub(super) fn rule_out(&self, row: &Row) -> bool {
        self.filters.iter().any(|(column, test)| {
            let outline = self.view.of(row).outline_with(column.name());
            outline.is_some_and(|outline| !test.holds(*column, outline, &self.language))
        })
    }
}

/// Returns the keys that compare with `key` in one of the adjacent, ascending `orderings`.
fn range_of(key: Bytes, orderings: &[Ordering]) -> KeyRange {
    let next_key = Bytes::from([&key[..], &[0]].concat());
    let from = match orderings.first() {
        Some(Ordering::Equal) => key.clone(),
        Some(Ordering::Greater) => next_key.clone(),
        Some(Ordering::Less) | None => Bytes::new(),
    };
    let until = match orderings.last() {
        Some(Ordering::Less) => Some(key),
        Some(Ordering::Equal) => Some(next_key),
        Some(Ordering::Greater) | None => None,
    };
    KeyRange { from, until }
}

fn parse_filter<'a>(
    text: &'a str,
    view: &View<'a>,
    language: &Language,
) -> Result<(Column<'a>, Test<'a>), Problem> {
    use Ordering::{Equal, Greater, Less};

    let mut parts = text.splitn(3, ':');
    let column = Column::named(parts.next().unwrap_or_default(), view)?;
    let operator = parts.next().unwrap_or_default();
    let value = parts.next().unwrap_or_default();

    let orderings: &[Ordering] = match operator {
        "contains" => return Ok((column, Test::Contains(language.fold(value)))),
        "starts" => return Ok((column, Test::Starts(language.fold(value)))),
        "empty" | "present" => return Ok((column, Test::IsEmpty(operator == "empty"))),
        "eq" => &[Equal],
        "ne" => &[Less, Greater],
        "lt" => &[Less],
        "le" => &[Less, Equal],
        "gt" => &[Greater],
        "ge" => &[Equal, Greater],
        _ => {
            return Err(Code::Invalid.because(format!(
                "the filter '{text}' is not FIELD:OPERATOR:VALUE, as in status:eq:due"
            )));
        }
    };

    if column.is_time() && is_day(value) {
        return Ok((column, Test::CompareDay(value, orderings)));
    }

    let cell = column.cell_of(value.into());
    if !column.admits(&cell) {
        let message = format!("in the filter '{text}', the value does not fit the field's type");
        return Err(Code::Invalid.because(message));
    }
    Ok((column, Test::Compare(cell, orderings)))
}

impl Test<'_> {
    fn holds(&self, column: Column<'_>, row: Visible<'_>, language: &Language) -> bool {
        match self {
            Self::Contains(word) => column
                .shown(row, language)
                .is_some_and(|text| language.fold(&text).contains(&**word)),
            Self::Starts(start) => column
                .shown(row, language)
                .is_some_and(|text| language.fold(&text).starts_with(&**start)),
            Self::IsEmpty(wanted) => column.text(row).is_none_or(|text| text.is_empty()) == *wanted,
            Self::Compare(other, orderings) => match column.cell(row) {
                // A missing value differs from every value, but is neither less nor greater.
                Cell::Empty => **orderings == [Ordering::Less, Ordering::Greater],
                Cell::Text(_) if column.is_measured() => false,
                cell @ (Cell::Number(_) | Cell::Text(_) | Cell::Collated(_)) => {
                    orderings.contains(&cell.cmp(other))
                }
            },
            Self::CompareDay(day, orderings) => {
                let Some(time) = column.text(row) else {
                    return **orderings == [Ordering::Less, Ordering::Greater];
                };
                let local = language.notation.local_time(&time);
                let own_day = local.as_ref().and_then(|local| local.get(..day.len()));
                own_day.is_some_and(|own_day| orderings.contains(&own_day.cmp(day)))
            }
        }
    }
}
