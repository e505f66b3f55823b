//! Quorum arithmetic for any committee size.
//!
//! With f = ⌊(n − 1) / 3⌋ and q = ⌈(n + f + 1) / 2⌉, any two quorums have more than f members in
//! common. At least one of those is correct, which gives safety. The n − f correct members form a
//! quorum by themselves, which gives liveness. If n = 3f + 1, then q = 2f + 1.

use consortium_machine::mutants::{self, Mutant};

/// The fault tolerance and quorum size of a committee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// The number of committee members.
    pub n: usize,
    /// The number of Byzantine committee members that are tolerated.
    pub f: usize,
    /// The number of committee members in a quorum.
    pub q: usize,
}

impl Sizes {
    /// Returns the sizes for a committee of `n` seats. `n` must be at least 1.
    pub fn of(n: usize) -> Self {
        assert!(n > 0, "a committee must have at least one member");

        let f = (n - 1) / 3;
        let q = (n + f + 1).div_ceil(2);
        assert!(2 * q > n + f, "two quorums must share more than f members");
        assert!(q <= n - f, "the correct members alone must form a quorum");

        let q = q - usize::from(mutants::is(Mutant::SmallQuorum) && q > 1);
        Self { n, f, q }
    }
}
