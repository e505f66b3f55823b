//! Limits the changes that `share` has in flight, according to how fast the ledger executes them.
//!
//! Everything in flight may end up in one block, and the members must be able to execute that block
//! well within the leader timeout. On the other hand, each block has a fixed cost, which larger
//! blocks spread over more rows. The window therefore starts small, grows while full windows become
//! durable quickly, and is halved when an operation is slow.

use std::time::Duration;

/// The smallest window. Its changes fit into the share of a block that every member is guaranteed.
const BYTES_MIN: usize = 256 << 10;
const CHANGES_MIN: usize = 4_096;
/// The largest window. One request is in flight while the next is gathered, so a block gets about
/// half of it.
const BYTES_MAX: usize = 2 << 20;
const CHANGES_MAX: usize = 8_192;
/// The window grows if an operation is durable within `FAST`, and shrinks if it takes `SLOW`. That
/// time usually includes two blocks, and a leader has at least 300 ms for one.
const FAST: Duration = Duration::from_millis(150);
const SLOW: Duration = Duration::from_millis(300);

/// The amount of work in one or more operations.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Work {
    pub(super) bytes: usize,
    pub(super) changes: usize,
}

#[derive(Debug)]
pub(super) struct Window {
    bytes_max: usize,
    in_flight: Work,
    /// Whether the window has been full since it was last adjusted.
    was_full: bool,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            bytes_max: BYTES_MIN,
            in_flight: Work::default(),
            was_full: false,
        }
    }
}

impl Window {
    /// Returns whether the window is larger than at the start.
    fn is_wide(&self) -> bool {
        self.bytes_max > BYTES_MIN
    }

    pub(super) fn is_full(&self) -> bool {
        let changes_max = if self.is_wide() {
            CHANGES_MAX
        } else {
            CHANGES_MIN
        };
        self.in_flight.bytes > self.bytes_max || self.in_flight.changes > changes_max
    }

    pub(super) fn on_sent(&mut self, work: Work) {
        self.in_flight.bytes += work.bytes;
        self.in_flight.changes += work.changes;
        self.was_full |= self.is_full();
    }

    pub(super) fn on_durable(&mut self, work: Work) {
        self.in_flight.bytes -= work.bytes;
        self.in_flight.changes -= work.changes;
    }

    /// Adjusts the window once for each block, given the time that its first operation `took`.
    pub(super) fn adjust(&mut self, took: Duration) {
        if took >= SLOW {
            self.bytes_max = BYTES_MIN.max(self.bytes_max / 2);
        } else if took < FAST && self.was_full {
            self.bytes_max = BYTES_MAX.min(self.bytes_max + BYTES_MIN);
        }
        self.was_full = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the window with operations of 64 KiB, empties it, and returns their number.
    fn round(window: &mut Window, took: Duration) -> usize {
        let work = Work {
            bytes: 64 << 10,
            changes: 1,
        };
        let mut count = 0;
        while !window.is_full() {
            window.on_sent(work);
            count += 1;
        }
        (0..count).for_each(|_| window.on_durable(work));
        window.adjust(took);
        count
    }

    #[test]
    fn the_window_grows_only_while_it_is_full_and_the_ledger_is_fast() {
        let mut window = Window::default();
        window.adjust(Duration::ZERO);
        assert!(!window.is_wide());
        let growing = [(); 9].map(|()| round(&mut window, Duration::ZERO));
        assert_eq!(growing, [5, 9, 13, 17, 21, 25, 29, 33, 33]);
        let shrinking = [(); 5].map(|()| round(&mut window, SLOW));
        assert_eq!(shrinking, [33, 17, 9, 5, 5]);
    }
}
