//! The safeguards for what a rulebook leaves open.
//!
//! In edition 1, the ledger cannot tell that a write was prepared before an erasure, so `refills`
//! looks for the common cases. `misplaced` guesses whether a value belongs to another space, which
//! edition 2 needs only for spaces without fields.

mod misplaced;
pub(super) mod refills;
