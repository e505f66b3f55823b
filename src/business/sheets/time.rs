//! Converts the time after a date to the form of RFC 3339, which `timestamp` in a rule accepts.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use chrono::NaiveDateTime;
use serde_with::{DeserializeFromStr, SerializeDisplay};

use crate::number::is_digits;

/// The names of time zones that have only one meaning, with their hours ahead of UTC.
const ZONES: [(&str, i32); 9] = [
    ("Z", 0),
    ("UTC", 0),
    ("GMT", 0),
    ("CET", 1),
    ("MEZ", 1),
    ("CEST", 2),
    ("MESZ", 2),
    ("EET", 2),
    ("EEST", 3),
];
/// No time zone is further from UTC.
const OFFSET_HOURS_MAX: u32 = 14;
/// Rules count nanoseconds.
const FRACTION_DIGITS_MAX: usize = 9;
/// The length of a year, month, day, hour and minute without separators.
const MINUTE_DIGITS: usize = 12;

/// The difference between a local time and UTC, such as `+01:00`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SerializeDisplay, DeserializeFromStr)]
pub struct UtcOffset {
    minutes: i32,
}

impl UtcOffset {
    fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_uppercase();
        if let Some((_, hours)) = ZONES.iter().find(|(name, _)| *name == text) {
            let minutes = 60 * hours;
            return Some(Self { minutes });
        }

        let signed = text.trim_start_matches("UTC").trim_start_matches("GMT");
        let digits = signed.strip_prefix(['+', '-'])?;
        let (hours, minutes) = match digits.split_once(':') {
            Some(parts) => parts,
            None if digits.len() == 4 => digits.split_at_checked(2)?,
            None => (digits, "00"),
        };

        let minutes = (60 * field(hours, OFFSET_HOURS_MAX)? + field(minutes, 59)?) as i32;
        let sign = if signed.starts_with('-') { -1 } else { 1 };
        Some(Self {
            minutes: sign * minutes,
        })
    }
}

impl FromStr for UtcOffset {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text).ok_or("expected an offset such as +01:00, -05:00 or UTC")
    }
}

impl fmt::Display for UtcOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.minutes == 0 {
            return f.write_str("Z");
        }

        let sign = if self.minutes < 0 { '-' } else { '+' };
        let minutes = self.minutes.abs();
        write!(f, "{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    }
}

/// The changes of a time zone's offset, such as those for summer time. A browser can list them, so
/// no database of time zones is needed.
///
/// The text has the form `202603290300+02:00_202610250300+01:00`. Each change is a local time in
/// minutes and the offset that applies from then on, and the earliest comes first.
#[derive(Clone, Debug, Default)]
pub struct OffsetChanges(Arc<[(String, UtcOffset)]>);

impl OffsetChanges {
    /// Returns the offset at the local time `clock` on `day`, unless that is before every change.
    pub(crate) fn at(&self, day: &str, clock: &str) -> Option<UtcOffset> {
        let minute = minute_of(day, clock);
        let earlier = self.0.partition_point(|(start, _)| *start <= minute);
        self.0[..earlier].last().map(|(_, offset)| *offset)
    }

    /// Returns whether the next change moves the clocks forward over `clock` on `day`, where
    /// `offset` would apply.
    pub(crate) fn skips(&self, day: &str, clock: &str, offset: UtcOffset) -> bool {
        let minute = minute_of(day, clock);
        let earlier = self.0.partition_point(|(start, _)| *start <= minute);
        let Some((start, next)) = self.0.get(earlier) else {
            return false;
        };

        let parse = |digits: &str| NaiveDateTime::parse_from_str(digits, "%Y%m%d%H%M");
        let (Ok(time), Ok(start)) = (parse(&minute), parse(start)) else {
            return false;
        };
        (start - time).num_minutes() <= i64::from(next.minutes - offset.minutes)
    }
}

/// Writes a local time in the form `202603290300`.
fn minute_of(day: &str, clock: &str) -> String {
    let characters = day.chars().chain(clock.chars());
    String::from_iter(characters.filter(char::is_ascii_digit).take(MINUTE_DIGITS))
}

impl FromStr for OffsetChanges {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let expected = "expected changes such as 202603290300+02:00, with the earliest first";
        let mut changes: Vec<(String, UtcOffset)> = Vec::new();
        for change in text.split_terminator('_') {
            let (start, offset) = change.split_at_checked(MINUTE_DIGITS).ok_or(expected)?;
            let is_later = changes.last().is_none_or(|(last, _)| last.as_str() < start);
            if !is_digits(start) || !is_later {
                return Err(expected);
            }
            changes.push((start.to_owned(), offset.parse()?));
        }
        Ok(Self(changes.into()))
    }
}

/// A time of day.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Time {
    /// The time in the form `09:30:00`, with any fraction of a second.
    pub(crate) clock: String,
    pub(crate) offset: Option<UtcOffset>,
}

impl Time {
    /// Reads forms such as `9:30`, `9:30:15 PM`, `09.30 Uhr` and `T09:30:15,5 +0100`.
    pub(crate) fn parse(written: &str) -> Option<Self> {
        let text = written.trim_start_matches([' ', 'T']);
        let is_clock = |c: char| c.is_ascii_digit() || ":.,".contains(c);
        let (clock, suffix) = text.split_at(text.find(|c| !is_clock(c)).unwrap_or(text.len()));

        let parts = Vec::from_iter(clock.split([':', '.', ',']));
        let (hour, minute, second, fraction) = match parts[..] {
            // `09:30-10:30` is more likely a period than a time with an offset.
            [_, _] if suffix.starts_with('-') && !written.starts_with('T') => return None,
            [hour, minute] => (hour, minute, "00", None),
            [hour, minute, second] => (hour, minute, second, None),
            // A colon precedes a count of milliseconds, so `10:00:00:5` is not half a second.
            [_, _, _, last] if last.len() != 3 && clock.ends_with(&format!(":{last}")) => {
                return None;
            }
            [hour, minute, second, fraction] => (hour, minute, second, Some(fraction)),
            _ => return None,
        };
        let is_fraction = |digits: &str| is_digits(digits) && digits.len() <= FRACTION_DIGITS_MAX;
        if minute.len() != 2 || second.len() != 2 || !fraction.is_none_or(is_fraction) {
            return None;
        }

        let suffix = suffix.to_ascii_uppercase();
        let suffix = suffix.replace(|c: char| c.is_whitespace() || c == '.', "");
        let (hour, zone) = if let Some(zone) = suffix.strip_prefix("AM") {
            (field(hour, 12)? % 12, zone)
        } else if let Some(zone) = suffix.strip_prefix("PM") {
            (field(hour, 12)? % 12 + 12, zone)
        } else {
            (field(hour, 23)?, suffix.trim_start_matches("UHR"))
        };
        let offset = match zone {
            "" => None,
            _ => Some(UtcOffset::parse(zone)?),
        };

        let minute = field(minute, 59)?;
        let second = field(second, 59)?;
        let fraction = fraction.map_or_else(String::new, |digits| format!(".{digits}"));
        let clock = format!("{hour:02}:{minute:02}:{second:02}{fraction}");
        Some(Self { clock, offset })
    }
}

/// Reads one or two digits that are at most `max`.
fn field(digits: &str, max: u32) -> Option<u32> {
    if !is_digits(digits) || digits.len() > 2 {
        return None;
    }
    digits.parse().ok().filter(|number| *number <= max)
}
