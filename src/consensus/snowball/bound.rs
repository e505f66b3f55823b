//! How likely it is that two correct members decide differently at a place.
//!
//! Source: `docs/internals/engines.md`, 'The bound'. In: parameters, a number of members.
//! Out: bits. Holds: it only adds, subtracts, multiplies and divides, which IEEE 754 fixes to the
//! last bit, so every platform finds the same number.
//! Elsewhere: the rule (`ball`), how often it errs in fact (`experiment`).

use std::ops::RangeInclusive;

use super::ball::Parameters;

/// Rounds of one contest that the bound covers.
pub(super) const ROUNDS_COVERED: u32 = 128;
/// No more is claimed: the assumptions fail more often than that.
const ERROR_BITS_MAX: u32 = 64;
/// Far more than all rounding can take off a chance.
const MARGIN: f64 = 1.000_001;

/// How many of `members` may lie.
pub(super) fn liars_max(members: usize) -> usize {
    members / 10
}

/// The chance is at most one in two to this power; 0 promises nothing.
pub(super) fn error_bits(parameters: Parameters, members: usize) -> u32 {
    if parameters.asks_all(members) {
        return ERROR_BITS_MAX;
    }
    let correct = members - liars_max(members);
    // Every threshold gives a true bound, so it is enough to try some.
    let thresholds = (correct / 2 + 1..=correct).step_by(members.div_ceil(100));
    let chances = thresholds.map(|threshold| chance(parameters, members, threshold));
    let least = chances.fold(1.0, f64::min) * MARGIN;
    let holds = |bits: &u32| least * (1u128 << bits) as f64 <= 1.0;
    (1..=ERROR_BITS_MAX).rfind(holds).unwrap_or(0)
}

/// The bound if an item is said to have won once `threshold` correct members prefer it.
fn chance(parameters: Parameters, members: usize, threshold: usize) -> f64 {
    let Parameters { k, alpha, beta } = parameters;
    let liars = liars_max(members);
    let correct = members - liars;
    let lucky_round = hypergeometric(members, threshold - 1 + liars, k, alpha);
    let decides_early = (0..beta).map(|_| lucky_round).product::<f64>();
    let strays = hypergeometric(members, members - threshold, k, k - k / 2);
    let win_is_lost = binomial(correct, strays, correct - threshold + 1);
    f64::from(ROUNDS_COVERED) * (2.0 * correct as f64 * decides_early + win_is_lost)
}

/// The chance of `least` or more of the `marked` among `drawn` different ones of `all`.
fn hypergeometric(all: usize, marked: usize, drawn: usize, least: usize) -> f64 {
    let possible = drawn.saturating_sub(all - marked)..=drawn.min(marked);
    tail(possible, least, |i| {
        ((marked - i) * (drawn - i)) as f64 / ((i + 1) * (all - marked + i + 1 - drawn)) as f64
    })
}

/// The chance of `least` or more successes in `trials`.
fn binomial(trials: usize, chance: f64, least: usize) -> f64 {
    tail(0..=trials, least, |i| {
        (trials - i) as f64 * chance / ((i + 1) as f64 * (1.0 - chance))
    })
}

/// The chance of `least` or more, where `i + 1` is `ratio(i)` times as likely as `i` and the
/// ratios fall. It goes outwards from the likeliest value, so that nothing overflows.
fn tail(possible: RangeInclusive<usize>, least: usize, ratio: impl Fn(usize) -> f64) -> f64 {
    let (low, high) = possible.into_inner();
    let mode = (low..high).find(|i| ratio(*i) < 1.0).unwrap_or(high);
    let (mut below, mut above) = (0.0, 0.0);
    let mut add = |i, weight| *(if i < least { &mut below } else { &mut above }) += weight;
    add(mode, 1.0);
    let (mut up, mut down) = (1.0, 1.0);
    for i in mode..high {
        up *= ratio(i);
        add(i + 1, up);
    }
    for i in (low..mode).rev() {
        down /= ratio(i);
        add(i, down);
    }
    above / (below + above)
}
