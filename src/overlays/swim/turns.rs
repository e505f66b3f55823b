//! The round-robin probe order (section 4.3 of the SWIM paper).
//!
//! Each pass visits every member once, in a new order. Instead of shuffling the list, a pass uses a
//! random start and a random step that is coprime to the list's size, which needs constant memory.

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::directory::Place;

/// The position within a pass. The default value starts a new pass.
#[derive(Debug, Default)]
pub(super) struct Turns {
    at: usize,
    step: usize,
    left: usize,
}

impl Turns {
    /// Returns the next index in a list of `places` members, which must not be empty.
    pub(super) fn next(&mut self, places: usize, rng: &mut Xoshiro256PlusPlus) -> Place {
        if self.left == 0 {
            self.at = rng.random_range(0..places);
            self.step = 0;
            self.left = places;
            while common_factor(self.step, places) != 1 {
                self.step = rng.random_range(1..places);
            }
        }

        self.left -= 1;
        self.at = (self.at + self.step) % places;
        self.at as Place
    }
}

fn common_factor(a: usize, b: usize) -> usize {
    if a == 0 { b } else { common_factor(b % a, a) }
}
