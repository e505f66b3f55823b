//! Queries the members, and verifies the proofs in their responses.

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

    /// Requests the first page with a proof from f + 1 members, and returns the one with the newest
    /// state.
    pub(crate) async fn first(&self, query: Query) -> Result<Page, Failure> {
        source::encode(&query)?;

        let targets = &self.targets;
        let progress = proved::Progress::ask(targets).await?;
        let read = async || targets.asks().query(query.clone(), &self.rules).await;
        let page = progress.read(targets, read).await?;

        proved::note_stale(targets, page.height, page.stale_for);
        source::note_future(&page);
        Ok(page)
    }
}
