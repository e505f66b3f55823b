//! Filters, searches, sorts, groups and adds up the rows of one space.
//!
//! Comparisons with `_key` select a range of the table. If nothing else is asked for, a page takes
//! only its own rows and the table's totals. Any other list filters and sorts each section of the
//! table, unless that section remembers the result, and then merges the sections.

use std::borrow::Cow;
use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::time;
use consortium_crypto::sha256;
use consortium_rulebook::{Field, Kind};
use unicode_normalization::UnicodeNormalization;

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::access::view::{View, Visible};
use crate::api;
use crate::decimal::Decimal;
use crate::desk::Desk;
use crate::json::{Json, is_numeric};
use crate::mirror::row::Row;
use crate::mirror::section::{Matches, SectionRows};
use crate::mirror::table::{KeyRange, Table};
use crate::problem::{Code, Problem};
use crate::spaces::{short_key, text_of, whole_key};
use crate::totals::Totals;

pub(crate) const ROWS_DEFAULT: usize = 100;
const ROWS_MAX: usize = 1000;
/// A page ends early after this much, because each row can have 128 KiB.
const PAGE_BYTES_MAX: usize = 16 << 20;
const GROUPS_MAX: usize = 200;
/// The most filters, and the most words of a search. Each takes a pass over all rows.
const TERMS_MAX: usize = 16;
const DAY_US: i128 = 86_400_000_000;
/// The calendar repeats after this many years, which have this many days.
const CYCLE_YEARS: u32 = 2000;
const CYCLE_DAYS: i128 = 730_485;

/// The parameters of a list, as `http::parameters` describes them.
pub(crate) struct Selection {
    pub(crate) filters: Vec<String>,
    pub(crate) search: String,
    pub(crate) sort: String,
    pub(crate) group_by: Option<String>,
    pub(crate) offset: usize,
    pub(crate) limit: usize,
}

#[derive(Clone, Copy)]
enum Column<'a> {
    Key,
    Time,
    Field(&'a Field),
}

/// A value in a form that sorts as people expect.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Cell<'a> {
    Empty,
    Number((i128, i128)),
    Text(Cow<'a, str>),
}

enum Test<'a> {
    /// The cell compares with this one in one of these ways.
    Compare(Cell<'a>, &'static [Ordering]),
    /// The same for a time and a whole day in UTC, counted from 1970.
    CompareDay(i128, &'static [Ordering]),
    Contains(Cow<'a, str>),
    Starts(Cow<'a, str>),
    IsEmpty(bool),
}

/// The conditions of a list.
#[derive(Default)]
struct Conditions<'a> {
    range: KeyRange,
    /// The filters that `range` does not stand for.
    filters: Vec<(Column<'a>, Test<'a>)>,
    filter_texts: Vec<&'a str>,
    words: Vec<Cow<'a, str>>,
}

/// The rows that meet the conditions of a list, sorted by `column` within each section.
struct Found<'a> {
    sections: Vec<Arc<SectionRows>>,
    matches: Vec<Arc<Matches>>,
    column: Column<'a>,
    view: &'a View<'a>,
}

type Group = (Option<String>, Totals);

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

        let empty = Table::default();
        let table = copy.tables.get(space).unwrap_or(&empty);
        let is_complete = table.is_complete();
        let cursor = self.cursor(copy.cursor_for(space, 0));
        let closed = table.closed_prefixes().into_iter();
        let closed_prefixes = Vec::from_iter(closed.map(|key| short_key(view.space(), key)));

        let conditions = Conditions::of(selection, view, table)?;
        let is_range = conditions.filters.is_empty()
            && conditions.words.is_empty()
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
            let found = Found::in_sections(sections, &conditions, column, view);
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
            groups: shown.collect(),
            groups_count,
            cursor,
        })
    }
}

