//! The point at which a feed resumes, and its text, which is the same in all clients.

use std::fmt;
use std::str::FromStr;

use consortium_crypto::Digest;

/// A point between two changes. Save it as text, and parse that text to resume.
///
/// A sequence number, such as [`Page::sequence`](crate::Page::sequence), converts into the position
/// before that transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub(super) sequence: u64,
    /// How many changes of that transaction have been passed, including those outside the prefix.
    pub(super) index: u32,
    /// Whether the feed has yet to report the end of a removal.
    pub(super) is_removing: bool,
    /// The start of the chain id, because a restored ledger numbers its transactions from 0 again.
    pub(super) ledger: Option<[u8; 4]>,
}

/// The error for a text that is not a [`Position`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a sequence number, or the position of a change")]
#[non_exhaustive]
pub struct ParsePositionError;

impl Position {
    /// Returns the sequence number of the first transaction that has not been passed completely.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Binds the position to `chain`. Returns `None` if it comes from another ledger.
    pub(crate) fn on(self, chain: &Digest) -> Option<Self> {
        let ledger = chain.0.first_chunk().copied();
        (self.ledger.is_none() || self.ledger == ledger).then_some(Self { ledger, ..self })
    }
}

/// Returns whether keys may be disappearing at `position`, which only a later reload will report.
pub fn is_amid_removal(position: Position) -> bool {
    position.is_removing
}

/// Returns `position` for a follower that starts during a removal, and so needs that reload too.
pub fn amid_removal(position: Position) -> Position {
    Position {
        is_removing: true,
        ..position
    }
}

impl From<u64> for Position {
    fn from(sequence: u64) -> Self {
        Self {
            sequence,
            ..Self::default()
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.sequence)?;
        let Some(ledger) = self.ledger else {
            return Ok(());
        };

        let mark = if self.is_removing { "r" } else { "" };
        write!(f, ".{}{mark}@{}", self.index, hex::encode(ledger))
    }
}

impl FromStr for Position {
    type Err = ParsePositionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let whole = || {
            let (sequence, rest) = text.split_once('.')?;
            let (index, ledger) = rest.split_once('@')?;
            let position = Self {
                sequence: sequence.parse().ok()?,
                index: index.trim_end_matches('r').parse().ok()?,
                is_removing: index.ends_with('r'),
                ledger: Some(hex::decode(ledger).ok()?.try_into().ok()?),
            };
            (position.to_string() == text).then_some(position)
        };

        let sequence = text.parse::<u64>().ok().map(Self::from);
        sequence.or_else(whole).ok_or(ParsePositionError)
    }
}
