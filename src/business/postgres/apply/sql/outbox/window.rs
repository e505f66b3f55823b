//! Divides the chain into windows of blocks, whose ends are the only expiries that an outbox signs.

/// The length of a window on a ledger with the default parameters. `apply` must not lag by more
/// than this in order to send anything, and a new key waits for at most this many blocks.
const BLOCKS_MAX: u64 = 1_000;

/// The length of the windows. An outbox stores it, because it must never change on one ledger.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window(pub(super) u64);

impl Window {
    /// Chooses the length for a ledger. It leaves half of the allowed range for members that lag.
    /// It is a multiple of the step that marks ids, so that no expiry takes up room for an id.
    pub(super) fn of(expiry_blocks_max: u32) -> Self {
        let most = u64::from(expiry_blocks_max);
        let step = (most / 20).clamp(1, BLOCKS_MAX);
        Self((BLOCKS_MAX.min(most / 2) / step).max(1) * step)
    }

    /// Returns the first end of a window that is above `height`.
    pub(super) fn end_after(self, height: u64) -> u64 {
        height.next_multiple_of(self.0) + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_changes_only_once_the_previous_one_is_reached() {
        for most in [16, 39, 40, 100, 2_500, 19_999, 100_000, 10_000_000] {
            let (window, step) = (Window::of(most), (u64::from(most) / 20).clamp(1, 1_000));
            for height in 0..3_000 {
                let (end, next) = (window.end_after(height), window.end_after(height + 1));
                assert!(end > height && end - height <= u64::from(most) / 2);
                assert_eq!(next != end, height + 1 == end);
                assert!(step == 1 || !end.is_multiple_of(step), "{end} marks an id");
            }
        }
    }
}