impl<'a> Conditions<'a> {
    fn of(selection: &'a Selection, view: &View<'a>, table: &Table) -> Result<Self, Problem> {
        let words = Vec::from_iter(selection.search.split_whitespace().map(folded));
        if selection.filters.len().max(words.len()) > TERMS_MAX || selection.limit > ROWS_MAX {
            return Err(Code::Invalid.because(format!(
                "a list can have at most {ROWS_MAX} rows, {TERMS_MAX} filters and {TERMS_MAX} words"
            )));
        }

        let mut conditions = Self {
            words,
            ..Self::default()
        };
        for filter in &selection.filters {
            match parse_filter(filter, view)? {
                (Column::Key, Test::Compare(Cell::Text(key), orderings))
                    if table.has_plain_keys()
                        && *orderings != [Ordering::Less, Ordering::Greater] =>
                {
                    let range = range_of(whole_key(view.space(), &key), orderings);
                    conditions.range = conditions.range.and(&range);
                }
                other => {
                    conditions.filters.push(other);
                    conditions.filter_texts.push(filter);
                }
            }
        }
        Ok(conditions)
    }

    /// Returns whether a row in the range meets the other conditions.
    fn hold(&self, row: Visible<'_>) -> bool {
        let mut filters = self.filters.iter();
        filters.all(|(column, test)| test.holds(*column, row))
            && self.words.iter().all(|word| mentions(row, word))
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

impl<'a> Found<'a> {
    /// Examines those of `sections` that do not remember this list.
    fn in_sections(
        sections: Vec<Arc<SectionRows>>,
        conditions: &Conditions<'_>,
        column: Column<'a>,
        view: &'a View<'a>,
    ) -> Self {
        let shown = Vec::from_iter(view.fields().map(|field| &field.name));
        let terms = (&conditions.filter_texts, &conditions.words);
        let list = sha256(&[format!("{terms:?} {:?} {shown:?}", column.name()).as_bytes()]);

        let scan = |rows: &[Arc<Row>]| {
            // The index keeps rows with equal cells in the order of their keys.
            let mut cells = Vec::new();
            let mut totals = Totals::of([], view.space());
            for (row, index) in rows.iter().zip(0..) {
                if conditions.hold(view.of(row)) {
                    cells.push((column.sort_cell(view.of(row)), index));
                    totals.add(row, view.space());
                }
            }
            cells.sort_unstable();
            let order = cells.into_iter().map(|(_, index)| index).collect();
            Matches { order, totals }
        };

        let matches = sections.iter().map(|section| section.matches(list, scan));
        Self {
            matches: matches.collect(),
            sections,
            column,
            view,
        }
    }

    fn totals(&self) -> Totals {
        let mut totals = Totals::of([], self.view.space());
        for matches in &self.matches {
            totals.merge(&matches.totals);
        }
        totals
    }

    /// Returns the page that `selection` asks for. It merges the sections only up to its end.
    fn page(&self, selection: &Selection) -> Vec<Arc<Row>> {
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
            let cell = self.column.sort_cell(self.view.of(row_at(section, rank)?));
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

    /// Returns the totals for each value of `column`, with the largest group first.
    fn groups(&self, column: Column<'_>) -> Vec<Group> {
        let space = self.view.space();
        let mut groups = BTreeMap::new();
        for (section, matches) in self.sections.iter().zip(&self.matches) {
            // A group is named as its first row spells the value, whatever the list's order.
            let mut indexes = matches.order.clone();
            indexes.sort_unstable();

            for index in indexes {
                let row = &section.rows[usize::from(index)];
                let visible = self.view.of(row);
                let (_, totals) = groups.entry(column.cell(visible)).or_insert_with(|| {
                    let value = column.text(visible).map(Cow::into_owned);
                    (value, Totals::of([], space))
                });
                totals.add(row, space);
            }
        }

        let mut groups = Vec::from_iter(groups.into_values());
        groups.sort_by_key(|(_, totals)| Reverse(totals.count));
        groups
    }
}

fn parse_filter<'a>(text: &'a str, view: &View<'a>) -> Result<(Column<'a>, Test<'a>), Problem> {
    use Ordering::{Equal, Greater, Less};

    let mut parts = text.splitn(3, ':');
    let column = Column::named(parts.next().unwrap_or_default(), view)?;
    let operator = parts.next().unwrap_or_default();
    let value = parts.next().unwrap_or_default();

    let orderings: &[Ordering] = match operator {
        "contains" => return Ok((column, Test::Contains(folded(value)))),
        "starts" => return Ok((column, Test::Starts(folded(value)))),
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

    if column.is_time()
        && let Some(day) = day_of(value)
    {
        return Ok((column, Test::CompareDay(day, orderings)));
    }

    let cell = column.cell_of(value.into());
    if !column.admits(&cell) {
        let message = format!("in the filter '{text}', the value does not fit the field's type");
        return Err(Code::Invalid.because(message));
    }
    Ok((column, Test::Compare(cell, orderings)))
}

/// Returns the microseconds since 1970, which are negative for an earlier time.
fn time_of(text: &str) -> Option<i128> {
    if let Some(time_us) = time::read(text) {
        return Some(time_us.into());
    }

    // `time::read` accepts no time before 1970, so it gets the same time in the next cycle.
    let (year, rest) = text.split_once('-')?;
    if year.len() != 4 || year.starts_with('+') {
        return None;
    }
    let later_year = year.parse::<u32>().ok()? + CYCLE_YEARS;
    let later_us = time::read(&format!("{later_year}-{rest}"))?;
    Some(i128::from(later_us) - CYCLE_DAYS * DAY_US)
}

/// Returns the days since 1970, if `text` has the form 2027-01-31, in which dates compare as text.
fn day_of(text: &str) -> Option<i128> {
    if !matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _]) {
        return None;
    }
    Some(time_of(&format!("{text}T00:00:00Z"))? / DAY_US)
}

fn mentions(row: Visible<'_>, word: &str) -> bool {
    let mut is_found = Column::Key
        .text(row)
        .is_some_and(|key| contains(&key, word));
    for (_, field) in row.fields() {
        field.walk(&mut |value| {
            is_found = is_found || value.text().is_some_and(|text| contains(text, word));
        });
    }
    is_found
        || row
            .text()
            .is_some_and(|text| contains(&String::from_utf8_lossy(text), word))
}

/// `word` must be [`folded`].
fn contains(text: &str, word: &str) -> bool {
    folded(text).contains(word)
}

/// Returns `text` in lower case, with each accent joined to its letter.
fn folded(text: &str) -> Cow<'_, str> {
    if !text.is_ascii() {
        // The Turkish İ becomes an i with a combining dot, which users do not type in a search.
        let lower = text.to_lowercase().replace("i\u{307}", "i");
        return Cow::Owned(lower.as_str().nfc().collect());
    }
    if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Cow::Owned(text.to_ascii_lowercase());
    }
    Cow::Borrowed(text)
}

