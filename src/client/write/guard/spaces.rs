//! Finds the space that contains a key, without reading the whole list of spaces.
//!
//! One member can create thousands of spaces. The client therefore reads short pages of the sorted
//! list, and skips every part that cannot have a prefix of the key. On most ledgers, the first page
//! is the whole list.
//!
//! Invariants:
//! - The number of requests for a key is bounded by its length, whatever the number of spaces.
//!   Tested by `the_search_finds_the_same_space_as_a_scan`.
//! - A request has at most the key's first segment, or one byte more than the key shares with some
//!   space's prefix. It therefore never contains a hidden name. Tested by
//!   `near_misses_are_found_among_many_spaces_without_sending_the_name`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use consortium_application::records::is_for_fields;

use crate::AskError;

/// The size of a page. It is small because the proof of one space can have several KiB.
pub(crate) const PAGE_SPACES: u16 = 16;
/// For a narrow token, a member reads past all the spaces that the token may not see, so requests
/// name a prefix. After this many, it is cheaper to ask without one.
const NARROW_PAGES_MAX: usize = 16;
/// More spaces than a ledger can have. Without proofs, a faulty member could list them forever.
const SPACES_MAX: usize = 100_000;
/// The most prefixes that are remembered as public, and the most keys as unmatched. Others are
/// checked each time.
const PUBLIC_MAX: usize = 1024;

/// The properties of a space that the check uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Space {
    pub(super) prefix: Bytes,
    pub(super) is_forgettable: bool,
    pub(super) is_once: bool,
    pub(super) has_private_fields: bool,
}

/// One page of the list of spaces.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Listed {
    pub(super) spaces: Vec<Space>,
    pub(super) next: Option<Bytes>,
}

/// Reads pages of the list of spaces.
pub(super) trait SpaceSource {
    /// Returns the page that starts at `from`, with a proof.
    async fn proved(&mut self, from: Bytes) -> Result<Listed, AskError>;

    /// Returns a page of the spaces that overlap `prefix` and need care, without a proof.
    async fn agreed(&mut self, prefix: Bytes, from: Bytes) -> Result<Listed, AskError>;
}

/// A part of the list that has been read.
struct Part {
    prefix: Bytes,
    from: Bytes,
    until: Option<Bytes>,
}

/// The spaces that have been read so far.
pub(super) struct Spaces<S> {
    pub(super) source: S,
    known: BTreeMap<Bytes, Space>,
    parts: Vec<Part>,
    public: BTreeSet<Vec<u8>>,
    /// The keys that nearly match no space, each with the number of `parts` that were searched.
    unmatched: BTreeMap<Vec<u8>, usize>,
    is_scoped: bool,
}

impl<S: SpaceSource> Spaces<S> {
    pub(super) fn new(source: S) -> Self {
        Self {
            source,
            known: BTreeMap::new(),
            parts: Vec::new(),
            public: BTreeSet::new(),
            unmatched: BTreeMap::new(),
            is_scoped: false,
        }
    }

    /// Returns whether the members withhold proofs, so that only forgettable spaces are found.
    pub(super) fn is_scoped(&self) -> bool {
        self.is_scoped
    }

    /// Returns the space that contains `key`.
    pub(super) async fn covering(&mut self, key: &[u8]) -> Result<Option<Space>, AskError> {
        if self.parts.is_empty() && !self.is_scoped {
            match self.read(&[]).await {
                Err(error) if error.is_proof_withheld() => self.is_scoped = true,
                read => read?,
            }
        }

        let mut next = if self.is_narrow() {
            key.split_inclusive(|byte| *byte == b'/').next()
        } else {
            key.get(..1)
        };
        while let Some(start) = next {
            if !self.has_read(start) {
                self.read(start).await?;
            }

            let mut below = self.known.range::<[u8], _>((Unbounded, Included(key)));
            if let Some((prefix, space)) = below.next_back()
                && key.starts_with(prefix)
            {
                return Ok(Some(space.clone()));
            }

            let until = self.part(start).and_then(|part| part.until.as_ref());
            next = until.and_then(|until| resume(key, until));
        }

        Ok(None)
    }

