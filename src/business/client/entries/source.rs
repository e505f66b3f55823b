//! Where entries are read from: the members, or an archive that this process reads itself.
//!
//! Both give verified pages, so everything above this module treats them alike.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_records::{Closing, Query, Range, digest_in};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::Error;
use crate::confidential::{Fetched, Pages, Verified};
use crate::read::shared_queries::SharedQueries;
use crate::{
    AskError, CertifiedValue, Client, ClientError, Members, Page, TrustRoot, closing_query,
    dropped_at,
};

/// How long a read waits for the certificate of a block that the members have executed.
const CERTIFIED_WITHIN: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(10);

/// An archive or one of its closed books. The methods may block, and verify what they return.
pub trait Source: Send + Sync {
    /// Returns what the source is verified against.
    fn trust(&self) -> &TrustRoot;

    /// Returns one page of the answer to `query`. All pages must come from the same state.
    fn page(&self, query: &Query) -> Result<Page, Error>;

    /// Returns the Merkle map's proof for `key`, or `None` if only a query can prove its value.
    fn map_proof(&self, key: &[u8]) -> Result<Option<Proof>, Error>;

    /// Looks for the forgettable value of `key` with the salted digest `digest`.
    fn forgettable(&self, key: &[u8], digest: Digest) -> Result<SaltedValue, Error>;

    /// Returns the closed book that has all keys under `prefix`, if this is an archive with one.
    fn book(&self, prefix: &[u8]) -> Result<Option<Arc<dyn Source>>, Error>;
}

/// The result of looking for a forgettable value.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum SaltedValue {
    /// The salt and the value, which match the salted digest.
    Found([u8; 32], Bytes),
    /// The value was erased.
    Forgotten,
    /// The value is not there, although it was not erased.
    Missing,
}

#[derive(Clone)]
pub(super) enum Origin {
    Members(Arc<Live>),
    Archive(Arc<dyn Source>),
}

/// The running members.
pub(super) struct Live {
    pub(super) pages: Verified,
    /// The client, whose other calls also learn how far the chain has come.
    client: Option<Client>,
    queries: SharedQueries,
    /// A number of transactions that the members have executed, but may not have certified yet.
    executed: AtomicU64,
}

/// What the ledger stores for a closed key, according to f + 1 members.
pub(super) struct ClosedValue {
    /// `None` if the key is absent.
    pub(super) stored: Option<Bytes>,
    pub(super) height: Height,
}

impl Live {
    /// Returns the members, or fails if the client's transport has no addresses for them.
    pub(super) fn members(&self) -> Result<&Members, Error> {
        if self.client.is_some() && self.pages.members.current_apis().is_empty() {
            return Err(Error::unsupported(
                "entries need a transport with the HTTP addresses of the members",
            ));
        }
        Ok(&self.pages.members)
    }

    /// Returns the greatest height that these entries or their client have seen.
    fn known_height(&self) -> Height {
        let client = self.client.as_ref();
        let known = client.map_or(Height(0), |client| client.shared.known_height());
        known.max(self.pages.floor())
    }

    async fn page(&self, query: Query, is_shared: bool) -> Result<Page, Error> {
        let members = self.members()?;
        let rules = &self.pages.rules;
        let known = self.known_height();
        let executed = self.executed.load(Ordering::Relaxed);

        let query = &query;
        let read = |floor: Height| async move {
            let known = floor.max(known);
            let query = query.clone();
            if is_shared {
                return self.queries.query_since(members, known, query, rules).await;
            }
            members.query_since(known, query, rules).await
        };

        let start = Instant::now();
        loop {
            let page = self.pages.recent(read).await?;
            if page.sequence >= executed || start.elapsed() >= CERTIFIED_WITHIN {
                return Ok(page);
            }

            sleep(RETRY).await;
        }
    }

    async fn value(&self, key: &[u8]) -> Result<CertifiedValue, Error> {
        let members = self.members()?;
        let read = |_| members.certified(key, &self.pages.rules);
        Ok(self.pages.recent(read).await?)
    }

    /// Returns whether enough members say that `key` is absent, for a token that gets no proof.
    pub(super) async fn agrees_on_absence(&self, key: &[u8]) -> Result<bool, Error> {
        let faults = self.pages.rules.faults();
        let absence = self
            .members()?
            .agreed_absence(key, faults, self.known_height());
        Ok(Box::pin(absence).await?.is_some())
    }

