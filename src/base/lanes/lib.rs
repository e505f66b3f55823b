//! Computes the BLAKE3 hashes of many short inputs at once, with one input in each vector lane.
//!
//! The `blake3` crate fills its lanes with the 1 KiB chunks of one long input, so it hashes the
//! nodes of a Merkle tree one block at a time. Its routine for several inputs is not a stable API,
//! and cannot finish an input whose length is not a multiple of 64 bytes.
//!
//! This is the only crate of the project that uses `unsafe`. It does so to call AVX-512 or AVX2
//! code after detecting the feature, to convert between arrays and vectors, and to prefetch a
//! [`Region`]. It dereferences no raw pointer. Without either feature, every input goes through the
//! `blake3` crate.

#[cfg(target_arch = "x86_64")]
mod avx2;
#[cfg(target_arch = "x86_64")]
mod avx512;
#[cfg(target_arch = "x86_64")]
mod compress;
mod prefetch;
#[cfg(target_arch = "x86_64")]
mod schedule;

#[cfg(test)]
mod tests;

use blake3::hazmat::{ContextKey, HasherExt};

pub use self::prefetch::Region;

/// A BLAKE3 hash.
pub type Hash = [u8; 32];

/// Returns the hash of each input in BLAKE3's key derivation mode. `key` is the hash of the context
/// string, from [`blake3::hazmat::hash_derive_key_context`].
pub fn hash_many(key: &ContextKey, inputs: &[&[u8]]) -> Vec<Hash> {
    #[cfg(target_arch = "x86_64")]
    if schedule::fills_lanes(inputs) {
        if let Some(lanes) = avx512::Avx512::detect() {
            return schedule::hash_many(lanes, key, inputs);
        }
        if let Some(lanes) = avx2::Avx2::detect() {
            return schedule::hash_many(lanes, key, inputs);
        }
    }

    inputs.iter().map(|input| hash_one(key, input)).collect()
}

fn hash_one(key: &ContextKey, input: &[u8]) -> Hash {
    let mut hasher = blake3::Hasher::new_from_context_key(key);
    hasher.update(input).finalize().into()
}
