//! Reads dates in the many forms that people and programs write.

use std::ops::RangeInclusive;

use jiff::civil;
use serde::{Deserialize, Serialize};

use crate::Locale;
use crate::months::{Letters, Months, letters_of};
use crate::number::is_digits;
use crate::time::Time;

/// Three numbers with another year are more likely a mistake, unless they are in ISO form.
const YEARS: RangeInclusive<i16> = 1800..=2199;
/// ERP systems use the end of these years for "never".
const ENDLESS_YEARS: [i16; 2] = [2999, 9999];
/// The present years of the Islamic and Persian calendars, and of the Buddhist one.
const OTHER_CALENDARS: [RangeInclusive<i16>; 2] = [1250..=1550, 2400..=2700];
/// No date with a time is longer.
pub(crate) const BYTES_MAX: usize = 128;

/// The meaning of a date such as `01/02/2026`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Order {
    DayFirst,
    MonthFirst,
}

/// A day, and possibly a time.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Date {
    pub(crate) day: civil::Date,
    pub(crate) time: Option<Time>,
}

/// Reads `cell` as a date, which a time can follow.
pub(crate) fn parse(cell: &str, order: Order, locale: Option<Locale>) -> Option<Date> {
    if cell.len() > BYTES_MAX {
        return None;
    }
    if let Some(date) = compact(cell) {
        return Some(date);
    }

    let (date, written_time) = split_time(cell)?;
    let time = match written_time {
        "" => None,
        _ => Some(Time::parse(written_time)?),
    };
    let day = day_of(date, order, locale)?;
    Some(Date { day, time })
}

fn day_of(date: &str, order: Order, locale: Option<Locale>) -> Option<civil::Date> {
    let conventions = locale.and_then(Locale::conventions);
    let months = conventions.map_or(Months::english(), |conventions| &conventions.months);
    let letters = letters_of(date);
    let meaning = months.find(&letters);
    let numbers = numbers_in(date);

    if let Some(Letters::Month(month)) = meaning {
        let [first, second]: [&str; 2] = numbers[..].try_into().ok()?;
        if first.len() == 4 {
            return checked(year_of(first)?, month, second);
        }
        return checked(year_of(second)?, month, first);
    }

    let [first, second, third]: [&str; 3] = numbers[..].try_into().ok()?;
    let is_separator = |c: char| c.is_ascii_digit() || "/.-, ".contains(c);
    let has_fillers = meaning.is_some() && !letters.is_empty();
    // Any other word could change the meaning, as one for the afternoon does before a time.
    let has_only_units = has_fillers || letters.chars().all(|c| "年月日년월일".contains(c));
    if first.len() == 4 && has_only_units && date.chars().all(|c| is_separator(c) || !c.is_ascii())
    {
        let is_iso = matches!(date.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _]);
        let year = if is_iso {
            let is_local = locale.is_some_and(|locale| !locale.is_english());
            let is_foreign = |year: &i16| OTHER_CALENDARS.iter().any(|years| years.contains(year));
            first
                .parse()
                .ok()
                .filter(|year| !(is_local && is_foreign(year)))
        } else {
            year_of(first)
        };
        return checked(year?, second.parse().ok()?, third);
    }
    if !has_fillers && (!date.chars().all(is_separator) || !date.contains(['/', '.', '-'])) {
        return None;
    }

    // Dates with points start with the day, unless the locale says otherwise.
    let local_order = locale.and_then(|locale| locale.order);
    let is_pointed = date.contains('.') && local_order.is_none();
    // `26/03/14` could also start with the year.
    if third.len() == 2 && local_order.is_none() && (locale.is_some() || !is_pointed) {
        return None;
    }

    if order == Order::DayFirst || is_pointed {
        checked(year_of(third)?, second.parse().ok()?, first)
    } else {
        checked(year_of(third)?, first.parse().ok()?, second)
    }
}

fn numbers_in(text: &str) -> Vec<&str> {
    let parts = text.split(|c: char| !c.is_ascii_digit());
    parts.filter(|part| !part.is_empty()).collect()
}

/// Reads a likely year. One of two digits from 50 to 69 could be a birth as well as a due date.
fn year_of(digits: &str) -> Option<i16> {
    match (digits.len(), digits.parse::<i16>().ok()?) {
        (2, year @ 0..50) => Some(2000 + year),
        (2, year @ 70..) => Some(1900 + year),
        (4, year) if is_likely_year(year) => Some(year),
        _ => None,
    }
}

pub(crate) fn is_likely_year(year: i16) -> bool {
    YEARS.contains(&year) || ENDLESS_YEARS.contains(&year)
}

fn checked(year: i16, month: i8, day: &str) -> Option<civil::Date> {
    let date = civil::Date::new(year, month, day.parse().ok()?).ok()?;
    (year > 0 && day.len() <= 2).then_some(date)
}

/// Reads the forms `20261231`, `20261231093000` and `20261231T093000Z`.
fn compact(cell: &str) -> Option<Date> {
    let (date, written_time) = cell.split_at_checked("20261231".len())?;
    if !is_digits(date) {
        return None;
    }
    let day = checked(year_of(&date[..4])?, date[4..6].parse().ok()?, &date[6..])?;

    let clock = written_time.trim_start_matches([' ', 'T']);
    let time = match clock.split_at_checked("093000".len()) {
        Some((digits, rest)) if is_digits(digits) => {
            let clock = [&digits[..2], &digits[2..4], &digits[4..]].join(":");
            Some(Time::parse(&(clock + rest))?)
        }
        _ if clock.is_empty() => None,
        _ => Some(Time::parse(written_time)?),
    };
    Some(Date { day, time })
}

/// Returns the text before the time, and the rest.
fn split_time(cell: &str) -> Option<(&str, &str)> {
    if let Some((start, _)) = cell.split_once(':') {
        return Some(cell.split_at(start.rfind([' ', 'T'])?));
    }

    // Some countries write times with points, as in `14.3.2026 9.30`.
    match cell.split_once(' ') {
        Some((date, rest)) if numbers_in(date).len() == 3 && rest.starts_with(char::is_numeric) => {
            Some(cell.split_at(date.len()))
        }
        Some(_) | None => Some((cell, "")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_word_before_a_time_is_not_passed_over() {
        for (tag, word) in [("ko-KR", "오후"), ("zh-TW", "下午"), ("ja-JP", "午後")] {
            let read = |cell: &str| parse(cell, Order::DayFirst, tag.parse().ok());
            assert!(read("2026-03-14 3:05:00").is_some(), "{tag}");
            assert_eq!(read(&format!("2026-03-14 {word} 3:05:00")), None, "{tag}");
        }
    }
}
