//! Recognises values that PostgreSQL is certain to accept and to print unchanged.
//!
//! Every value in a copy must be printed exactly as it was shared. The server can check that by
//! converting each value back to text, but that costs more than storing the value, and `COPY`
//! cannot do it. The most common types have a simple output format under our session settings (ISO
//! dates, UTC and hexadecimal `bytea`), so we check those here.
//!
//! A value that is not recognised may still be valid, for example `NaN` or a date before the year
//! 1. The server then checks it.

use consortium_tables::split_modifiers;

/// The maximum number of digits in a recognised `numeric`. It is far below PostgreSQL's limits.
const DIGITS_MAX: usize = 1_000;
/// The number of digits that a timestamp can have after the decimal point.
const FRACTION_DIGITS_MAX: usize = 6;

/// The output format of a column's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Text {
        chars_min: usize,
        chars_max: usize,
    },
    Integer {
        bits: u32,
    },
    /// `scale` is the exact number of digits after the point, if the type prescribes one.
    Numeric {
        whole_digits_max: usize,
        scale: Option<usize>,
    },
    Boolean,
    Uuid,
    Bytes,
    Date,
    Timestamp {
        fraction_digits_max: usize,
        zone: &'static str,
    },
    Unknown,
}

impl Format {
    /// Returns the format of the type `kind`, which is spelled as in a schema.
    pub(super) fn of(kind: &str) -> Self {
        let (name, modifiers) = split_modifiers(kind);
        let modifiers = modifiers.into_iter().map(usize::try_from);
        let Ok(modifiers) = modifiers.collect::<Result<Vec<_>, _>>() else {
            return Self::Unknown;
        };

        let text = |chars_min, chars_max| Self::Text {
            chars_min,
            chars_max,
        };
        let numeric = |whole_digits_max, scale| Self::Numeric {
            whole_digits_max,
            scale,
        };
        let timestamp = |zone| Self::Timestamp {
            fraction_digits_max: FRACTION_DIGITS_MAX.min(*modifiers.first().unwrap_or(&usize::MAX)),
            zone,
        };

        match (&name[..], &modifiers[..]) {
            ("text" | "character varying", []) => text(0, usize::MAX),
            ("character varying", [length]) => text(0, *length),
            ("character", [length]) => text(*length, *length),
            ("smallint", []) => Self::Integer { bits: 16 },
            ("integer", []) => Self::Integer { bits: 32 },
            ("bigint", []) => Self::Integer { bits: 64 },
            ("numeric", []) => numeric(DIGITS_MAX, None),
            ("numeric", [precision]) => numeric(*precision, Some(0)),
            ("numeric", [precision, scale]) if scale <= precision => {
                numeric(precision - scale, Some(*scale))
            }
            ("boolean", []) => Self::Boolean,
            ("uuid", []) => Self::Uuid,
            ("bytea", []) => Self::Bytes,
            ("date", []) => Self::Date,
            ("timestamp without time zone", [] | [_]) => timestamp(""),
            ("timestamp with time zone", [] | [_]) => timestamp("+00"),
            _ => Self::Unknown,
        }
    }

    /// Returns whether `text`, which has no zero byte, is certain to be printed as it is.
    pub(super) fn recognises(self, text: &str) -> bool {
        match self {
            Self::Text {
                chars_min,
                chars_max,
            } => {
                chars_min == 0 && text.len() <= chars_max
                    || (chars_min..=chars_max).contains(&text.chars().count())
            }
            Self::Integer { bits } => {
                let fits = |number: i64| matches!(number >> (bits - 1), 0 | -1);
                is_decimal(text, DIGITS_MAX, Some(0)) && text.parse().is_ok_and(fits)
            }
            Self::Numeric {
                whole_digits_max,
                scale,
            } => is_decimal(text, whole_digits_max, scale),
            Self::Boolean => matches!(text, "t" | "f"),
            Self::Uuid => {
                let lengths = text
                    .split('-')
                    .map(|group| is_hex(group).then_some(group.len()));
                lengths.eq([8, 4, 4, 4, 12].map(Some))
            }
            Self::Bytes => {
                let digits = text.strip_prefix("\\x");
                digits.is_some_and(|digits| digits.len().is_multiple_of(2) && is_hex(digits))
            }
            Self::Date => is_date(text.as_bytes()),
            Self::Timestamp {
                fraction_digits_max,
                zone,
            } => {
                let parts = text
                    .strip_suffix(zone)
                    .and_then(|rest| rest.split_once(' '));
                parts.is_some_and(|(date, time)| {
                    is_date(date.as_bytes()) && is_time(time.as_bytes(), fraction_digits_max)
                })
            }
            Self::Unknown => false,
        }
    }
}

