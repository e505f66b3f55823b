//! Keeps the newest of several members' answers, and says when they include a correct member's.
//!
//! That member may lag, so f + 1 answers do not make a read current. They are the best that a read
//! can get without attestations.

use consortium_blocks::Step;
use consortium_committee::{Height, Sizes};

use super::Proved;

/// Whether a read should wait for an answer from one more member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// The read should wait, because at least one of the members that have not answered is correct.
    Required,
    /// Another answer could be newer, but it may never come, because all remaining members may be
    /// faulty.
    Desired,
    /// The read is complete.
    Nothing,
}

/// Collects at most one proved answer from each member and keeps the newest.
#[derive(Debug)]
pub(super) struct Freshest<T> {
    listed: usize,
    /// The committee's fault threshold f. Once there is an answer, f is taken from the committee
    /// that certified the newest one.
    view_faults: usize,
    known: Height,
    answers: usize,
    newest: Option<T>,
}

impl<T: Proved> Freshest<T> {
    /// Starts a read. `listed` is the number of members whose addresses the client has, and `known`
    /// is the greatest height that the client has seen.
    pub(super) fn new(listed: usize, view_faults: usize, known: Height) -> Self {
        Self {
            listed,
            view_faults,
            known,
            answers: 0,
            newest: None,
        }
    }

    /// Adds the answer of a member.
    pub(super) fn add(&mut self, answer: T) {
        self.answers += 1;
        self.add_again(answer);
    }

    /// Like [`Freshest::add`], for a member that has already answered.
    pub(super) fn add_again(&mut self, answer: T) {
        if self.height() >= Some(answer.header().height) {
            return;
        }

        let opening = answer.proof().views().last();
        let faults = |step: &Step| Sizes::of(step.body.seats.len().max(1)).f;
        self.view_faults = opening.map_or(self.view_faults, faults);
        self.newest = Some(answer);
    }

    /// Returns whether the read must wait for another answer, would benefit from one, or is
    /// complete.
    pub(super) fn need(&self) -> Need {
        if self.answers < self.required() {
            Need::Required
        } else if self.answers < self.wanted() {
            Need::Desired
        } else {
            Need::Nothing
        }
    }

    /// Returns the answer with the greatest height.
    pub(super) fn into_newest(self) -> Option<T> {
        self.newest
    }

    pub(super) fn newest(&self) -> Option<&T> {
        self.newest.as_ref()
    }

    pub(super) fn answers(&self) -> usize {
        self.answers
    }

    fn height(&self) -> Option<Height> {
        self.newest.as_ref().map(|answer| answer.header().height)
    }

    pub(super) fn faults(&self) -> usize {
        self.view_faults.max(Sizes::of(self.listed.max(1)).f)
    }

    pub(super) fn required(&self) -> usize {
        let correct = self.listed.saturating_sub(self.faults());
        correct.clamp(1, self.faults() + 1)
    }

    /// Returns how many members must answer so that the answers include a correct member's. This
    /// is at least two even if f is 0. A single member may be cut off from the others, and its old
    /// proof would not show that the committee has grown.
    pub(super) fn confirming(&self) -> usize {
        self.faults().max(1) + 1
    }

    /// Returns the number of answers after which the read is complete.
    pub(super) fn wanted(&self) -> usize {
        if self.height().is_some_and(|height| height < self.known) {
            return self.listed;
        }
        self.listed.min(self.confirming())
    }
}
