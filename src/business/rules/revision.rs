//! The revisions of the language.

/// A revision of the language. The ledger's format when a set of rules is stored decides its
/// revision, so the stored form does not name it.
///
/// Each revision extends the previous one: a rule still compiles, and an expression that has a
/// value keeps it. Only errors can become values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Revision {
    /// The language of format 3, whose only numbers are integers.
    #[default]
    First,
    /// The language of format 4, with decimals, times, patterns and rules about erasure.
    Second,
    /// The language of format 6, with `round`, `date`, `addDays` and `written`. It only lets more
    /// rules compile, so the ledger need not record whether a set has this revision or the second.
    Third,
    /// The language of format 7, with `company`. It also only lets more rules compile.
    Fourth,
}

impl Revision {
    /// The revision that new ledgers use.
    pub const NEWEST: Self = Self::Fourth;
}
