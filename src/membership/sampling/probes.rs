//! Finds out whether a sampled peer still answers: directly, and then through others.
//!
//! Source: SWIM (Das et al., 2002), 3.1. In: whom to probe, answers. Out: pings, and who is gone.
//! Holds: at most [`PROBES_MAX`] probes run; only a helper that was asked can vouch.
//! Elsewhere: whose turn it is (`sampling`).

use std::collections::BTreeMap;

use super::Gossip;
use crate::committee::MemberId;
use crate::machine::{Span, Time};
use crate::membership::OverlayReport;
use crate::membership::plumtree::Post;

/// Probes at a time; a further one is left to its next turn.
const PROBES_MAX: usize = 16;
/// Peers that are asked to ping one that did not answer.
const HELPERS: usize = 3;
/// How long each half of a probe waits, at least; it ends with a round.
const PATIENCE: Span = Span::from_ms(500);
/// Peers that are shunned; beyond it a further one is only forgotten.
const SHUNNED_MAX: usize = 1024;
/// For so many rounds a peer that is gone is not taken from the views of others.
const SHUNNED_ROUNDS: u64 = 120;

#[derive(Debug)]
struct Probe {
    until: Time,
    /// None while it is direct.
    helpers: Option<Vec<MemberId>>,
}

/// See the module's head.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    running: BTreeMap<MemberId, Probe>,
    /// Each with the round in which it ends.
    shunned: BTreeMap<MemberId, u64>,
    round: u64,
    indirect: u64,
    failed: u64,
}

impl Probes {
    /// Whether `id` may enter a view or a sample.
    pub(crate) fn admits(&self, id: &MemberId, post: &Post) -> bool {
        !self.shuns(id) && post.is_reached(id)
    }

    /// Whether a probe of `id` failed lately.
    pub(crate) fn shuns(&self, id: &MemberId) -> bool {
        self.shunned.contains_key(id)
    }

    pub(super) fn begin(&mut self, id: MemberId, post: &mut Post) {
        if self.running.len() < PROBES_MAX && !self.running.contains_key(&id) && !self.shuns(&id) {
            let (until, helpers) = (post.now + PATIENCE, None);
            self.running.insert(id, Probe { until, helpers });
            Gossip::Ping(post.me).send(id, post);
        }
    }

    /// `id` itself said something.
    pub(super) fn answered(&mut self, id: &MemberId) {
        self.running.remove(id);
        self.shunned.remove(id);
    }

    pub(super) fn vouched(&mut self, helper: &MemberId, id: &MemberId) {
        let helpers = self.running.get(id).and_then(|p| p.helpers.as_ref());
        if helpers.is_some_and(|helpers| helpers.contains(helper)) {
            self.running.remove(id);
        }
    }

    /// Asks helpers of `sample` where a ping was not answered; gives those that are gone.
    pub(super) fn round(&mut self, sample: &[MemberId], post: &mut Post) -> Vec<MemberId> {
        self.round += 1;
        self.shunned.retain(|_, until| *until > self.round);
        let now = post.now;
        let is_over = |_: &_, probe: &mut Probe| probe.until <= now && probe.helpers.is_some();
        let gone = self.running.extract_if(.., is_over);
        let gone: Vec<_> = gone.map(|(id, _)| id).collect();
        for (id, probe) in self.running.iter_mut().filter(|(_, p)| p.until <= now) {
            let others = sample.iter().filter(|o| *o != id && post.is_reached(o));
            let helpers = post.pick(others.copied().collect(), HELPERS);
            for helper in &helpers {
                Gossip::Relay(*id).send(*helper, post);
            }
            Gossip::Ping(post.me).send(*id, post);
            (probe.until, probe.helpers) = (now + PATIENCE, Some(helpers));
            self.indirect += 1;
        }
        self.failed += gone.len() as u64;
        let room = SHUNNED_MAX - self.shunned.len();
        let until = self.round + SHUNNED_ROUNDS;
        (self.shunned).extend(gone.iter().take(room).map(|id| (*id, until)));
        gone
    }

    pub(super) fn report(&self, report: &mut OverlayReport) {
        report.counters.push(("indirect_probes", self.indirect));
        report.counters.push(("failed_probes", self.failed));
    }
}
