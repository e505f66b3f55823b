//! Parses and recognizes the values that the arguments of several commands take.

use std::time::Duration;

use bytes::Bytes;

use crate::cli::shell::failure::{ErrorName, Failure};
use crate::cli::shell::lists;
use consortium_records::{PROPOSAL_SECONDS_MAX, Who};

/// Parses the name of a party.
pub(crate) fn party(text: &str) -> Result<Who, &'static str> {
    let who = lists::item::<Who>(text).ok();
    let who = who.filter(|who| who.member().is_some() && !text.contains(','));
    who.ok_or("expected MEMBER or MEMBER/CLIENT")
}

/// Parses how long a proposal stays open, and returns it in seconds.
pub(crate) fn lifetime(text: &str) -> Result<u32, String> {
    let age = humantime::parse_duration(text).map_err(|why| why.to_string())?;
    let seconds = u32::try_from(age.as_secs()).ok();
    let seconds = seconds.filter(|seconds| (1..=PROPOSAL_SECONDS_MAX).contains(seconds));
    seconds.ok_or_else(|| "the time to answer must be from 1 second to 90 days".to_owned())
}

/// Converts a key, prefix or value from the command line to bytes.
pub(crate) fn key_of(text: &str, is_hex: bool) -> Result<Bytes, Failure> {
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
