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
//!   `a_search_among_many_spaces_does_not_send_the_name`.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use consortium_confidential::PRIVATE;

use crate::AskError;
use crate::private_prefix::is_private;

/// The size of a page. It is small because the proof of one space can have several KiB.
pub(crate) const PAGE_SPACES: u16 = 16;
/// For a narrow token, a member reads past all the spaces that the token may not see, so requests
/// name a prefix. After this many, it is cheaper to ask without one.
const NARROW_PAGES_MAX: usize = 16;

/// The properties of a space that the check uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Space {
    pub(super) prefix: Bytes,
    pub(super) is_forgettable: bool,
    pub(super) is_once: bool,
    pub(super) has_private_fields: bool,
}

impl Space {
    /// Returns whether any of its values must not be signed as they are.
    pub(super) fn is_protected(&self) -> bool {
        self.is_forgettable || self.has_private_fields || is_private(&self.prefix)
    }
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
    /// Whether any space is protected, once the list has been searched for one.
    has_protected: Option<bool>,
    is_scoped: bool,
}

impl<S: SpaceSource> Spaces<S> {
    pub(super) fn new(source: S) -> Self {
        Self {
            source,
            known: BTreeMap::new(),
            parts: Vec::new(),
            has_protected: None,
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

            if let Some(space) = self.known_around(key) {
                return Ok(Some(space.clone()));
            }

            let until = self.part(start).and_then(|part| part.until.as_ref());
            next = until.and_then(|until| resume(key, until));
        }

        Ok(None)
    }

    /// Returns the space that contains `key`, if it has been read.
    pub(super) fn known_around(&self, key: &[u8]) -> Option<&Space> {
        let mut below = self.known.range::<[u8], _>((Unbounded, Included(key)));
        let (prefix, space) = below.next_back()?;
        key.starts_with(prefix).then_some(space)
    }

    /// Returns whether the ledger has a protected space, and reads the list until it finds one. The
    /// list must be proved, because a faulty member could otherwise continue it forever.
    pub(super) async fn has_protected(&mut self) -> Result<bool, AskError> {
        assert!(!self.is_scoped, "a narrow token gets no proof of the list");

        let mut next = Some(Bytes::new());
        while self.has_protected.is_none() {
            if self.known.values().any(Space::is_protected) {
                self.has_protected = Some(true);
            } else if let Some(start) = next {
                if !self.has_read(&start) {
                    self.read(&start).await?;
                }
                next = self.part(&start).and_then(|part| part.until.clone());
            } else {
                self.has_protected = Some(false);
            }
        }
        Ok(self.has_protected == Some(true))
    }

    /// Returns whether the ledger has a space under `_private/`.
    pub(super) async fn has_confidential(&mut self) -> Result<bool, AskError> {
        if !self.has_read(PRIVATE.as_bytes()) {
            self.read(PRIVATE.as_bytes()).await?;
        }

        let next = self.parts.iter().filter_map(|part| part.until.as_ref());
        let mut prefixes = self.known.keys().chain(next);
        Ok(prefixes.any(|prefix| is_private(prefix)))
    }

    /// Returns whether all spaces have been read, and none of them is protected.
    pub(super) fn are_all_ordinary(&self) -> bool {
        self.has_protected == Some(false)
    }

    fn has_read(&self, start: &[u8]) -> bool {
        self.part(start).is_some()
    }

    /// Reads the page that begins at `start`.
    async fn read(&mut self, start: &[u8]) -> Result<(), AskError> {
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
    let shared = shared_bytes(key, next);
    (next <= key).then(|| &key[..next.len().min(shared + 1)])
}

/// Returns the length of the common prefix of two keys.
pub(crate) fn shared_bytes(one: &[u8], other: &[u8]) -> usize {
    let pairs = one.iter().zip(other);
    pairs.take_while(|(one, other)| one == other).count()
}
