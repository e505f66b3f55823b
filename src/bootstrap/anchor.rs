//! Obtains a recent certified block, called the *anchor*, from the newest verified committee.
//!
//! A certificate alone does not show that a block is recent. The joining member therefore sends a
//! random nonce, and each committee member signs it together with its latest certified block. The
//! highest block in a quorum of responses becomes the anchor. If no quorum responds in time, the
//! committee may have been replaced, so the joining member looks for newer committees again.
//!
//! Each committee member counts once, and only for the nonce of the current attempt. An invalid
//! response gets its sender banned.

use std::collections::BTreeMap;

use consortium_blocks::FORMAT_VERSION;
use consortium_committee::{Kind, MemberId, Nonce, Seat, ViewId};
use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Span, Time};
use rand::RngExt as _;

use super::contract::{Event, Fresh, Misdeed};
use super::machine::{Bootstrap, Out, State};
use super::message::{Anchor, Ask};

/// The timeout for the first attempt. It doubles with each failed attempt.
const PATIENCE: Span = Span::from_ms(1_000);
/// The maximum number of times that the timeout doubles.
const DOUBLINGS_MAX: u32 = 5;
/// The interval at which the request for a recent block is resent within one attempt. Committee
/// members rate-limit their responses to each joining member, so this interval is chosen to be
/// longer than their minimum time between responses.
const AGAIN: Span = Span::from_ms(300);

/// One attempt to have a quorum of the committee report their latest certified blocks.
#[derive(Debug)]
pub(super) struct Seek {
    view: ViewId,
    nonce: Nonce,
    /// The verified response of each committee member.
    words: BTreeMap<Seat, Fresh>,
    until: Time,
    again: Time,
}

impl Bootstrap {
    /// Starts an attempt in the newest view with a new random nonce.
    pub(super) fn begin_seek(&mut self, now: Time, out: &mut Out) {
        let is_below = self.is_below_pin();
        assert!(
            !is_below,
            "the member must verify the views up to the operator's trusted view before it asks \
             for a recent block"
        );

        let patience = PATIENCE.0 << self.tries.min(DOUBLINGS_MAX);
        let seek = Seek {
            view: self.chain.newest().view.id(),
            nonce: Nonce(self.rng.random()),
            words: BTreeMap::new(),
            until: now + Span(patience),
            again: now + AGAIN,
        };

        self.enter(State::Anchor(seek), out);
        self.seek_round(now, out);
    }

    /// Retransmits the request, or goes back to fetching the view chain if the attempt has timed
    /// out.
    pub(super) fn seek_on(&mut self, now: Time, out: &mut Out) {
        let State::Anchor(seek) = &mut self.state else {
            return;
        };

        if now >= seek.until {
            let view = seek.view;
            let have = seek.words.len();
            let need = self.anchors_needed();
            self.tries = self.tries.saturating_add(1);
            out.emit(Event::NotFresh { view, have, need });
            self.begin_walk(now, out);
            return;
        }

        if now >= seek.again {
            seek.again = now + AGAIN;
            self.seek_round(now, out);
        }
    }

    fn seek_round(&mut self, now: Time, out: &mut Out) {
        let peers: Vec<MemberId> = self.peers.keys().copied().collect();
        for who in peers {
            self.seek_from(now, who, out);
        }
    }

    /// Sends the request to the peer `who` if that peer is on the committee and has not responded.
    pub(super) fn seek_from(&mut self, _now: Time, who: MemberId, out: &mut Out) {
        let State::Anchor(seek) = &self.state else {
            return;
        };

        let seat = self.chain.newest().view.seat_of(&who);
        let is_open = seat.is_some_and(|seat| !seek.words.contains_key(&seat));
        if is_open {
            let ask = Ask::Anchor(seek.view, seek.nonce);
            self.ask(who, ask, out);
        }
    }

    /// Handles a committee member's signed report of its latest block, and starts the next stage
    /// once a quorum has reported.
    pub(super) fn on_anchor(&mut self, now: Time, from: MemberId, anchor: Anchor, out: &mut Out) {
        let State::Anchor(seek) = &self.state else {
            return; // The stage is over.
        };
        if anchor.vote.nonce != seek.nonce {
            return; // A response to an earlier attempt does not prove freshness.
        }

        let seat = anchor.vote.seat;
        let fresh = match self.examine_anchor(&from, anchor) {
            Ok(fresh) => fresh,
            Err(why) => {
                self.ban(now, from, Misdeed::Anchor(why), out);
                return;
            }
        };

        let State::Anchor(seek) = &mut self.state else {
            return;
        };
        seek.words.insert(seat, fresh);
        let have = seek.words.len();
        if have < self.anchors_needed() {
            return;
        }

        let State::Anchor(seek) = &mut self.state else {
            return;
        };
        let words = std::mem::take(&mut seek.words).into_values();
        let highest = words.max_by_key(|fresh| fresh.header.height);
        let highest = highest.expect("a quorum must contain at least one response");
        self.tries = 0;
        self.begin_find(now, highest, out);
    }

    /// Returns how many other committee members must respond to form a quorum. That is one fewer
    /// than the quorum if we are on the committee ourselves and still have our consensus key.
    fn anchors_needed(&self) -> usize {
        let view = &self.chain.newest().view;
        let seat = view.seat_of(&self.options.me);
        let key = seat.and_then(|seat| view.key(seat));
        let is_own = key.is_some_and(|key| self.options.own.contains(&key));
        (view.sizes().q - usize::from(is_own)).max(1)
    }

    /// Verifies a committee member's signed report of its latest block. The error is a description
    /// of the defect.
    fn examine_anchor(&self, from: &MemberId, anchor: Anchor) -> Result<Fresh, &'static str> {
        let Anchor {
            vote,
            header,
            certificate,
        } = anchor;

        let view = &self.chain.newest().view;
        if view.seat_of(from) != Some(vote.seat) {
            return Err("signed for another member's seat");
        }
        let check = vote.check(view).ok_or("from another view")?;

        let is_named = header.height == vote.height && header.digest() == vote.digest;
        if !is_named && !mutants::is(Mutant::AnyAnchor) {
            return Err("with a header that it did not sign");
        }
        if header.version != FORMAT_VERSION || header.chain != *self.chain.chain() {
            return Err("from another chain");
        }

        let opened = self.chain.opened(view.id()).ok_or("from another view")?;
        let is_opening = header.height == opened.height && vote.digest == opened.digest;
        let mut checks = vec![check];
        if !is_opening {
            let proof = certificate.as_ref().ok_or("without a certificate")?;
            let ballot = &proof.ballot;
            let is_for_header = ballot.height == vote.height && ballot.digest == vote.digest;
            if ballot.kind != Kind::Persist || !is_for_header || header.height <= opened.height {
                return Err("with a certificate for another block");
            }
            let votes = proof.checks(view);
            checks.extend(votes.map_err(|_| "with an invalid certificate")?);
        }

        if !self.options.verifier.all_valid(&checks) {
            return Err("with an invalid signature");
        }

        Ok(Fresh {
            view: view.id(),
            header,
            certificate: if is_opening { None } else { certificate },
        })
    }
}
