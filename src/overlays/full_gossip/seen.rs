//! Detects duplicate broadcasts from one author in constant memory.
//!
//! This is the sliding anti-replay window of IPsec (RFC 4303, section 3.4.3). Each counter is fresh
//! at most once. Mark a counter only after verifying its signature, because marking moves the
//! window.

/// The size of the window. Counters below the window count as duplicates.
pub(super) const SEEN_COUNTERS_MAX: u64 = 1024;

const WORDS: usize = (SEEN_COUNTERS_MAX / 64) as usize;

/// The anti-replay window for one member's broadcasts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    highest: u64,
    /// Bit `counter % 1024` is set if that counter in the window has been seen.
    bits: [u64; WORDS],
}

impl Seen {
    /// Returns whether `counter` is new: it has not been seen, and is not too old for the window.
    /// Counter 0 is never new.
    pub(crate) fn is_fresh(&self, counter: u64) -> bool {
        if counter > self.highest {
            return true;
        }
        let is_inside = counter > 0 && self.highest - counter < SEEN_COUNTERS_MAX;
        is_inside && !self.bit(counter)
    }

    /// Marks a fresh counter as seen, advancing the window if necessary.
    pub(crate) fn mark(&mut self, counter: u64) {
        assert!(
            self.is_fresh(counter),
            "a counter must not be marked as seen twice"
        );

        if counter > self.highest {
            // Clear the bits that are reused for counters entering the window.
            let gap = (counter - self.highest).min(SEEN_COUNTERS_MAX);
            for entering in counter - gap + 1..=counter {
                self.set(entering, false);
            }
            self.highest = counter;
        }

        self.set(counter, true);
        assert!(
            !self.is_fresh(counter),
            "a counter must count as seen once it is marked"
        );
    }

    fn bit(&self, counter: u64) -> bool {
        let (word, mask) = Self::place(counter);
        self.bits[word] & mask != 0
    }

    fn set(&mut self, counter: u64, is_seen: bool) {
        let (word, mask) = Self::place(counter);
        if is_seen {
            self.bits[word] |= mask;
        } else {
            self.bits[word] &= !mask;
        }
    }

    fn place(counter: u64) -> (usize, u64) {
        let bit = counter % SEEN_COUNTERS_MAX;
        let word =
            usize::try_from(bit / 64).expect("an index into the window's bitmap must fit in usize");
        (word, 1 << (bit % 64))
    }
}
