//! Hashes, signatures and threshold signatures.
//!
//! Signatures are Ed25519 and are always verified by the ZIP-215 rules. Consensus needs this,
//! because members must agree on the validity of every signature whether they verify it alone or in
//! a batch. Every signed message is built with [`SignBytes`] and starts with a domain tag.
//! [`Verified`] records in the type system that a value's signatures have been checked.
//!
//! `committee` defines who may sign what, and `node` manages key files.

mod digest;
pub mod internal;
mod keys;
mod sign;
mod tally;
pub mod threshold;
mod unpacked;
mod verified;

pub use digest::{Digest, Domain, Hasher, ParseDigestError, sha256};
pub use keys::{PublicKey, SecretKey, Signature};
pub use sign::{SIGN_VERSION, SignBytes, Tag};
pub use tally::{hashed_bytes, hashed_bytes_in_thread};
pub use unpacked::UnpackedKeys;
pub use verified::{Check, Verified, Verifier};

#[cfg(test)]
mod tests;
