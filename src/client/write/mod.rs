//! Signs and submits operations, and waits until their outcome is known.
//!
//! `client` defines the client and its state, to which the other modules add their steps.
//! An operation passes `safeguard`, and waits in the `queue` of the `session`. That task takes all
//! waiting operations, has `signing` sign and save them, and lets `route` send them until
//! `result_quorum` accepts their results. `ids` signs a write with an id so that it executes once,
//! and `retry` decides what it gets if that id has been used.

pub(crate) mod block_pace;
pub(crate) mod bundles;
pub(crate) mod client;
pub(crate) mod dry_run;
pub(crate) mod dry_runs;
pub(crate) mod ids;
pub(crate) mod known_members;
pub(crate) mod late;
pub(crate) mod ledger_height;
pub(crate) mod liveness;
pub(crate) mod member_order;
pub(crate) mod missing_proofs;
pub(crate) mod plain;
pub(crate) mod prove;
pub(crate) mod queue;
pub(crate) mod resend_timer;
pub(crate) mod result_quorum;
pub(crate) mod retry;
pub(crate) mod revocation;
pub(crate) mod route;
pub(crate) mod safeguard;
pub(crate) mod session;
pub(crate) mod shared_signatures;
pub(crate) mod signing;
pub(crate) mod warnings;