    /// Returns what enough members store for the closed `key`, for a token that gets no proof.
    /// Returns `None` if too few of them serve it.
    pub(super) async fn closed_value(&self, key: &[u8]) -> Option<ClosedValue> {
        let members = self.members().ok()?;
        let agreed = members.agreed_closed_value(key, &self.pages.rules, self.known_height());
        let agreed = Box::pin(agreed).await?;

        let stored = match &agreed.value {
            Some(text) => Some(agreed.encoding.read(text)?.into()),
            None => None,
        };
        let height = agreed.height;
        Some(ClosedValue { stored, height })
    }

    /// Returns whether enough members say that `key` is closed, for a token that gets no proof.
    pub(super) async fn agrees_on_closing(&self, key: &[u8]) -> Result<bool, Error> {
        let faults = self.pages.rules.faults();
        Ok(Box::pin(self.members()?.agree_on_closing(key, faults)).await)
    }

    async fn forgettable(&self, key: &[u8], stand_in: &[u8]) -> Result<SaltedValue, Error> {
        let faults = self.pages.rules.faults();
        let found = self.members()?.confirmed_forgettable(key, stand_in, faults);
        match found.await {
            Ok(Some((salt, value))) => Ok(SaltedValue::Found(salt, value)),
            Ok(None) => Ok(SaltedValue::Forgotten),
            Err(AskError::Problem(problem)) if problem.status == 404 => Ok(SaltedValue::Missing),
            Err(error) => Err(error.into()),
        }
    }
}

// The futures are boxed, because they would otherwise make those of all callers very large.
impl Origin {
    pub(super) fn of_members(members: Members, trust: TrustRoot) -> Self {
        Self::Members(Arc::new(Live {
            pages: Verified::new(members, trust),
            client: None,
            queries: SharedQueries::new(),
            executed: AtomicU64::new(0),
        }))
    }

    pub(super) fn of_client(client: &Client) -> Self {
        let shared = &client.shared;
        let apis = shared.known_members().transport.doors().to_vec();
        let members = Members::new(apis, shared.options.limit);
        Self::Members(Arc::new(Live {
            pages: Verified::new(members, shared.rules.clone()),
            client: Some(client.clone()),
            queries: shared.queries.clone(),
            executed: AtomicU64::new(0),
        }))
    }

    pub(super) fn trust(&self) -> &TrustRoot {
        match self {
            Self::Members(live) => &live.pages.rules,
            Self::Archive(source) => source.trust(),
        }
    }

    /// Returns the members, unless this is an archive.
    pub(super) fn members(&self) -> Option<&Members> {
        match self {
            Self::Members(live) => live.members().ok(),
            Self::Archive(_) => None,
        }
    }

    pub(super) fn include(&self, height: Height) {
        if let Self::Members(live) = self {
            live.pages.include(height);
        }
    }

    pub(super) fn include_executed(&self, count: u64) {
        if let Self::Members(live) = self {
            live.executed.fetch_max(count, Ordering::Relaxed);
        }
    }

