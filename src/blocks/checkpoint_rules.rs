//! The genesis parameters for checkpoints: how often a snapshot is taken and how it is split into
//! segments.
//!
//! All members must produce identical snapshots, so these parameters are fixed for the life of the
//! ledger. `consortium::ledger` applies them.

use consortium_crypto::SignBytes;
use serde::{Deserialize, Serialize};

/// The hard limit on the size of a snapshot segment. A segment may exceed the configured size, up
/// to this limit, if the application cannot split its state more finely.
pub const SEGMENT_BYTES_MAX: usize = 1 << 20;

/// How often snapshots are taken and how large their segments are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CheckpointRules {
    /// Take a snapshot this many blocks after the previous one. A lower value lets members prune
    /// sooner, but they spend more time on snapshots. 0 disables this trigger.
    pub every_blocks: u32,
    /// Take a snapshot when this many bytes of operations have been ordered since the previous one.
    /// 0 disables this trigger.
    pub every_bytes: u64,
    /// The target size of a segment in bytes. Small segments are more often unchanged between
    /// snapshots and so are stored only once. Large segments transfer faster.
    pub segment_bytes: u32,
}

impl CheckpointRules {
    /// Returns whether the rules equal the defaults, in which case the genesis document omits them.
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Appends the rules to the bytes that are hashed into the chain ID.
    pub(super) fn write(&self, bytes: SignBytes) -> SignBytes {
        bytes
            .u8(3)
            .u32(self.every_blocks)
            .u64(self.every_bytes)
            .u32(self.segment_bytes)
    }

    /// Checks the ranges. The error contains the name of the invalid parameter and its allowed
    /// values.
    pub fn check(&self) -> Result<(), (&'static str, &'static str)> {
        let blocks = self.every_blocks;
        if blocks != 0 && !(8..=100_000_000).contains(&blocks) {
            return Err(("checkpoints.every_blocks", "0 or between 8 and 100000000"));
        }
        if self.every_bytes != 0 && self.every_bytes < 1 << 10 {
            return Err(("checkpoints.every_bytes", "0 or at least 1024"));
        }
        if !(1 << 10..=SEGMENT_BYTES_MAX as u32).contains(&self.segment_bytes) {
            return Err(("checkpoints.segment_bytes", "between 1 KiB and 1 MiB"));
        }

        Ok(())
    }
}

impl Default for CheckpointRules {
    fn default() -> Self {
        Self {
            every_blocks: 100_000,
            every_bytes: 1 << 30,
            segment_bytes: 64 << 10,
        }
    }
}
