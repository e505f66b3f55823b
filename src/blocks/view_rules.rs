//! The rules for when committees rotate and how they are sampled.
//!
//! The genesis document sets the initial rules, and members can change them by vote
//! (`membership::register`).

use std::num::NonZeroU64;

use consortium_committee::{EVERYONE_BELOW, Risk, RiskError, SEATS_MAX};
use serde::{Deserialize, Serialize};

/// The minimum rotation period, because the hand-over between views itself takes a few blocks.
pub const ROTATION_BLOCKS_MIN: u32 = 8;
/// The upper limit for `rotation_blocks` and `assemble_blocks`.
pub const VIEW_BLOCKS_MAX: u32 = 100_000_000;

/// The rules for rotating and sampling committees. A change by vote takes effect in the next view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ViewRules {
    /// Start a new view, with fresh keys, after this many blocks. 0 disables periodic rotation.
    pub rotation_blocks: u32,
    /// The number of blocks for which to wait for the next committee's keys. If too few keys have
    /// arrived by then, a new block announces the next committee again.
    pub assemble_blocks: u32,
    /// The assumed fractions of faulty members and the accepted probability of a bad committee.
    /// They determine the size of a sampled committee.
    pub risk: Risk,
    /// If there are fewer eligible members than this, all of them form the committee. Otherwise the
    /// committee is a random sample of them.
    pub everyone_below: u32,
}

impl Default for ViewRules {
    fn default() -> Self {
        Self {
            rotation_blocks: 0,
            assemble_blocks: 64,
            risk: Risk {
                byzantine_ppm: 50_000,
                crashed_ppm: 50_000,
                one_in: NonZeroU64::new(1_000_000_000).expect("the constant must not be zero"),
            },
            everyone_below: EVERYONE_BELOW,
        }
    }
}

/// The reason why view rules are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ViewRulesError {
    /// `rotation_blocks` is out of range.
    #[error("rotation_blocks must be 0 or {ROTATION_BLOCKS_MIN} to {VIEW_BLOCKS_MAX}, not {got}")]
    Rotation {
        /// The rejected value.
        got: u32,
    },
    /// `assemble_blocks` is out of range.
    #[error("assemble_blocks must be 1 to {VIEW_BLOCKS_MAX}, not {got}")]
    Assemble {
        /// The rejected value.
        got: u32,
    },
    /// `everyone_below` is 0 or exceeds the maximum committee size.
    #[error("everyone_below must be 1 to {SEATS_MAX}, not {got}")]
    Everyone {
        /// The rejected value.
        got: u32,
    },
    /// The risk parameters are invalid.
    #[error("risk: {0}")]
    Risk(#[from] RiskError),
}

impl ViewRules {
    /// Checks that all values are within their allowed ranges.
    pub fn check(&self) -> Result<(), ViewRulesError> {
        let got = self.rotation_blocks;
        if got != 0 && !(ROTATION_BLOCKS_MIN..=VIEW_BLOCKS_MAX).contains(&got) {
            return Err(ViewRulesError::Rotation { got });
        }

        let got = self.assemble_blocks;
        if !(1..=VIEW_BLOCKS_MAX).contains(&got) {
            return Err(ViewRulesError::Assemble { got });
        }

        let got = self.everyone_below;
        if got == 0 || got as usize > SEATS_MAX {
            return Err(ViewRulesError::Everyone { got });
        }

        Ok(self.risk.check()?)
    }
}
