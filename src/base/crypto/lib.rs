//! Hashes, signatures and threshold signatures.
//!
//! Signatures are Ed25519 and are always verified by the ZIP-215 rules. Consensus needs this,
//! because members must agree on the validity of every signature whether they verify it alone or in
//! a batch. Every signed message is built with [`SignBytes`] and starts with a domain tag.
//! [`Verified`] records in the type system that a value's signatures have been checked.
//!
//! `committee` defines who may sign what, and `node` manages key files.

// curve25519-dalek selects its IFMA backend under exactly this condition, and a crate cannot make
// its dependency choose another one. A member with that backend could disagree with the others
// about a signature. Remove this check when we require version 5.1, which fixes the backend.
#[cfg(all(target_feature = "avx512ifma", target_feature = "avx512vl"))]
compile_error!(
    "this target would select the IFMA backend of curve25519-dalek 5.0.0, which computes wrong \
     results for some valid inputs. Add `-C target-feature=-avx512ifma` to RUSTFLAGS"
);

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
