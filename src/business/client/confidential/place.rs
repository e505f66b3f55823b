//! Finds the confidential space of a caller's key, without sending a name that may be hidden.
//!
//! The key may end with a hidden name even if no listed space contains it: the prefix may be
//! mistyped, the space may have been removed, or a member may deny that it exists. So the client
//! never asks about the key itself. It reads the sorted spaces and then the sorted entries, which
//! are both public, and skips every part that cannot lead to the key.
//!
//! Invariants:
//! - Beyond `_private/MEMBER/`, a request has at most one byte more of the key than the key shares
//!   with the prefix of a space or with a stored key. Enforced by `existing` and `search_entries`.
//! - The number of requests for a key is bounded by its length. Asserted in `search_entries`.

use std::sync::Arc;

use bytes::Bytes;
use consortium_confidential::{Header, Names, PRIVATE};
use consortium_records::{Difference, LIMIT_MAX, Moment, Next, Query, Range, digest_in};

use super::opener::{Failed, Opener, Pages, Seen};
use super::{is_private, public_part};
use crate::verify::page::{key_of, range_of};
use crate::write::guard::{PAGE_SPACES, resume, shared_bytes};

/// Where a caller's key or prefix lies.
#[derive(Clone, Debug)]
pub(crate) enum Place {
    /// In no confidential space, and it reveals nothing that the ledger does not show already.
    Plain,
    /// In this confidential space, which may have been removed.
    Space(Arc<Seen>),
    /// In no known space, and no stored key begins with its first `public_bytes`. A query for that
    /// part therefore has the same empty answer, and the rest need not be sent.
    Unused { public_bytes: usize },
}

impl Place {
    /// Returns the part of `prefix` that the members may see.
    pub(crate) fn public_prefix(&self, prefix: &Bytes) -> Bytes {
        match self {
            Self::Space(seen) if seen.space.names == Names::Hidden => seen.space.prefix.clone(),
            Self::Unused { public_bytes } => prefix.slice(..*public_bytes),
            Self::Plain | Self::Space(_) => prefix.clone(),
        }
    }

    /// Returns whether the ledger stores a keyed hash in place of each name here.
    pub(crate) fn hides_names(&self) -> bool {
        matches!(self, Self::Space(seen) if seen.space.names == Names::Hidden)
    }

    /// Returns the range of `query` if the members are asked for its whole space instead.
    pub(crate) fn widened_range(&self, query: &Query) -> Option<Range> {
        let range = range_of(query)?;
        self.hides_names().then(|| range.clone())
    }
}

impl<P: Pages> Opener<P> {
    /// Returns the space of a caller's key.
    pub(super) async fn find(&self, key: &[u8]) -> Result<Option<Arc<Seen>>, Failed<P>> {
        Ok(match self.place(key).await? {
            Place::Space(seen) => Some(seen),
            Place::Plain | Place::Unused { .. } => None,
        })
    }

    /// Returns where a caller's key or prefix lies.
    pub(crate) async fn place(&self, key: &[u8]) -> Result<Place, Failed<P>> {
        if !is_private(key) || key == PRIVATE.as_bytes() {
            return Ok(Place::Plain);
        }
        if let Some(seen) = self.recently_seen(key) {
            return Ok(Place::Space(seen));
        }
        if self.pages.is_local() {
            return Ok(self.load(key, 1).await?.map_or(Place::Plain, Place::Space));
        }

        // Looking for an existing space may have shown that the known one has been removed.
        let existing = self.existing(key).await?;
        if let Some(seen) = existing.or_else(|| self.recently_seen(key)) {
            return Ok(Place::Space(seen));
        }

        // This rare step has a large future.
        Box::pin(self.search_entries(key)).await
    }

    /// Returns where the key or the prefix of `query` lies.
    pub(crate) async fn place_of(&self, query: &Query) -> Result<Place, Failed<P>> {
        let prefix = range_of(query).map(|range| &range.prefix);
        match prefix.or(key_of(query)) {
            Some(key) => self.place(key).await,
            None => Ok(Place::Plain),
        }
    }

