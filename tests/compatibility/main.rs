//! Checks that the programs and the stored data of earlier releases keep working.

mod chain;
mod fixture;
mod format_3;
mod format_4;
mod format_5;
mod format_6;
mod format_7;
mod operands;
mod proposal;
mod recorded;
mod stores;
#[expect(dead_code, reason = "the system tests use the rest")]
#[path = "../support/mod.rs"]
mod support;
