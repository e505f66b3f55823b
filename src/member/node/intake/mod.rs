//! Verifies peers' frames and clients' submissions, and tracks the clients that wait for a result.

mod busy_keys;
mod crowd;
pub(super) mod pending_replies;
pub(super) mod requests;
pub(super) mod signature_cache;
pub(super) mod submissions;
pub(super) mod verifier;
