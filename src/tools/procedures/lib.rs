//! Procedures with several steps, such as joining a ledger or replacing a key.
//!
//! A procedure can be interrupted anywhere, and running it again finishes it, because its progress
//! is recorded in the ledger and in files. Each one implements [`Procedure`], and [`run`] is the
//! only loop:
//!
//! ```text
//! observe ──> next_step ──> Step ──> ask the observer ──> execute ──> observe …
//!                       ├─> Wait ──> pause, until the deadline ─────> observe …
//!                       └─> Done, or an error
//! ```
//!
//! This crate parses no options, prints nothing and gives no advice. Notes and progress are values
//! for an [`Observer`], and each procedure has its own error enum. The command line turns both
//! into text, and must escape what they quote from other parties. Nothing here is public API.
//!
//! # Adding a procedure
//!
//! 1. Define a `State` with the facts that decisions need, and the enums `Step`, `Wait`, `Event`
//!    and `Error`. A step is one change, which is safe to repeat if its response is lost.
//! 2. Put every decision and refusal into a function `next_step` without I/O, and test it with a
//!    table of states.
//! 3. Test the whole on real members, which `testing::TestLedger` runs in the test's process.
//!    `testing::interrupted` stops the procedure after every step, and resumes it without memory.
//!
//! | Subject | Procedures |
//! |---|---|
//! | Members | [`join`], [`rejoin`], [`identity`], [`takeover`] |
//! | Companies without a member | [`partners`] |
//! | Clients | [`replace`] |
//! | The whole ledger | [`upgrade`], [`restore`] |
//!
//! They reach the members through a [`Ledger`], and use [`votes`] to submit operations. None of
//! them knows an application. If one has steps of its own, it supplies a [`handover::Handover`] for
//! the replacement of a key, and a [`restore::FindLosses`] for a restore.

#![expect(missing_docs, reason = "only our own crates use this one")]
#![expect(async_fn_in_trait, reason = "no procedure moves between threads")]

pub mod address;
pub mod client_changes;
pub mod client_rights;
pub mod clients;
pub mod founders;
pub mod handover;
pub mod home;
pub mod identity;
pub mod join;
pub mod ledger;
pub mod members;
pub mod name_request;
pub mod partners;
pub mod pending;
pub mod procedure;
pub mod rejoin;
pub mod replace;
pub mod restore;
pub mod rights;
pub mod scopes;
pub mod setup;
pub mod takeover;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod upgrade;
pub mod votes;

pub use self::ledger::{Ledger, RequestError};
pub use self::procedure::{History, Next, Observer, Procedure, Reporter, RunError, run};
