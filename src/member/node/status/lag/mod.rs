//! Decides whether this member is up to date enough to serve reads.
//!
//! We learn the ledger's height from the peers' messages. A certificate proves a height, and every
//! member sends its newest one when it connects. Without a certificate, we believe a height only if
//! f + 1 peers claim it, so f liars cannot block reads.
//!
//! After a start, or after the process was suspended, we must learn the heights of a quorum before
//! we serve reads. A peer first sends what it has queued while we were away, so its first claims
//! can be old. Its [`Report`] is never queued, and we know its height when its claims have reached
//! that of its report. Once we have heard from a quorum, we reject reads if we still lack a block
//! that we heard of more than [`GRACE`] ago. If the ledger cannot order blocks, reads are still
//! served.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use consortium_committee::{Ballot, Height, MemberId, View, ViewId};
use consortium_fsm as fsm;
use consortium_machine::Input;
use consortium_net::{PeerId, Presence};
use consortium_replica::{Command, Consortium, Heard};

use super::report::Report;

/// How long we may lack a block that we have heard of before we stop serving reads.
const GRACE: Duration = Duration::from_secs(1);
/// How long we wait for the report of a newly connected peer. A faulty peer may send none.
const REPORT_WAIT: Duration = Duration::from_secs(1);
/// How long we wait for the claims of a newly connected peer to reach the height of its report.
/// Without a limit, a peer could block reads by reporting a height that does not exist.
const BACKLOG_WAIT: Duration = Duration::from_secs(5);
/// On a running ledger, consecutive certificates are fewer than this many blocks apart. If the
/// newest known height jumps further, we have been out of touch for an unknown time. We then stop
/// serving reads at once, without the usual grace period.
const NEAR: u64 = 90;
/// If the replica's thread does not run for this long, we assume that the process was suspended.
const STILL: Duration = Duration::from_secs(2);
/// How long we listen to the peers after a suspension before serving reads again.
const LISTEN: Duration = Duration::from_millis(500);
/// If the committee cannot order blocks and we have applied none for this long, we stop waiting for
/// the missing blocks and serve reads again.
const STUCK: Duration = Duration::from_secs(10);
/// The maximum number of grace periods that are tracked at once. Each time we hear of a new block,
/// we get a grace period in which to apply it before we count as lagging. If there are too many,
/// the oldest period ends early.
const FRESH_MAX: usize = 1024;

/// This member's position in the ledger.
pub(crate) struct OwnPosition<'a> {
    /// This member's id.
    pub(crate) me: MemberId,
    /// The current view.
    pub(crate) view: &'a View,
    /// The height of the last applied block.
    pub(crate) applied: Height,
    /// Whether the view can order blocks, as far as we know.
    pub(crate) is_live: bool,
}

/// What we know about the progress of the other members.
#[derive(Debug)]
pub(crate) struct Lag(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The connected peers, and since when we can read each one's messages. Only known peers can
    /// connect, so the map is bounded.
    linked: BTreeMap<MemberId, Instant>,
    /// The height that each peer last claimed.
    said: BTreeMap<MemberId, Height>,
    /// The height that each peer has reported on its latest connection.
    reported: BTreeMap<MemberId, Height>,
    /// Maps each peer that is in a later view than ours to that view, and to the time at which we
    /// learned of it.
    later: BTreeMap<MemberId, (ViewId, Instant)>,
    /// The highest height that we know to exist.
    top: Height,
    /// We count as behind unless we have all blocks up to this height.
    due: Height,
    /// The new block heights that are still within their grace period, each with the time at which
    /// we learned of it. Lacking these blocks does not count as lagging yet.
    fresh: VecDeque<(Instant, Height)>,
    /// Whether we have heard from a quorum and caught up with it.
    is_settled: bool,
    /// When the replica's thread last ran.
    beat: Instant,
    /// When the process last resumed after a suspension.
    woken: Option<Instant>,
    /// The last applied height.
    applied: Height,
    applied_at: Instant,
}