    /// Returns all spaces that overlap `prefix`, which is sent to the members.
    pub(super) async fn overlapping(&mut self, prefix: &Bytes) -> Result<Vec<Space>, AskError> {
        if let Some(space) = self.covering(prefix).await? {
            return Ok(vec![space]);
        }

        let mut next = Some(prefix.clone());
        let mut found = Vec::new();
        while let Some(from) = next
            && from.starts_with(prefix)
            && found.len() < SPACES_MAX
        {
            let page = self.page(prefix.clone(), from).await?;
            found.extend(page.spaces);
            next = page.next;
        }

        found.retain(|space| space.prefix.starts_with(prefix));
        Ok(found)
    }

    /// Records that any key under `prefix` may have a plain value, unless it looks private. A bulk
    /// load then needs one search for all its keys.
    pub(super) fn note_public(&mut self, prefix: &[u8]) {
        if self.public.len() < PUBLIC_MAX {
            self.public.insert(prefix.to_vec());
        }
    }

    pub(super) fn is_public(&self, key: &[u8]) -> bool {
        let mut below = self.public.range::<[u8], _>((Unbounded, Included(key)));
        below
            .next_back()
            .is_some_and(|prefix| key.starts_with(prefix))
    }

    /// Returns how many pages have been read. What is known of the spaces changes only with that.
    pub(super) fn pages_count(&self) -> usize {
        self.parts.len()
    }

    /// Records that `key` nearly matches none of the spaces on the first `pages_count` pages.
    pub(super) fn note_unmatched(&mut self, key: &[u8], pages_count: usize) {
        if self.unmatched.len() < PUBLIC_MAX {
            self.unmatched.insert(key.to_vec(), pages_count);
        }
    }

    pub(super) fn is_unmatched(&self, key: &[u8]) -> bool {
        self.unmatched.get(key) == Some(&self.pages_count())
    }

    /// Returns the space with exactly this prefix, if it has been read.
    pub(super) fn at(&self, prefix: &[u8]) -> Option<&Space> {
        self.known.get(prefix)
    }

    /// Returns whether a space that has been read has private fields, or stores them.
    pub(super) fn has_seen_private_fields(&self) -> bool {
        let mut known = self.known.values();
        known.any(|space| space.has_private_fields || is_for_fields(&space.prefix))
    }

    /// Returns the spaces that have been read.
    pub(super) fn known(&self) -> impl Iterator<Item = &Space> {
        self.known.values()
    }

    /// Returns whether a space that has been read, or the page after it, begins with `start`.
    pub(super) fn continues(&self, start: &[u8]) -> bool {
        let mut above = self.known.range::<[u8], _>((Included(start), Unbounded));
        let until = self.part(start).and_then(|part| part.until.as_ref());
        let mut next = above
            .next()
            .map(|(prefix, _)| prefix)
            .into_iter()
            .chain(until);
        next.any(|prefix| prefix.starts_with(start))
    }

    pub(super) fn has_read(&self, start: &[u8]) -> bool {
        self.part(start).is_some()
    }

    /// Reads the page that begins at `start`.
    pub(super) async fn read(&mut self, start: &[u8]) -> Result<(), AskError> {
        let from = Bytes::copy_from_slice(start);
        let prefix = from.slice(..if self.is_narrow() { from.len() } else { 0 });
        let page = self.page(prefix.clone(), from.clone()).await?;

        let spaces = page.spaces.into_iter();
        self.known
            .extend(spaces.map(|space| (space.prefix.clone(), space)));
        self.parts.push(Part {
            prefix,
            from,
            until: page.next,
        });
        Ok(())
    }

    async fn page(&mut self, prefix: Bytes, from: Bytes) -> Result<Listed, AskError> {
        // The boxes keep the future of a check small, because most checks need no request.
        if self.is_scoped {
            Box::pin(self.source.agreed(prefix, from)).await
        } else {
            Box::pin(self.source.proved(from)).await
        }
    }

    fn is_narrow(&self) -> bool {
        self.is_scoped && self.parts.len() < NARROW_PAGES_MAX
    }

    fn part(&self, start: &[u8]) -> Option<&Part> {
        self.parts.iter().find(|part| {
            start.starts_with(&part.prefix)
                && part.from <= start
                && part.until.as_ref().is_none_or(|until| *until > start)
        })
    }
}

/// Returns the shortest prefix of `key` that is not below `next`. The search for the key's space
/// continues there after a page that ends before `next`.
pub(crate) fn resume<'a>(key: &'a [u8], next: &[u8]) -> Option<&'a [u8]> {
    let shared = key
        .iter()
        .zip(next)
        .take_while(|(one, other)| one == other)
        .count();
    (next <= key).then(|| &key[..next.len().min(shared + 1)])
}
