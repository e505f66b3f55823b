//! Computes how large a sampled committee must be.
//!
//! A randomly sampled committee can contain more than f faulty members, even if less than a third
//! of all members are faulty. This module finds the smallest size 3f + 1 for which that is
//! acceptably unlikely, given the assumed fraction of faulty members. `src/committee/README.md`
//! has examples.
//!
//! All arithmetic is on integers, so every member gets the same size. Failure probabilities are
//! rounded up, so the risk is never understated.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use super::{Candidates, SEATS_MAX, Sizes};

/// By default, a ledger with fewer members than this puts all of them on the committee. A safe
/// sample would be almost as large as the whole membership.
pub const EVERYONE_BELOW: u32 = 100;

/// The denominator for parts per million.
const PPM: u64 = 1_000_000;

/// The fault assumptions for sampling a committee, and the acceptable probability of failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Risk {
    /// The fraction of the total weight that belongs to Byzantine members, in parts per million.
    pub byzantine_ppm: u32,
    /// The fraction of the total weight that belongs to crashed members, in parts per million. It
    /// is added to the Byzantine fraction, because both kinds of fault count towards f.
    pub crashed_ppm: u32,
    /// The acceptable failure probability, as 1 in N. A sampled committee fails if more than f of
    /// its members are faulty.
    pub one_in: NonZeroU64,
}

/// The reason why no committee size satisfies a [`Risk`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RiskError {
    /// A third or more of the weight is assumed to be faulty, which no committee can tolerate.
    #[error(
        "{faulty_ppm} ppm of the members are assumed faulty, but this share must be less than a \
         third"
    )]
    Share {
        /// The sum of the Byzantine and crashed fractions.
        faulty_ppm: u64,
    },
    /// The required committee would have more than [`SEATS_MAX`] seats.
    #[error(
        "cannot reach a failure probability of 1 in {one_in}: with {members} members, the \
         committee would need more than {SEATS_MAX} members"
    )]
    OutOfReach {
        /// The number of eligible members.
        members: usize,
        /// The requested bound, as in [`Risk::one_in`].
        one_in: NonZeroU64,
    },
}

impl Risk {
    /// Returns the sum of the Byzantine and crashed fractions, in parts per million.
    pub fn faulty_ppm(&self) -> u64 {
        u64::from(self.byzantine_ppm) + u64::from(self.crashed_ppm)
    }

    /// Checks that less than a third of the weight is assumed to be faulty.
    ///
    /// # Errors
    ///
    /// Returns [`RiskError::Share`] otherwise.
    pub fn check(&self) -> Result<(), RiskError> {
        let faulty_ppm = self.faulty_ppm();
        if 3 * faulty_ppm >= PPM {
            return Err(RiskError::Share { faulty_ppm });
        }
        Ok(())
    }

    /// Returns the committee size for `candidates`.
    ///
    /// With fewer than `everyone_below` candidates, all of them form the committee. Otherwise the
    /// result is the smallest size whose failure probability is acceptable. If no size is, all
    /// candidates form the committee, provided that there are at most [`SEATS_MAX`].
    ///
    /// # Errors
    ///
    /// Returns [`RiskError::Share`] or [`RiskError::OutOfReach`]. The latter can start to occur as
    /// the membership grows.
    pub fn seats(&self, candidates: &Candidates, everyone_below: u32) -> Result<usize, RiskError> {
        self.check()?;

        let members = candidates.count();
        let one_in = self.one_in;
        if members < everyone_below as usize {
            return Ok(members);
        }

        let odds = Odds::new(candidates.weights(), self.faulty_ppm());
        match self.least(odds.take(SEATS_MAX)) {
            Some(sample) => Ok(sample.seats),
            None if members <= SEATS_MAX => Ok(members), // No sampling, so no risk.
            None => Err(RiskError::OutOfReach { members, one_in }),
        }
    }

    /// Returns the first committee size in `samples` that has the form 3f + 1 and an acceptable
    /// failure probability.
    pub fn least(&self, mut samples: impl Iterator<Item = Sample>) -> Option<Sample> {
        let bearable = Chance::one_in(self.one_in);
        samples.find(|sample| sample.seats % 3 == 1 && sample.failure <= bearable)
    }
}

/// A committee size and its failure probability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The number of seats.
    pub seats: usize,
    /// The probability that more than f of the seats are faulty.
    pub failure: Chance,
}

/// A probability in fixed point, in units of 2⁻¹⁰⁰.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Chance(u128);

impl Chance {
    /// The fixed-point value of probability 1. A `u128` has 28 more bits, so a probability can be
    /// multiplied by a total weight without overflow.
    const ONE: u128 = 1 << 100;

