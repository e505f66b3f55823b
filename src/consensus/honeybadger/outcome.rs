//! Ends a slot (one agreement) without leaving a slow participant behind, like the READY round of
//! Bracha's broadcast.
//!
//! A participant leaves a slot only after f + 1 correct participants have durably stored its
//! outcome. Any other participant can then fetch the outcome from them, even if its own run of the
//! agreement protocol never finishes.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_crypto::{Digest, Domain};

use super::group::Index;

/// Contributions and their proposers.
pub(super) type Parts = Vec<(Index, Bytes)>;
/// The digests of the agreed contributions. Messages carry these digests, because the contributions
/// themselves may not fit in one message.
pub(super) type Names = Vec<(Index, Digest)>;

/// The contributions that one agreement selected. The list is empty if the agreement must be
/// retried.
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

    /// Builds the outcome from the contributions received so far, or `None` if one is missing.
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

/// The other participants' reports that an agreement has ended.
#[derive(Default)]
pub(super) struct Tally {
    /// Each participant's report. `Some` holds the digests of the outcome from its `Done` message.
    /// `None` means that it sent `Past`, because it has moved on and no longer has the outcome.
    said: BTreeMap<Index, Option<Names>>,
    /// The outcome reported by f + 1 participants, and therefore by a correct one.
    vouched: Option<Names>,
    parts: BTreeMap<Digest, Bytes>,
}

impl Tally {
    /// Records a participant's report that the agreement has ended. `names` holds the digests of
    /// the outcome, or is `None` if the participant no longer has them. Returns true when f + 1
    /// participants have reported the same digests for the first time.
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

    /// Stores a contribution if it belongs to the outcome, and returns whether it was new.
    pub(super) fn take(&mut self, part: Bytes) -> bool {
        let name = name_of(&part);
        let mut names = self.vouched.iter().flatten();
        if !names.any(|(_, wanted)| *wanted == name) {
            return false;
        }

        self.parts.insert(name, part).is_none()
    }

    pub(super) fn is_vouched(&self) -> bool {
        self.vouched.is_some()
    }

    pub(super) fn outcome(&self) -> Option<Outcome> {
        Outcome::assemble(self.vouched.as_ref()?, &self.parts)
    }

    /// Returns whether 2f + 1 participants, including us, have finished this agreement.
    ///
    /// Both `Done` (the sender has stored the outcome) and `Past` (the sender has moved on) count
    /// as finished. To see why counting `Past` is safe, consider the first correct participant that
    /// moves on. No correct participant had sent `Past` by then, so it counted at least f + 1
    /// correct participants that had stored the outcome.
    pub(super) fn may_move_on(&self, f: usize) -> bool {
        self.said.len() >= 2 * f
    }

    pub(super) fn held_bytes(&self) -> usize {
        let names = self.said.values().flatten();
        let names = names.map(|names| size_of_val(names.as_slice()));
        names.chain(self.parts.values().map(Bytes::len)).sum()
    }
}
