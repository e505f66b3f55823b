//! Converts block timestamps (microseconds since the Unix epoch) to and from text.
//!
//! Times are written in RFC 3339 format. They are read in the formats that people paste from
//! `psql`, `date` and spreadsheets. Text with more than one possible meaning, such as `03/04/2026`,
//! a two-digit year or the time zone `CST`, is rejected rather than guessed.

use chrono::{DateTime, Datelike, Month, NaiveDate, NaiveTime, SecondsFormat, Weekday};

/// The last instant whose year has four digits.
const LAST_US: u64 = 253_402_300_799_999_999;

/// Time zone abbreviations with their offsets in hours. Those that several zones share (BST, CDT,
/// CST, IST, PST) are left out on purpose.
const ZONES: [(&str, i64); 20] = [
    ("Z", 0),
    ("UTC", 0),
    ("GMT", 0),
    ("WET", 0),
    ("WEST", 1),
    ("CET", 1),
    ("CEST", 2),
    ("EET", 2),
    ("EEST", 3),
    ("JST", 9),
    ("KST", 9),
    ("AEST", 10),
    ("AEDT", 11),
    ("NZST", 12),
    ("NZDT", 13),
    ("EDT", -4),
    ("EST", -5),
    ("MDT", -6),
    ("MST", -7),
    ("PDT", -7),
];

/// Formats a timestamp in UTC with six decimals, for example `2026-12-25T18:14:27.000000Z`.
///
/// A time after the year 9999 is written as the end of that year.
pub fn write(timestamp_us: u64) -> String {
    let time = DateTime::from_timestamp_micros(timestamp_us.min(LAST_US) as i64);
    let time = time.expect("converting a time up to the year 9999 to a date cannot fail");
    time.to_rfc3339_opts(SecondsFormat::Micros, true)
}

/// Parses a date with an optional time (midnight by default) and time zone (UTC by default), or
/// `@` followed by seconds since the Unix epoch.
///
/// Returns `None` if the text is not a time, is ambiguous, or is before 1970.
pub fn read(text: &str) -> Option<u64> {
    if let Some(seconds) = text.strip_prefix('@') {
        return seconds.parse::<u64>().ok()?.checked_mul(1_000_000);
    }
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return time.timestamp_micros().try_into().ok();
    }

    let text = text.to_ascii_uppercase();
    let mut fields = Fields::default();
    for word in text.split_whitespace() {
        fields.add(word.trim_end_matches(','))?;
    }
    fields.timestamp_us()
}

/// The parts of a time, collected word by word because programs print them in different orders.
#[derive(Default)]
struct Fields<'a> {
    /// Year, month and day in the order in which they appear.
    date: Vec<&'a str>,
    weekday: Option<Weekday>,
    clock: Option<&'a str>,
    is_afternoon: Option<bool>,
    offset_minutes: Option<i64>,
}

impl<'a> Fields<'a> {
    /// Adds an upper-case word. Returns `None` if it repeats a field or is an invalid offset.
    fn add(&mut self, word: &'a str) -> Option<()> {
        let is_numeric = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());

        if let Some((_, hours)) = ZONES.iter().find(|(name, _)| *name == word) {
            set(&mut self.offset_minutes, hours * 60)
        } else if word.starts_with(['+', '-']) {
            set(&mut self.offset_minutes, offset_minutes(word)?)
        } else if word == "AM" || word == "PM" {
            set(&mut self.is_afternoon, word == "PM")
        } else if let Ok(weekday) = word.parse() {
            set(&mut self.weekday, weekday)
        } else if is_numeric(word) && word.contains(':') {
            // ISO 8601 joins the date and the clock with a T, and a zone may follow directly.
            let joined = word.split_once('T').filter(|(_, rest)| is_numeric(rest));
            let (date, word) = joined.unwrap_or(("", word));
            self.add_date(date);

            let end = word.find(|c: char| !c.is_ascii_digit() && !":.,".contains(c));
            let (clock, suffix) = word.split_at(end.unwrap_or(word.len()));
            set(&mut self.clock, clock)?;
            self.add(suffix)
        } else if let Some(date) = word.strip_suffix('Z').filter(|date| is_numeric(date)) {
            self.add_date(date);
            self.add("Z")
        } else {
            self.add_date(word);
            Some(())
        }
    }

    fn add_date(&mut self, word: &'a str) {
        self.date.extend(word.split_terminator(['-', '/', '.']));
    }

    fn timestamp_us(&self) -> Option<u64> {
        let date = self.day()?;
        if self.weekday.is_some_and(|named| named != date.weekday()) {
            return None;
        }

        let local_us = date.and_time(self.time()?).and_utc().timestamp_micros();
        let offset_us = self.offset_minutes.unwrap_or(0) * 60_000_000;
        (local_us - offset_us).try_into().ok()
    }

    fn day(&self) -> Option<NaiveDate> {
        let date = |year: &str, month: &str, day: &str| {
            if year.len() != 4 {
                return None;
            }

            let year = number(year)?;
            let named = || Some(month.parse::<Month>().ok()?.number_from_month());
            NaiveDate::from_ymd_opt(year as i32, number(month).or_else(named)?, number(day)?)
        };

        let [first, second, third] = self.date[..] else {
            return None;
        };
        if let Some(year_first) = date(first, second, third) {
            return Some(year_first);
        }

        // With the year last, the date is accepted only if both readings agree or one is
        // impossible.
        match (date(third, first, second), date(third, second, first)) {
            (Some(month_first), Some(day_first)) if month_first != day_first => None,
            (month_first, day_first) => month_first.or(day_first),
        }
    }

    fn time(&self) -> Option<NaiveTime> {
        let clock = self.clock.unwrap_or("0:00").replace(',', ".");
        let (clock, formats) = match self.is_afternoon {
            None => (clock, ["%H:%M:%S%.f", "%H:%M"]),
            Some(true) => (clock + " PM", ["%I:%M:%S%.f %p", "%I:%M %p"]),
            Some(false) => (clock + " AM", ["%I:%M:%S%.f %p", "%I:%M %p"]),
        };

        let mut formats = formats.into_iter();
        formats.find_map(|format| NaiveTime::parse_from_str(&clock, format).ok())
    }
}

