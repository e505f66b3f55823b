//! Checks that the programs and the stored data of earlier releases keep working.

mod fixture;
mod format_3;
#[cfg(all(feature = "hbbft", feature = "lab"))]
mod public_api;
mod renamed;
mod stores;
#[expect(dead_code, reason = "the system tests use the rest")]
#[path = "../support/mod.rs"]
mod support;
