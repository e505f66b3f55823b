//! Checks that the programs and the stored data of earlier releases keep working.

mod renamed;
mod stores;
#[expect(dead_code, reason = "the system tests use the rest")]
#[path = "../support/mod.rs"]
mod support;
