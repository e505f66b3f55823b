//! Converts dates as people write them to the forms `2026-12-31` and `2026-12-31T09:30:00Z`, which
//! rules accept.
//!
//! Some forms, such as `20261231`, are as likely to be codes. They are read only if the user has
//! stated that the column has dates.

use std::ops::RangeInclusive;

use chrono::NaiveDate;
use serde::{Deserialize, Serialize};

use crate::Locale;
use crate::number::is_digits;
use crate::time::{Time, UtcOffset};
use crate::words;

/// Three numbers with another year are more likely a part number, unless they are in ISO form.
const YEARS: RangeInclusive<u32> = 1800..=2199;
/// ERP systems use the end of these years for "never".
const ENDLESS_YEARS: [u32; 2] = [2999, 9999];
/// No date with a time is longer.
const BYTES_MAX: usize = 64;

/// The meaning of a date such as `01/02/2026`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Order {
    #[default]
    DayFirst,
    MonthFirst,
}

/// What is known about the dates of a column. By default, the user has said nothing about them.
#[derive(Clone, Copy, Default)]
pub(crate) struct Form {
    pub(crate) order: Order,
    pub(crate) locale: Option<Locale>,
    /// Whether the user has stated that the column has dates.
    pub(crate) is_stated: bool,
}

/// A day, and possibly a time.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Date {
    /// The day in the form `2026-12-31`.
    pub(crate) day: String,
    pub(crate) time: Option<Time>,
    pub(crate) has_short_year: bool,
}

impl Date {
    /// Returns the text to store. A time without an offset of its own gets `offset`.
    pub(crate) fn to_text(&self, offset: UtcOffset) -> String {
        match &self.time {
            Some(time) => format!(
                "{}T{}{}",
                self.day,
                time.clock,
                time.offset.unwrap_or(offset)
            ),
            None => self.day.clone(),
        }
    }
}

/// Reads `cell` with the day first, and with the month first.
pub(crate) fn readings(cell: &str, form: Form) -> [Option<Date>; 2] {
    [Order::DayFirst, Order::MonthFirst].map(|order| parse(cell, Form { order, ..form }))
}

/// Reads `cell` as a date, which a time can follow.
pub(crate) fn parse(cell: &str, form: Form) -> Option<Date> {
    if form.is_stated
        && let Some(date) = compact(cell)
    {
        return Some(date);
    }

    let (date, written_time) = split_time(cell, form.is_stated)?;
    let time = match written_time {
        "" => None,
        _ => Some(Time::parse(written_time)?),
    };

    let [first, second, third] = parts(date, form)?;
    let language = form.locale.map_or("", |locale| locale.language);
    let is_padded = [first, second, third].map(str::len) == [4, 2, 2];
    let starts_with_year = first.len() == 4 && is_digits(first);
    let is_free = form.is_stated || form.locale.is_some();
    // Dates with points start with the day, unless the stated locale says otherwise.
    let is_pointed = date.contains('.') && form.locale.and_then(|locale| locale.order).is_none();

    let (year, month, day) = match [first, second].map(|word| words::month(word, language)) {
        [_, Some(month)] if starts_with_year && is_free => (first, month, third),
        [_, Some(month)] => (third, month, first),
        [Some(month), None] => (third, month, second),
        _ if starts_with_year && form.is_stated => (first, number(second)?, third),
        _ if date.contains([' ', ',']) && !date.contains('.') => return None,
        _ if is_padded || (starts_with_year && date.contains('/')) => {
            (first, number(second)?, third)
        }
        _ if form.order == Order::DayFirst || is_pointed => (third, number(second)?, first),
        _ => (third, number(first)?, second),
    };

    let has_short_year = year.len() == 2;
    let year = if has_short_year {
        // `26/03/14` could also start with the year.
        let ends_with_year = match form.locale {
            Some(locale) => locale.order.is_some() && !locale.may_start_with_year,
            None => is_pointed,
        };
        let has_name = !is_digits(first) || !is_digits(second);
        if !form.is_stated || !(ends_with_year || has_name) {
            return None;
        }
        with_century(number(year)?)?
    } else {
        let is_iso = is_padded && date.contains('-');
        number(year).filter(|year| is_iso || is_likely_year(*year, form.is_stated))?
    };

    Some(Date {
        day: day_text(year, month, number(day)?)?,
        time,
        has_short_year,
    })
}

