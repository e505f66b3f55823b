//! Reads and proves closed data, whose pages the members may have dropped.
//!
//! Dropped pages keep their digests, so a query about them has the usual proof. Whoever builds that
//! proof must supply the pages, normally from an archive. Without a member, the pages around them
//! come from an *anchor* (see `anchor`).
//!
//! Invariants:
//! - Every page that is fetched or comes from an anchor is checked against its digest before it is
//!   used. Enforced by `Walk` and `Anchor::read`.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::VerifyError;
use consortium_application::read::cursor_over;
use consortium_crypto::Digest;

use super::anchor::{self, ANCHOR_BYTES, Anchor};
use super::answer::answer;
use super::answer_terms as terms;
use super::proof::{self, Frame, PAGES_BYTES};
use crate::encoding::closing::{Closing, Phase, closed_range};
use crate::encoding::closing_request::ClosingRequest;
use crate::encoding::form::FormError;
use crate::encoding::query::{Answer, Entry, Query};
use crate::encoding::rows::{self, CLOSING, CLOSING_REQUEST, EARLIER, ENTRY, GRANT, Head, Version};
pub use crate::merkle::tree::{Fetch, PageId};
use crate::merkle::tree::{Page, Reads, Row, Tree, Walk, read_row};
use crate::state::closings::Closings;
use crate::state::trees::State;

/// The reason why closed data cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClosedError {
    /// A page is needed that could not be fetched, or that was damaged.
    #[error("{}", describe_missing(.prefix.as_deref()))]
    Missing {
        /// The closed prefix to which the page belongs, or `None` if an anchor lacks an open page.
        prefix: Option<Bytes>,
        /// The page.
        page: PageId,
    },
    /// No closing has this prefix, or it is still being sealed.
    #[error("the prefix is not closed, or is still being sealed")]
    NotSealed,
    /// The query or a stored row is invalid.
    #[error("{reason}")]
    Malformed {
        /// What is wrong.
        reason: String,
    },
}

/// Says that the data under `prefix` has left the members.
pub(crate) fn describe_missing(prefix: Option<&[u8]>) -> String {
    match prefix.map(String::from_utf8_lossy) {
        Some(prefix) => format!(
            "the prefix '{}' is closed, and its entries can be read only from an archive",
            prefix.escape_debug()
        ),
        None => "the query needs data from outside the closed prefix".to_owned(),
    }
}

impl From<FormError> for ClosedError {
    fn from(error: FormError) -> Self {
        let reason = error.to_string();
        Self::Malformed { reason }
    }
}

/// Returns the digest by which a [`PageId`] names the page `bytes`, unless that is malformed.
pub fn page_digest(bytes: &Bytes) -> Option<Digest> {
    let page = Page::from_bytes(bytes.clone()).ok()?;
    Some(page.hash())
}

/// A page of a closed prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClosedPage {
    /// Its digest and its place in the tree.
    pub id: PageId,
    /// The page.
    pub bytes: Bytes,
}

impl ClosedPage {
    /// Returns the versions in a leaf. An earlier version is never marked as erased, because only
    /// the newest version of its key records that.
    pub fn versions(&self) -> Vec<Entry> {
        if self.id.level > 0 {
            return Vec::new();
        }

        let mut cursor = cursor_over(self.bytes.get(1..).unwrap_or_default());
        let rows = std::iter::from_fn(|| read_row(&mut cursor).ok());
        let entries = rows.filter_map(|(row, body)| {
            let body = self.bytes.slice_ref(body);
            let (key, version) = match row {
                [ENTRY, key @ ..] => (key, Head::from_body(&body).ok()?.version),
                _ => (rows::key_in_earlier(row)?, Version::read(&body, 0).ok()?),
            };
            let key = self.bytes.slice_ref(key);
            let version = Some(version);
            Some(Entry { key, version })
        });
        entries.collect()
    }
}

/// Consecutive pages of a closed prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Batch {
    /// The pages in ascending order of their lower bounds, with parents before their children.
    pub pages: Vec<ClosedPage>,
    /// The start of the next batch, or `None` if this is the last.
    pub next: Option<Bytes>,
}

/// One immutable state, from which closed data can be read and copied.
#[derive(Clone, Debug)]
pub struct Source(Origin);

#[derive(Clone, Debug)]
enum Origin {
    Member {
        state: State,
        /// The index of the closings, which a past state lacks.
        closings: Option<Closings>,
    },
    Anchor(Arc<Anchor>),
}

impl Source {
    pub(crate) fn new(state: State, closings: Option<Closings>) -> Self {
        Self(Origin::Member { state, closings })
    }