    /// Returns `query` as the members may see it, given the `place` of its key or prefix.
    pub(crate) async fn stored_query_at(
        &self,
        place: &Place,
        mut query: Query,
    ) -> Result<Query, Failed<P>> {
        if let Query::Get(key, _) | Query::History { key, .. } | Query::Provenance { key, .. } =
            &mut query
        {
            *key = match place {
                Place::Space(seen) => self.stored_key_in(seen, key).await?,
                Place::Plain | Place::Unused { .. } => place.public_prefix(key),
            };
        } else if let Query::List(range, _)
        | Query::Diff(range, ..)
        | Query::Histories { range, .. } = &mut query
            && (place.hides_names() || matches!(place, Place::Unused { .. }))
        {
            *range = Range::of(place.public_prefix(&range.prefix));
            range.limit = LIMIT_MAX;
        }

        Ok(query)
    }

    /// Reads the space of a caller's key from the newest state, unless it has been removed.
    pub(super) async fn existing(&self, key: &[u8]) -> Result<Option<Arc<Seen>>, Failed<P>> {
        let exists = |seen: &Arc<Seen>| !seen.space.is_removed;
        if let Some(known) = self.known(key).filter(exists) {
            let again = self.load(&known.space.prefix, known.space.epoch).await?;
            if let Some(seen) = again.filter(exists) {
                return Ok(Some(seen));
            }
        }

        let Some(end) = memchr::memchr_iter(b'/', key).nth(1) else {
            return Ok(None);
        };

        let mut range = Range::of(Bytes::copy_from_slice(&key[..=end]));
        range.limit = PAGE_SPACES;
        loop {
            let answer = self.first(Query::Spaces(range.clone())).await?.answer;
            let mut prefixes = answer.spaces.iter().map(|space| &space.prefix);
            if let Some(prefix) =
                prefixes.find(|prefix| prefix.len() > end && key.starts_with(prefix))
            {
                return Ok(self.load(prefix, 1).await?.filter(exists));
            }

            match answer.next {
                Some(Next::Key(next)) if let Some(from) = resume(key, &next) => {
                    range.from = Bytes::copy_from_slice(from);
                }
                Some(_) | None => return Ok(None),
            }
        }
    }

    /// Places a key that no listed space contains, by looking at the stored keys near it. One of
    /// them may lie in a removed space, or be a plain key from before format 3.
    async fn search_entries(&self, key: &[u8]) -> Result<Place, Failed<P>> {
        let key = Bytes::copy_from_slice(key);
        let prefix = public_part(key.clone());
        let mut public_bytes = prefix.len();

        loop {
            // Unlike a listing, a diff from the beginning of time also has the deleted keys.
            let range = Range {
                prefix: prefix.clone(),
                from: key.slice(..public_bytes),
                limit: 1,
            };
            let page = self.first(Query::Diff(range, Moment::Time(0), None));
            let mut answer = page.await?.answer;

            let nearest = answer.differences.pop();
            let may_be_sealed = nearest.as_ref().and_then(is_sealed);
            let stored_key = match (nearest, answer.next) {
                (Some(difference), _) => difference.key,
                // The page has ended at a closed prefix.
                (None, Some(Next::Key(next))) => next,
                (None, Some(Next::Version(_)) | None) => break,
            };

            // A plain read is spared the request for a space unless there is a sign of one.
            if may_be_sealed.unwrap_or(self.public().is_some())
                && let Some(seen) = self.of_stored(&stored_key, 1).await?
                && key.starts_with(&seen.space.prefix)
            {
                return Ok(Place::Space(seen));
            }
            if stored_key.starts_with(&key) {
                return Ok(Place::Plain);
            }

            // If the stored key differs within the part that was sent, none begins with that part.
            let longer = shared_bytes(&key, &stored_key) + 1;
            if longer <= public_bytes {
                break;
            }

            assert!(
                longer <= key.len(),
                "the stored key does not begin with the key"
            );
            public_bytes = longer;
            if stored_key > key {
                break;
            }
        }

        if public_bytes == key.len() {
            return Ok(Place::Plain);
        }
        Ok(Place::Unused { public_bytes })
    }
}

/// Returns whether the newest value of a key looks encrypted, or `None` if it has no value.
fn is_sealed(difference: &Difference) -> Option<bool> {
    let version = difference.after.as_ref()?.version.as_ref()?;
    let value = version.value.as_ref()?;
    Some(Header::read(value).is_ok() || digest_in(value).is_some())
}
