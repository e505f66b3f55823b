//! Bounds the views that one member can start without a vote, from format 4.
//!
//! Every view is kept for ever, and a new client must verify them all. Only three operations let
//! one member start views again and again: a request for fresh keys, a new identity, and a rejoin
//! (through the announcement that it has caught up). Each takes an hour of block time from an
//! allowance. The allowance belongs to the member's serial number, so a new identity gets no more.

use consortium_blocks::{Outcome, time};
use consortium_committee::MemberId;
use consortium_crypto::PublicKey;

use super::{LimitRefusal, Operation, Place, Register};

/// The time in which a member earns one view, which is an hour.
const VIEW_US: u64 = 3_600 * 1_000_000;
/// The number of views that a member can start at once.
const BURST: u64 = 8;
/// How many of those a request for fresh keys must leave, so that key rotations never keep a member
/// from recovering from a lost disk or a stolen key.
const RESERVE: u64 = 2;

impl Register {
    /// Like [`Register::execute_within`], in a block with the time `time_us`. It also applies the
    /// signer's allowance of views.
    pub fn execute_at(
        &mut self,
        time_us: u64,
        members_max: usize,
        place: &Place<'_>,
        signer: &PublicKey,
        operation: &[u8],
    ) -> Outcome {
        let Some((number, burst)) = self.view_charge(signer, operation) else {
            return self.execute_within(members_max, place, signer, operation);
        };

        let refilled_us = self
            .times_and_limits()
            .and_then(|stored| stored.refilled_us.get(&number));
        let refilled_us = refilled_us.map_or(time_us, |stored_us| time_us.max(*stored_us));
        let earliest_us = refilled_us.saturating_sub((burst - 1) * VIEW_US);
        if time_us < earliest_us {
            return LimitRefusal::TooManyViews.with(time::write(earliest_us));
        }

        let outcome = self.execute_within(members_max, place, signer, operation);
        if outcome.code == 0 {
            let all = &mut self.times_and_limits_mut().refilled_us;
            all.retain(|_, refilled_us| *refilled_us > time_us);
            all.insert(number, refilled_us.saturating_add(VIEW_US));
        }
        outcome
    }

    /// Returns the member that pays for the view which `operation` would start, and how much of its
    /// allowance it may use for that.
    fn view_charge(&self, signer: &PublicKey, operation: &[u8]) -> Option<(u32, u64)> {
        self.times_and_limits()?;
        let member = self.members.get(&MemberId::of(signer));
        let member = member.filter(|member| member.status.has_joined())?;
        let operation = Operation::from_bytes(operation).ok()?;

        // A member that has not caught up since its last rejoin has already paid for its view.
        let is_recovery = matches!(operation, Operation::Identity(..))
            || matches!(operation, Operation::Rejoin(_)) && member.status.is_ready();
        if is_recovery {
            Some((member.number, BURST))
        } else if operation == Operation::Renew {
            Some((member.number, BURST - RESERVE))
        } else {
            None
        }
    }
}
