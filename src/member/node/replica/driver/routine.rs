//! Decides when the driver tends the membership and publishes its status.
//!
//! Most turns handle one vote or one completed sync, and change nothing that this routine work
//! looks at. It is therefore done at once only if a block was applied or certified, so that a
//! client finds its write in the status. Any other change shows a few milliseconds later.

use consortium_committee::Height;
use consortium_host::save_barrier::LINGER;
use consortium_machine::Time;

/// The newest applied and certified blocks.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Heights {
    pub(super) applied: Height,
    pub(super) certified: Height,
}

/// The schedule of the routine work.
#[derive(Default)]
pub(super) struct Routine {
    /// The heights when the work was last done.
    heights: Heights,
    /// Until when it is not repeated for the same heights.
    rests_until: Time,
    /// When it must be done for the turns that have skipped it.
    deadline: Option<Time>,
}

impl Routine {
    /// Returns whether the turn that ends at `now` must do the work.
    pub(super) fn is_due(&mut self, now: Time, heights: Heights) -> bool {
        // The `replica` thread would have to be woken for a deadline that is nearer than this.
        let later = now + LINGER;
        if heights == self.heights && now < self.rests_until {
            self.deadline.get_or_insert(later);
            return false;
        }

        *self = Self {
            heights,
            rests_until: later,
            deadline: None,
        };
        true
    }

    /// Returns when a turn is needed for the work, even if no input arrives.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_work_is_done_for_each_new_height_and_skipped_work_gets_a_deadline() {
        let mut routine = Routine::default();
        // (time, applied height, certified height, whether it is due, deadline afterwards)
        let turns = [
            (0, 0, 0, true, None),
            (1, 0, 0, false, Some(1 + LINGER.0)),
            (2, 0, 0, false, Some(1 + LINGER.0)),
            (3, 1, 0, true, None),
            (4, 1, 1, true, None),
            (5, 1, 1, false, Some(5 + LINGER.0)),
            (5 + LINGER.0, 1, 1, true, None),
        ];
        for (now, applied, certified, is_due, deadline) in turns {
            let heights = Heights {
                applied: Height(applied),
                certified: Height(certified),
            };
            assert_eq!(routine.is_due(Time(now), heights), is_due, "at {now}");
            assert_eq!(routine.deadline(), deadline.map(Time), "at {now}");
        }
    }
}
