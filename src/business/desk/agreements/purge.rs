//! Ends the drafts whose records may have been erased, and deletes their terms and titles.
//!
//! Hiding them would leave the values in the desk's store, and would depend on traces of the
//! erasure that a closing, a new rulebook or a removal of data can take away. The values go even if
//! the erasure is uncertain, because such a draft cannot be approved, and its author can make
//! another.

use std::collections::BTreeSet;
use std::time::Duration;

use consortium_crypto::Digest;
use consortium_records::{Operation, Proposal, Transaction};
use tokio::time::sleep;

use super::case::{Draft, Stage};
use crate::api::Ending;
use crate::desk::Desk;
use crate::problem::Problem;
use crate::store::Shelf;
use crate::writes::plan::encode;

/// The pause after each round, which bounds the work that a series of erasures causes.
const PAUSE: Duration = Duration::from_secs(5);

impl Desk {
    /// Examines the drafts at the start, and again after each erasure.
    pub(crate) async fn keep_purging_drafts(&self) -> ! {
        let mut erasures = self.mirror.subscribe_to_erasures();
        loop {
            let outcome = Box::pin(self.purge_drafts()).await;
            sleep(PAUSE).await;
            if outcome.is_ok() {
                erasures.changed().await.ok();
            }
        }
    }

    fn all_drafts(&self) -> Result<Vec<(Digest, Draft)>, Problem> {
        let mut drafts = self.store.all(Shelf::Draft)?;
        drafts.extend(self.store.all(Shelf::DecidedDraft)?);
        Ok(drafts)
    }

    async fn purge_drafts(&self) -> Result<(), Problem> {
        let mut outcome = Ok(());
        for (id, _) in self.all_drafts()? {
            outcome = self.purge_if_erased(id).await.and(outcome);
        }
        outcome
    }

    /// Leaves only the name on the ledger of each author who has been erased.
    pub(crate) async fn remove_erased_authors(&self) -> Result<(), Problem> {
        for (id, draft) in self.all_drafts()? {
            if draft.author.subject.is_empty() || !self.files.is_erased(&draft.author)? {
                continue;
            }

            let _turn = self.lock_case(&id).await;
            if let Some(mut draft) = self.draft(&id)? {
                draft.author.subject.clear();
                self.save_draft(&draft).await?;
            }
        }
        Ok(())
    }

    async fn purge_if_erased(&self, id: Digest) -> Result<(), Problem> {
        let _turn = self.lock_case(&id).await;
        let Some(mut draft) = self.draft(&id)? else {
            return Ok(());
        };

        let is_done = draft.is_purged && draft.stage != Stage::Waiting;
        if is_done || matches!(draft.stage, Stage::Sent { .. } | Stage::Unknown) {
            return Ok(());
        }

        let rulebook = self.mirror.rulebook();
        let mut case = self.case_of_draft(draft.clone(), &rulebook)?;
        Box::pin(self.hide_if_erased(&mut case, &rulebook)).await?;
        if case.opened.is_ok() {
            return Ok(());
        }

        // A signed draft must keep its bytes until its result is known, which also drops its terms.
        if self.is_on_its_way(&draft).await? {
            Box::pin(self.send_draft(draft, &[], None, &rulebook)).await?;
            return Ok(());
        }
        if matches!(draft.stage, Stage::Sending { .. }) {
            draft.stage = Stage::Waiting;
        }

        if !draft.is_purged {
            self.drop_terms(&mut draft)?;
            self.save_draft(&draft).await?;
        }
        if !case.is_undecided() {
            return Ok(());
        }

        self.require_unsent(&draft).await?;
        draft.stage = Stage::Erased;
        self.save_draft(&draft).await?;
        self.note_ending(&case, Ending::Erased, None, &rulebook)
            .await
    }

    pub(super) fn drop_terms(&self, draft: &mut Draft) -> Result<(), Problem> {
        let rulebook = self.mirror.rulebook();
        let case = self.case_of_draft(draft.clone(), &rulebook)?;

        // The spaces must stay known, because they decide who may see the draft.
        let mut prefixes = BTreeSet::new();
        for (key, _) in &case.sealed.outline().changes {
            let space = rulebook.space_of(key);
            prefixes.insert(space.map_or(key, |space| &space.prefix).clone());
        }
        let mut stub = Transaction::default();
        for prefix in prefixes {
            stub = stub.delete(prefix);
        }

        let old = draft.proposal()?;
        let proposal = Proposal::new(old.parties, old.seconds, stub);
        draft.operation = hex::encode(encode(&Operation::Propose(proposal))?);
        draft.erasable.clear();
        draft.is_purged = true;
        Ok(())
    }
}
