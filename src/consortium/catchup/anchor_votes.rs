//! Handles requests from joining members (*newcomers*) that are bootstrapping. Requests for an
//! *anchor* are answered here, and the driver answers all others.
//!
//! An anchor is a committee member's signature over its newest certified block and a nonce that the
//! newcomer chose. The nonce proves that the signature is fresh. The block itself may therefore be
//! old, so even an idle ledger can provide an anchor.
//!
//! Invariants:
//! - A newcomer gets at most one signature per [`ANCHOR_EVERY`]. Tested by
//!   `an_idle_chain_offers_an_anchor_and_one_with_blocks_its_newest`.
//! - A halted member signs no anchor. Enforced by `on_newcomer`.

use std::collections::BTreeMap;

use consortium_blocks::Genesis;
use consortium_committee::{MemberId, Nonce, View, ViewId};
use consortium_fsm::Ordering;
use consortium_machine::{Span, Time};

use crate::contract::Standing;
use crate::forks::block_of;

/// The minimum interval between two anchors (signed statements of our newest certified block) for
/// the same joining member.
pub(crate) const ANCHOR_EVERY: Span = Span::from_ms(200);
/// Within one [`ANCHOR_EVERY`], at most this many joining members get our signature over our newest
/// block.
pub(crate) const ANCHORED_MAX: usize = 256;

/// Limits how often we sign our newest block for joining members. It stores the time at which each
/// of them last got a signature.
#[derive(Debug, Default)]
pub(crate) struct AnchorVotes {
    given: BTreeMap<MemberId, Time>,
}

impl AnchorVotes {
    /// Returns the number of joining members that the rate limiter is tracking.
    pub(crate) fn kept(&self) -> usize {
        self.given.len()
    }

    /// Returns whether `who` may get a signature now, and if so counts it against the rate limit.
    fn admit(&mut self, now: Time, who: MemberId) -> bool {
        self.given.retain(|_, at| now - *at < ANCHOR_EVERY);
        if self.given.len() >= ANCHORED_MAX || self.given.contains_key(&who) {
            return false;
        }

        self.given.insert(who, now);
        true
    }

    /// Signs our newest certified block for the joining member `from`, unless we cannot vote or the
    /// rate limit forbids it.
    pub(crate) fn vote(
        &mut self,
        now: Time,
        from: MemberId,
        nonce: Nonce,
        view: &View,
        ordering: &Ordering,
        genesis: &Genesis,
    ) -> Option<Standing> {
        let voter = ordering.voter()?;
        if !self.admit(now, from) {
            return None;
        }

        // Until the view has certified a block of its own, the anchor is the block that opened it.
        let opening = view.opening();
        let newest = ordering.certificate().cloned();
        let certificate = newest.filter(|held| held.ballot.height > opening.height);
        let block = match (&certificate, view.id()) {
            (Some(held), _) => block_of(held),
            (None, ViewId(0)) => {
                let header = genesis.header();
                (header.height, header.digest())
            }
            (None, ViewId(_)) => (opening.height, opening.digest),
        };

        let vote = voter.vouch_anchor(nonce, block);
        Some(Standing { vote, certificate })
    }
}
