//! Queries the members, and verifies the proofs in their responses.

use std::sync::Once;

use bytes::Bytes;
use consortium_business_procedures::ledger::Clients;
use consortium_cli::shared::reads::proved;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::say;
use consortium_cli::shell::target::Targets;
use consortium_client::entries::Entries;
use consortium_client::{AskError, Page, PageContents, TrustRoot};
use consortium_procedures::ledger::Progress;
use consortium_records::{Query, Range, Space};

use crate::shared::reads::source;

/// Prints the note about a withheld proof only once, however many pages a command reads.
static NOTED: Once = Once::new();

/// The members to query, and the rules that their proofs are verified against.
pub(crate) struct Reader {
    pub(crate) targets: Targets,
    pub(crate) rules: TrustRoot,
}

impl Reader {
    /// Returns the first page of the spaces that overlap `prefix`.
    pub(crate) async fn spaces(&self, prefix: &Bytes) -> Result<Vec<Space>, Failure> {
        let page = self.first(Query::Spaces(Range::of(prefix.clone()))).await?;
        Ok(page.answer.spaces)
    }

    pub(crate) fn entries(&self) -> Entries {
        self.targets.records_asks().entries(&self.rules)
    }

    /// Asks without waiting for the members' progress, and leaves the errors to the caller.
    pub(crate) async fn query(&self, query: Query) -> Result<Page, AskError> {
        self.targets.records_asks().query(query, &self.rules).await
    }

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
        let members = targets.records_asks();
        let read = || members.query(query.clone(), &self.rules);
        let page = match Progress::ask_and_read(targets, read).await? {
            (_, Some(page)) => page,
            (progress, None) => progress.read(read).await,
        };
        let page = page.map_err(|error| proved::failure(targets, &error))?;

        source::note_future(&page);
        Ok(page)
    }

    /// Like [`Reader::first`], but falls back on [`Reader::agreed`] if the proof is withheld.
    pub(crate) async fn contents(&self, query: Query) -> Result<PageContents, Failure> {
        match self.first(query.clone()).await {
            Err(failure) if failure.is_proof_withheld => self.agreed(&query).await,
            proved => proved.map(PageContents::from),
        }
    }

    /// Returns the entries or agreements that f + 1 members give for `query`, without a proof.
    pub(crate) async fn agreed(&self, query: &Query) -> Result<PageContents, Failure> {
        let targets = &self.targets;
        let known = Progress::ask(targets).await?.height;
        let members = targets.records_asks();
        let page = members.agreed_page(query, known, &self.rules).await;
        let page = page.map_err(|error| proved::failure(targets, &error))?;

        NOTED.call_once(|| {
            say("note: enough members agree on this answer, but this credential gets no proof");
        });
        Ok(page)
    }
}
