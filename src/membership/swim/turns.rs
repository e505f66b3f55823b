//! Whose turn it is to be probed: everybody's once in a pass, in another order each pass.
//!
//! Source: SWIM, section 4.3. In: the size of the list, chance. Out: places.
//! Holds: a pass is a walk with a step that shares no factor with the size, so it needs no memory
//! for each member.

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::membership::directory::Place;

/// See the module's head; the default begins a new pass.
#[derive(Debug, Default)]
pub(super) struct Turns {
    at: usize,
    step: usize,
    left: usize,
}

impl Turns {
    /// The next of so many places, of which there is one at least.
    pub(super) fn next(&mut self, places: usize, rng: &mut Xoshiro256PlusPlus) -> Place {
        if self.left == 0 {
            (self.at, self.step, self.left) = (rng.random_range(0..places), 0, places);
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