fn is_hex(text: &str) -> bool {
    text.bytes()
        .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn are_digits(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(u8::is_ascii_digit)
}

/// A number has no leading zeros and no plus sign, and zero has no sign at all.
fn is_decimal(text: &str, whole_digits_max: usize, scale: Option<usize>) -> bool {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = match unsigned.split_once('.') {
        Some((whole, fraction)) if are_digits(fraction.as_bytes()) => (whole, fraction),
        Some(_) => return false,
        None => (unsigned, ""),
    };

    let is_zero = whole == "0" && fraction.bytes().all(|digit| digit == b'0');
    are_digits(whole.as_bytes())
        && (whole == "0" || !whole.starts_with('0') && whole.len() <= whole_digits_max)
        && scale.map_or(fraction.len() <= DIGITS_MAX, |scale| {
            fraction.len() == scale
        })
        && !(is_zero && text.starts_with('-'))
}

/// Returns the value of a few decimal digits.
fn number(digits: &[u8]) -> Option<u32> {
    let add = |sum, digit: &u8| sum * 10 + u32::from(digit - b'0');
    are_digits(digits).then(|| digits.iter().fold(0, add))
}

/// Accepts `YYYY-MM-DD` in the Gregorian calendar, which PostgreSQL uses for all years.
fn is_date(text: &[u8]) -> bool {
    let [_, _, _, _, b'-', _, _, b'-', _, _] = text else {
        return false;
    };
    let Some(year @ 1..) = number(&text[..4]) else {
        return false;
    };
    let Some(month @ 1..=12) = number(&text[5..7]) else {
        return false;
    };
    let Some(day @ 1..) = number(&text[8..]) else {
        return false;
    };

    let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let days_in_month = match month {
        2 => 28 + u32::from(is_leap),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    };
    day <= days_in_month
}

/// Accepts `HH:MM:SS`, optionally with a fraction that does not end in zero.
fn is_time(text: &[u8], fraction_digits_max: usize) -> bool {
    let [_, _, b':', _, _, b':', _, _, fraction @ ..] = text else {
        return false;
    };

    let is_below = |at: usize, end| number(&text[at..at + 2]).is_some_and(|value| value < end);
    let is_fraction = match fraction {
        [] => true,
        [b'.', digits @ ..] => {
            are_digits(digits) && digits.len() <= fraction_digits_max && !digits.ends_with(b"0")
        }
        _ => false,
    };

    is_fraction && is_below(0, 24) && is_below(3, 60) && is_below(6, 60)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Each type with the values that are recognised and some that are not, separated by `|`.
    const CASES: [(&str, &str, &str); 17] = [
        ("character varying(2)", "|a |äö", "abc|ab "),
        ("character(2)", "a |äö", "a|ä|abc"),
        (
            "smallint",
            "0|-32768|32767",
            "|-|32768|-32769|-0|+1|01| 1|1 |1.0|1_0|0x1",
        ),
        ("integer", "-2147483648", "2147483648"),
        ("bigint", "-9223372036854775808", "9223372036854775808"),
        (
            "numeric",
            "0|0.00|-0.010|120",
            "-0.0|.5|5.|1e3|00|1.2.3|NaN",
        ),
        ("numeric(4,2)", "0.00|-99.99", "0.004|1.5|1|100.00|-0.00"),
        ("numeric(2,2)", "0.99", "1.00"),
        ("numeric(2)", "99|0", "100|1.0"),
        ("boolean", "t|f", "true|T|1"),
        (
            "uuid",
            "00000000-0000-0000-0000-00000000000a",
            "00000000-0000-0000-0000-00000000000A|0000000000000000000000000000000a",
        ),
        ("bytea", "\\x|\\x0a", "|a|\\x0|\\x0A"),
        (
            "date",
            "0001-01-01|2000-02-29|2024-12-31",
            "0000-01-01|1900-02-29|2023-02-29|2024-04-31|2024-13-01|2024-01-00|2024-1-1|today",
        ),
        (
            "timestamp with time zone",
            "2024-02-29 23:59:59.999999+00|2024-01-01 00:00:00+00",
            "now|2024-01-01 00:00:00|2024-01-01 00:00:00+01|2024-01-01 24:00:00+00|\
             2024-01-01 00:00:60+00|2024-01-01 00:00:00.10+00|2024-01-01 00:00:00.+00|\
             2024-01-01 00:00:00.1234567+00|2024-01-01T00:00:00+00",
        ),
        (
            "timestamp(1) without time zone",
            "2024-01-01 00:00:00.5",
            "2024-01-01 00:00:00.55|2024-01-01 00:00:00+00",
        ),
        ("text", "|now|\\", ""),
        ("character varying(9)", "{a}", "0123456789"),
    ];

    #[test]
    fn only_values_in_the_output_format_are_recognised() {
        for (kind, recognised, others) in CASES {
            let format = Format::of(kind);
            for text in recognised.split('|') {
                assert!(format.recognises(text), "{kind}: {text:?}");
            }
            for text in others.split_terminator('|') {
                assert!(!format.recognises(text), "{kind}: {text:?}");
            }
        }
        for kind in [
            "text[]",
            "character(2)[]",
            "numeric(2,-1)",
            "numeric(2,3)",
            "jsonb",
        ] {
            assert_eq!(Format::of(kind), Format::Unknown, "{kind}");
        }
    }

    proptest! {
        #[test]
        fn an_integer_is_recognised_exactly_if_it_is_printed_like_that(
            text in "[-+ ]?[0-9]{0,6}[-.: ä]?[0-9]?"
        ) {
            let is_printed = text.parse::<i16>().is_ok_and(|it| it.to_string() == text);
            prop_assert_eq!(Format::of("smallint").recognises(&text), is_printed);
            prop_assert!(!Format::of("timestamp with time zone").recognises(&text));
        }
    }
}