    /// Returns the first page of the answer to `query`, from the newest state.
    pub(super) fn page(&self, query: Query) -> BoxFuture<'_, Result<Page, Error>> {
        match self {
            Self::Members(live) => Box::pin(live.page(query, false)),
            Self::Archive(source) => Box::pin(blocking(source, move |source| source.page(&query))),
        }
    }

    /// Like [`Origin::page`], but shares a request with the queries that are made at the same time.
    pub(super) fn shared_page(&self, query: Query) -> BoxFuture<'_, Result<Page, Error>> {
        match self {
            Self::Members(live) => Box::pin(live.page(query, true)),
            Self::Archive(_) => self.page(query),
        }
    }

    /// Returns a page of the answer to `query` in the state at `height`, which an earlier page had.
    pub(super) fn page_in(
        &self,
        height: Height,
        query: Query,
    ) -> BoxFuture<'_, Result<Page, Error>> {
        let Self::Members(live) = self else {
            return self.page(query);
        };
        Box::pin(async move {
            Ok(live
                .members()?
                .query_in(height, query, self.trust())
                .await?)
        })
    }

    /// Returns the page after `page` from the same state, or `None` after the last one.
    pub(super) fn page_after<'a>(
        &'a self,
        page: &'a Page,
    ) -> BoxFuture<'a, Result<Option<Page>, Error>> {
        Box::pin(async move {
            if let Self::Members(live) = self {
                return Ok(live.members()?.next_page(page, self.trust()).await?);
            }

            match page.query.after(&page.answer) {
                Some(query) => self.page(query).await.map(Some),
                None => Ok(None),
            }
        })
    }

    /// Returns the stored value of `key` as the Merkle map proves it, which needs no query.
    pub(super) fn value<'a>(
        &'a self,
        key: &'a Bytes,
    ) -> BoxFuture<'a, Result<CertifiedValue, Error>> {
        let source = match self {
            Self::Members(live) => return Box::pin(live.value(key)),
            Self::Archive(source) => source,
        };

        let key = key.clone();
        Box::pin(blocking(source, move |source| {
            let check = |proof: &Proof| source.trust().check_proof(proof);
            Ok(CertifiedValue::of(source.map_proof(&key)?, &key, check)?)
        }))
    }

    /// Looks for the forgettable value behind `stand_in`, which the ledger stores under `key`.
    pub(super) fn forgettable<'a>(
        &'a self,
        key: &'a [u8],
        stand_in: &'a [u8],
    ) -> BoxFuture<'a, Result<SaltedValue, Error>> {
        let source = match self {
            Self::Members(live) => return Box::pin(live.forgettable(key, stand_in)),
            Self::Archive(source) => source,
        };

        let key = Bytes::copy_from_slice(key);
        let digest = digest_in(stand_in);
        Box::pin(blocking(source, move |source| match digest {
            Some(digest) => source.forgettable(&key, digest),
            None => Ok(SaltedValue::Missing),
        }))
    }

    /// Returns the prefix of the forgettable space that contains `key` at `height` or later.
    pub(super) fn forgettable_prefix<'a>(
        &'a self,
        key: &'a Bytes,
        height: Height,
    ) -> BoxFuture<'a, Result<Option<Bytes>, Error>> {
        Box::pin(async move {
            let prefix = if let Self::Members(live) = self {
                // This also works for a token that gets no proof of the spaces.
                let members = live.members()?;
                members
                    .forgettable_prefix(key, height, self.trust())
                    .await?
            } else {
                let page = self.page(Query::Spaces(Range::of(key.clone()))).await?;
                let spaces = page.answer.spaces.into_iter();
                let forgettable = spaces.filter(|space| space.rules.is_forgettable);
                let mut prefixes = forgettable.map(|space| space.prefix);
                prefixes.find(|prefix| key.starts_with(prefix))
            };
            if prefix.is_some() {
                return Ok(prefix);
            }

            // Closed entries outlast their space.
            let closed = self.closing_at(&Query::Get(key.clone(), None)).await;
            let closed = closed.filter(|(closing, _)| closing.is_forgettable);
            Ok(closed.map(|(closing, _)| closing.prefix))
        })
    }

    /// Returns the closing in which `query` starts and the page that proves it, if the members have
    /// begun to drop its keys. A ledger that cannot be asked about closings counts as having none.
    pub(super) async fn closing_at(&self, query: &Query) -> Option<(Closing, Page)> {
        let page = self.page(closing_query(query)?).await.ok()?;
        let closing = dropped_at(query, &page)?.clone();
        Some((closing, page))
    }

    /// Returns the closed book that has all keys under `prefix`, if this is an archive with one.
    pub(super) async fn book(&self, prefix: &Bytes) -> Result<Option<Self>, Error> {
        let Self::Archive(source) = self else {
            return Ok(None);
        };

        let prefix = prefix.clone();
        let book = blocking(source, move |source| source.book(&prefix)).await?;
        Ok(book.map(Self::Archive))
    }

    /// Adds the committee changes since genesis to a proof that is about to be saved.
    pub(super) fn complete<'a>(&'a self, proof: &'a mut Proof) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if let Self::Members(live) = self {
                live.members()?.complete(proof, self.trust()).await?;
            }
            Ok(())
        })
    }
}

impl Pages for Origin {
    type Error = Error;

    async fn first(&self, query: Query) -> Result<Page, Error> {
        // Values that are opened at the same time all ask for their spaces and grants.
        if matches!(query, Query::Spaces(_) | Query::Confidential { .. }) {
            return self.shared_page(query).await;
        }
        self.page(query).await
    }

    async fn next(&self, page: &Page) -> Result<Option<Page>, Error> {
        self.page_after(page).await
    }

    async fn envelope(&self, key: &[u8], stand_in: &[u8]) -> Result<Fetched, Error> {
        Ok(match self.forgettable(key, stand_in).await? {
            SaltedValue::Found(_, value) => Fetched::Envelope(value),
            SaltedValue::Forgotten => Fetched::Forgotten,
            SaltedValue::Missing => Fetched::Lacking,
        })
    }

    fn is_local(&self) -> bool {
        matches!(self, Self::Archive(_))
    }
}

/// Runs `read` on a thread that may block.
async fn blocking<T: Send + 'static>(
    source: &Arc<dyn Source>,
    read: impl FnOnce(&dyn Source) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let source = Arc::clone(source);
    match tokio::task::spawn_blocking(move || read(&*source)).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(ClientError::Closed.into()),
    }
}