impl<'a> Column<'a> {
    fn named(name: &str, view: &View<'a>) -> Result<Self, Problem> {
        match view.fields().find(|field| field.name == name) {
            Some(field) => Ok(Self::Field(field)),
            None if name == "_key" => Ok(Self::Key),
            None if name == "_time" => Ok(Self::Time),
            None => Err(Code::Invalid.because(format!(
                "'{}' has no field '{name}' that you may read",
                view.space().name
            ))),
        }
    }

    /// Returns the column by which a list with the parameter `sort` is ordered.
    fn of_order(sort: &str, view: &View<'a>) -> Result<Self, Problem> {
        match sort.strip_prefix('-').unwrap_or(sort) {
            "" => Ok(Self::Key),
            name => Self::named(name, view),
        }
    }

    fn name(self) -> &'a str {
        match self {
            Self::Key => "_key",
            Self::Time => "_time",
            Self::Field(field) => &field.name,
        }
    }

    fn is_time(self) -> bool {
        matches!(self, Self::Time) || matches!(self, Self::Field(field) if field.kind == Kind::Time)
    }

    /// Returns whether the values compare as numbers.
    fn is_measured(self) -> bool {
        self.is_time() || matches!(self, Self::Field(field) if is_numeric(field))
    }

    /// Returns whether a filter can compare the column's values with `cell`.
    fn admits(self, cell: &Cell<'_>) -> bool {
        let Cell::Text(text) = cell else {
            return true;
        };
        let Self::Field(field) = self else {
            return !self.is_measured();
        };

        let text: &str = text;
        if let Kind::Choice(choices) = &field.kind {
            choices.iter().any(|choice| choice == text)
        } else if field.kind == Kind::Boolean {
            matches!(text, "true" | "false")
        } else if field.kind == Kind::Date {
            day_of(text).is_some()
        } else {
            !self.is_measured()
        }
    }

    fn text(self, row: Visible<'_>) -> Option<Cow<'_, str>> {
        match self {
            Self::Key => {
                // A caller continues a list after the last key as it was shown.
                let key = row.key();
                Some(str::from_utf8(key).map_or_else(|_| text_of(key).into(), Cow::Borrowed))
            }
            Self::Time => Some(time::write(row.time_us()?).into()),
            Self::Field(field) => match row.field(&field.name)? {
                Json::Array(lines) if matches!(field.kind, Kind::Lines(_)) => {
                    Some(lines.len().to_string().into())
                }
                value @ Json::Object(_) if field.kind == Kind::Document => {
                    Some(value.get("name")?.text()?.into())
                }
                // A value of another type must not pass for its length or its name.
                value @ (Json::Array(_) | Json::Object(_)) => Some(value.to_string().into()),
                value @ (Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_)) => {
                    Some(value.text()?.into())
                }
            },
        }
    }

    fn cell(self, row: Visible<'_>) -> Cell<'_> {
        if let (Self::Time, Some(time_us)) = (self, row.time_us()) {
            return Cell::Number((time_us.into(), 0));
        }
        self.text(row)
            .map_or(Cell::Empty, |text| self.cell_of(text))
    }

    /// Like [`Column::cell`], but without regard to the case of a field's text.
    fn sort_cell(self, row: Visible<'_>) -> Cell<'_> {
        let mut cell = self.cell(row);
        if let (Self::Field(_), Cell::Text(text)) = (self, &mut cell)
            && let Cow::Owned(lower) = folded(text)
        {
            *text = lower.into();
        }
        cell
    }

    fn cell_of(self, text: Cow<'_, str>) -> Cell<'_> {
        let number = if self.is_time() {
            time_of(&text).map(|time_us| (time_us, 0))
        } else if self.is_measured() {
            Decimal::parse(&text).map(Decimal::sort_key)
        } else {
            None
        };
        number.map_or(Cell::Text(text), Cell::Number)
    }
}

impl Test<'_> {
    fn holds(&self, column: Column<'_>, row: Visible<'_>) -> bool {
        match self {
            Self::Contains(word) => column.text(row).is_some_and(|text| contains(&text, word)),
            Self::Starts(start) => column
                .text(row)
                .is_some_and(|text| folded(&text).starts_with(&**start)),
            Self::IsEmpty(wanted) => column.text(row).is_none_or(|text| text.is_empty()) == *wanted,
            Self::Compare(other, orderings) => match column.cell(row) {
                // A missing value differs from every value, but is neither less nor greater.
                Cell::Empty => **orderings == [Ordering::Less, Ordering::Greater],
                Cell::Text(_) if column.is_measured() => false,
                cell @ (Cell::Number(_) | Cell::Text(_)) => orderings.contains(&cell.cmp(other)),
            },
            Self::CompareDay(day, orderings) => match column.cell(row) {
                Cell::Empty => **orderings == [Ordering::Less, Ordering::Greater],
                Cell::Text(_) => false,
                Cell::Number((time_us, _)) => {
                    orderings.contains(&time_us.div_euclid(DAY_US).cmp(day))
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use consortium_rulebook::Rulebook;

    use super::*;
    use crate::mirror::row::Body;
    use crate::spaces::Book;

    const RULEBOOK: &str = r#"
[spaces.bills]
owner = "alice"

[spaces.bills.fields]
status = { one_of = ["due", "paid"] }
is_urgent = "boolean"
day = "date"
sent = "time"
remark = "text"
"#;

    fn whole(book: &Book) -> View<'_> {
        let grant = toml::from_str("read = ['*']").unwrap();
        View::new(&grant, Right::Read, book, "bills").unwrap()
    }

    fn select(filters: &str, sort: &str, offset: usize, limit: usize) -> Selection {
        Selection {
            filters: filters.split_whitespace().map(Into::into).collect(),
            search: String::new(),
            sort: sort.into(),
            group_by: None,
            offset,
            limit,
        }
    }

    fn find<'a>(table: &Table, selection: &Selection, view: &'a View<'a>) -> Found<'a> {
        let conditions = Conditions::of(selection, view, table).ok().unwrap();
        let column = Column::of_order(&selection.sort, view).ok().unwrap();
        Found::in_sections(table.sections(&conditions.range), &conditions, column, view)
    }

    #[test]
    fn a_filter_compares_only_with_a_value_of_its_fields_type() {
        let book = Book::new(Rulebook::parse(RULEBOOK).unwrap(), RULEBOOK.into());
        let view = &whole(&book);
        let cases = [
            ("status:eq:due", true),
            ("status:ne:Due", false),
            ("status:contains:du", true),
            ("is_urgent:eq:false", true),
            ("is_urgent:eq:yes", false),
            ("day:lt:2028-02-29", true),
            ("day:lt:1960-02-29", true),
            ("day:lt:2027-02-29", false),
            ("day:lt:2027-2-1", false),
            ("day:lt:31.01.2027", false),
            ("day:starts:2027", true),
            ("sent:ge:2027-01-31T09:30:00Z", true),
            ("sent:ge:yesterday", false),
            ("_time:ge:yesterday", false),
            ("remark:eq:yesterday", true),
        ];
        for (filter, is_valid) in cases {
            assert_eq!(parse_filter(filter, view).is_ok(), is_valid, "{filter}");
        }
    }

    #[test]
    fn ranges_and_sorted_pages_have_the_rows_that_a_scan_finds() {
        let book = Book::new(Rulebook::parse(RULEBOOK).unwrap(), RULEBOOK.into());
        let view = &whole(&book);
        let mut table = Table::default();
        for (key, remark) in [("1", "b"), ("10", "A"), ("2", "B"), ("3", "a"), ("B", "c")] {
            let fields = Json::parse(format!(r#"{{"remark":"{remark}"}}"#).as_bytes());
            let row = Row::new(format!("bills/{key}").into(), Body::Fields(fields.unwrap()));
            table.insert(Arc::new(row), usize::MAX);
        }

        for (filters, sort, offset, limit, keys) in [
            ("_key:eq:1", "", 0, 9, "1"),
            ("_key:ne:1", "", 0, 9, "10 2 3 B"),
            ("_key:gt:1 _key:le:3", "", 0, 9, "10 2 3"),
            ("_key:ge:10 _key:lt:3", "-_key", 0, 9, "2 10"),
            ("_key:gt:3 _key:lt:1", "", 0, 9, ""),
            ("_key:starts:b", "", 0, 9, "B"),
            ("", "remark", 0, 3, "10 3 1"),
            ("", "-remark", 1, 2, "2 1"),
            ("", "remark", usize::MAX, 1, ""),
        ] {
            let selection = select(filters, sort, offset, limit);
            let page = find(&table, &selection, view).page(&selection);
            let found = Vec::from_iter(page.iter().map(|row| short_key(view.space(), &row.key)));
            assert_eq!(found.join(" "), keys, "{filters} {sort}");
        }
    }

    #[test]
    fn a_further_page_examines_only_the_sections_that_have_changed() {
        const ROWS: usize = 3000;
        let book = Book::new(Rulebook::parse(RULEBOOK).unwrap(), RULEBOOK.into());
        let view = &whole(&book);
        let key = |number: usize| Bytes::from(format!("bills/{number:04}"));
        let remark = |number: usize| number * 7 % 10;
        let mut table = Table::default();
        for number in 0..ROWS {
            let status = ["due", "paid", "paid"][number % 3];
            let text = format!(r#"{{"status":"{status}","remark":"{}"}}"#, remark(number));
            let fields = Json::parse(text.as_bytes()).unwrap();
            table.insert(
                Arc::new(Row::new(key(number), Body::Fields(fields))),
                usize::MAX,
            );
        }

        let mut due = Vec::from_iter((0..ROWS).step_by(3));
        due.sort_by_key(|number| remark(*number));
        let mut known: Vec<Arc<Matches>> = Vec::new();
        let mut rows_examined = |table: &Table, sort, offset, expected: &[usize]| {
            let selection = select("status:eq:due", sort, offset, 150);
            let found = find(table, &selection, view);
            let keys = found
                .page(&selection)
                .into_iter()
                .map(|row| row.key.clone());
            assert!(keys.eq(expected.iter().skip(offset).take(150).copied().map(key)));
            assert_eq!(found.totals().count, expected.len());

            let mut count = 0;
            for (section, matches) in found.sections.iter().zip(&found.matches) {
                if !known.iter().any(|earlier| Arc::ptr_eq(earlier, matches)) {
                    count += section.rows.len();
                }
            }
            known = found.matches;
            count
        };

        assert_eq!(rows_examined(&table, "remark", 0, &due), ROWS);
        assert_eq!(rows_examined(&table, "remark", 900, &due), 0);
        due.reverse();
        assert_eq!(rows_examined(&table, "-remark", 30, &due), 0);

        let removed = key(due.remove(0));
        let row = Arc::downgrade(table.get(&removed).unwrap());
        table.remove(&removed);
        assert!(row.upgrade().is_none());
        assert!((1..=512).contains(&rows_examined(&table, "-remark", 0, &due)));

        // A caller from whom a field is hidden must not get the result of another's search.
        let grant = toml::from_str("read = ['*']\nhide = ['bills.status']").unwrap();
        let narrow = &View::new(&grant, Right::Read, &book, "bills").unwrap();
        let search = Selection {
            search: "due".into(),
            ..select("", "", 0, 1)
        };
        assert_eq!(find(&table, &search, view).totals().count, due.len());
        assert_eq!(find(&table, &search, narrow).totals().count, 0);
    }

    #[test]
    fn a_filter_finds_old_times_whole_days_and_other_spellings() {
        let book = Book::new(Rulebook::parse(RULEBOOK).unwrap(), RULEBOOK.into());
        let view = &whole(&book);
        let fields = br#"{"sent":"1969-12-31T12:00:00Z","remark":"Mu\u0308ller"}"#;
        let row = Row::with_fields(Json::parse(fields).unwrap());

        for (filter, holds) in [
            ("sent:lt:1970-01-01T00:00:00Z", true),
            ("sent:gt:1955-06-01T00:00:00Z", true),
            ("sent:eq:1969-12-31T13:00:00+01:00", true),
            ("sent:le:1969-12-31", true),
            ("sent:eq:1969-12-31", true),
            ("sent:gt:1969-12-31", false),
            ("sent:ge:1970-01-01", false),
            ("remark:contains:üll", true),
            ("remark:starts:MÜ", true),
            ("remark:starts:ller", false),
        ] {
            let (column, test) = parse_filter(filter, view).unwrap();
            assert_eq!(test.holds(column, view.of(&row)), holds, "{filter}");
        }
        assert_eq!(time_of("1969-12-31T23:59:59Z"), Some(-1_000_000));
    }
}
