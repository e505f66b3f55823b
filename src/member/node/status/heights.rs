//! Tracks the heights from which the members' lags are calculated.
//!
//! Invariants:
//! - Only a verified certificate raises the height against which lags are measured. Tested by
//!   `only_certified_heights_become_due_and_only_after_the_grace_period`.
//! - What a peer claims affects only that peer's own entry. Enforced by `on_mentioned`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use consortium_committee::{Height, MemberId};
use consortium_machine::Input;
use consortium_replica::Consortium;

use super::lag::{proved, said};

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
        let Input::Message { from, message } = input else {
            return;
        };

        if let Some(height) = proved(message).map(|ballot| ballot.height) {
            self.on_certified(now, height);
            self.on_mentioned(*from, height);
        } else if let Some(height) = said(message) {
            self.on_mentioned(*from, height);
        }
    }

    /// Records a verified certificate.
    pub(crate) fn on_certified(&self, now: Instant, height: Height) {
        let mut state = self.state();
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
        let mut state = self.state();
        let highest = state.known.mentioned.entry(peer).or_default();
        *highest = height.max(*highest);
    }

    /// Returns the heights as of `now`.
    pub(crate) fn read(&self, now: Instant) -> KnownHeights {
        let mut state = self.state();
        state.expire(now);
        state.known.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::Digest;

    use super::*;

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
