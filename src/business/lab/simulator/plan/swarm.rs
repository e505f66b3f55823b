//! Chooses the few features that a plan, or an episode of it, uses (swarm testing).
//!
//! A fault usually needs three or four particular steps with nothing in between that hides it. That
//! is far more likely among five kinds of step than among thirty.

use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::{Fault, Flag, Kind, Space, Via};

/// The side of the square in `featured_kinds`. It must be a prime.
const SIDE: u64 = 7;
/// The number of seeds within which any two kinds are featured together.
const ROUND: u64 = SIDE * (SIDE + 1);

/// The percentage of episodes that have each kind, whether or not it is featured. A kind stands for
/// its whole story, so `accept` includes the proposal. Costly kinds are rare.
const EVERYDAY_KINDS: &[(Kind, u32)] = &[
    (Kind::Put, 35),
    (Kind::Set, 45),
    (Kind::Delete, 10),
    (Kind::Attach, 5),
    (Kind::Forget, 50),
    (Kind::WriteBack, 40),
    (Kind::Repeat, 45),
    (Kind::Burst, 40),
    (Kind::Accept, 35),
    (Kind::ApproveRulebook, 20),
    (Kind::RemoveData, 6),
    (Kind::ReplaceKey, 6),
    (Kind::Wait, 8),
    (Kind::RollBack, 30),
];

pub(super) struct Dice(pub(super) ChaCha8Rng);

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    pub(super) fn percent(&mut self, probability: u32) -> bool {
        self.0.random_ratio(probability, 100)
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.0).expect("there is a choice")
    }

    /// Returns one of `choices` with this probability, if there are any.
    pub(super) fn maybe<T: Copy>(&mut self, probability: u32, choices: &[T]) -> Option<T> {
        let choice = *choices.choose(&mut self.0)?;
        self.percent(probability).then_some(choice)
    }

    /// Returns about half of `choices` in a random order, and at least one.
    pub(super) fn half<T: Copy>(&mut self, choices: &[T]) -> Vec<T> {
        let mut chosen = choices.to_vec();
        chosen.retain(|_| self.percent(50));
        chosen.shuffle(&mut self.0);
        if chosen.is_empty() {
            chosen.push(self.pick(choices));
        }
        chosen
    }
}

/// Returns the kinds that the plan of `seed` brings together in both orders.
///
/// Each round of seeds scatters the kinds over a square, and each seed takes one line through it,
/// which wraps around at the edges. Any two cells are on exactly one such line.
pub(super) fn featured_kinds(seed: u64) -> Vec<Kind> {
    let mut candidates = Kind::ALL.to_vec();
    candidates.retain(|kind| !kind.is_scattered());
    let mut cells = Vec::from_iter(0..SIDE * SIDE);
    assert!(candidates.len() <= cells.len());
    cells.shuffle(&mut Dice::new(seed / ROUND).0);

    let slope = seed % ROUND / SIDE;
    let mut kinds = Vec::new();
    for (kind, cell) in candidates.into_iter().zip(cells) {
        let row = cell / SIDE;
        let column = cell % SIDE;
        let line = if slope == SIDE {
            column
        } else {
            (row + slope * column) % SIDE
        };
        if line == seed % SIDE {
            kinds.push(kind);
        }
    }
    kinds
}

/// How people behave during one episode.
#[derive(Default)]
pub(super) struct Habits {
    pub(super) kinds: Vec<Kind>,
    pub(super) vias: Vec<Via>,
    pub(super) faults: Vec<Fault>,
    pub(super) flags: Vec<Flag>,
    pub(super) slip_percent: u32,
    pub(super) stranger_percent: u32,
    pub(super) hand_over_percent: u32,
}

impl Habits {
    pub(super) fn draw(dice: &mut Dice, space: Space, vias: &[Via]) -> Self {
        let mut habits = Self {
            vias: vec![dice.pick(vias)],
            flags: dice.half(&[Flag::Blind, Flag::Clear, Flag::Preview, Flag::Unicode]),
            slip_percent: dice.pick(&[0, 0, 40]),
            stranger_percent: dice.pick(&[0, 10, 40]),
            hand_over_percent: dice.pick(&[0, 10, 40]),
            ..Self::default()
        };
        habits.vias.extend(dice.maybe(30, vias));
        if dice.percent(40) {
            habits.faults = dice.half(Fault::ALL);
        }

        while habits.kinds.len() < 2 || !habits.kinds.iter().any(|kind| kind.needs_record()) {
            habits.kinds.clear();
            for &(kind, percent) in EVERYDAY_KINDS {
                if kind.suits(space) && dice.percent(percent) {
                    habits.kinds.push(kind);
                }
            }
        }
        habits
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn one_round_of_seeds_features_every_pair_of_kinds() {
        let mut pairs = BTreeSet::new();
        for kinds in (ROUND..2 * ROUND).map(featured_kinds) {
            for &first in &kinds {
                pairs.extend(kinds.iter().map(|second| (first, *second)));
            }
        }
        let kinds = Kind::ALL.iter().filter(|kind| !kind.is_scattered());
        assert_eq!(pairs.len(), kinds.count().pow(2));
    }
}
