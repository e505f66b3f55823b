//! The rule by which one participant decides the block at one height, and the rule's parameters.
//!
//! This is Snowflake+ from Buchwald et al., "Frosty" (2024). A participant changes its preference
//! when more than half of a sample prefers another block. It decides after `beta` consecutive
//! rounds in which at least `alpha` responses match its preference.

use std::ops::RangeInclusive;

use consortium_committee::Sizes;
use rand::RngExt as _;
use rand::rngs::ChaCha12Rng;

const K_MAX: usize = 256;
const BETA_MAX: usize = 64;

/// A participant's current preference, and the number of consecutive rounds that confirmed it.
#[derive(Clone, Copy)]
pub(super) struct Ball<T> {
    pub(super) preference: Option<T>,
    streak: usize,
}

impl<T: Copy + Eq> Ball<T> {
    pub(super) fn new(preference: Option<T>) -> Self {
        Self {
            preference,
            streak: 0,
        }
    }

    /// Records a round, given the item with the most votes and its vote count.
    pub(super) fn record(&mut self, leader: Option<(T, usize)>, parameters: Parameters) {
        let votes = leader.map_or(0, |(_, votes)| votes);
        let leader = leader.map(|(item, _)| item);

        // If we have no preference at this height yet, require `alpha` votes instead of a simple
        // majority. We may already support one branch of a fork at other heights, and a simple
        // majority must not move us to the other branch.
        let enough = match self.preference {
            Some(_) => parameters.k / 2 + 1,
            None => parameters.alpha,
        };
        if votes >= enough && leader != self.preference {
            *self = Self::new(leader);
        }

        self.streak = if votes >= parameters.alpha {
            self.streak + 1
        } else {
            0
        };
    }

    pub(super) fn decision(&self, parameters: Parameters) -> Option<T> {
        if self.streak >= parameters.beta {
            self.preference
        } else {
            None
        }
    }
}

/// The parameters that a genesis document can set. They are independent of the number of members.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parameters {
    /// The sample size.
    pub(super) k: usize,
    /// The number of matching responses that wins a round. It exceeds half the sample size.
    pub(super) alpha: usize,
    /// The number of consecutive winning rounds needed to decide.
    pub(super) beta: usize,
}

impl Parameters {
    pub(super) const DEFAULT: Self = Self {
        k: 40,
        alpha: 32,
        beta: 15,
    };

    /// Parses the parameters. An error names the invalid parameter and its allowed values.
    pub(super) fn parse(pairs: &[(&str, &str)]) -> Result<Self, String> {
        let mut names = pairs.iter().map(|(name, _)| *name);
        if let Some(name) = names.find(|name| !["k", "alpha", "beta"].contains(name)) {
            return Err(format!(
                "unknown parameter '{name}'; available: k, alpha, beta"
            ));
        }

        let read = |name: &str, range: RangeInclusive<usize>, default: usize| {
            let Some((_, text)) = pairs.iter().find(|(given, _)| *given == name) else {
                return Ok(default);
            };

            let least = range.start();
            let most = range.end();
            let value = text.parse().ok().filter(|value| range.contains(value));
            value.ok_or_else(|| format!("{name} must be from {least} to {most}, not '{text}'"))
        };

        let k = read("k", 1..=K_MAX, Self::DEFAULT.k)?;
        Ok(Self {
            k,
            alpha: read("alpha", k / 2 + 1..=k, (4 * k).div_ceil(5))?,
            beta: read("beta", 1..=BETA_MAX, Self::DEFAULT.beta)?,
        })
    }

    /// Returns whether each poll goes to all members instead of a sample. It does if the sample
    /// size k is at least n − f.
    pub(super) fn asks_all(self, members: usize) -> bool {
        members - Sizes::of(members.max(1)).f <= self.k
    }

    /// Draws `k` distinct elements of `pool` by shuffling them to its front.
    pub(super) fn draw<'a, T>(self, pool: &'a mut [T], rng: &mut ChaCha12Rng) -> &'a [T] {
        for at in 0..self.k {
            pool.swap(at, rng.random_range(at..pool.len()));
        }
        &pool[..self.k]
    }
}
