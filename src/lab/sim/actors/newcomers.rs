//! Adds machines that start late in a simulation run with checkpoints. Several start together, and
//! one more starts at the end of the run.
//!
//! Before a machine starts, it receives no messages and suffers no faults. The last machine starts
//! when the ledger is idle, and the oracle `anchor` checks that it still obtains a recent certified
//! block in time.

use consortium_committee::Height;

use super::member::Fate;
use crate::Options;
use crate::event_queue::Happening;
use crate::faults::Faults;
use crate::rng::Rng;
use crate::world::World;

/// The maximum number of new machines that start together.
pub(crate) const CROWD_MAX: u32 = 16;
/// The probability, in thousandths, that several new machines start together during a simulation
/// run. It applies if checkpoints and all faults are enabled and the options do not set `joiners`.
const DRAWN: u64 = 250;
/// The longest time from the first pruning of a log until the new machines start.
const AFTER_US_MAX: u64 = 20_000_000;
/// The longest time between the starts of the new machines that arrive together.
const APART_US_MAX: u64 = 200_000;
/// How long the ledger is idle before the last machine arrives.
const IDLE_US: u64 = 10_000_000;
/// How long the machine that joins last may take to obtain a recent certified block. The limit
/// allows for a few timeouts plus many typical network delays, because a single delay may be a
/// hundred times the typical one.
const ANCHOR_US_MAX: u64 = 20_000_000;
const ANCHOR_DELAYS_MAX: u64 = 400;

/// Draws the number of new machines that start together, and whether one more starts at the end of
/// the run.
pub(crate) fn draw(options: &Options) -> (usize, bool) {
    let mut rng = Rng::new(options.seed, 16);
    let is_drawn = rng.per_mille(DRAWN) && options.faults == Faults::all();
    let drawn = rng.within(2, CROWD_MAX.into());

    let count = match options.joiners {
        _ if options.checkpoint_blocks == 0 => 0,
        Some(joiners) => joiners.min(CROWD_MAX).into(),
        None if is_drawn => drawn,
        None => 0,
    };
    let count = usize::try_from(count).expect("the number of machines must fit in usize");
    (count, options.checkpoint_blocks > 0)
}

/// Which of the late machines have arrived.
pub(crate) struct NewcomerGroup {
    /// The number of machines in the simulation so far. Machines with higher indices have not
    /// arrived.
    pub(crate) present: usize,
    /// The number of machines that will start together and have not started yet.
    to_come: usize,
    /// Whether the start of the machines that arrive together has been scheduled.
    is_called: bool,
    /// The last machine's index and time of arrival, and the certified height at that time.
    late: Option<(usize, u64, Height)>,
    /// Whether the last machine has obtained a recent block.
    is_anchored: bool,
}

impl NewcomerGroup {
    pub(crate) fn new(options: &Options, members: usize) -> Self {
        let (to_come, is_one_late) = draw(options);
        Self {
            present: members - to_come - usize::from(is_one_late),
            to_come,
            is_called: false,
            late: None,
            is_anchored: false,
        }
    }
}

impl World {
    /// Schedules the start of the new machines. It is called after a log has been pruned, so that
    /// they have to fetch a snapshot.
    pub(crate) fn call_newcomers(&mut self) {
        if self.newcomer_group.to_come > 0 && !self.newcomer_group.is_called {
            self.newcomer_group.is_called = true;
            let after = self.rng.within(0, AFTER_US_MAX);
            self.later(after, Happening::NewcomerGroup);
        }
    }

    /// Starts all the new machines that arrive together.
    pub(crate) fn start_newcomer_group(&mut self) {
        if self.postpone_newcomers() {
            return;
        }

        let first = self.newcomer_group.present;
        let count = std::mem::take(&mut self.newcomer_group.to_come);
        self.newcomer_group.present += count;
        for index in first..first + count {
            self.count("members of crowds");
            let after = self.rng.below(APART_US_MAX);
            self.later(after, Happening::Start(index));
        }
    }

    /// Checks that a machine that arrives at an idle ledger obtains a recent certified block.
    pub(crate) fn judge_idle(&mut self) {
        let index = self.newcomer_group.present;
        if index == self.members.len() || !self.is_sound() {
            return;
        }

        self.run_until(self.now + IDLE_US, |_| false);
        self.newcomer_group.present += 1;
        self.newcomer_group.late = Some((index, self.now, self.oracle.certified));
        let member = &mut self.members[index];
        member.fate = Fate::Healthy;
        member.disk.snapshot_store.wanted = Some(Height(0));
        self.later(0, Happening::Start(index));

        let delays = self.ground.setting.weather.delay_us * ANCHOR_DELAYS_MAX;
        let bound = ANCHOR_US_MAX + delays;
        self.run_until(self.now + bound, |world| world.newcomer_group.is_anchored);
        if !self.newcomer_group.is_anchored && self.is_sound() {
            let what =
                format!("a newcomer got no recent block from an idle ledger within {bound} us");
            self.breaks("anchor", what);
        }
    }

    /// If machine `index` is the one that starts at the end of the run, returns the height that was
    /// certified when it started.
    pub(crate) fn idle_since(&self, index: usize) -> Option<Height> {
        let (late, _, certified) = self.newcomer_group.late?;
        (late == index).then_some(certified)
    }

    /// Checks that the machine that joins last did not accept an outdated block as recent. The
    /// block must not be below the height `least`, which the chain had already reached.
    pub(crate) fn judge_idle_anchor(&mut self, index: usize, height: Height, least: Height) {
        if height < least {
            let what = format!(
                "newcomer {index} accepted block {height} as recent, but the chain had \
                     already reached block {least}"
            );
            self.breaks("anchor", what);
        }

        if !std::mem::replace(&mut self.newcomer_group.is_anchored, true) {
            self.count("anchors of idle chains");
        }
    }
}
