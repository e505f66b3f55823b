//! The error bound of a consensus engine with probabilistic finality, such as `snowball`.
//!
//! Responses and proofs of such a ledger end with the JSON fields `finality` and `chance`. Other
//! ledgers omit both fields. Each engine computes its own bound.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The error bound of an engine with probabilistic finality. Suppose that a faulty committee
/// certifies two blocks at the same height. This value bounds the probability that two correct
/// members then finalize different blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Chance {
    /// The probability of a wrong decision is at most 2^-`error_bits`.
    pub error_bits: u32,
    /// The number of members for which the bound was computed.
    pub members: usize,
}

impl Chance {
    /// The value of the JSON field `finality` when an error bound is present.
    pub const FINALITY: &str = "probabilistic";

    /// Returns a bound of 2^-`error_bits` for a ledger with `members` members.
    pub const fn new(error_bits: u32, members: usize) -> Self {
        Self {
            error_bits,
            members,
        }
    }
}

impl fmt::Display for Chance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bits = self.error_bits;
        let members = self.members;
        write!(
            f,
            "error probability at most 2^-{bits} among {members} members, if the engine's \
             assumptions hold"
        )
    }
}

/// Serializes `fields`, followed by `finality` and `chance` if there is an error bound.
#[derive(Debug, Serialize)]
pub struct WithChance<T> {
    #[serde(flatten)]
    fields: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    finality: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    chance: Option<Chance>,
}

impl<T> WithChance<T> {
    /// Adds `chance` to `fields`, if there is one.
    pub fn new(fields: T, chance: Option<Chance>) -> Self {
        Self {
            fields,
            finality: chance.map(|_| Chance::FINALITY),
            chance,
        }
    }
}
