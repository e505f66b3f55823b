//! Queries the members, and verifies the proofs in their responses.

use consortium_procedures::ledger::Progress;

use crate::application::records::Query;
use crate::cli::shared::reads::{proved, source};
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;
use crate::cli::shell::target::Targets;
use crate::client::{Page, Rules};

/// The members to query, and the rules that their proofs are verified against.
pub(crate) struct Reader {
    pub(crate) targets: Targets,
    pub(crate) rules: Rules,
}

impl Reader {
    pub(crate) async fn find(common: &Common, is_certified: bool) -> Result<Self, Failure> {
        let targets = Targets::find(common)?;
        if is_certified {
            targets.need_genesis()?;
        }

        let rules = targets.rules().await?;
        Ok(Self { targets, rules })
    }

    /// Returns the first page of `query` from the current state.
    pub(crate) async fn first(&self, query: Query) -> Result<Page, Failure> {
        source::encode(&query)?;

        let targets = &self.targets;
        let members = targets.asks();
        let read = || members.query(query.clone(), &self.rules);
        let page = match Progress::ask_and_read(targets, read).await? {
            (_, Some(page)) => page,
            (progress, None) => progress.read(read).await,
        };
        let page = page.map_err(|error| proved::failure(targets, &error))?;

        proved::note_if_stale(targets, &page);
        source::note_future(&page);
        Ok(page)
    }
}