    /// Returns the part of the state with the root `state_root` that `anchor` contains.
    ///
    /// # Errors
    ///
    /// Fails if the anchor is malformed or belongs to another state.
    pub fn from_anchor(state_root: &Digest, anchor: &Bytes) -> Result<Self, VerifyError> {
        let anchor = Anchor::read(state_root, anchor)?;
        Ok(Self(Origin::Anchor(Arc::new(anchor))))
    }

    /// Returns the closing that freezes `key`.
    pub fn closing_of(&self, key: &[u8]) -> Option<Closing> {
        let mut lengths = match self.index() {
            Some(index) => index
                .of(key)
                .map(|(prefix, _)| prefix.len()..=prefix.len())?,
            None => 1..=key.len(),
        };

        self.walk(usize::MAX, &|_| None, |walk| {
            lengths.find_map(|length| {
                let body = walk.body(&rows::row(CLOSING, &key[..length])).ok()??;
                Closing::read(&key[..length], &body).ok()
            })
        })
    }

    /// Returns whether the newest version of `key` would be in a page that has been dropped.
    pub fn is_dropped(&self, key: &[u8]) -> bool {
        self.tree().is_dropped(&rows::row(ENTRY, key))
    }

    /// Returns whether the members have begun to drop the prefix that contains `key`.
    pub(crate) fn is_released(&self, key: &[u8]) -> bool {
        let phase = match self.index() {
            Some(index) => index.of(key).map(|(_, phase)| phase),
            None => self.closing_of(key).map(|closing| closing.phase),
        };
        phase >= Some(Phase::Dropping)
    }

    /// Returns the closings that have not ended, if this is a member's newest state.
    pub fn unfinished(&self) -> Vec<Closing> {
        let all = self.index().into_iter();
        let all = all.flat_map(|index| index.unfinished().values());
        all.map(|closing| Closing::clone(closing)).collect()
    }

    /// Returns all closings in the order of their prefixes, if this is a member's state.
    pub fn closings(&self) -> Vec<Closing> {
        self.all_rows(CLOSING, Closing::read)
    }

    /// Returns the requests for closings that had not expired at the time of this state, in the
    /// order of their prefixes, if this is a member's state.
    pub fn requests(&self) -> Vec<ClosingRequest> {
        self.all_rows(CLOSING_REQUEST, ClosingRequest::read)
    }

    fn all_rows<T>(&self, kind: u8, read: fn(&[u8], &[u8]) -> Result<T, FormError>) -> Vec<T> {
        let mut all = Vec::new();
        if let Origin::Member { state, .. } = &self.0 {
            state.tree.scan(&[kind], |row, body| {
                all.extend(read(&row[1..], &body).ok());
                true
            });
        }
        all
    }

    /// Returns the row keys of the grants that this state has for the confidential space around
    /// `prefix`. A grant never changes, so these tell whom an anchor serves.
    pub fn grant_rows(&self, prefix: &[u8]) -> BTreeSet<Bytes> {
        self.walk(usize::MAX, &|_| None, |walk| {
            let mut found = BTreeSet::new();
            let Ok(Some(space)) = terms::confidential(&walk, prefix) else {
                return found;
            };

            // An anchor that has reached its size limit lacks the last grants.
            let start = rows::row(GRANT, &space.id);
            let mut add =
                |row: &Row| Ok(row.key().starts_with(&start) && found.insert(row.key().clone()));
            walk.scan(&start, &mut add).ok();
            found
        })
    }

    /// Returns the proof for `query`. A result that has reached a missing page ends there.
    ///
    /// # Errors
    ///
    /// Fails if the query is invalid, or if it begins in a closed prefix and a page is missing
    /// before the first item is found.
    pub fn prove(&self, query: &Query, fetch: Fetch<'_>) -> Result<Vec<u8>, ClosedError> {
        let bytes = query.to_bytes()?;
        self.walk(PAGES_BYTES, fetch, |walk| {
            // The query can also fail if this ledger inherited malformed rows from a faulty earlier
            // ledger. In that case, return the proof anyway and let the verifier reject it.
            self.run(&walk, query)?;
            Ok(proof::encode(&bytes, &self.frame(), &walk)?)
        })
    }

    /// Returns the result that [`Source::prove`] proves.
    ///
    /// # Errors
    ///
    /// Fails like [`Source::prove`].
    pub fn answer(&self, query: &Query, fetch: Fetch<'_>) -> Result<Answer, ClosedError> {
        query.to_bytes()?;
        self.walk(PAGES_BYTES, fetch, |walk| {
            self.run(&walk, query)?.ok_or_else(|| self.failure(&walk))
        })
    }

