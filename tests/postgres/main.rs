//! `share`, `apply` and `row` with real servers and real members, as their users meet them.
//!
//! Source: `docs/use/postgres.md`. In: SQL, words. Out: what stands in the copies, what is said.
//! Elsewhere: half an hour of faults, and figures (`examples/campaign`); the README's walk
//! (`tests/system/docs.rs`).
#![cfg(feature = "postgres")]

use std::path::Path;

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use tables::Rig;

mod applying;
mod audiences;
mod coexisting;
mod connecting;
mod credentials;
mod delivering;
mod destination;
mod failover;
mod filtering;
mod following;
#[expect(dead_code, reason = "the system tests use the rest")]
#[path = "../system/confidential/front.rs"]
mod front;
mod isolating;
mod jdbc;
mod migrating;
mod monitoring;
mod pooling;
#[expect(dead_code, reason = "campaigns use the rest")]
#[path = "../support/postgres.rs"]
mod postgres;
mod quotas;
mod replacing;
mod sharing;
mod source;
mod sql;
mod switchovers;
#[expect(dead_code, reason = "campaigns use the rest")]
#[path = "../support/tables.rs"]
mod tables;
mod upgrading;
mod widening;

fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_consortium"))
}

/// Starts a ledger of only alice and bob, which is cheaper if no member has to fail.
fn pair() -> Option<Rig> {
    let mut rig = Rig::without_ledger(program())?;
    rig.new_ledger(&["alice", "bob"], &[]);
    Some(rig)
}

fn rig(init: &[&str]) -> Option<Rig> {
    Rig::new(program(), init)
}

/// The statements that a message gives to run: its lines that are set in furthest.
fn statements(said: &str) -> String {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let deepest = said.lines().map(indent).max().filter(|most| *most >= 4);
    let lines = said.lines().filter(|line| Some(indent(line)) == deepest);
    let statements = lines.collect::<Vec<_>>().join("\n");
    assert!(!statements.is_empty(), "nothing to run in: {said}");
    statements
}

#[track_caller]
fn assert_says(said: &str, what: &str) {
    assert!(said.contains(what), "{what:?} is not in: {said}");
}

#[test]
fn whatever_is_killed_under_load_each_transaction_is_applied_once() {
    let Some(mut rig) = rig(&[]) else { return };
    let dice = &mut ChaCha8Rng::seed_from_u64(1);
    let (faults, transactions) = rig.storm((dice, 60), |round| round < 10);
    assert_eq!(faults.len(), 6, "every kind of fault");
    assert!(transactions > 10);
}
