//! The reasons why a verified read may be out of date.

use std::fmt;

/// The reason why the members could not confirm that a read is current. The read may then miss a
/// write that was durable before it began. See `docs/use/clients.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StaleReason {
    /// Fewer members than a quorum have confirmed the read, because the others are down, cut off
    /// or behind.
    TooFewMembers,
    /// The client cannot ask enough members itself. The one that answered reports contact with a
    /// quorum, but has not collected enough confirmations.
    TooFewAddresses,
}

impl StaleReason {
    /// Returns whether the ledger may be healthy all the same. A program that otherwise
    /// waits for a current read should then go on, because it could wait for ever.
    pub fn is_tolerable(self) -> bool {
        self != Self::TooFewMembers
    }
}

impl fmt::Display for StaleReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TooFewMembers => "too few members responded to confirm it",
            Self::TooFewAddresses => "the listed members could not get it confirmed by the others",
        })
    }
}
