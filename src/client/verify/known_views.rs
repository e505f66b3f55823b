//! The committees (views) that a client has verified, with the steps that prove them.
//!
//! A client verifies each step once, so that members can leave the steps out of their proofs. It
//! normally starts from the genesis file. A client that resumes from the steps of an earlier run
//! starts at a recent view instead, and goes back to genesis only if it needs an older view or a
//! complete proof. This module does no I/O: `views` fetches steps, and `view_file` stores them.
//!
//! Invariants:
//! - A step is added only if the committee of the step before it has certified it. Enforced by
//!   `ViewChain`.
//! - No step is replaced by a different block, and the newest view never decreases. Tested by
//!   `a_fork_of_the_remembered_views_is_rejected_and_their_file_is_named` and
//!   `a_member_that_lags_is_verified_and_rolls_nothing_back`.

use consortium_blocks::{Genesis, Seated, Step, StepError, ViewChain, ViewChainError};
use consortium_committee::{Height, ViewId};
use consortium_crypto::Verifier;

/// The steps that a caller needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Goal {
    /// The step that starts this view.
    View(ViewId),
    /// All steps from genesis to this view.
    ChainTo(ViewId),
}

impl Goal {
    /// All later steps that a member has.
    pub(crate) const NEWEST: Self = Self::View(ViewId(u64::MAX));

    pub(crate) fn view(self) -> ViewId {
        let (Self::View(view) | Self::ChainTo(view)) = self;
        view
    }
}

/// Consecutive verified views.
#[derive(Debug)]
struct Stretch {
    chain: ViewChain,
    /// The steps that start the last views of `chain`.
    steps: Vec<Step>,
}

impl Stretch {
    fn of(chain: ViewChain) -> Self {
        let steps = Vec::new();
        Self { chain, steps }
    }

    fn newest(&self) -> ViewId {
        self.chain.newest().view.id()
    }

    fn step(&self, view: ViewId) -> Option<&Step> {
        let age = usize::try_from(self.newest().0.checked_sub(view.0)?).ok()?;
        self.steps.iter().rev().nth(age)
    }

    /// Adds `steps`, the first of which should start the view `from`. Those that another request
    /// has added in the meantime are skipped.
    fn extend(&mut self, from: ViewId, steps: &[Step]) -> Result<(), ViewChainError> {
        let known = self.newest().next().0.saturating_sub(from.0);
        let known = usize::try_from(known).unwrap_or(usize::MAX);
        let new = steps.get(known..).unwrap_or_default();

        self.chain.walk(new, &Verifier::ed25519())?;
        self.steps.extend_from_slice(new);
        Ok(())
    }
}

/// The verified views of one ledger.
#[derive(Debug)]
pub(crate) struct KnownViews {
    /// The views from genesis, with all their steps.
    whole: Stretch,
    /// The views from the one at which the client resumed, until `whole` has caught up with them.
    recent: Option<Stretch>,
}

impl KnownViews {
    /// Starts with `founders`, which must contain only view 0.
    pub(crate) fn new(founders: ViewChain) -> Self {
        Self {
            whole: Stretch::of(founders),
            recent: None,
        }
    }

    /// Continues after consecutive `steps` that were verified earlier, and returns whether they are
    /// intact and newer than the known views.
    pub(crate) fn resume(&mut self, genesis: &Genesis, steps: Vec<Step>) -> bool {
        let Some((first, later)) = steps.split_first() else {
            return false;
        };
        let Some(mut chain) = ViewChain::resume(genesis, first) else {
            return false;
        };
        if chain.walk(later, &Verifier::ed25519()).is_err() {
            return false;
        }

        self.skip_to(Stretch { chain, steps })
    }

    /// Continues after `chain` if it is newer than the known views.
    pub(crate) fn learn(&mut self, chain: ViewChain) {
        self.skip_to(Stretch::of(chain));
    }

    fn skip_to(&mut self, stretch: Stretch) -> bool {
        let is_newer = stretch.newest() > self.latest().newest();
        if is_newer {
            self.recent = Some(stretch);
        }
        is_newer
    }

    fn latest(&self) -> &Stretch {
        self.recent.as_ref().unwrap_or(&self.whole)
    }

    /// Returns the chain that ends with the newest view.
    pub(crate) fn chain(&self) -> &ViewChain {
        &self.latest().chain
    }

    /// Returns the newest view.
    pub(crate) fn newest(&self) -> &Seated {
        self.chain().newest()
    }

    /// Returns up to `count` steps that end with the newest view.
    pub(crate) fn last_steps(&self, count: usize) -> &[Step] {
        let steps = &self.latest().steps;
        &steps[steps.len().saturating_sub(count)..]
    }

    /// Returns whether `view` has been verified.
    pub(crate) fn has(&self, view: ViewId) -> bool {
        self.chain().get(view).is_some() || view <= self.whole.newest()
    }

    /// Returns `view` if it has been verified.
    pub(crate) fn get(&self, view: ViewId) -> Option<&Seated> {
        let recent = self.chain().get(view);
        recent.or_else(|| self.whole.chain.get(view))
    }

    /// Returns `view` if it has been verified and `height` belongs to it.
    pub(crate) fn certifier(&self, view: ViewId, height: Height) -> Option<&Seated> {
        if self.chain().get(view).is_some() {
            return self.chain().certifier(view, height);
        }

        // The step that ended `view` may be unknown, but it is not later than the recent steps.
        let first_recent = self.latest().steps.first();
        if first_recent.is_some_and(|step| height > step.header.height) {
            return None;
        }
        self.whole.chain.certifier(view, height)
    }

    /// Returns the recent views if they meet `goal`, or can be extended to meet it.
    fn recent_for(&self, goal: Goal) -> Option<&Stretch> {
        let Goal::View(view) = goal else {
            return None;
        };
        let recent = self.recent.as_ref();
        recent.filter(|stretch| view > stretch.newest() || stretch.step(view).is_some())
    }

    /// Returns the view of the first step that must be fetched for `goal`, if any.
    pub(crate) fn first_missing(&self, goal: Goal) -> Option<ViewId> {
        let newest = self.recent_for(goal).unwrap_or(&self.whole).newest();
        (newest < goal.view()).then(|| newest.next())
    }

    /// Returns the steps that `goal` asks for, if they are known.
    pub(crate) fn steps(&self, goal: Goal) -> Option<&[Step]> {
        match goal {
            Goal::ChainTo(view) => self.whole.steps.get(..usize::try_from(view.0).ok()?),
            Goal::View(ViewId(0)) => Some(&[]),
            Goal::View(view) => {
                let stretch = self.recent_for(goal).unwrap_or(&self.whole);
                stretch.step(view).map(std::slice::from_ref)
            }
        }
    }

    /// Verifies and adds the `steps` that a member has sent for `goal`. The first of them should
    /// start the view `from`.
    pub(crate) fn add(
        &mut self,
        goal: Goal,
        from: ViewId,
        steps: &[Step],
    ) -> Result<(), ViewChainError> {
        let is_recent = self.recent_for(goal).is_some();
        let Some(recent) = &mut self.recent else {
            return self.whole.extend(from, steps);
        };
        if is_recent {
            return recent.extend(from, steps);
        }

        for step in steps {
            let view = step.body.next;
            let remembered = recent.chain.opened(view);
            if remembered.is_some_and(|opening| opening.digest != step.header.digest()) {
                let why = StepError::OtherOpening;
                return Err(ViewChainError { view, why });
            }
        }

        self.whole.extend(from, steps)?;
        if self.whole.newest() >= recent.newest() {
            self.recent = None;
        }
        Ok(())
    }
}
