//! The chance that a block is not final, for ledgers whose group engine decides by samples.
//!
//! In: an answer or a proof. Out: its JSON with `finality` and `chance` behind its own fields.
//! Holds: without a chance, not a byte is added. Elsewhere: the bound (each engine).

use std::fmt;

use serde::{Deserialize, Serialize};

/// How likely correct members are to keep different blocks, where a committee certified two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Chance {
    /// A decision is wrong with a chance of at most one in two to this power.
    pub error_bits: u32,
    /// Among how many members that holds.
    pub members: usize,
}

impl Chance {
    /// What such finality is called in JSON.
    pub const FINALITY: &str = "probabilistic";
}

impl fmt::Display for Chance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (bits, members) = (self.error_bits, self.members);
        write!(
            f,
            "wrong with a chance of at most 2^-{bits} among {members} members, \
             if the engine's assumptions hold"
        )
    }
}

/// A JSON object that names its chance, if it has one.
#[derive(Debug, Serialize)]
pub(crate) struct WithChance<T> {
    #[serde(flatten)]
    fields: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    finality: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    chance: Option<Chance>,
}

impl<T> WithChance<T> {
    pub(crate) fn new(fields: T, chance: Option<Chance>) -> Self {
        Self {
            fields,
            finality: chance.map(|_| Chance::FINALITY),
            chance,
        }
    }
}
