//! How a slot ends without stranding anybody.
//!
//! Source: the ready round of Bracha's broadcast. In: `Done`, `Past` and `Part` of the others.
//! Out: the outcome for a participant whose own epoch has not ended; leave to go on.
//! Holds: nobody leaves a slot before f + 1 correct participants durably hold its outcome, which
//! is enough for all others to take it from them. Elsewhere: what an outcome means (`rule`).

use std::collections::BTreeMap;

use bytes::Bytes;

use super::group::Index;
use crate::crypto::{Digest, Domain};

/// Contributions with their proposers.
pub(super) type Parts = Vec<(Index, Bytes)>;
/// The same by their digests: the contributions together may be too long for a message.
pub(super) type Names = Vec<(Index, Digest)>;

/// The contributions of a slot that count; none where it has to be tried again.
#[derive(Clone, Default)]
pub(super) struct Outcome {
    pub(super) parts: Parts,
    pub(super) names: Names,
}

impl Outcome {
    pub(super) fn of(parts: Parts) -> Self {
        let names = parts.iter().map(|(by, part)| (*by, name_of(part)));
        let names = names.collect();
        Self { parts, names }
    }

    /// None while a part is missing.
    pub(super) fn assemble(names: &Names, held: &BTreeMap<Digest, Bytes>) -> Option<Self> {
        let part = |(by, name): &(Index, Digest)| Some((*by, held.get(name)?.clone()));
        Some(Self {
            parts: names.iter().map(part).collect::<Option<_>>()?,
            names: names.clone(),
        })
    }
}

pub(super) fn name_of(part: &[u8]) -> Digest {
    Digest::of(Domain::Batch, part)
}

/// What the others say of the end of one slot.
#[derive(Default)]
pub(super) struct Tally {
    /// None for `Past`.
    said: BTreeMap<Index, Option<Names>>,
    /// What f + 1 say, and so a correct one.
    vouched: Option<Names>,
    parts: BTreeMap<Digest, Bytes>,
}

impl Tally {
    /// Counts `Done`, or `Past` for no names; true where this makes the names known.
    pub(super) fn count(&mut self, from: Index, names: Option<Names>, f: usize) -> bool {
        let said = self.said.entry(from).or_default();
        if said.is_some() || names.is_none() {
            return false;
        }
        said.clone_from(&names);
        let same = self.said.values().filter(|said| **said == names).count();
        let is_news = same > f && self.vouched.is_none();
        if is_news {
            self.vouched = names;
        }
        is_news
    }

    /// Keeps `part` if it belongs to the outcome.
    pub(super) fn take(&mut self, part: Bytes) -> bool {
        let name = name_of(&part);
        let mut names = self.vouched.iter().flatten();
        names.any(|(_, wanted)| *wanted == name) && self.parts.insert(name, part).is_none()
    }

    pub(super) fn is_vouched(&self) -> bool {
        self.vouched.is_some()
    }

    pub(super) fn outcome(&self) -> Option<Outcome> {
        Outcome::assemble(self.vouched.as_ref()?, &self.parts)
    }

    /// Whether one who holds the outcome makes 2f + 1. `Past` counts, since the first correct
    /// participant to leave has heard it from no correct one.
    pub(super) fn lets_leave(&self, f: usize) -> bool {
        self.said.len() >= 2 * f
    }

    pub(super) fn held_bytes(&self) -> usize {
        let names = self.said.values().flatten();
        let names = names.map(|names| size_of_val(names.as_slice()));
        names.chain(self.parts.values().map(Bytes::len)).sum()
    }
}
