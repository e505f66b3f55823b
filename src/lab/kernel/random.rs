//! Replaces the operating system's randomness with bytes that follow from the seed.

use libc::{c_uint, c_void, size_t, ssize_t};

use crate::state::with_kernel;

/// An endless stream of bytes.
pub(crate) struct Random(blake3::OutputReader);

impl Random {
    /// Streams with different purposes are independent.
    pub(crate) fn new(seed: u64, purpose: &str) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&seed.to_le_bytes());
        hasher.update(purpose.as_bytes());
        Self(hasher.finalize_xof())
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        if bound == 1 {
            return 0;
        }

        let mut bytes = [0; 4];
        self.0.fill(&mut bytes);
        u32::from_le_bytes(bytes) as usize % bound
    }
}

interpose! {
    fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
        // Libraries probe for this function with a null pointer and no length.
        if length > 0 {
            buffer.write_bytes(0, length);
            let bytes = std::slice::from_raw_parts_mut(buffer.cast(), length);
            with_kernel(|kernel| kernel.entropy.0.fill(bytes));
        }
        length as ssize_t
    }
}
