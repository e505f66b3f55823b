//! Timestamps and durations, in nanoseconds.
//!
//! A timestamp is in UTC, in the years 1 to 9999 of the Gregorian calendar, and has no leap
//! seconds. `zone` converts one to a local date.

use crate::rejection::Failure;

const SECOND_NS: i64 = 1_000_000_000;
pub(crate) const HOUR_SECONDS: i64 = 3600;
pub(crate) const DAY_SECONDS: i64 = 24 * HOUR_SECONDS;
pub(crate) const HOUR_NS: i64 = HOUR_SECONDS * SECOND_NS;
/// The days from 0001-01-01 to 1970-01-01.
const EPOCH_DAYS: i64 = 719_162;
/// The last second of the year 9999.
const SECONDS_MAX: i64 = 253_402_300_799;
/// Longer units come first, so that `ms` is not read as `m`. CEL does not have `d`.
const UNITS: [(&str, i64); 7] = [
    ("ns", 1),
    ("us", 1_000),
    ("ms", 1_000_000),
    ("s", SECOND_NS),
    ("m", 60 * SECOND_NS),
    ("h", HOUR_NS),
    ("d", 24 * HOUR_NS),
];

/// A point in time. It is packed so that a value of the language still takes 16 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(Rust, packed(4))]
pub(crate) struct Timestamp {
    seconds: i64,
    nanos: u32,
}

/// A day of the calendar. Months and days count from 1.
pub(crate) struct Date {
    pub(crate) year: i64,
    pub(crate) month: i64,
    pub(crate) day: i64,
}

impl Timestamp {
    pub(crate) fn at(seconds: i64) -> Result<Self, Failure> {
        if !(-EPOCH_DAYS * DAY_SECONDS..=SECONDS_MAX).contains(&seconds) {
            return Err(Failure::TimeRange);
        }
        Ok(Self { seconds, nanos: 0 })
    }

    /// Reads a time in the form of RFC 3339, or a date, which stands for its start in UTC.
    pub(crate) fn read(mut text: &[u8]) -> Option<Self> {
        let text = &mut text;
        let year = field(text, "", 4, 10_000)?;
        let month = field(text, "-", 2, 13)?;
        let day = field(text, "-", 2, 32)?;
        if year == 0 || month == 0 || !(1..=month_days(year, month)).contains(&day) {
            return None;
        }

        let mut seconds = Self::start_of_month(year, month).seconds + (day - 1) * DAY_SECONDS;
        let mut nanos = 0;
        if !text.is_empty() {
            seconds += clock(text, "T")? + field(text, ":", 2, 60)?;
            nanos = fraction_ns(text)? as u32;
            seconds -= match text.split_off_first()? {
                b'Z' => 0,
                b'+' => clock(text, "")?,
                b'-' => -clock(text, "")?,
                _ => return None,
            };
        }
        if !text.is_empty() {
            return None;
        }

        let whole = Self::at(seconds).ok()?;
        Some(Self { nanos, ..whole })
    }

    pub(crate) fn start_of_month(year: i64, month: i64) -> Self {
        let earlier_days: i64 = (1..month).map(|earlier| month_days(year, earlier)).sum();
        Self {
            seconds: (days_before(year) + earlier_days - EPOCH_DAYS) * DAY_SECONDS,
            nanos: 0,
        }
    }

    pub(crate) fn seconds(self) -> i64 {
        self.seconds
    }

    /// Moves the time by a duration, forwards if `sign` is 1 and backwards if it is -1.
    pub(crate) fn moved(self, sign: i64, duration_ns: i64) -> Result<Self, Failure> {
        let nanos = i64::from(self.nanos) + sign * (duration_ns % SECOND_NS);
        let seconds = sign * (duration_ns / SECOND_NS) + nanos.div_euclid(SECOND_NS);
        Ok(Self {
            nanos: nanos.rem_euclid(SECOND_NS) as u32,
            ..Self::at(self.seconds + seconds)?
        })
    }

    /// Returns the duration from `earlier` to this time.
    pub(crate) fn since(self, earlier: Self) -> Result<i64, Failure> {
        let ns =
            |time: Self| i128::from(time.seconds) * i128::from(SECOND_NS) + i128::from(time.nanos);
        i64::try_from(ns(self) - ns(earlier)).or(Err(Failure::TimeRange))
    }

