//! The keys that are set aside for members' tables, and what a transaction there tells.
//!
//! Source: `docs/reference/records.md`. In: prefixes, versions. Out: refusals, [`Effect`]s.
//! Holds: whatever stands below `_tables/MEMBER/` was written by a transaction, in a space that
//! this member made: nobody can take another's place, or fill it first.
//! Elsewhere: what the keys there mean (`tables`).

use std::fmt;
use std::str::FromStr;

use super::super::{Outcome, Signer};
use super::operation::Code;
use super::rights::refused;

/// How the keys of shared tables begin.
pub const TABLES: &str = "_tables/";

pub(super) fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(TABLES.as_bytes())
}

/// Refuses a space that would have such keys, unless it is the one of the signer's member.
pub(super) fn check_space(prefix: &[u8], signer: &Signer) -> Result<(), Outcome> {
    let overlaps = is_reserved(prefix) || TABLES.as_bytes().starts_with(prefix);
    let own = signer.member().map(|member| format!("{TABLES}{member}/"));
    match !overlaps || own.is_some_and(|own| own.as_bytes() == prefix) {
        true => Ok(()),
        false => Err(refusal()),
    }
}

pub(super) fn refusal() -> Outcome {
    let why = "_tables/ is for shared tables: each member makes its space _tables/MEMBER/, and \
               transactions write there";
    refused(Code::Denied, why)
}

/// What one change of a transaction did, with the version that it made. A transaction that has a
/// key of [`TABLES`] tells them as its outcome, with spaces between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// `c1`: the key had no value.
    Created(u64),
    /// `u2`: it had another, or the same.
    Updated(u64),
    /// `d3`.
    Deleted(u64),
    /// `-`: a key without a value was deleted.
    Nothing,
}

impl Effect {
    /// Of a change that makes `version` of a key that `had` a value or not, and `has` one or not.
    pub(super) fn of(version: u64, had: bool, has: bool) -> Self {
        match (had, has) {
            (false, true) => Self::Created(version),
            (true, true) => Self::Updated(version),
            (true, false) => Self::Deleted(version),
            (false, false) => Self::Nothing,
        }
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Created(version) => write!(f, "c{version}"),
            Self::Updated(version) => write!(f, "u{version}"),
            Self::Deleted(version) => write!(f, "d{version}"),
            Self::Nothing => f.write_str("-"),
        }
    }
}

impl FromStr for Effect {
    type Err = &'static str;

    fn from_str(word: &str) -> Result<Self, Self::Err> {
        let wrong = "an effect is c, u or d and a version, or -";
        let (letter, version) = word.split_at_checked(1).ok_or(wrong)?;
        match (letter, version.parse()) {
            ("c", Ok(version)) => Ok(Self::Created(version)),
            ("u", Ok(version)) => Ok(Self::Updated(version)),
            ("d", Ok(version)) => Ok(Self::Deleted(version)),
            _ if word == "-" => Ok(Self::Nothing),
            _ => Err(wrong),
        }
    }
}