    /// Returns the probability 1 / `draws`.
    pub fn one_in(draws: NonZeroU64) -> Self {
        Self(Self::ONE / u128::from(draws.get()))
    }

    /// Converts the probability for display. Protocol decisions must not use floating point.
    pub fn as_f64(self) -> f64 {
        self.0 as f64 / Self::ONE as f64
    }
}

/// An iterator over the failure probabilities of committees of 1, 2, 3, … seats, up to all members.
///
/// It models drawing one seat at a time and tracks the distribution of the number of faulty seats.
/// Suppose that k of the first j seats are faulty. The remaining faulty weight is then at most the
/// faulty total minus the k smallest weights, and the remaining correct weight is at least the
/// correct total minus the j − k largest weights. These bounds give the probability that the next
/// seat is faulty.
///
/// With equal weights the result is exactly the hypergeometric distribution. With unequal weights
/// it is an upper bound for every choice of faulty members, by a coupling argument: at the same
/// count, the real process is never more likely to draw a faulty seat than this model.
#[derive(Clone, Debug)]
pub struct Odds {
    /// The total weight of the faulty members.
    faulty: u64,
    /// The total weight of the correct members.
    correct: u64,
    /// Element k is the sum of the k smallest weights.
    lightest: Vec<u64>,
    /// Element k is the sum of the k largest weights.
    heaviest: Vec<u64>,
    /// Element k is the probability that k of the members drawn so far are faulty, in units of
    /// 2⁻¹⁰⁰. Each update rounds up by less than 2 units, so the total rounding error after n draws
    /// is less than n² units.
    chances: Vec<u128>,
}

impl Odds {
    /// Creates the iterator for members with the given `weights`. The faulty weight is `faulty_ppm`
    /// millionths of the total, rounded up.
    ///
    /// # Panics
    ///
    /// Panics if the total weight is 2²⁸ or more.
    pub fn new(weights: impl IntoIterator<Item = u32>, faulty_ppm: u64) -> Self {
        let mut weights: Vec<u64> = weights.into_iter().map(u64::from).collect();
        weights.sort_unstable();
        let positions: u64 = weights.iter().sum();
        assert!(positions < 1 << 28, "the total weight must be below 2^28");

        let faulty = (positions * faulty_ppm.min(PPM)).div_ceil(PPM);
        Self {
            faulty,
            correct: positions - faulty,
            lightest: sums(weights.iter()),
            heaviest: sums(weights.iter().rev()),
            chances: vec![Chance::ONE],
        }
    }

    /// Updates the probability distribution of the number of faulty members when one more member is
    /// drawn. `seats` members have been drawn so far.
    fn draw_after(&mut self, seats: usize) {
        self.chances.push(0);

        // The loop runs downwards, because step k adds to element k + 1, which must not be scaled
        // again in this draw.
        for k in (0..=seats).rev() {
            let faulty = self.faulty_left(k);
            if faulty == 0 {
                continue; // No faulty member is left, so the count stays at k.
            }

            let chance = self.chances[k];
            let correct = self.correct_left(seats - k);
            self.chances[k] = (chance * correct).div_ceil(faulty + correct);
            self.chances[k + 1] += (chance * faulty).div_ceil(faulty + correct);
        }
    }

    /// Returns an upper bound on the remaining faulty weight after `k` faulty members have been
    /// drawn. Returns 0 if no faulty member can be left.
    fn faulty_left(&self, k: usize) -> u128 {
        if self.lightest[k + 1] <= self.faulty {
            (self.faulty - self.lightest[k]).into()
        } else {
            0
        }
    }

    /// Returns a lower bound on the remaining correct weight after `k` correct members have been
    /// drawn.
    fn correct_left(&self, k: usize) -> u128 {
        self.correct.saturating_sub(self.heaviest[k]).into()
    }
}

impl Iterator for Odds {
    type Item = Sample;

    fn next(&mut self) -> Option<Sample> {
        let seats = self.chances.len() - 1;
        let members = self.lightest.len() - 1;
        if seats == members {
            return None;
        }

        self.draw_after(seats);
        let seats = seats + 1;

        // The committee fails if more than f of its members are faulty.
        let worse: u128 = self.chances[Sizes::of(seats).f + 1..].iter().sum();
        Some(Sample {
            seats,
            failure: Chance(worse.min(Chance::ONE)),
        })
    }
}

/// Returns the prefix sums of `weights`, starting with 0.
fn sums<'a>(weights: impl Iterator<Item = &'a u64>) -> Vec<u64> {
    let mut sum = 0;
    let rest = weights.map(|weight| {
        sum += weight;
        sum
    });
    std::iter::once(0).chain(rest).collect()
}
