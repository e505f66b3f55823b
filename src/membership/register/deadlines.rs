//! Expires ballots and requests to join by block time, from format 4.
//!
//! Any writer can cause blocks, so a lifetime in blocks can be over within minutes. The register
//! therefore notes the time of each block that opens something. What has expired is removed before
//! a block's operations, so the operations themselves need no time.
//!
//! Invariants:
//! - The noted times never decrease with their heights, because block times never do. The first one
//!   is therefore the next to expire. Enforced by `note_times`.
//! - What is open when a ledger switches to format 4 counts as opened by the block of the switch.
//!   Tested by `a_ballot_that_is_open_at_the_switch_gets_14_days_and_an_expired_one_stays_expired`.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_blocks::Feature;
use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;

use super::{Asked, BALLOT_BLOCKS_MAX, Register};

/// How long a ballot or a request to join stays open from format 4, which is 14 days.
pub const BALLOT_LIFETIME_US: u64 = 14 * 86_400 * 1_000_000;

impl Register {
    /// Returns the height at which the age in blocks is judged. From format 4, it is always 0.
    pub(super) fn aged_height(&self, height: Height) -> Height {
        if self.rules_in_effect.has(Feature::TimedBallots) {
            Height(0)
        } else {
            height
        }
    }

    /// Returns the block time from which no vote on the ballot `id` counts. It is `None` below
    /// format 4, and until the first block after the switch.
    pub fn deadline_us(&self, id: &Digest) -> Option<u64> {
        let opened = match self.ballots.get(id) {
            // A ballot that is bound to a request ends with that request.
            Some(ballot) => {
                let is_bound = self.invited_name(id).is_none();
                let asked = match ballot.motion.member() {
                    Some(newcomer) if is_bound => self.requests.get(&newcomer),
                    Some(_) | None => None,
                };
                asked.map_or(ballot.opened, |asked| asked.height.min(ballot.opened))
            }
            None => self.roster.as_ref()?.ballots.get(id)?.opened,
        };

        let opened_us = self.times_and_limits()?.opened_us.get(&opened)?;
        Some(opened_us.saturating_add(BALLOT_LIFETIME_US))
    }

    /// Returns whether the ballot `id`, which was opened at the height `opened`, has expired for a
    /// block with this height and time.
    pub fn has_expired(&self, id: &Digest, opened: Height, height: Height, time_us: u64) -> bool {
        match self.deadline_us(id) {
            Some(deadline_us) => deadline_us <= time_us,
            None => opened.plus(BALLOT_BLOCKS_MAX) < height,
        }
    }

    /// Returns the register in which the block at `height` begins, if it differs from this one.
    /// `previous_us` is the time of the previous block.
    pub fn before_block(&self, height: Height, previous_us: u64, time_us: u64) -> Option<Self> {
        let is_due = |opened_us: &u64| opened_us.saturating_add(BALLOT_LIFETIME_US) <= time_us;
        let times = &self.times_and_limits()?.opened_us;
        if height != self.since && !times.values().next().is_some_and(is_due) {
            return None;
        }

        let mut next = self.clone();
        let is_open = |opened: Height| match times.get(&opened) {
            Some(opened_us) => !is_due(opened_us),
            // It is from before the switch, so it may already have expired by its age in blocks.
            None => opened.plus(BALLOT_BLOCKS_MAX) >= height && !is_due(&previous_us),
        };

        let is_over = |(_, asked): &(&MemberId, &Asked)| !is_open(asked.height);
        let over = next.requests.iter().filter(is_over).map(|(id, _)| *id);
        for id in over.collect::<Vec<_>>() {
            next.drop_request(height, &id);
        }

        next.ballots.retain(|_, ballot| is_open(ballot.opened));
        next.drop_ended_invitations();
        let ballots = &mut Arc::make_mut(next.roster.as_mut()?).ballots;
        ballots.retain(|_, ballot| is_open(ballot.opened));

        next.note_times(previous_us);
        Some(next)
    }

    /// Notes `time_us` for the ballots and requests that have no time yet, and forgets the times of
    /// those that have ended. Call it after the operations of a block.
    pub fn note_times(&mut self, time_us: u64) {
        let Some(noted) = self.times_and_limits().map(|stored| &stored.opened_us) else {
            return;
        };

        let of_ballots = self.ballots.values().map(|ballot| ballot.opened);
        let of_requests = self.requests.values().map(|asked| asked.height);
        let of_application = self.application_ballots().map(|(_, ballot)| ballot.opened);
        let heights = of_ballots.chain(of_requests).chain(of_application);
        let time = |height| (height, noted.get(&height).copied().unwrap_or(time_us));
        let times: BTreeMap<Height, u64> = heights.map(time).collect();

        if times != *noted {
            self.times_and_limits_mut().opened_us = times;
        }
    }
}
