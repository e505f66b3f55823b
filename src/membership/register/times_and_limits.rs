//! The times and limits that the register keeps from format 4: when ballots were opened, each
//! member's allowance of views, and what limited clients may write.
//!
//! It is stored and hashed only if it is not empty, and the block that switches to format 4 leaves
//! it empty. A program of format 3 can therefore complete that block and agree on its state.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_blocks::{Feature, WriteLimit};
use consortium_committee::Height;
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

use super::Register;
use super::rows::Fields;

/// Members are identified by their serial numbers, and times are block times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TimesAndLimits {
    /// Whether anything was ever added. It keeps a register that has changed distinct from that of
    /// the genesis, after the only request has expired or the only limit has been lifted.
    pub(super) is_used: bool,
    /// The time of each height at which an open ballot or request was opened.
    pub(super) opened_us: BTreeMap<Height, u64>,
    /// The time at which a member's allowance of views is full again.
    pub(super) refilled_us: BTreeMap<u32, u64>,
    /// The limit of each client name that has one, whether or not the name has a key.
    pub(super) limits: BTreeMap<(u32, String), WriteLimit>,
    /// The address in each open ballot on an invitation that has one. It is not hashed, because the
    /// id of the ballot covers it.
    pub(super) addresses: BTreeMap<Digest, String>,
}

impl TimesAndLimits {
    pub(super) fn hash_into(&self, out: &mut Fields<'_>) {
        out.number(self.opened_us.len() as u64);
        for (height, time_us) in &self.opened_us {
            out.number(height.0).number(*time_us);
        }

        out.number(self.refilled_us.len() as u64);
        for (member, time_us) in &self.refilled_us {
            out.number((*member).into()).number(*time_us);
        }

        out.number(self.limits.len() as u64);
        for ((member, client), limit) in &self.limits {
            out.number((*member).into()).text(client);
            out.text(&limit.prefixes().join(","));
        }
    }
}

impl Register {
    /// Returns the times and limits, or `None` below format 4.
    pub(super) fn times_and_limits(&self) -> Option<&TimesAndLimits> {
        if !self.rules_in_effect.has(Feature::TimedBallots) {
            return None;
        }
        Some(&self.roster.as_ref()?.times_and_limits)
    }

    pub(super) fn times_and_limits_mut(&mut self) -> &mut TimesAndLimits {
        let roster = self.roster.as_mut();
        Arc::make_mut(roster.expect("a ledger of format 4 must have names")).times_and_limits_mut()
    }
}
