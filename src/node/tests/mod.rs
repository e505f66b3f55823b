//! Tests of the process: files, the law of the driver, starts, and a cluster on loopback.
//!
//! Holds: no test sleeps or names a port. Elsewhere: a seeded world (`sim`).

mod caught_up;
mod checkpointer;
mod checkpoints;
mod cluster;
mod damage;
mod files;
mod halts;
mod long_results;
mod pruned;
pub(super) mod register;
mod removal;
mod repeats;
#[cfg(feature = "threshold")]
mod samples;
mod seat_keys;
mod selftest;
mod single_member;
mod snapshot_store;
mod table_writer;
mod values;
mod verifier;
mod views;