impl Lag {
    /// Creates the tracker for a member that has not heard from any peer yet.
    pub(crate) fn new(now: Instant) -> Self {
        Self(Mutex::new(State {
            linked: BTreeMap::new(),
            said: BTreeMap::new(),
            reported: BTreeMap::new(),
            later: BTreeMap::new(),
            top: Height(0),
            due: Height(0),
            fresh: VecDeque::new(),
            is_settled: false,
            beat: now,
            woken: None,
            applied: Height(0),
            applied_at: now,
        }))
    }

    /// Records that the replica's thread is running and has applied the blocks up to `applied`.
    pub(crate) fn beat(&self, now: Instant, applied: Height) {
        let mut state = self.state();
        if now.duration_since(state.beat) >= STILL {
            state.woken = Some(now);
            state.is_settled = false;
        }
        state.beat = now;

        if applied != state.applied {
            state.applied = applied;
            state.applied_at = now;
        }
    }

    /// Observes an input that the replica is about to handle.
    pub(crate) fn on_input(&self, now: Instant, input: &Input<Consortium>) {
        match input {
            Input::Message { from, message } => {
                if let Some(ballot) = proved(message) {
                    self.state().on_certificate(now, *from, ballot);
                } else if let Some(height) = said(message) {
                    self.state().said.insert(*from, height);
                }
            }
            Input::Command(command) => {
                if let Command::Connected(member) = command {
                    self.state().linked.insert(*member, now);
                } else if let Command::Disconnected(member) = command {
                    self.state().linked.remove(member);
                } else if let Command::Elsewhere(member, view) = command {
                    let mut state = self.state();
                    let since = state.later.get(member).map_or(now, |(_, since)| *since);
                    state.later.insert(*member, (*view, since));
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
        self.state().reported = reported.collect();
    }

    /// Returns why a read from this member could be stale, or `None` if the member is up to date.
    pub(crate) fn behind(&self, now: Instant, position: &OwnPosition<'_>) -> Option<String> {
        let mut state = self.state();
        let is_still = now.duration_since(state.beat) >= STILL;
        let listens = |woken: Instant| now.duration_since(woken) < LISTEN;
        if is_still || state.woken.is_some_and(listens) {
            return Some(
                "it was suspended, and is checking how far the other members have got".into(),
            );
        }
        if let Some(why) = state.elsewhere(now, position.view, position.is_live) {
            return Some(why);
        }

        state.count(now, position.view.sizes().f);
        let is_stuck = !position.is_live && now.duration_since(state.applied_at) >= STUCK;
        if state.due > position.applied && !is_stuck {
            let top = state.top;
            let applied = position.applied;
            let distance = top.0 - applied.0;
            return Some(format!(
                "{distance} blocks behind the others, at height {applied} of {top}"
            ));
        }

        if !state.is_settled && position.is_live {
            let (heard, needed) = state.heard(now, position);
            if heard < needed {
                let why = format!(
                    "only {heard} of the {needed} required members have reported their height"
                );
                return Some(why);
            }
            state.is_settled = state.due <= position.applied;
        }

        None
    }

    /// Returns whether the ledger is known to have moved beyond the block `applied` of `view`. What
    /// our state says about the ledger may then have been dealt with long ago.
    pub(crate) fn is_overtaken(&self, now: Instant, view: &View, applied: Height) -> bool {
        let mut state = self.state();
        state.count(now, view.sizes().f);
        state.due > applied || state.elsewhere(now, view, true).is_some()
    }

    /// Returns whether we know the heights of more than f other members of the committee, or of all
    /// if it has no more.
    pub(crate) fn has_heard_a_correct_member(&self, now: Instant, view: &View) -> bool {
        let state = self.state();
        let seats = view.seats().iter();
        let heard = seats.filter(|seat| state.knows_height(now, &seat.member));

        let sizes = view.sizes();
        heard.count() >= (sizes.f + 1).min(sizes.n - 1)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Records a certificate that a peer has sent.
    fn on_certificate(&mut self, now: Instant, from: MemberId, ballot: &Ballot) {
        self.rise(now, ballot.height);
        // A peer that helps us through a view that it has left does not tell its own height.
        let theirs = self.later.get(&from);
        if theirs.is_none_or(|(view, _)| *view <= ballot.view) {
            self.said.insert(from, ballot.height);
        }
    }

    /// Records that the ledger has reached `height`.
    fn rise(&mut self, now: Instant, height: Height) {
        if height <= self.top {
            return;
        }

        let known = self.top.max(self.applied);
        let is_old = !self.is_settled || height.0 > known.0.saturating_add(NEAR);
        self.top = height;
        if is_old {
            self.due = height;
            self.fresh.clear();
            return;
        }

        self.fresh.push_back((now, height));
        if self.fresh.len() > FRESH_MAX {
            self.due = self
                .fresh
                .pop_front()
                .map_or(self.due, |(_, height)| height);
        }
    }

    /// Accepts the highest height that more than f peers claim, where f is the argument `faulty`.
    /// Also ends the expired grace periods.
    fn count(&mut self, now: Instant, faulty: usize) {
        let mut said: Vec<Height> = self.said.values().copied().collect();
        said.sort_unstable_by(|one, other| other.cmp(one));
        if let Some(height) = said.get(faulty) {
            self.rise(now, *height);
        }

        while let Some((since, height)) = self.fresh.front()
            && now.duration_since(*since) >= GRACE
        {
            self.due = *height;
            self.fresh.pop_front();
        }
    }

    /// Returns the reason for rejecting reads if more than f peers are in a later view.
    fn elsewhere(&mut self, now: Instant, ours: &View, is_live: bool) -> Option<String> {
        let view = ours.id();
        for (member, _) in self.later.extract_if(.., |_, (theirs, _)| *theirs <= view) {
            // We could not read the peer's messages until now, so it has not been silent.
            self.linked.entry(member).and_modify(|since| *since = now);
        }

        let grace = if self.is_settled {
            GRACE
        } else {
            Duration::ZERO
        };
        let is_old = |since: &Instant| now.duration_since(*since) >= grace;

        // Count peers outside the committee only if too few committee members are reachable. Those
        // peers are less trustworthy: any number of them may be faulty, whereas at most f committee
        // members are.
        let counts = |member: &MemberId| !is_live || ours.seat_of(member).is_some();
        let later = self.later.iter();
        let later = later.filter(|(member, (_, since))| counts(member) && is_old(since));
        let is_behind = later.count() > ours.sizes().f;
        is_behind.then(|| format!("the other members have moved on to a view after view {view}"))
    }

    /// Returns two counts: how many committee members' heights we know, and how many we must know
    /// before we serve reads. Those members must form a quorum together with us. Any two quorums
    /// share a correct member, so at least one member of that quorum then knows of every certified
    /// block.
    fn heard(&self, now: Instant, position: &OwnPosition<'_>) -> (usize, usize) {
        let seats = position.view.seats();
        let me = position.me;

        let others: BTreeSet<MemberId> = seats.iter().map(|seat| seat.member).collect();
        let is_seated = others.contains(&me);
        let heard = others
            .iter()
            .filter(|member| **member != me && self.knows_height(now, member));
        let needed = position.view.sizes().q - usize::from(is_seated);
        (heard.count(), needed)
    }

    fn knows_height(&self, now: Instant, member: &MemberId) -> bool {
        let claim = self.said.get(member);
        let Some(since) = self.linked.get(member) else {
            return claim.is_some();
        };

        let waited = now.duration_since(*since);
        let claim = claim.copied().unwrap_or(Height(0));
        match self.reported.get(member) {
            Some(reported) => claim >= *reported || waited >= BACKLOG_WAIT,
            None => waited >= REPORT_WAIT,
        }
    }
}

/// Returns the ballot that a message proves with a certificate.
pub(super) fn proved(message: &Heard) -> Option<&Ballot> {
    if let Heard::Certificate(certificate) = message {
        return Some(&certificate.ballot);
    }
    let Heard::Extent(extent) = message else {
        return None;
    };
    Some(&extent.certificate.ballot)
}

/// Returns the height that a message's sender claims to have reached.
pub(super) fn said(message: &Heard) -> Option<Height> {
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
mod tests;
