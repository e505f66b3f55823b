//! Runs several queries for a task that must also work on a ledger that has no such queries.
//!
//! A member can prove a state only shortly after it has executed the block. A scan therefore first
//! asks how far the members have executed, and waits briefly for proofs of that state.

use std::time::Duration;

use consortium_application::records::Query;
use consortium_application::{Service, offers};
use consortium_blocks::Genesis;
use consortium_client::{AskError, Page, Proved, TrustRoot, other_ledger};
use consortium_committee::Height;
use tokio::time::{Instant, sleep};

use super::{Ledger, RequestError};

/// How long to wait for the certificate of a block that the members have executed.
const CERTIFIED_WITHIN: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(10);

/// Reads states that include everything that the members had executed at the start.
pub struct Scan<'a> {
    ledger: &'a Ledger,
    rules: TrustRoot,
    /// At least one correct member has executed this many transactions.
    executed: u64,
    /// Whether a majority of the members report that the state is still that of an empty ledger.
    is_empty: bool,
}

impl<'a> Scan<'a> {
    pub async fn start(ledger: &'a Ledger) -> Result<Self, RequestError> {
        let genesis = ledger.genesis.as_ref();
        let chain = genesis.map(Genesis::chain);
        let answers = ledger.asks().ask_most(|api, limit| async move {
            let status = api.status(limit).await?;
            if chain.is_some_and(|chain| chain != status.member.chain) {
                return Err(other_ledger());
            }
            Ok(status)
        });
        let statuses = ledger.responses(answers.await)?;

        let executed = statuses.iter().map(|status| status.tip.sequence);
        let executed = ledger.asks().newest(executed, |count| *count);
        let is_empty = 2 * statuses.len() > ledger.apis().len()
            && genesis.is_none_or(|genesis| genesis.successor_of.is_none())
            && statuses.iter().all(|status| status.tip.height == Height(0));

        Ok(Self {
            ledger,
            rules: ledger.rules().await?,
            executed: executed.unwrap_or_default(),
            is_empty,
        })
    }

    /// Returns the first page, or `None` if the ledger cannot have anything that `query` asks for.
    pub async fn first(&self, query: Query) -> Result<Option<Page>, RequestError> {
        // A query would make a ledger without blocks create one.
        if !offers(self.ledger.application(), Service::Queries) || self.is_empty {
            return Ok(None);
        }

        let deadline = Instant::now() + CERTIFIED_WITHIN;
        loop {
            let page = match self.ledger.asks().query(query.clone(), &self.rules).await {
                // This is an earlier release, or another application than we assumed.
                Err(AskError::Problem(problem)) if matches!(problem.status, 404 | 422) => {
                    return Ok(None);
                }
                read => read.map_err(|error| self.failed(error))?,
            };

            if page.header().receipts.size >= self.executed || Instant::now() >= deadline {
                return Ok(Some(page));
            }
            sleep(RETRY).await;
        }
    }

    pub async fn next(&self, page: &Page) -> Result<Option<Page>, RequestError> {
        let next = self.ledger.asks().next_page(page, &self.rules).await;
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
