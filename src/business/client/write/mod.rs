//! Checks, signs and submits operations, and waits until their outcome is known.
//!
//! `client` defines the client and its state, to which the other modules add their steps.
//! An operation passes `guard`, joins a signed group in `session`, and is sent by `route` until
//! `result_quorum` accepts its result. `ids` makes a retry safe, with the help of `former_keys`
//! after a change of keys, and of `first_attempt` if the retry has other bytes.

pub(crate) mod agreements;
pub(crate) mod block_pace;
pub(crate) mod bundles;
pub(crate) mod client;
pub(crate) mod dry_run;
pub(crate) mod dry_runs;
pub(crate) mod failed_key;
pub(crate) mod first_attempt;
pub(crate) mod forgettable;
pub(crate) mod former_keys;
pub(crate) mod guard;
pub(crate) mod ids;
pub(crate) mod ledger_height;
pub(crate) mod link;
pub(crate) mod liveness;
pub(crate) mod member_order;
pub(crate) mod missing_proofs;
pub(crate) mod plain;
pub(crate) mod preparation;
pub(crate) mod prove;
#[cfg(feature = "confidential")]
pub(crate) mod repeatable;
pub(crate) mod resend_timer;
pub(crate) mod result_quorum;
pub(crate) mod revocation;
pub(crate) mod route;
pub(crate) mod rule_warnings;
pub(crate) mod salted_retry;
pub(crate) mod salting;
pub(crate) mod session;