/// Returns whether `cell` is a date such as `1/2/26`, whose century is unknown.
pub(crate) fn has_short_year(cell: &str) -> bool {
    let Some((date, _)) = split_time(cell, false) else {
        return false;
    };
    let Some([first, second, third]) = parts(date, Form::default()) else {
        return false;
    };

    let is_short = |part: &str| is_digits(part) && part.len() <= 2;
    let is_usual = date.contains('/') || (date.contains('.') && date.len() == "01.02.26".len());
    let has_month = (is_short(second) && is_usual) || words::english_month(second).is_some();
    is_short(first) && is_short(third) && third.len() == 2 && has_month
}

/// Completes a year of two digits. The years in between could be births as well as due dates.
fn with_century(year: u32) -> Option<u32> {
    match year {
        0..50 => Some(2000 + year),
        50..70 => None,
        _ => Some(1900 + year),
    }
}

fn is_likely_year(year: u32, is_stated: bool) -> bool {
    YEARS.contains(&year) || (is_stated && ENDLESS_YEARS.contains(&year))
}

fn number(part: &str) -> Option<u32> {
    if !is_digits(part) {
        return None;
    }
    part.parse().ok()
}

fn day_text(year: u32, month: u32, day: u32) -> Option<String> {
    NaiveDate::from_ymd_opt(year as i32, month, day)?;
    (year > 0).then(|| format!("{year:04}-{month:02}-{day:02}"))
}

/// Reads the forms `20261231`, `20261231093000` and `20261231T093000Z`.
fn compact(cell: &str) -> Option<Date> {
    let (date, written_time) = cell.split_at_checked("20261231".len())?;
    let digits = number(date)?;
    let year = digits / 10_000;
    if !is_likely_year(year, true) {
        return None;
    }

    let clock = written_time.trim_start_matches([' ', 'T']);
    let time = match clock.split_at_checked("093000".len()) {
        Some((digits, rest)) if is_digits(digits) => {
            let clock = [&digits[..2], &digits[2..4], &digits[4..]].join(":");
            Some(Time::parse(&(clock + rest))?)
        }
        _ if clock.is_empty() => None,
        _ => Some(Time::parse(written_time)?),
    };

    Some(Date {
        day: day_text(year, digits / 100 % 100, digits % 100)?,
        time,
        has_short_year: false,
    })
}

/// Returns the text before the time, and the rest.
fn split_time(cell: &str, is_stated: bool) -> Option<(&str, &str)> {
    if cell.len() > BYTES_MAX || !cell.contains(|c: char| c.is_ascii_digit()) {
        return None;
    }

    if let Some((start, _)) = cell.split_once(':') {
        return Some(cell.split_at(start.rfind([' ', 'T'])?));
    }

    // Some countries write times with points, as in `14.3.2026 9.30`.
    if is_stated
        && let Some((date, _)) = cell.split_once(' ')
        && parts(date, Form::default()).is_some()
    {
        return Some(cell.split_at(date.len()));
    }
    Some((cell, ""))
}

/// Returns the three parts of a date, in the order in which they are written.
fn parts(date: &str, form: Form) -> Option<[&str; 3]> {
    let mut parts = Vec::new();
    for mut word in date.split(['/', '.', '-', ' ', ',']) {
        while !word.is_empty() {
            // A stated date needs no separators around a word, as in `14MAR2026`.
            let is_number = word.starts_with(|c: char| c.is_ascii_digit());
            let end = match word.find(|c: char| c.is_ascii_digit() != is_number) {
                Some(end) if form.is_stated => end,
                Some(_) | None => word.len(),
            };

            let (part, rest) = word.split_at(end);
            let may_have_fillers = form.is_stated || form.locale.is_some();
            if is_number || !may_have_fillers || !words::is_date_filler(part) {
                parts.push(part);
            }
            word = rest;
        }
    }
    parts.try_into().ok()
}
