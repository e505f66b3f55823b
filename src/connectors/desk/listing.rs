//! Filters, searches, sorts, groups and adds up the rows of one space.
//!
//! Comparisons with `_key` select a range of the table. If nothing else is asked for, a page takes
//! only its own rows and the table's totals. Any other list visits every row in the range.

use std::borrow::Cow;
use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::time;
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
    words: Vec<Cow<'a, str>>,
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
        let cursor = self.cursor(copy.next_sequence);
        let closed = table.closed_prefixes().into_iter();
        let closed_prefixes = Vec::from_iter(closed.map(|key| short_key(view.space(), key)));

        let conditions = Conditions::of(selection, view, table)?;
        let is_range = conditions.filters.is_empty()
            && conditions.words.is_empty()
            && selection.group_by.is_none()
            && matches!(selection.sort.as_str(), "" | "_key")
            && table.has_plain_keys();

        let in_range = table.rows(conditions.range.clone());
        let mut rows;
        let totals;
        let mut groups = Vec::new();
        if is_range {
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
            rows = Vec::from_iter(in_range.cloned());
            drop(copy);

            rows.retain(|row| conditions.hold(view.of(row)));
            totals = Totals::of(rows.iter().map(Arc::as_ref), view.space());
            if let Some(name) = &selection.group_by {
                groups = group(&rows, view, Column::named(name, view)?);
            }
            rows = sorted_page(&rows, view, selection)?;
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
                other => conditions.filters.push(other),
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

/// Returns the page that `selection` asks for. Only the rows up to its end are sorted.
fn sorted_page(
    rows: &[Arc<Row>],
    view: &View<'_>,
    selection: &Selection,
) -> Result<Vec<Arc<Row>>, Problem> {
    let order = &selection.sort;
    let name = order.strip_prefix('-').unwrap_or(order);
    let column = Column::named(if name.is_empty() { "_key" } else { name }, view)?;

    // The index keeps rows with equal cells in the order of their keys.
    let mut cells = Vec::with_capacity(rows.len());
    for (index, row) in rows.iter().enumerate() {
        let mut cell = column.cell(view.of(row));
        if let (Column::Field(_), Cell::Text(text)) = (column, &mut cell)
            && let Cow::Owned(lower) = folded(text)
        {
            *text = lower.into();
        }
        cells.push((cell, index));
    }

    let is_descending = order.starts_with('-');
    let compare = |one: &(Cell<'_>, usize), other: &(Cell<'_>, usize)| {
        if is_descending {
            other.cmp(one)
        } else {
            one.cmp(other)
        }
    };
    let end = selection.offset.saturating_add(selection.limit);
    if end < cells.len() {
        cells.select_nth_unstable_by(end, compare);
        cells.truncate(end);
    }
    cells.sort_unstable_by(compare);

    let page = cells.iter().skip(selection.offset);
    Ok(page.map(|(_, index)| Arc::clone(&rows[*index])).collect())
}

/// Returns the totals for each value of `column`, with the largest group first.
fn group(rows: &[Arc<Row>], view: &View<'_>, column: Column<'_>) -> Vec<Group> {
    let mut groups = BTreeMap::new();
    for row in rows {
        let visible = view.of(row);
        let (_, totals) = groups.entry(column.cell(visible)).or_insert_with(|| {
            let value = column.text(visible).map(Cow::into_owned);
            (value, Totals::of([], view.space()))
        });
        totals.add(row, view.space());
    }

    let mut groups = Vec::from_iter(groups.into_values());
    groups.sort_by_key(|(_, totals)| Reverse(totals.count));
    groups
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
            let selection = Selection {
                filters: filters.split_whitespace().map(Into::into).collect(),
                search: String::new(),
                sort: sort.into(),
                group_by: None,
                offset,
                limit,
            };
            let conditions = Conditions::of(&selection, view, &table).ok().unwrap();
            let mut rows = Vec::from_iter(table.rows(conditions.range.clone()).cloned());
            rows.retain(|row| conditions.hold(view.of(row)));

            let page = sorted_page(&rows, view, &selection).ok().unwrap();
            let found = Vec::from_iter(page.iter().map(|row| short_key(view.space(), &row.key)));
            assert_eq!(found.join(" "), keys, "{filters} {sort}");
        }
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
