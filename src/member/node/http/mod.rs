//! Builds the data that a member returns over HTTP.
//!
//! Routing, request limits and sockets are in `api`, which reaches these modules through the trait
//! implemented in `host`. Submissions are passed on to `intake`.

mod admission;
pub(super) mod answers;
mod audit;
pub(crate) mod audit_log;
mod ballots;
mod block_readers;
mod bundle;
mod custody;
mod dry_run;
mod event_proof;
mod events;
mod forgettable;
mod former_keys;
pub(super) mod group_proof;
mod health;
mod health_metrics;
pub(super) mod host;
mod jobs;
mod late_retries;
pub(super) mod metrics;
mod overlay;
pub(super) mod peer_warnings;
pub(crate) mod problems;
pub(crate) mod process_metrics;
pub(crate) mod queries;
pub(super) mod readiness;
pub(super) mod responses;
pub(super) mod retention;
pub(crate) mod server;
pub(super) mod signed_operations;
pub(super) mod signed_reply;
pub(super) mod signers;
pub(super) mod startup;
mod upgrade;
mod usage;
mod values;
mod view_status;
