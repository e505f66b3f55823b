//! Crashes members while they bootstrap from a snapshot, and checks that they resume without
//! repeating work.
//!
//! A crash can happen between any two actions of the bootstrap. After the restart,
//! [`Regained`] records what the disk still contained. The oracle `resumption` reports a violation
//! if the member requests or saves any of that data again.

use std::collections::BTreeSet;

use consortium_bootstrap::{self as bootstrap, Ask, Event, Held};
use consortium_checkpoint::Assembler;
use consortium_committee::ViewId;
use consortium_crypto::Digest;
use consortium_host::bootstrap::{Action, Write};
use consortium_replica::Message;

use super::Fault;
use crate::event_queue::Happening;
use crate::rng::Rng;
use crate::world::World;

/// The possible probabilities, in thousandths, that a bootstrap attempt is interrupted. Each
/// simulation run chooses one of them.
const DOOMED: [u64; 4] = [0, 300, 600, 900];
/// The probability, in thousandths, that an interruption of a bootstrap is a clean shutdown. A
/// clean shutdown preserves unsynced writes, but a later power loss may still destroy them.
const ORDERLY: u64 = 300;
/// The longest time for which a member stays down after its bootstrap is interrupted.
const DOWN_US_MAX: u64 = 3_000_000;
/// How long after its start a member is assumed to be replaying blocks.
const REPLAY_US_MAX: u64 = 500_000;
/// The maximum number of outputs that a bootstrap phase produces before the injected crash. The
/// phase that fetches segments has a higher limit, because it produces more outputs.
const OUTPUTS_MAX: u64 = 8;
const SEGMENT_OUTPUTS_MAX: u64 = 60;
/// A complete download is followed by an event and five writes, and a crash can precede each.
const LISTING_OUTPUTS_MAX: u64 = 5;

/// A phase of bootstrapping from a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Following the chain of views.
    Walk,
    /// Requesting a recent certified block.
    Anchor,
    /// Requesting the checkpoint block.
    Checkpoint,
    /// Requesting the pages of the manifest.
    Page,
    /// Requesting the segments.
    Segments,
    /// Registering the complete download as the member's own snapshot.
    Listing,
    /// Restoring the state from the snapshot.
    Restore,
    /// Fetching and applying the blocks above the snapshot.
    Replay,
}

impl Step {
    const ALL: [Self; 8] = [
        Self::Walk,
        Self::Anchor,
        Self::Checkpoint,
        Self::Page,
        Self::Segments,
        Self::Listing,
        Self::Restore,
        Self::Replay,
    ];

    /// Returns the counter under which a crash in this phase is reported.
    fn name(self) -> &'static str {
        match self {
            Self::Walk => "newcomers down at the download of the membership history",
            Self::Anchor => "newcomers down at the search for a recent block",
            Self::Checkpoint => "newcomers down at the download of the checkpoint block",
            Self::Page => "newcomers down at pages",
            Self::Segments => "newcomers down at segments",
            Self::Listing => "newcomers down at listing",
            Self::Restore => "newcomers down at restoring",
            Self::Replay => "newcomers down at replay",
        }
    }
}

/// A planned crash, which happens after `left` more outputs in the bootstrap phase `step`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewcomerCrash {
    pub(crate) step: Step,
    left: u64,
}

impl NewcomerCrash {
    /// Counts an output of the bootstrap phase `step`, and returns whether the crash happens before
    /// that output is carried out.
    pub(crate) fn strikes(&mut self, step: Step) -> bool {
        if step != self.step {
            return false;
        }

        let strikes = self.left == 0;
        self.left = self.left.saturating_sub(1);
        strikes
    }
}

/// Plans the crashes of bootstrapping members in one simulation run.
pub(crate) struct NewcomerCrashes {
    rng: Rng,
    per_mille: u64,
}

impl NewcomerCrashes {
    pub(crate) fn new(mut rng: Rng) -> Self {
        let per_mille = DOOMED[rng.index(DOOMED.len())];
        Self { rng, per_mille }
    }

    fn draw(&mut self) -> Option<NewcomerCrash> {
        let is_doomed = self.rng.per_mille(self.per_mille);
        let step = Step::ALL[self.rng.index(Step::ALL.len())];
        let most = match step {
            Step::Segments => SEGMENT_OUTPUTS_MAX,
            Step::Walk | Step::Anchor | Step::Checkpoint | Step::Page => OUTPUTS_MAX,
            Step::Listing => LISTING_OUTPUTS_MAX,
            Step::Restore | Step::Replay => 0,
        };
        let left = self.rng.within(0, most);
        is_doomed.then_some(NewcomerCrash { step, left })
    }
}

impl World {
    /// Plans the crash, if any, for a bootstrap attempt that starts now.
    pub(crate) fn draw_newcomer_crash(&mut self) -> Option<NewcomerCrash> {
        let is_on = self.ground.options.faults.has(Fault::Doom) && !self.is_calm;
        if !is_on {
            return None;
        }
        self.newcomer_crashes.draw()
    }

