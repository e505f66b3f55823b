//! Verifies peers' frames and clients' submissions, and tracks the clients that wait for a result.

pub(super) mod pending_replies;
pub(super) mod signature_cache;
pub(super) mod verifier;
