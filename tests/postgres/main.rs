//! Tests `share`, `apply` and `row` with real PostgreSQL servers and real members.
//!
//! `docs/use/postgres.md` describes the behaviour. Longer runs with faults are in
//! `examples/campaign`.
#![cfg(feature = "postgres")]

use std::path::Path;

use consortium_testing::{members, tiered};
use postgres::{LOGICAL, Server};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use tables::{ALL_ROWS, MEMBERS, Rig};

mod allowlist;
mod applying;
mod audiences;
mod coexisting;
mod connecting;
mod credentials;
mod delivering;
mod destination;
#[path = "../support/errors.rs"]
mod errors;
mod failover;
mod filtering;
mod following;
#[expect(dead_code, reason = "the system tests use the rest")]
#[path = "../system/confidential/front.rs"]
mod front;
mod hosting;
mod isolating;
mod jdbc;
mod meanings;
mod migrating;
mod monitoring;
mod pooling;
#[expect(dead_code, reason = "campaigns use the rest")]
#[path = "../support/postgres.rs"]
mod postgres;
mod quotas;
mod replacing;
mod rig;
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

/// A small server starts faster, and compiling a test's query costs more than it saves.
const SMALL: &str = "shared_buffers = 16MB\nmax_connections = 40\njit = off";

fn server(database: &str) -> Option<Server> {
    Server::new(&format!("{LOGICAL}\n{SMALL}\n{ALL_ROWS}"), &[database])
}

/// Starts the servers of alice and bob, but no ledger.
fn servers() -> Option<Rig> {
    Some(Rig::with_servers(
        program(),
        server("alice")?,
        server("bob")?,
    ))
}

/// Starts a ledger of the `needed` members, or of all four under `./test --long`.
fn with_ledger(mut rig: Rig, needed: &[&str], init: &[&str]) -> Rig {
    let has_all = members() == MEMBERS.len();
    rig.new_ledger(if has_all { &MEMBERS } else { needed }, init);
    rig
}

/// Starts both servers, and a ledger that has at least the `needed` members.
fn rig_of(needed: &[&str]) -> Option<Rig> {
    Some(with_ledger(servers()?, needed, &[]))
}

/// Starts a ledger and only alice's server.
fn source_of(needed: &[&str]) -> Option<Rig> {
    let rig = Rig::with_servers(program(), server("alice")?, Server::without_cluster()?);
    Some(with_ledger(rig, needed, &[]))
}

/// Starts a ledger and only bob's server.
fn destination_of(needed: &[&str]) -> Option<Rig> {
    Some(with_ledger(destination()?, needed, &[]))
}

/// Starts only bob's server, and no ledger.
fn destination() -> Option<Rig> {
    Some(Rig::with_servers(
        program(),
        Server::without_cluster()?,
        server("bob")?,
    ))
}

/// The usual set-up, in which bob copies alice's tables and need not be a member.
fn alone() -> Option<Rig> {
    rig_of(&["alice"])
}

/// The set-up for a test in which bob needs a member's key, for example to read as an audience.
fn pair() -> Option<Rig> {
    rig_of(&["alice", "bob"])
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
    let Some(mut rig) = rig_of(&MEMBERS) else {
        return;
    };
    let dice = &mut ChaCha8Rng::seed_from_u64(1);
    let (faults, transactions) = rig.storm((dice, 60), |round| round < tiered(6, 10));
    assert_eq!(faults.len(), 6, "every kind of fault");
    assert!(transactions > 10);
}
