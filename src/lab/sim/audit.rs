//! A running hash of all events in a simulation run, which shows whether two runs had the same
//! history.
//!
//! The same events in the same order give the same 32 hex digits in every build and on every
//! machine. The hash is fast but not cryptographic.

use std::fmt;

use consortium_crypto::Digest;

/// The state of the hash.
#[derive(Clone, Debug)]
pub(crate) struct Audit(u64, u64);

impl Audit {
    pub(crate) fn new() -> Self {
        Self(0x243f_6a88_85a3_08d3, 0x1319_8a2e_0370_7344)
    }

    /// Mixes the numbers that describe an event into the hash.
    pub(crate) fn note<const N: usize>(&mut self, words: [u64; N]) {
        for word in words {
            let mixed = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            self.0 = mixed.rotate_left(29);
            let mixed = (self.1 ^ mixed).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            self.1 = mixed.rotate_left(31);
        }
    }
}

/// Returns the first 64 bits of a digest.
pub(crate) fn brief(digest: &Digest) -> u64 {
    let (head, _) = digest.0.split_at(8);
    u64::from_le_bytes(
        head.try_into()
            .expect("the digest prefix must be eight bytes long"),
    )
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.0, self.1)
    }
}
