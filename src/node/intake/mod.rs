//! Verifies peers' frames and clients' submissions, and tracks the clients that wait for a result.

mod frequent_signers;
pub(super) mod pending_replies;
pub(super) mod signature_cache;
pub(super) mod verifier;
