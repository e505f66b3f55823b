//! Runs several queries for a task that must also work on a ledger that has no such queries.

use consortium_application::{Service, offers};
use consortium_client::{AskError, Page, TrustRoot};
use consortium_records::Query;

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
        match error {
            AskError::Malformed(reason) if self.ledger.genesis.is_some() => {
                RequestError::Unverified { reason }
            }
            AskError::Malformed(_)
            | AskError::Broken(_)
            | AskError::Silent
            | AskError::Problem(_) => self.ledger.unserved(error),
        }
    }
}
