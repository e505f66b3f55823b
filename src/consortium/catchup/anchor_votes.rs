//! Handles requests from joining members (*newcomers*) that are bootstrapping. Requests for an
//! *anchor* are answered here, and the driver answers all others.
//!
//! An anchor is a committee member's signature over its newest certified block and a nonce that the
//! newcomer chose. The nonce proves that the signature is fresh. The block itself may therefore be
//! old, so even an idle ledger can provide an anchor.
//!
//! Invariants:
//! - A newcomer gets at most one signature per [`ANCHOR_EVERY`].
//! - A halted member signs no anchor.

use std::collections::BTreeMap;

use consortium_bootstrap::{Ask, Message};
use consortium_committee::{MemberId, Nonce, ViewId};
use consortium_machine::{Span, Time};

use crate::contract::{Event, Standing, Wanted};
use crate::replica::{Consortium, Out};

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

    fn is_due(&mut self, now: Time, who: MemberId) -> bool {
        self.given.retain(|_, at| now - *at < ANCHOR_EVERY);
        let is_due = self.given.len() < ANCHORED_MAX && !self.given.contains_key(&who);
        if is_due {
            self.given.insert(who, now);
        }
        is_due
    }
}

impl Consortium {
    /// Handles a bootstrap request. Responses are ignored, because a running replica does not
    /// bootstrap.
    pub(crate) fn on_newcomer(
        &mut self,
        now: Time,
        from: MemberId,
        message: Message,
        out: &mut Out,
    ) {
        match message {
            Message::Ask(Ask::Anchor(view, nonce)) if view == self.view.id() => {
                self.give_anchor(now, from, nonce, out);
            }
            // The requester is in a later view than we are, so we cannot help it.
            Message::Ask(Ask::Anchor(view, _)) if view > self.view.id() => {}
            Message::Ask(ask) => out.emit(Event::Serve(from, Wanted::Bootstrap(ask))),
            Message::Answer(_) => {}
        }
    }

    fn give_anchor(&mut self, now: Time, from: MemberId, nonce: Nonce, out: &mut Out) {
        let signs = self.ordering.voter().is_some() && !self.chain.has_halted;
        if !signs || !self.anchors.is_due(now, from) {
            return;
        }
        let opening = self.view.opening();
        let newest = self.ordering.certificate().cloned();
        let newest = newest.filter(|held| held.ballot.height > opening.height);
        let at = match (&newest, self.view.id()) {
            (Some(held), _) => (held.ballot.height, held.ballot.digest),
            (None, ViewId(0)) => {
                let genesis = self.options.genesis.header();
                (genesis.height, genesis.digest())
            }
            (None, ViewId(_)) => (opening.height, opening.digest),
        };
        if let Some(voter) = self.ordering.voter() {
            let vote = voter.vouch_anchor(nonce, at);
            let certificate = newest;
            let standing = Standing { vote, certificate };
            out.emit(Event::Anchored(from, Box::new(standing)));
        }
    }
}
