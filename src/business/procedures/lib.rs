//! The business ledger's tasks with several steps.

pub use consortium_procedures::*;
