//! Tracks the heights and views that the peers have reached, for the health report.
//!
//! Invariants:
//! - Only a verified certificate raises the height against which lags are measured. Tested by
//!   `only_certified_heights_become_due_and_only_after_the_grace_period`.
//! - What a peer claims affects only that peer's own entry. Enforced by `on_mentioned`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use consortium_committee::{Height, MemberId, View, ViewId};
use consortium_fsm as fsm;
use consortium_machine::Input;
use consortium_net::{PeerId, Presence};
use consortium_replica::{Command, Consortium, Heard};

use super::report::Report;
use crate::threads::lock;

/// How long a member may lack a certified block before it counts as behind. A member outside the
/// committee polls for blocks every two seconds, and its report can be two seconds old.
const GRACE: Duration = Duration::from_secs(10);
/// The certificates of this much time share one entry, which bounds the number of entries.
const RESOLUTION: Duration = Duration::from_secs(1);

/// The certified height, and the heights that peers have mentioned.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownHeights {
    /// The newest height for which we have verified a certificate.
    pub(crate) certified: Height,
    /// The height that was certified [`GRACE`] ago, which every healthy member has reached.
    pub(crate) due: Height,
    /// The highest height in each peer's votes and certificates. It is often newer than the peer's
    /// report. Only known peers can connect, so the map is bounded.
    pub(crate) mentioned: BTreeMap<MemberId, Height>,
    /// The height that each peer has reported on its latest connection.
    pub(super) reported: BTreeMap<MemberId, Height>,
    /// The view of each peer whose messages did not belong to our view.
    pub(super) views: BTreeMap<MemberId, ViewId>,
}

impl KnownHeights {
    /// Returns whether more than f peers claim to be in a view after `view`. Any number of those
    /// outside the committee may be faulty, but its own members may all have left the ledger.
    pub(crate) fn have_peers_left(&self, view: &View) -> bool {
        self.peers_after(view).count() > view.sizes().f
    }

    /// Returns whether a correct member of the committee is in a view after `view`.
    pub(crate) fn has_committee_left(&self, view: &View) -> bool {
        let is_seated = |peer: &&MemberId| view.seat_of(peer).is_some();
        self.peers_after(view).filter(is_seated).count() > view.sizes().f
    }

    fn peers_after(&self, view: &View) -> impl Iterator<Item = &MemberId> {
        let id = view.id();
        let later = self.views.iter().filter(move |(_, theirs)| **theirs > id);
        later.map(|(peer, _)| peer)
    }

    /// Returns whether we know the heights of more than f other members of the committee, or of all
    /// if it has no more. We have applied the blocks up to `applied`.
    pub(crate) fn has_heard_a_correct_member(&self, view: &View, applied: Height) -> bool {
        // A peer first sends what it has queued while we were away, but its report is never queued.
        let is_heard = |peer: &MemberId| {
            let mentioned = self.mentioned.get(peer).copied().unwrap_or_default();
            let reported = self.reported.get(peer);
            reported.is_some_and(|reported| *reported <= mentioned.max(applied))
        };

        let heard = view.seats().iter().filter(|seat| is_heard(&seat.member));
        let sizes = view.sizes();
        heard.count() >= (sizes.f + 1).min(sizes.n - 1)
    }
}

#[derive(Debug, Default)]
struct State {
    known: KnownHeights,
    /// The certified heights that are not due yet, each with the time at which we learned of it.
    recent: VecDeque<(Instant, Height)>,
}

impl State {
    fn expire(&mut self, now: Instant) {
        while let Some((since, height)) = self.recent.front()
            && now.duration_since(*since) >= GRACE
        {
            self.known.due = *height;
            self.recent.pop_front();
        }
    }
}

/// The tracker, which any thread can use.
#[derive(Debug, Default)]
pub(crate) struct Heights(Mutex<State>);

impl Heights {
    /// Observes an input that the replica is about to handle.
    pub(crate) fn on_input(&self, now: Instant, input: &Input<Consortium>) {
        match input {
            Input::Message { from, message } => {
                if let Some(height) = proved(message) {
                    self.on_certified(now, height);
                    self.on_mentioned(*from, height);
                } else if let Some(height) = said(message) {
                    self.on_mentioned(*from, height);
                }
            }
            Input::Command(command) => {
                if let Command::Elsewhere(peer, view) = command {
                    lock(&self.0).known.views.insert(*peer, *view);
                }
            }
            Input::Timer(_) => {}
        }
    }

