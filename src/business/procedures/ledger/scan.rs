//! Runs several queries for a task that must also work on a ledger that has no such queries.

use bytes::Bytes;
use consortium_application::{Service, offers};
use consortium_client::{AskError, Page, TrustRoot};
use consortium_records::{Answer, Closing, LIMIT_MAX, Query, Range, Space};

use super::{Clients, Ledger, Progress, RequestError};

/// Reads states that include everything that the members had executed at the start.
pub struct Scan<'a> {
    ledger: &'a Ledger,
    rules: TrustRoot,
    progress: Progress,
}

impl<'a> Scan<'a> {
    pub async fn start(ledger: &'a Ledger) -> Result<Self, RequestError> {
        let progress = Progress::ask(ledger).await?;
        Ok(Self {
            ledger,
            rules: ledger.rules().await?,
            progress,
        })
    }

    /// Returns the first page, or `None` if the ledger cannot have anything that `query` asks for.
    pub async fn first(&self, query: Query) -> Result<Option<Page>, RequestError> {
        let genesis = self.ledger.genesis.as_ref();
        let has_queries = genesis
            .is_none_or(|genesis| offers(genesis.parameters.application_name(), Service::Queries));
        // A query would make a ledger without blocks create one.
        if !has_queries || self.progress.is_at_genesis {
            return Ok(None);
        }

        let members = self.ledger.records_asks();
        let read = || members.query(query.clone(), &self.rules);
        match self.progress.read(read).await {
            Ok(page) => Ok(Some(page)),
            // The ledger has another application than we assumed.
            Err(AskError::Problem(problem)) if matches!(problem.status, 404 | 422) => Ok(None),
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Returns the first page's answer, which is empty if there is no page.
    pub async fn answer(&self, query: Query) -> Result<Answer, RequestError> {
        Ok(self
            .first(query)
            .await?
            .map(|page| page.answer)
            .unwrap_or_default())
    }

    /// Returns the current value of `key`.
    pub async fn value(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, RequestError> {
        let mut answer = self.answer(Query::Get(key.into(), None)).await?;
        Ok(answer.entries.pop().and_then(|entry| entry.version?.value))
    }

    /// Returns the first closing that overlaps `prefix`.
    pub(crate) async fn closing(&self, prefix: &Bytes) -> Result<Option<Closing>, RequestError> {
        let query = Query::Closings(Range::of(prefix.clone())).limited(1);
        Ok(self.answer(query).await?.closings.pop())
    }

    /// Returns the `items` of all pages.
    pub async fn all<T: Clone>(
        &self,
        query: Query,
        items: impl Fn(&Answer) -> &Vec<T>,
    ) -> Result<Vec<T>, RequestError> {
        let mut all = Vec::new();
        let add = |page: &Page| all.extend_from_slice(items(&page.answer));
        self.each_page(query.limited(LIMIT_MAX), add).await?;
        Ok(all)
    }

    /// Returns the spaces that overlap `prefix`.
    pub async fn spaces(&self, prefix: impl Into<Bytes>) -> Result<Vec<Space>, RequestError> {
        self.all(Query::Spaces(Range::of(prefix)), |answer| &answer.spaces)
            .await
    }

    /// Returns the closings that overlap `prefix`.
    pub(crate) async fn closings(
        &self,
        prefix: impl Into<Bytes>,
    ) -> Result<Vec<Closing>, RequestError> {
        self.all(Query::Closings(Range::of(prefix)), |answer| {
            &answer.closings
        })
        .await
    }

    pub async fn next(&self, page: &Page) -> Result<Option<Page>, RequestError> {
        let next = self
            .ledger
            .records_asks()
            .next_page(page, &self.rules)
            .await;
        next.map_err(|error| self.failed(error))
    }

    pub async fn each_page(
        &self,
        query: Query,
        mut visit: impl FnMut(&Page),
    ) -> Result<(), RequestError> {
        let mut next = self.first(query).await?;
        while let Some(page) = next {
            visit(&page);
            next = self.next(&page).await?;
        }
        Ok(())
    }

    fn failed(&self, error: AskError) -> RequestError {
        if self.ledger.genesis.is_some()
            && let AskError::Malformed(reason) = error
        {
            return RequestError::Unverified { reason };
        }
        self.ledger.unserved(error)
    }
}
