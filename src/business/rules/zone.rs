//! Time zones, given as the rules of the POSIX variable `TZ`, such as `GMT0BST,M3.5.0/1,M10.5.0`.
//!
//! A rule states its own offsets and dates. Unlike a name, it therefore means the same in every
//! release, whatever governments decide later.

use crate::time::{DAY_SECONDS, HOUR_SECONDS, Timestamp, digits, month_days};

/// POSIX lets the clocks change up to a week before or after the day that a rule names.
const HOURS_MAX: i64 = 167;
/// The local time at which the clocks change, if the rule does not say.
const DEFAULT_CHANGE_SECONDS: i64 = 2 * HOUR_SECONDS;

pub(crate) struct Zone {
    /// The seconds by which standard time is ahead of UTC.
    standard_offset: i64,
    summer: Option<Summer>,
}

struct Summer {
    offset: i64,
    start: Change,
    end: Change,
}

/// A yearly change of the clocks.
struct Change {
    month: i64,
    /// Which of the month's days with that weekday it is, from 1 to 4, or 5 for the last.
    week: i64,
    weekday: i64,
    /// The local time before the change, in seconds after midnight.
    seconds: i64,
}

/// Returns whether `date` accepts `text` as its time zone.
pub fn is_time_zone(text: &str) -> bool {
    Zone::read(text.as_bytes()).is_some()
}

impl Zone {
    pub(crate) fn read(mut text: &[u8]) -> Option<Self> {
        let text = &mut text;

        // POSIX counts westwards.
        skip_name(text)?;
        let standard_offset = -signed_time(text)?;
        if text.is_empty() {
            return Some(Self {
                standard_offset,
                summer: None,
            });
        }

        skip_name(text)?;
        let offset = if text.starts_with(b",") {
            standard_offset + HOUR_SECONDS
        } else {
            -signed_time(text)?
        };
        let summer = Summer {
            offset,
            start: Change::read(text)?,
            end: Change::read(text)?,
        };
        text.is_empty().then_some(Self {
            standard_offset,
            summer: Some(summer),
        })
    }

    /// Returns the seconds by which the zone's clocks are ahead of UTC at `time`.
    pub(crate) fn offset_at(&self, time: Timestamp) -> i64 {
        let Some(summer) = &self.summer else {
            return self.standard_offset;
        };

        let year = time.date().year;
        let start = summer.start.local_seconds(year) - self.standard_offset;
        let end = summer.end.local_seconds(year) - summer.offset;

        // South of the equator, summer spans the turn of the year.
        let is_summer = if start <= end {
            (start..end).contains(&time.seconds())
        } else {
            !(end..start).contains(&time.seconds())
        };
        if is_summer {
            summer.offset
        } else {
            self.standard_offset
        }
    }
}

impl Change {
    fn read(text: &mut &[u8]) -> Option<Self> {
        let month = number_after(text, ",M", 1..=12)?;
        let week = number_after(text, ".", 1..=5)?;
        let weekday = number_after(text, ".", 0..=6)?;
        let seconds = if skip(text, "/") {
            signed_time(text)?
        } else {
            DEFAULT_CHANGE_SECONDS
        };

        Some(Self {
            month,
            week,
            weekday,
            seconds,
        })
    }

    /// Returns the local time of the change in `year`, as if it were a time in UTC.
    fn local_seconds(&self, year: i64) -> i64 {
        let first = Timestamp::start_of_month(year, self.month);
        let mut days = (self.weekday - first.weekday()).rem_euclid(7) + 7 * (self.week - 1);
        if days >= month_days(year, self.month) {
            days -= 7;
        }
        first.seconds() + days * DAY_SECONDS + self.seconds
    }
}

fn skip(text: &mut &[u8], start: &str) -> bool {
    let Some(rest) = text.strip_prefix(start.as_bytes()) else {
        return false;
    };
    *text = rest;
    true
}

/// Skips an abbreviation such as `CET` or `<+03>`.
fn skip_name(text: &mut &[u8]) -> Option<()> {
    let is_quoted = skip(text, "<");
    let is_in_name = |byte: &&u8| {
        byte.is_ascii_alphabetic() || is_quoted && matches!(byte, b'0'..=b'9' | b'+' | b'-')
    };
    let length = text.iter().take_while(is_in_name).count();
    *text = &text[length..];

    (length >= 3 && (!is_quoted || skip(text, ">"))).then_some(())
}

/// Reads hours with an optional sign and optional minutes, and returns them in seconds.
fn signed_time(text: &mut &[u8]) -> Option<i64> {
    let is_negative = !skip(text, "+") && skip(text, "-");
    let mut seconds = number_after(text, "", 0..=HOURS_MAX)? * HOUR_SECONDS;
    if text.starts_with(b":") {
        seconds += number_after(text, ":", 0..=59)? * 60;
    }
    Some(if is_negative { -seconds } else { seconds })
}

fn number_after(
    text: &mut &[u8],
    start: &str,
    range: std::ops::RangeInclusive<i64>,
) -> Option<i64> {
    if !skip(text, start) {
        return None;
    }
    let (number, _) = digits(text, 3)?;
    range.contains(&number).then_some(number)
}
