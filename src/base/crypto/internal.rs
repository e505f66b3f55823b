//! Functions that bypass signature verification, for the other crates of this workspace only.
//!
//! The `consortium` crate does not re-export this module, and `tests/tidy` lists the files that
//! may use it.

use crate::{Digest, SecretKey, Verified, Verifier};

/// Marks `value` as verified. The caller must have verified or signed it.
pub fn vouch<T>(value: T) -> Verified<T> {
    Verified::vouch(value)
}

/// Returns a key of the simulator's signature scheme, which is fast and offers no security.
pub fn simulated_key(seed: [u8; 32], world: Digest) -> SecretKey {
    SecretKey::simulated(seed, world)
}

/// Returns a verifier for the keys that [`simulated_key`] creates with the same hash key `world`.
pub fn simulated_verifier(world: Digest) -> Verifier {
    Verifier::simulated(world)
}
