//! Members can share database tables through the ledger. This module reserves the key prefix
//! `_tables/` for them, and defines the results of writes under that prefix.
//!
//! A key under `_tables/MEMBER/` can be written only by the multi-key `Transact` operation, and
//! only after MEMBER has claimed that prefix as a space (an owned key prefix). So no one can claim
//! or fill another member's prefix. The `tables` module defines what the keys mean.
//!
//! From format 3, the prefix `MEMBER/` is also reserved for each voting member.

use std::fmt;
use std::str::FromStr;

use consortium_application::{Outcome, Signer, Signers};

use crate::encoding::code::{Code, refused};
use crate::encoding::rows::first_segment;
use crate::encoding::table_keys::{TABLES, is_reserved};

/// Checks the prefix of a new space (owned key prefix). It may overlap `_tables/` only if it is
/// exactly `_tables/MEMBER/`, where MEMBER is the member that the signer belongs to.
pub(crate) fn check_space(prefix: &[u8], signer: &Signer) -> Result<(), Outcome> {
    let overlaps = is_reserved(prefix) || TABLES.as_bytes().starts_with(prefix);
    let own = signer.member().map(|member| format!("{TABLES}{member}/"));
    if !overlaps || own.is_some_and(|own| own.as_bytes() == prefix) {
        Ok(())
    } else {
        Err(refusal())
    }
}

pub(crate) fn refusal() -> Outcome {
    let why = "_tables/ is for shared tables: each member makes its space _tables/MEMBER/, and \
               transactions write there";
    refused(Code::Denied, why)
}

/// Checks that `key` does not lie under the prefix of a member other than the signer's.
pub(crate) fn check_member_key(
    key: &[u8],
    signer: &Signer,
    signers: &Signers,
) -> Result<(), Outcome> {
    // One member chooses a partner's name, so that name must not take a prefix from the others.
    if let Some(member) = first_segment(key)
        && signers.is_company(member)
        && !signers.is_partner(member)
        && signer.member() != Some(member)
        && *signer != Signer::Vote
    {
        return Err(reserved_for(member));
    }

    Ok(())
}

/// Checks that a new space does not overlap the prefix of a member other than the signer's.
pub(crate) fn check_member_space(
    prefix: &[u8],
    signer: &Signer,
    signers: &Signers,
) -> Result<(), Outcome> {
    check_member_key(prefix, signer, signers)?;

    let mut others = signers
        .members()
        .iter()
        .filter(|name| signer.member() != Some(name));
    match others.find(|name| name.as_bytes().starts_with(prefix)) {
        Some(member) => Err(reserved_for(member)),
        None => Ok(()),
    }
}

fn reserved_for(member: &str) -> Outcome {
    let why =
        format!("the prefix {member}/ is reserved for the member {member}: choose another one");
    refused(Code::Reserved, why)
}

/// The effect of one change in a transaction, with the version number that the change created. If a
/// transaction changes any key under [`TABLES`], its result is a space-separated list of the
/// effects of all its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The key had no value before. It is written as, for example, `c1`.
    Created(u64),
    /// The key's value was replaced, possibly by the same one. It is written as `u2`.
    Updated(u64),
    /// The key's value was deleted. It is written as `d3`.
    Deleted(u64),
    /// The change deleted a key that had no value. It is written as `-`.
    Nothing,
}

impl Effect {
    /// Returns the effect of a change, given whether the key `had` a value before and `has` one
    /// afterwards.
    pub(crate) fn of(version: u64, had: bool, has: bool) -> Self {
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
        let wrong = "an effect must be c, u or d followed by a version number, or -";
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
