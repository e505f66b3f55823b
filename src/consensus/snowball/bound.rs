//! Computes an upper bound on the probability that two correct members decide on different blocks
//! at the same height.
//!
//! `src/consensus/README.md` derives the formula. Every platform computes the same bound, because
//! the code uses only addition, subtraction, multiplication and division. IEEE 754 specifies the
//! results of these operations exactly.

use std::ops::RangeInclusive;

use super::ball::Parameters;

/// The error bound holds for up to this many polling rounds in which two blocks compete for one
/// height.
pub(super) const ROUNDS_COVERED: u32 = 128;
/// We never claim an error probability below `2^-ERROR_BITS_MAX`. A smaller figure would be
/// meaningless, because the risk that our assumptions are wrong is already greater.
const ERROR_BITS_MAX: u32 = 64;
/// A safety factor that is far larger than any accumulated rounding error.
const MARGIN: f64 = 1.000_001;

/// Returns how many Byzantine members the bound tolerates.
pub(super) fn liars_max(members: usize) -> usize {
    members / 10
}

/// Returns b such that the error probability is at most `2^-b`. A result of 0 guarantees nothing.
pub(super) fn error_bits(parameters: Parameters, members: usize) -> u32 {
    if parameters.asks_all(members) {
        return ERROR_BITS_MAX;
    }

    let correct = members - liars_max(members);
    // Every threshold yields a valid bound, so it is safe to try only some of the thresholds.
    let thresholds = (correct / 2 + 1..=correct).step_by(members.div_ceil(100));
    let probabilities =
        thresholds.map(|threshold| error_probability(parameters, members, threshold));
    let least = probabilities.fold(1.0, f64::min) * MARGIN;

    let holds = |bits: &u32| least * (1u128 << bits) as f64 <= 1.0;
    (1..=ERROR_BITS_MAX).rfind(holds).unwrap_or(0)
}

/// Computes the error bound for one choice of `threshold`. The analysis treats a block as the
/// winner once that many correct members prefer it.
fn error_probability(parameters: Parameters, members: usize, threshold: usize) -> f64 {
    let Parameters { k, alpha, beta } = parameters;
    let liars = liars_max(members);
    let correct = members - liars;

    let lucky_round = hypergeometric(members, threshold - 1 + liars, k, alpha);
    let decides_early = (0..beta).map(|_| lucky_round).product::<f64>();

    let strays = hypergeometric(members, members - threshold, k, k - k / 2);
    let win_is_lost = binomial(correct, strays, correct - threshold + 1);

    f64::from(ROUNDS_COVERED) * (2.0 * correct as f64 * decides_early + win_is_lost)
}

/// Returns the probability that a random sample contains at least `least` marked elements. The
/// population has `all` elements, and `marked` of them are marked. The sample takes `drawn`
/// elements without replacement.
fn hypergeometric(all: usize, marked: usize, drawn: usize, least: usize) -> f64 {
    let possible = drawn.saturating_sub(all - marked)..=drawn.min(marked);
    tail(possible, least, |i| {
        ((marked - i) * (drawn - i)) as f64 / ((i + 1) * (all - marked + i + 1 - drawn)) as f64
    })
}

/// Returns the probability of at least `least` successes in `trials`.
fn binomial(trials: usize, probability: f64, least: usize) -> f64 {
    tail(0..=trials, least, |i| {
        (trials - i) as f64 * probability / ((i + 1) as f64 * (1.0 - probability))
    })
}

/// Returns P(X ≥ `least`) for a discrete distribution. `ratio(i)` gives P(i + 1) / P(i), and must
/// decrease as i grows. To avoid overflow, the sum starts at the most likely value and moves
/// outwards.
fn tail(possible: RangeInclusive<usize>, least: usize, ratio: impl Fn(usize) -> f64) -> f64 {
    let (low, high) = possible.into_inner();
    let mode = (low..high).find(|i| ratio(*i) < 1.0).unwrap_or(high);

    let mut below = 0.0;
    let mut above = 0.0;
    let mut add = |i, weight| {
        if i < least {
            below += weight;
        } else {
            above += weight;
        }
    };
    add(mode, 1.0);

    let mut up = 1.0;
    for i in mode..high {
        up *= ratio(i);
        add(i + 1, up);
    }

    let mut down = 1.0;
    for i in (low..mode).rev() {
        down /= ratio(i);
        add(i, down);
    }

    above / (below + above)
}
