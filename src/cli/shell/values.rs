//! Parses and recognizes the values that the arguments of several commands take.

use std::time::Duration;

use bytes::Bytes;

use crate::shell::failure::{ErrorName, Failure};

/// Converts a key, prefix or value from the command line to bytes.
pub fn key_of(text: &str, is_hex: bool) -> Result<Bytes, Failure> {
    let wrong = |why| {
        Failure::usage(
            ErrorName::InvalidValue,
            format!("--hex: {why}"),
            "give two hexadecimal digits for each byte",
        )
    };
    if is_hex {
        hex::decode(text).map(Bytes::from).map_err(wrong)
    } else {
        Ok(Bytes::copy_from_slice(text.as_bytes()))
    }
}

/// The fewest digits that count as the start of an id.
const PREFIX_DIGITS_MIN: usize = 4;

/// Returns whether `text` is the start of `id`.
pub(crate) fn starts_id(text: &str, id: impl ToString) -> bool {
    text.len() >= PREFIX_DIGITS_MIN && id.to_string().starts_with(&text.to_ascii_lowercase())
}

/// Validates the number of seconds that was given to the command-line option named `flag`.
pub(crate) fn seconds(value: f64, flag: &str) -> Result<Duration, Failure> {
    let bad = || {
        Failure::usage(
            ErrorName::OutOfRange,
            format!("{flag} {value} is out of range"),
            "give a positive number of seconds",
        )
    };

    if value <= 0.0 || value > 1e9 {
        return Err(bad());
    }
    Duration::try_from_secs_f64(value).map_err(|_| bad())
}
