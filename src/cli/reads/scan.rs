//! Runs several queries for a command that must also work on a ledger that has no such queries.

use super::proved::{self, Progress};
use crate::application::records::Query;
use crate::application::{Service, offers};
use crate::cli::failure::Failure;
use crate::cli::target::Targets;
use crate::client::{AskError, Page, Rules};

/// Reads states that include everything that the members had executed at the start.
pub(crate) struct Scan<'a> {
    targets: &'a Targets,
    progress: Progress,
    rules: Rules,
}

impl<'a> Scan<'a> {
    pub(crate) async fn start(targets: &'a Targets) -> Result<Self, Failure> {
        let progress = Progress::ask(targets).await?;
        let rules = targets.rules().await?;
        Ok(Self {
            targets,
            progress,
            rules,
        })
    }

    /// Returns the first page, or `None` if the ledger cannot have anything that `query` asks for.
    pub(crate) async fn first(&self, query: Query) -> Result<Option<Page>, Failure> {
        // A query would make a ledger without blocks create one.
        if !offers(self.targets.application(), Service::Queries) || self.progress.is_at_genesis {
            return Ok(None);
        }

        let read = async || self.targets.asks().query(query.clone(), &self.rules).await;
        match self.progress.try_read(read).await {
            // This is an earlier release, or another application than we assumed.
            Err(AskError::Problem(problem)) if matches!(problem.status, 404 | 422) => Ok(None),
            read => read
                .map(Some)
                .map_err(|error| proved::failure(self.targets, &error)),
        }
    }

    pub(crate) async fn next(&self, page: &Page) -> Result<Option<Page>, Failure> {
        let next = self.targets.asks().next_page(page, &self.rules).await;
        next.map_err(|error| proved::failure(self.targets, &error))
    }

    pub(crate) async fn each_page(
        &self,
        query: Query,
        mut visit: impl FnMut(&Page),
    ) -> Result<(), Failure> {
        let mut next = self.first(query).await?;
        while let Some(page) = next {
            visit(&page);
            next = self.next(&page).await?;
        }
        Ok(())
    }
}
