//! The simulator's only source of randomness: SplitMix64 (Steele, Lea and Flood, 2014).
//!
//! The generator is implemented here so that a seed gives the same numbers in every build. Each
//! part of a simulation run draws from its own stream, so changing one part does not change the
//! random choices of the others.

/// A stream of pseudorandom numbers.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// Returns stream number `part` of `seed`.
    pub fn new(seed: u64, part: u64) -> Self {
        let mut rng = Self(seed ^ part.wrapping_mul(0xa076_1d64_78bd_642f));
        rng.next_u64();
        rng.next_u64();
        rng
    }

    /// Returns the next 64 bits.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number below `n`, which must not be 0.
    pub fn below(&mut self, n: u64) -> u64 {
        assert!(n > 0, "the bound must be positive");
        self.next_u64() % n
    }

    /// Returns a number from `low` to `high`, inclusive.
    pub fn within(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// Returns `true` with the given probability, in thousandths.
    pub fn per_mille(&mut self, probability: u64) -> bool {
        self.below(1000) < probability
    }

    /// Returns an index below `len`, which must not be 0.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("an index below a length must fit in usize")
    }

    /// Returns one of `choices`, which must not be empty.
    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())].clone()
    }

    /// Returns a delay between 0.1 and 1.5 times `base`. One time in fifty, it adds an extra delay
    /// of up to ten times `base`.
    pub(crate) fn delay(&mut self, base: u64) -> u64 {
        let spread = self.within(base / 10, base + base / 2);
        if self.per_mille(20) {
            spread + self.below(base * 10 + 1)
        } else {
            spread.max(1)
        }
    }
}
