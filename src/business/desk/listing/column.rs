//! The columns of a list, and their values in a form that can be compared.

use std::borrow::Cow;

use consortium_blocks::time;
use consortium_rulebook::{Field, Kind};
use consortium_sheets::{Json, is_numeric};
use unicode_normalization::{UnicodeNormalization, is_nfc};

use super::language::Language;
use crate::access::view::{View, Visible};
use crate::api::Lack;
use crate::decimal::Decimal;
use crate::problem::{Code, Problem};
use crate::spaces::text_of;

const DAY_US: i128 = 86_400_000_000;
/// The calendar repeats after this many years, which have this many days.
const CYCLE_YEARS: u32 = 2000;
const CYCLE_DAYS: i128 = 730_485;

#[derive(Clone, Copy)]
pub(super) enum Column<'a> {
    Key,
    Time,
    Field(&'a Field),
}

/// A value in a form that sorts as people expect.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cell<'a> {
    Empty,
    Number((i128, i128)),
    Text(Cow<'a, str>),
    /// The sort key of a text in one language.
    Collated(Vec<u8>),
}

impl<'a> Column<'a> {
    pub(super) fn named(name: &str, view: &View<'a>) -> Result<Self, Problem> {
        match view.fields().find(|field| field.name == name) {
            Some(field) => Ok(Self::Field(field)),
            None if name == "_key" => Ok(Self::Key),
            None if name == "_time" => Ok(Self::Time),
            None if view.space().figure(name).is_some() => Err(Code::Invalid.because(format!(
                "'{name}' is not a column of this list. GET /v1/rulebook names the totals that you \
                 may read, and those that have months"
            ))),
            None => Err(Code::Invalid.because(format!(
                "'{}' has no field '{name}' that you may read",
                view.space().name
            ))),
        }
    }

    pub(super) fn name(self) -> &'a str {
        match self {
            Self::Key => "_key",
            Self::Time => "_time",
            Self::Field(field) => &field.name,
        }
    }

    pub(super) fn is_time(self) -> bool {
        matches!(self, Self::Time) || matches!(self, Self::Field(field) if field.kind == Kind::Time)
    }

    /// Returns whether the values compare as numbers.
    pub(super) fn is_measured(self) -> bool {
        self.is_time() || matches!(self, Self::Field(field) if is_numeric(field))
    }

    /// Returns whether a filter can compare the column's values with `cell`.
    pub(super) fn admits(self, cell: &Cell<'_>) -> bool {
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
            is_day(text)
        } else {
            !self.is_measured()
        }
    }

    /// Returns why the desk does not know this column's value in `row`.
    pub(super) fn lack_in(self, row: Visible<'_>) -> Option<Lack> {
        match self {
            Self::Key | Self::Time => None,
            Self::Field(field) => row.lack_of(field),
        }
    }

    pub(super) fn text(self, row: Visible<'_>) -> Option<Cow<'_, str>> {
        match self {
            Self::Key => {
                // A caller continues a list after the last key as it was shown.
                let key = row.key();
                Some(str::from_utf8(key).map_or_else(|_| text_of(key).into(), Cow::Borrowed))
            }
            Self::Time => Some(time::write(row.time_us()?).into()),
            Self::Field(field) => text_of_value(field, row.field(&field.name)?),
        }
    }

    pub(super) fn cell(self, row: Visible<'_>) -> Cell<'_> {
        if let (Self::Time, Some(time_us)) = (self, row.time_us()) {
            return Cell::Number((time_us.into(), 0));
        }
        self.text(row)
            .map_or(Cell::Empty, |text| self.cell_of(text))
    }

    /// Returns the text that the reader sees.
    pub(super) fn shown<'r>(self, row: Visible<'r>, language: &'r Language) -> Option<Cow<'r, str>>
    where
        'a: 'r,
    {
        let text = self.text(row)?;
        if language.is_personal
            && let (Self::Field(field), Cow::Borrowed(value)) = (self, &text)
        {
            return Some(language.notation.label(field, value).into());
        }
        Some(text)
    }

    /// Returns a cell that has the place of `row` in a list that is sorted by this column.
    pub(super) fn sort_cell<'r>(self, row: Visible<'r>, language: &Language) -> Cell<'r> {
        // A program continues a list after its last key, which needs the order of the bytes.
        let is_stored_key = matches!(self, Self::Key) && !language.is_personal;
        if is_stored_key || self.is_measured() {
            return self.cell(row);
        }
        match self.shown(row, language) {
            Some(text) => Cell::Collated(language.sort_key(&text)),
            None => Cell::Empty,
        }
    }

    pub(super) fn cell_of(self, text: Cow<'_, str>) -> Cell<'_> {
        // Keys and references keep their Unicode form, because it tells two records apart.
        if matches!(self, Self::Field(field) if matches!(field.kind, Kind::Text | Kind::Document))
            && !is_nfc(&text)
        {
            return Cell::Text(text.nfc().collect());
        }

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

/// Returns what a list shows for `value`, which is a name for a document and a count for lines.
fn text_of_value<'v>(field: &Field, value: &'v Json) -> Option<Cow<'v, str>> {
    match value {
        Json::Array(lines) if matches!(field.kind, Kind::Lines(_)) => {
            Some(lines.len().to_string().into())
        }
        Json::Object(_) if field.kind == Kind::Document => Some(value.get("name")?.text()?.into()),
        // A value of another type must not pass for its length or its name.
        Json::Array(_) | Json::Object(_) => Some(value.to_string().into()),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {
            Some(value.text()?.into())
        }
    }
}

/// Returns the microseconds since 1970, which are negative for an earlier time.
pub(super) fn time_of(text: &str) -> Option<i128> {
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

/// Returns whether `text` has the form 2027-01-31, in which dates compare as text.
pub(super) fn is_day(text: &str) -> bool {
    matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _])
        && time_of(&format!("{text}T00:00:00Z")).is_some()
}
