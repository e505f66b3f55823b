//! Counts the attestations of one relayed read, as its client will. This file does no I/O.
//!
//! An attestation counts only once our own certified state has reached its height. A faulty peer
//! can attest any height, so the read never waits for a particular one. It ends as soon as any
//! quorum counts.
//!
//! Invariants:
//! - Only the valid attestations of distinct seats count. Tested by
//!   `a_faulty_peer_neither_counts_nor_delays_a_quorum_of_others`.

use std::collections::BTreeMap;

use consortium_api::statements::{Attestation, Unverified};
use consortium_committee::{Height, MemberId, View};
use consortium_crypto::Digest;
use consortium_host::current_reads::{Attested, Decision};
use consortium_net::{Presence, Reach};

use crate::status::report::Report;

/// How far one peer has got.
#[derive(Debug, PartialEq, Eq)]
enum Progress {
    /// The peer is down, or is still starting.
    Unavailable,
    /// The link is being opened, or the peer's first report has not arrived yet.
    Connecting,
    Unasked,
    Asked,
    /// The peer has declined, has sent something invalid, or was lost after we asked it.
    Failed,
    Attested(Attested, String),
}

/// Whether a relayed read should keep waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outlook {
    /// The attestations of a quorum count.
    Quorum,
    /// That may still happen.
    Possible,
    Impossible,
}

/// The peers' attestations of one nonce.
pub(super) struct Tally {
    me: MemberId,
    nonce: Digest,
    peers: BTreeMap<MemberId, Progress>,
}

impl Tally {
    pub(super) fn new(me: MemberId, nonce: Digest) -> Self {
        let peers = BTreeMap::new();
        Self { me, nonce, peers }
    }

    /// Records what the network knows about the committee member `peer`, which may be nothing.
    pub(super) fn on_presence(&mut self, peer: MemberId, presence: Option<&Presence>) {
        if peer == self.me {
            return;
        }
        let reach = presence.map(|presence| presence.reach);
        let report = presence.and_then(|presence| presence.report.as_deref());
        let can_attest = report.and_then(Report::from_bytes).is_some();

        let progress = self.peers.entry(peer).or_insert(Progress::Unavailable);
        *progress = match (&*progress, reach) {
            (Progress::Failed | Progress::Attested(..), _) => return,
            (Progress::Asked, Some(Reach::Up)) => return,
            (Progress::Asked, _) => Progress::Failed,
            (_, Some(Reach::Up)) if can_attest => Progress::Unasked,
            // The first report arrives a round trip after the link has opened.
            (Progress::Connecting, Some(Reach::Up)) if report.is_none() => return,
            // The relay has the driver open the missing links to the committee.
            (_, Some(Reach::Unlinked | Reach::Connecting)) => Progress::Connecting,
            (_, Some(Reach::Up | Reach::Down { .. }) | None) => Progress::Unavailable,
        };
    }

    /// Returns the peers that can be asked now, and records that they were.
    pub(super) fn take_unasked(&mut self) -> Vec<MemberId> {
        let mut unasked = Vec::new();
        for (peer, progress) in &mut self.peers {
            if *progress == Progress::Unasked {
                *progress = Progress::Asked;
                unasked.push(*peer);
            }
        }
        unasked
    }

    /// Verifies and records the response of a peer that we have asked.
    pub(super) fn on_response(&mut self, from: MemberId, text: Option<String>, chain: &Digest) {
        if self.peers.get(&from) != Some(&Progress::Asked) {
            return;
        }

        let verified = text.and_then(|text| Some((self.verify(from, &text, chain)?, text)));
        let progress = match verified {
            Some((attested, text)) => Progress::Attested(attested, text),
            None => Progress::Failed,
        };
        self.peers.insert(from, progress);
    }

    fn verify(&self, from: MemberId, text: &str, chain: &Digest) -> Option<Attested> {
        let statement = Unverified::<Attestation>::parse(text, chain).ok()?;
        if MemberId::of(&statement.issuer) != from || statement.claims.nonce != self.nonce {
            return None;
        }

        statement.verify().ok()?;
        Some(Attested {
            view: statement.claims.view,
            height: statement.claims.height,
        })
    }

    /// Judges the read in `view`, given our newest `certified` height and our `own` decision.
    pub(super) fn outlook(&self, view: &View, certified: Height, own: Decision) -> Outlook {
        let mut counted = 0;
        let mut expected = 0;
        let mut has_later_view = false;
        for seat in view.seats() {
            let decision = match self.peers.get(&seat.member) {
                _ if seat.member == self.me => own,
                Some(Progress::Attested(attested, _)) => Decision::Attest(*attested),
                Some(Progress::Connecting | Progress::Unasked | Progress::Asked) => Decision::Wait,
                Some(Progress::Unavailable | Progress::Failed) | None => Decision::Decline,
            };

            expected += usize::from(decision != Decision::Decline);
            if let Decision::Attest(attested) = decision {
                counted += usize::from(is_covered(attested, view, certified));
                has_later_view |= attested.view > view.id();
            }
        }

        // The members that have left the committee decline, so a later view can still succeed.
        let quorum = view.sizes().q;
        if counted >= quorum && certified >= view.opening().height {
            Outlook::Quorum
        } else if expected >= quorum || has_later_view {
            Outlook::Possible
        } else {
            Outlook::Impossible
        }
    }

    /// Returns the peer with the lowest attested height above `certified`. A faulty peer cannot
    /// make itself the choice by attesting a height that does not exist.
    pub(super) fn peer_above(&self, certified: Height) -> Option<MemberId> {
        let mut above = Vec::new();
        for (peer, progress) in &self.peers {
            if let Progress::Attested(attested, _) = progress
                && attested.height > certified
            {
                above.push((attested.height, *peer));
            }
        }
        above.into_iter().min().map(|(_, peer)| peer)
    }

    /// Returns the peers' attestations that a client can count with a proof at `certified`.
    pub(super) fn attestations(&self, view: &View, certified: Height) -> Vec<String> {
        let mut attestations = Vec::new();
        for (peer, progress) in &self.peers {
            if let Progress::Attested(attested, text) = progress
                && view.seat_of(peer).is_some()
                && is_covered(*attested, view, certified)
            {
                attestations.push(text.clone());
            }
        }
        attestations
    }
}

fn is_covered(attested: Attested, view: &View, certified: Height) -> bool {
    attested.view <= view.id() && attested.height <= certified
}
