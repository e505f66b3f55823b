//! The checks and effects of operations, and the work that is done between blocks.
//!
//! `step` is the context of an operation, and `budget` enforces the quotas. `writes` and `spaces`
//! consult `rights`, the business rules and `confidential`, and `agreements` builds on `writes`.

mod agreed_spaces;
mod agreements;
pub(super) mod budget;
pub(super) mod closer;
mod closing_consents;
mod closing_examination;
mod closing_requests;
mod closings;
mod confidential;
pub(super) mod conversion;
mod erasures;
mod field_spaces;
mod governance;
mod history;
mod numbers;
mod protections;
pub(super) mod removals;
pub(super) mod reserved;
mod rights;
mod rule_checks;
mod rulebook;
mod rulebook_changes;
mod rules;
mod spaces;
pub(super) mod step;
pub(super) mod totals;
mod updates;
mod write_limits;
mod write_times;
pub(super) mod writes;