    /// Returns the anchor for the closing of `prefix` in this state.
    ///
    /// # Errors
    ///
    /// Fails unless the closing has been sealed.
    pub fn anchor(&self, prefix: &[u8]) -> Result<Vec<u8>, ClosedError> {
        let closing = self.sealed(prefix)?;
        self.walk(ANCHOR_BYTES, &|_| None, |walk| {
            anchor::read_around(&walk, &closing).map_err(|_| self.failure(&walk))?;
            Ok(anchor::encode(self.tree().level(), &self.frame(), &walk)?)
        })
    }

    /// Returns about `bytes_max` bytes of the pages of the closing of `prefix`, starting with the
    /// leaf that contains the row key `from`. The ancestors of that leaf come first, so that each
    /// batch can be verified on its own.
    ///
    /// # Errors
    ///
    /// Fails unless the closing has been sealed, or if a page is missing.
    pub fn pages(
        &self,
        prefix: &[u8],
        from: &[u8],
        bytes_max: usize,
        fetch: Fetch<'_>,
    ) -> Result<Batch, ClosedError> {
        let closing = self.sealed(prefix)?;

        let bytes = Cell::new(0);
        let is_after_leaf = Cell::new(false);
        // A batch ends after a leaf. The next one would otherwise repeat a page with its own bound.
        let is_wanted = || !is_after_leaf.get() || bytes.get() < bytes_max;

        self.walk(usize::MAX, fetch, |walk| {
            let mut batch = Batch::default();
            for pinned in &closing.ranges {
                let range = closed_range(prefix, pinned.key_length);
                if range.end[..] <= *from || batch.next.is_some() {
                    continue;
                }

                let add = |id: PageId, page: Page| {
                    bytes.update(|bytes| bytes + page.bytes().len());
                    is_after_leaf.set(id.level == 0);
                    let bytes = page.bytes().clone();
                    batch.pages.push(ClosedPage { id, bytes });
                };
                let next = walk.each_page(&range.start, pinned.level, from, is_wanted, add);
                batch.next = next.map_err(|_| self.failure(&walk))?;
            }
            Ok(batch)
        })
    }

    fn sealed(&self, prefix: &[u8]) -> Result<Closing, ClosedError> {
        let closing = self.closing_of(prefix);
        let closing =
            closing.filter(|closing| closing.prefix == prefix && closing.phase > Phase::Sealing);
        closing.ok_or(ClosedError::NotSealed)
    }

    /// Runs `query`. Returns `None` if it meets a malformed row.
    fn run(&self, walk: &Walk<'_>, query: &Query) -> Result<Option<Answer>, ClosedError> {
        let found = answer(walk, query).ok();

        let is_empty = |found: &Answer| {
            let next = found.next.clone();
            let empty = Answer {
                next,
                ..Answer::default()
            };
            *found == empty
        };

        // A listing that begins before a closed prefix must get a page, even an empty one, because
        // its end tells the client where to look for the closing.
        let begins_before = || {
            matches!(query, Query::List(range, _) | Query::Diff(range, ..)
                | Query::Histories { range, .. }
                if !self.is_released(Ord::max(&range.prefix, &range.from)))
        };
        let is_useless = |found: &Answer| is_empty(found) && !begins_before();

        if walk.lacking().is_some() && found.as_ref().is_none_or(is_useless) {
            return Err(self.failure(walk));
        }
        Ok(found)
    }

    /// Returns the reason why a read on `walk` has failed.
    fn failure(&self, walk: &Walk<'_>) -> ClosedError {
        let Some(page) = walk.lacking() else {
            return FormError::Rule("a stored row is malformed").into();
        };

        let closing = match &page.low[..] {
            [ENTRY, key @ ..] | [EARLIER, _, _, key @ ..] => self.closing_of(key),
            _ => None,
        };
        let prefix = closing.map(|closing| closing.prefix);
        ClosedError::Missing { prefix, page }
    }

    fn walk<T>(&self, bytes_max: usize, fetch: Fetch<'_>, read: impl FnOnce(Walk<'_>) -> T) -> T {
        let walk = Walk::of_tree(self.tree(), bytes_max).fetching(fetch);
        match &self.0 {
            Origin::Member { .. } => read(walk),
            Origin::Anchor(anchor) => read(walk.knowing(&anchor.pages)),
        }
    }

    fn tree(&self) -> &Tree {
        match &self.0 {
            Origin::Member { state, .. } => &state.tree,
            Origin::Anchor(anchor) => &anchor.tree,
        }
    }

    fn frame(&self) -> Frame {
        match &self.0 {
            Origin::Member { state, .. } => Frame::of(state),
            Origin::Anchor(anchor) => anchor.frame.clone(),
        }
    }

    fn index(&self) -> Option<&Closings> {
        match &self.0 {
            Origin::Member { closings, .. } => closings.as_ref(),
            Origin::Anchor(_) => None,
        }
    }
}