    pub(crate) fn date(self) -> Date {
        let days = self.seconds.div_euclid(DAY_SECONDS) + EPOCH_DAYS;

        // 400 years have 146,097 days. The estimate is never too high, and at most one too low.
        let estimate = days * 400 / 146_097 + 1;
        let year = estimate + i64::from(days_before(estimate + 1) <= days);

        let mut month = 1;
        let mut day = days - days_before(year) + 1;
        while day > month_days(year, month) {
            day -= month_days(year, month);
            month += 1;
        }
        Date { year, month, day }
    }

    /// Returns the day of the week, where Sunday is 0. The year 1970 began on a Thursday.
    pub(crate) fn weekday(self) -> i64 {
        (self.seconds.div_euclid(DAY_SECONDS) + 4).rem_euclid(7)
    }

    pub(crate) fn hour(self) -> i64 {
        self.seconds.rem_euclid(DAY_SECONDS) / HOUR_SECONDS
    }

    pub(crate) fn date_text(self) -> String {
        let Date { year, month, day } = self.date();
        format!("{year:04}-{month:02}-{day:02}")
    }

    pub(crate) fn to_text(self) -> String {
        let date = self.date_text();
        let hour = self.hour();
        let in_hour = self.seconds.rem_euclid(HOUR_SECONDS);
        let minute = in_hour / 60;
        let second = in_hour % 60;
        let fraction = fraction_text(self.nanos.into());
        format!("{date}T{hour:02}:{minute:02}:{second:02}{fraction}Z")
    }
}

/// Reads a duration such as `-1h30m` or `0.5s`. It must be a whole number of nanoseconds.
pub(crate) fn read_duration(text: &[u8]) -> Option<i64> {
    let is_negative = text.starts_with(b"-");
    let rest = &mut &text[usize::from(is_negative || text.starts_with(b"+"))..];
    if *rest == b"0" {
        return Some(0);
    }

    let mut total: i64 = 0;
    loop {
        let (whole, _) = digits(rest, 18)?;
        let fraction = fraction_ns(rest)?;
        let (name, unit) = UNITS
            .iter()
            .find(|(name, _)| rest.starts_with(name.as_bytes()))?;
        *rest = &rest[name.len()..];

        let part = if *unit >= SECOND_NS {
            fraction * (unit / SECOND_NS)
        } else if fraction * unit % SECOND_NS == 0 {
            fraction * unit / SECOND_NS
        } else {
            return None;
        };

        total = total.checked_add(whole.checked_mul(*unit)?.checked_add(part)?)?;
        if rest.is_empty() {
            return Some(if is_negative { -total } else { total });
        }
    }
}

/// Writes a duration in seconds, as CEL does.
pub(crate) fn duration_text(duration_ns: i64) -> String {
    let sign = if duration_ns < 0 { "-" } else { "" };
    let fraction = fraction_text((duration_ns % SECOND_NS).abs());
    format!("{sign}{}{fraction}s", (duration_ns / SECOND_NS).abs())
}

fn fraction_text(nanos: i64) -> String {
    let text = format!(".{nanos:09}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Returns the days from 0001-01-01 to the start of `year`.
fn days_before(year: i64) -> i64 {
    let years = year - 1;
    365 * years + years / 4 - years / 100 + years / 400
}

pub(crate) fn month_days(year: i64, month: i64) -> i64 {
    match month {
        2 => 28 + i64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// Reads 1 to `count_max` digits. Returns their value and their number.
pub(crate) fn digits(text: &mut &[u8], count_max: usize) -> Option<(i64, usize)> {
    let candidates = text.iter().take(count_max);
    let count = candidates.take_while(|byte| byte.is_ascii_digit()).count();
    if count == 0 {
        return None;
    }

    let add = |sum: i64, digit: &u8| sum * 10 + i64::from(digit - b'0');
    let value = text.split_off(..count)?.iter().fold(0, add);
    Some((value, count))
}

/// Reads `separator` and then exactly `count` digits, whose value must be below `end`.
fn field(text: &mut &[u8], separator: &str, count: usize, end: i64) -> Option<i64> {
    *text = text.strip_prefix(separator.as_bytes())?;
    let (value, found) = digits(text, count)?;
    (found == count && value < end).then_some(value)
}

/// Reads `separator`, hours and minutes, and returns them in seconds.
fn clock(text: &mut &[u8], separator: &str) -> Option<i64> {
    Some(field(text, separator, 2, 24)? * HOUR_SECONDS + field(text, ":", 2, 60)? * 60)
}

/// Reads a point and up to nine digits as billionths, if there is a point.
fn fraction_ns(text: &mut &[u8]) -> Option<i64> {
    let Some(rest) = text.strip_prefix(b".") else {
        return Some(0);
    };
    *text = rest;
    digits(text, 9).map(|(value, count)| value * 10_i64.pow(9 - count as u32))
}
