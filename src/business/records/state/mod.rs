//! The stored rows, what is derived from them in memory, and how both are saved and loaded. This
//! layer keeps them consistent, but does not decide whether a change is allowed.

mod closing_requests;
pub(super) mod closings;
pub(super) mod counters;
pub(super) mod draft;
pub(super) mod eras;
pub(super) mod lookahead;
mod ranges;
mod readers;
pub(super) mod removals;
mod retired;
pub(super) mod rule_sets;
pub(super) mod saved;
mod serials;
mod size_classes;
pub(super) mod spaces;
pub(super) mod stored;
mod tally;
pub(super) mod totals;
pub(super) mod trees;
mod unused;
mod waiting;
