//! The desk: a verifying client with one key of a company, behind an HTTP API and a web page.
//! `docs/use/desk.md` is the guide, and `api` has the types of the API.
//!
//! The ledger knows only the desk's key, so the desk decides what each person or program may do
//! with it (`access`). Lists come from a copy of the rulebook's spaces in memory (`mirror`), while
//! single records are read from the members. `writes` and `agreements` sign, and `http` only parses
//! requests and passes them on.
//!
//! Invariants:
//! - Every function that returns or changes records takes the `Caller`, and finds their space with
//!   `Caller::view`. Tested by `rights_bound_all_that_a_caller_reads_tries_and_signs`.
//! - A request with an idempotency key takes effect at most once. Enforced by `once`.
//!   Tested by `a_write_takes_effect_once_through_repetitions_and_crashes`.
//! - A task is done once, even by two desks. Enforced by `Premises`. Tested by
//!   `two_desks_do_a_task_once`.
//! - No file has a decrypted key or value. Enforced by `Store`, which encrypts all that is saved.
//!   Tested by `two_companies_hand_over_with_a_private_price_and_a_document`.
//!
//! Only the command line uses this crate, so nothing here is public API.

mod access;
mod actions;
mod agreements;
mod api;
mod config;
mod decimal;
mod describe;
mod desk;
mod documents;
mod erasure;
pub mod example;
mod feed;
mod figures;
mod health;
mod http;
mod import;
mod inbox;
mod listing;
mod mail;
mod migrate;
mod mirror;
mod page;
mod problem;
mod quotes;
mod records;
mod review;
mod saved;
pub mod setup;
mod spaces;
mod store;
mod sums;
mod tasks;
mod writes;

pub use self::access::files::{Files, LINK_LIFETIME, Token};
pub use self::config::{CONFIG_FILE, Config, ConfigError};
pub use self::desk::{Setup, StartError, is_temporary};
pub use self::http::{Server, openapi};
