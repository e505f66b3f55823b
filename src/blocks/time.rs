//! Converts block timestamps (microseconds since the Unix epoch) to and from RFC 3339 text.

use chrono::{DateTime, NaiveDate, NaiveDateTime, SecondsFormat};

/// The last microsecond of the year 9999.
const LAST_US: u64 = 253_402_300_799_999_999;

/// Formats a timestamp in UTC with six decimals, for example `2026-12-25T18:14:27.000000Z`. Times
/// after the year 9999 are clamped.
pub fn write(timestamp_us: u64) -> String {
    let time = DateTime::from_timestamp_micros(timestamp_us.min(LAST_US) as i64);
    let time = time.expect("every year up to 9999 has a date");
    time.to_rfc3339_opts(SecondsFormat::Micros, true)
}

/// Parses a date with an optional time (default midnight) and an optional offset (default UTC).
/// Returns `None` if the text is invalid or the time is before 1970.
pub fn read(text: &str) -> Option<u64> {
    let without_offset = || {
        let text = text.replacen(' ', "T", 1);
        let text = text.strip_suffix('Z').unwrap_or(&text);
        let forms = ["%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%dT%H:%M"];
        let time = { forms.iter() }.find_map(|form| NaiveDateTime::parse_from_str(text, form).ok());
        time.or_else(|| text.parse::<NaiveDate>().ok()?.and_hms_opt(0, 0, 0))
    };
    let time = DateTime::parse_from_rfc3339(text).map(|time| time.naive_utc());
    let time = time.ok().or_else(without_offset)?;
    time.and_utc().timestamp_micros().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        // 20,812 days after 1970 began.
        let midnight = 20_812 * 86_400 * 1_000_000;
        let (minute, hour) = (60_000_000, 3_600_000_000);
        for (text, want) in [
            ("2026-12-25", Some(midnight)),
            ("2026-12-25T01:02", Some(midnight + hour + 2 * minute)),
            ("2026-12-25 01:02Z", Some(midnight + hour + 2 * minute)),
            ("2026-12-25 00:00:00.25", Some(midnight + 250_000)),
            ("2026-12-25T02:00:00+01:00", Some(midnight + hour)),
            ("1969-12-31", None),
            ("2026-02-30", None),
            ("yesterday", None),
        ] {
            assert_eq!(read(text), want, "{text}");
        }
        assert_eq!(write(midnight + 1), "2026-12-25T00:00:00.000001Z");
        assert_eq!(read(&write(u64::MAX)), Some(LAST_US));
    }
}
