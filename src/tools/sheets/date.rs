//! Converts dates as people write them to the form `2026-12-31`, which rules can compare.

use std::ops::RangeInclusive;

use chrono::NaiveDate;

use crate::number::is_digits;

pub(crate) const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
/// Three numbers with another year are more likely a part number, unless they are in ISO form.
const YEARS: RangeInclusive<u32> = 1800..=2199;
/// No date with a time is longer.
const BYTES_MAX: usize = 48;

/// The meaning of a date such as `01/02/2026`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    DayFirst,
    MonthFirst,
}

/// Returns the number of the month whose English name starts with `word`.
pub(crate) fn month_named(word: &str) -> Option<u32> {
    let starts = |name: &str| {
        name.get(..word.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(word))
    };
    let index = MONTHS
        .iter()
        .position(|name| word.len() >= 3 && starts(name))?;
    Some(index as u32 + 1)
}

/// Reads `cell` as a date. A time that follows the date is kept as it is.
pub(crate) fn parse(cell: &str, order: Order) -> Option<String> {
    let (date, [first, second, third]) = split(cell)?;
    let number = |part: &str| {
        if !is_digits(part) {
            return None;
        }
        part.parse::<u32>().ok()
    };

    let is_padded = [first, second, third].map(str::len) == [4, 2, 2];
    let (year, month, day) = if let Some(month) = month_named(second) {
        (third, month, first)
    } else if let Some(month) = month_named(first) {
        (third, month, second)
    } else if date.contains([' ', ',']) && !date.contains('.') {
        return None;
    } else if is_padded || (first.len() == 4 && date.contains('/')) {
        (first, number(second)?, third)
    } else if order == Order::DayFirst || date.contains('.') {
        (third, number(second)?, first)
    } else {
        (third, number(first)?, second)
    };

    let is_iso = is_padded && date.contains('-');
    let year = number(year).filter(|year| is_iso || YEARS.contains(year))?;
    let day = number(day)?;
    NaiveDate::from_ymd_opt(year as i32, month, day)?;

    let time = &cell[date.len()..];
    Some(format!("{year:04}-{month:02}-{day:02}{time}"))
}

/// Returns whether `cell` is a date such as `1/2/26`, whose century is unknown.
pub(crate) fn has_short_year(cell: &str) -> bool {
    let Some((date, [first, second, third])) = split(cell) else {
        return false;
    };

    let is_short = |part: &str| is_digits(part) && part.len() <= 2;
    let is_usual = date.contains('/') || (date.contains('.') && date.len() == "01.02.26".len());
    let has_month = (is_short(second) && is_usual) || month_named(second).is_some();
    is_short(first) && is_short(third) && third.len() == 2 && has_month
}

/// Returns the text before the time, and its three parts.
fn split(cell: &str) -> Option<(&str, [&str; 3])> {
    if cell.len() > BYTES_MAX || !cell.contains(|c: char| c.is_ascii_digit()) {
        return None;
    }

    let date = match cell.split_once(':') {
        Some((start, _)) => &cell[..start.rfind([' ', 'T'])?],
        None => cell,
    };

    let mut parts = date
        .split(['/', '.', '-', ' ', ','])
        .filter(|part| !part.is_empty());
    let three = [parts.next()?, parts.next()?, parts.next()?];
    parts.next().is_none().then_some((date, three))
}
