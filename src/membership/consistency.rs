//! How consistent a list is: as consistent as the engine below it.
//!
//! In: what an engine says of itself. Out: what readers of the list may rely on.

use std::fmt;

use crate::consensus::{Engine, Finality};

/// Whether correct members can hold different lists at one height.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consistency {
    /// They can, where two were proposed. In a ledger the committee proposes.
    AsProposed,
    /// They can, with a chance that is bounded while the engine has what it needs.
    Probable {
        /// The chance is at most one in two to this power.
        error_bits: u32,
    },
    /// They cannot, while fewer than a third of the members are faulty.
    Agreed,
}

impl Consistency {
    /// That of a list over `engine`.
    pub fn of(engine: &dyn Engine) -> Self {
        match engine.finality() {
            Finality::Probabilistic { error_bits } => Self::Probable { error_bits },
            Finality::Certificate if engine.agrees() => Self::Agreed,
            Finality::Certificate => Self::AsProposed,
        }
    }
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("one list of members at each height, ")?;
        match self {
            Self::AsProposed => f.write_str("unless two are proposed"),
            Self::Probable { error_bits } => write!(
                f,
                "but for a chance of 2^-{error_bits} if its needs are met"
            ),
            Self::Agreed => f.write_str("even if two are proposed"),
        }
    }
}
