//! Whether a quorum has confirmed this member's state. `current::rounds` finds that out.

use std::time::Instant;

/// The result of the last round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Confirmation {
    /// The member has every write that was durable when the round `began`.
    Confirmed { began: Instant },
    /// The member's state may be out of date.
    Failed { reason: String },
}