    /// Crashes or shuts down a bootstrapping member in the phase `step`, and starts it again later.
    pub(crate) fn meet_newcomer_crash(&mut self, index: usize, step: Step) {
        self.count(Fault::Doom.name());
        self.count(step.name());

        let mut rng = self.newcomer_crashes.rng.clone();
        let after = rng.within(10_000, DOWN_US_MAX);
        if rng.per_mille(ORDERLY) {
            self.restart(index, after)
        } else {
            self.crash(index, after, &mut rng)
        }
        self.newcomer_crashes.rng = rng;
    }

    /// Schedules a planned crash that must happen after the snapshot download, while the member
    /// restores the snapshot or replays blocks.
    pub(crate) fn follow_newcomer_crash(
        &mut self,
        index: usize,
        newcomer_crash: Option<NewcomerCrash>,
    ) {
        let Some(NewcomerCrash { step, .. }) = newcomer_crash else {
            return;
        };

        let after = match step {
            Step::Restore => 0,
            Step::Replay => self.newcomer_crashes.rng.within(1, REPLAY_US_MAX),
            Step::Walk | Step::Anchor | Step::Checkpoint => return,
            Step::Page | Step::Segments | Step::Listing => return,
        };

        let life = self.members[index].life + 1;
        self.later(1_000 + after, Happening::NewcomerCrash(index, life, step));
    }

    /// Carries out a crash that `follow_newcomer_crash` scheduled.
    pub(crate) fn late_newcomer_crash(&mut self, index: usize, life: u64, step: Step) {
        if self.is_calm || self.alive(index, life).is_none() {
            return;
        }

        self.meet_newcomer_crash(index, step);
        if step == Step::Restore {
            self.members[index].disk.lose_tables();
        }
    }
}

/// What a bootstrapping member found on its disk when its bootstrap attempt started.
#[derive(Default)]
pub(crate) struct Regained {
    view: ViewId,
    /// The manifest that the member was downloading. It is cleared when the member learns that no
    /// peer still has it.
    target: Option<Digest>,
    pages: BTreeSet<u32>,
    segments: BTreeSet<Digest>,
    has_walked: bool,
}

impl Regained {
    pub(crate) fn of(held: &Held) -> Self {
        let last = held.steps.last();
        Self {
            view: last.map_or(ViewId(0), |step| step.body.next),
            target: held.target.as_ref().map(|target| target.body.manifest),
            pages: held.pages.iter().map(|page| page.page).collect(),
            segments: held.segments.clone(),
            has_walked: false,
        }
    }

    /// Notes that the snapshot is no longer available, so the bootstrapping member may choose
    /// another.
    pub(crate) fn gone(&mut self) {
        self.target = None;
    }

    /// If `ask` requests data that is already on the member's disk, returns a description of that
    /// data.
    pub(crate) fn judge_ask(&mut self, ask: &Ask, gathering: Option<&Assembler>) -> Option<String> {
        match ask {
            // Only the first request must avoid views that are already on disk. Later requests may
            // ask for them, to find where another member's chain of views diverges.
            Ask::Steps(view, _) => {
                let is_first = !std::mem::replace(&mut self.has_walked, true);
                (is_first && *view < self.view).then(|| format!("the steps after view {view}"))
            }
            Ask::Anchor(..) => self.target.map(|_| "a recent block".into()),
            Ask::Checkpoint(link) => self.target.map(|_| format!("checkpoint {}", link.height)),
            Ask::Holding(_) | Ask::Blocks(_) | Ask::Batches(_) => None,
            Ask::Page(manifest, page) => {
                let is_held = self.target == Some(*manifest) && self.pages.contains(page);
                is_held.then(|| format!("page {page}"))
            }
            Ask::Segments(_, wanted) => {
                let leaves = gathering?.manifest()?.leaves();
                let mut wanted = wanted.iter();
                let held = wanted.find(|index| {
                    let leaf = leaves.get(**index as usize);
                    leaf.is_some_and(|leaf| self.segments.contains(&leaf.digest))
                });
                held.map(|index| format!("segment {index}"))
            }
        }
    }

    /// If `action` requests or saves data that is already on the member's disk, returns a
    /// description of that data.
    pub(crate) fn judge(
        &mut self,
        action: &Action,
        download: Option<&Assembler>,
    ) -> Option<String> {
        match action {
            Action::Write(Write::Step(step)) => {
                (step.body.next <= self.view).then(|| format!("the step to {}", step.body.next))
            }
            Action::Write(Write::Target(_)) => self.target.map(|_| "a target".into()),
            Action::Write(Write::Page(page)) => {
                let is_held = self.target.is_some() && self.pages.contains(&page.page);
                is_held.then(|| format!("page {}", page.page))
            }
            Action::Send(_, Message::Bootstrap(message)) => match &**message {
                bootstrap::Message::Ask(ask) => self.judge_ask(ask, download),
                bootstrap::Message::Answer(_) => None,
            },
            Action::Event(Event::Gone(_)) => {
                self.gone();
                None
            }
            Action::Write(_) | Action::Send(..) | Action::Event(_) => None,
            Action::Arm(..) | Action::Cancel(_) | Action::InvalidBlocks(..) => None,
        }
    }
}
