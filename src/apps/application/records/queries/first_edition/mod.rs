//! Keeps private fields out of the pool on a ledger whose rulebook has edition 1.
//!
//! Such a ledger has no declarations, so these modules work out the fields from its compiled rules.

pub(crate) mod early_writes;
pub(crate) mod slips;
