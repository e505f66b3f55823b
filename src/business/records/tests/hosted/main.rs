//! Tests `records` together with the parts of a member that execute its blocks and save its state.
//!
//! Unlike the unit tests, these run with the page and cache sizes of a release.

mod crashes;
mod quotas;
mod snapshots;