    /// Records the peers' reports.
    pub(crate) fn on_presence(&self, presence: BTreeMap<PeerId, Presence>) {
        let reported = presence.into_iter().filter_map(|(peer, presence)| {
            let report = Report::from_bytes(&presence.report?)?;
            Some((MemberId(peer), report.height))
        });
        lock(&self.0).known.reported.extend(reported);
    }

    /// Records a verified certificate.
    pub(crate) fn on_certified(&self, now: Instant, height: Height) {
        let mut state = lock(&self.0);
        if height <= state.known.certified {
            return;
        }

        state.known.certified = height;
        state.expire(now);
        match state.recent.back_mut() {
            Some((since, newest)) if now.duration_since(*since) < RESOLUTION => *newest = height,
            Some(_) | None => state.recent.push_back((now, height)),
        }
    }

    /// Records that `peer` claims to have reached `height`.
    pub(crate) fn on_mentioned(&self, peer: MemberId, height: Height) {
        let mut state = lock(&self.0);
        let highest = state.known.mentioned.entry(peer).or_default();
        *highest = height.max(*highest);
    }

    /// Returns the heights as of `now`.
    pub(crate) fn read(&self, now: Instant) -> KnownHeights {
        let mut state = lock(&self.0);
        state.expire(now);
        state.known.clone()
    }
}

/// Returns the height that a message proves with a certificate.
fn proved(message: &Heard) -> Option<Height> {
    if let Heard::Certificate(certificate) = message {
        return Some(certificate.ballot.height);
    }
    let Heard::Extent(extent) = message else {
        return None;
    };
    Some(extent.certificate.ballot.height)
}

/// Returns the height that a message's sender claims to have reached.
fn said(message: &Heard) -> Option<Height> {
    if let Heard::Persist(vote) = message {
        return Some(vote.ballot.height);
    }
    if let Heard::Order(order) = message
        && let fsm::Message::Status(status) = &**order
    {
        return Some(status.certified);
    }
    None
}

#[cfg(test)]
mod tests {
    use consortium_crypto::Digest;

    use super::*;
    use crate::status::view_health::tests::{member, view};

    #[test]
    fn only_more_than_f_seats_prove_that_a_view_is_over() {
        for (peers, have_peers_left, has_committee_left) in [
            (&[1][..], false, false),
            (&[1, 8, 9], true, false),
            (&[1, 2], true, true),
        ] {
            let known = KnownHeights {
                views: peers.iter().map(|n| (member(*n), ViewId(4))).collect(),
                ..KnownHeights::default()
            };
            assert_eq!(known.have_peers_left(&view(3, 4)), have_peers_left);
            assert_eq!(known.has_committee_left(&view(3, 4)), has_committee_left);
            assert!(!known.have_peers_left(&view(4, 4)));
        }
    }

    #[test]
    fn a_peer_is_heard_once_its_messages_have_reached_its_report() {
        let mut known = KnownHeights::default();
        for n in [1, 2] {
            assert!(!known.has_heard_a_correct_member(&view(0, 4), Height(60)));
            known.reported.insert(member(n), Height(60));
            known.mentioned.insert(member(n), Height(20));
        }
        assert!(known.has_heard_a_correct_member(&view(0, 4), Height(60)));
        assert!(!known.has_heard_a_correct_member(&view(0, 4), Height(20)));
    }

    #[test]
    fn only_certified_heights_become_due_and_only_after_the_grace_period() {
        let (heights, start) = (Heights::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        heights.on_mentioned(MemberId(Digest::ZERO), Height(u64::MAX));
        for (second, height) in [(0, 5), (4, 9), (5, 7)] {
            heights.on_certified(at(second), Height(height));
        }
        for (second, due) in [(9, 0), (10, 5), (14, 9), (1_000, 9)] {
            let known = heights.read(at(second));
            assert_eq!((known.certified, known.due), (Height(9), Height(due)));
        }
    }
}