/// Sets a field, or returns `None` if it was already set.
fn set<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}

fn number(text: &str) -> Option<u32> {
    // `parse` alone would accept a leading plus sign.
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

/// Parses `+01`, `-0800` or `+05:30`.
fn offset_minutes(word: &str) -> Option<i64> {
    let (sign, digits) = word.split_at_checked(1)?;
    let (hours, minutes) = digits.split_at_checked(2)?;
    let minutes = match minutes {
        "" => "00",
        given => given.strip_prefix(':').unwrap_or(given),
    };

    let hours = number(hours).filter(|hours| *hours < 24)?;
    if minutes.len() != 2 {
        return None;
    }
    let minutes = number(minutes).filter(|minutes| *minutes < 60)?;

    let offset = i64::from(hours * 60 + minutes);
    Some(if sign == "-" { -offset } else { offset })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-25, which is 20,812 days after the epoch.
    const MIDNIGHT: u64 = 20_812 * 86_400 * 1_000_000;
    const MINUTE: u64 = 60_000_000;

    #[test]
    fn times_are_read_as_programs_print_them() {
        for text in [
            "2026-12-25T18:30",
            "2026-12-25 18:30Z",
            "2026-12-25T19:30:00+01:00",
            // psql, in each DateStyle
            "2026-12-25 18:30:00+00",
            "2026-12-26 00:00:00+05:30",
            "2026-12-25 10:30:00.000-08",
            "Fri Dec 25 18:30:00 2026 UTC",
            "12/25/2026 13:30:00 EST",
            "25.12.2026 19:30:00 CET",
            // date, date -R, date -Iminutes, date -Ins and date +@%s
            "Fri Dec 25 18:30:00 UTC 2026",
            "Fri 25 Dec 2026 06:30:00 PM UTC",
            "Fri Dec 25 22:30:00 +04 2026",
            "Fri, 25 Dec 2026 19:30:00 +0100",
            "2026-12-25T18:30+00:00",
            "2026-12-25T18:30:00,000000000+00:00",
            "@1798223400",
            // spreadsheets
            "12/25/2026 6:30\u{202f}PM",
            "25/12/2026 18:30",
            "2026/12/25 18:30",
            "25-Dec-2026 18:30",
            "Friday, December 25, 2026 6:30pm",
        ] {
            assert_eq!(read(text), Some(MIDNIGHT + 1110 * MINUTE), "{text}");
        }
        assert_eq!(read("2026-12-25"), Some(MIDNIGHT));
        assert_eq!(read("2026-12-25Z"), Some(MIDNIGHT));
        assert_eq!(read("12/25/2026 12:05 AM"), Some(MIDNIGHT + 5 * MINUTE));
        assert_eq!(read("2026-12-25 00:00:00.25"), Some(MIDNIGHT + 250_000));
        assert_eq!(read("04/04/2026"), read("2026-04-04"));
    }

    #[test]
    fn ambiguous_and_impossible_times_are_rejected() {
        for text in [
            "03/04/2026",
            "03.04.2026",
            "25/12/26",
            "2026-12-25 18:30 CST",
            "2026-12-25 18:30 UTC+1",
            "2026-12-25 18:30+01 UTC",
            "2026-12-25 18:30 19:30",
            "2026-12-25 18:30 PM",
            "2026-12-25 PM",
            "2026-12-25 18:30+1é",
            "Mon Dec 25 18:30:00 UTC 2026",
            "2026-25-12",
            "1969-12-31",
            "2026-02-30",
            "yesterday",
            "",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn a_written_time_reads_back() {
        assert_eq!(write(MIDNIGHT + 1), "2026-12-25T00:00:00.000001Z");
        assert_eq!(read(&write(MIDNIGHT + 1)), Some(MIDNIGHT + 1));
        assert_eq!(read(&write(u64::MAX)), Some(LAST_US));
    }
}
