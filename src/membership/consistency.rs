//! Describes whether correct members can end up with different copies of a membership list. The
//! guarantee depends on the consensus engine with which they agree on the list.

use std::fmt;

use consortium_consensus::{Engine, Finality};

/// Whether correct members can hold different lists at one height.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consistency {
    /// Correct members can hold different lists, but only if two different lists were proposed. In
    /// a ledger, the committee makes the proposals.
    AsProposed,
    /// Lists can differ with a bounded probability, provided that the engine's assumptions hold.
    Probable {
        /// The probability is at most `2^-error_bits`.
        error_bits: u32,
    },
    /// Lists cannot differ while fewer than a third of the members are faulty.
    Agreed,
}

impl Consistency {
    /// Returns the guarantee for a list that `engine` agrees on.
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
                "except with probability 2^-{error_bits} under the engine's assumptions"
            ),
            Self::Agreed => f.write_str("even if two are proposed"),
        }
    }
}
