//! Ends the drafts whose records may have been erased, and deletes their terms and titles.
//!
//! Hiding them would leave the values in the desk's store, and would depend on traces of the
//! erasure that a closing, a new rulebook or a removal of data can take away. The values go even if
//! the erasure is uncertain, because such a draft cannot be approved, and its author can make
//! another.
//!
//! A draft for other records can quote an erased value too (`crate::quotes`). It loses such a
//! title, and can still be approved. Its terms are those records' own data, so they go only when
//! the draft has ended.

use std::collections::BTreeSet;
use std::time::Duration;

use consortium_crypto::Digest;
use consortium_records::{Operation, Proposal, Transaction};
use tokio::time::sleep;

use super::case::{Draft, Stage};
use crate::api::Ending;
use crate::desk::Desk;
use crate::problem::Problem;
use crate::quotes::{Quotes, Terms};
use crate::spaces::ActiveRulebook;
use crate::store::Shelf;
use crate::writes::plan::{encode, proposed_terms};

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

    pub(crate) fn all_drafts(&self) -> Result<Vec<(Digest, Draft)>, Problem> {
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

    /// Waits until the draft `id`, if there is one, has no title that quotes an erased value.
    pub(super) async fn await_erasures_in(&self, id: &Digest) -> Result<(), Problem> {
        if self
            .draft(id)?
            .is_some_and(|draft| !draft.quotes.is_empty())
        {
            Box::pin(self.await_erasures()).await?;
        }
        Ok(())
    }

    /// Like [`Desk::await_erasures_in`], for all drafts. The copy must be current.
    pub(crate) async fn await_erasures_in_drafts(&self) -> Result<(), Problem> {
        let has_quotes = |(_, draft): &(Digest, Draft)| !draft.quotes.is_empty();
        if !self.has_checked_erasures() && self.all_drafts()?.iter().any(has_quotes) {
            Box::pin(self.await_erasures()).await?;
        }
        Ok(())
    }

    /// Returns what the author of `draft` has typed, as far as the desk still has that.
    pub(crate) fn typed_in(&self, draft: &Draft) -> Result<Terms, Problem> {
        if draft.operation.is_empty() {
            return Ok(Terms::default());
        }

        let mut typed = Terms::of(&self.title_of(draft)?);
        let terms = proposed_terms(&draft.proposal()?);
        for (_, value) in &terms.transaction.changes {
            typed.add_values(value.as_deref().unwrap_or_default());
        }
        for set in &terms.sets {
            typed.add_values(set.fields.as_bytes());
            typed.add_values(set.expected.as_bytes());
        }
        Ok(typed)
    }

    /// Once a draft has been written, only the note of its ending has the title.
    fn title_of(&self, draft: &Draft) -> Result<String, Problem> {
        match draft.proposal()?.title() {
            Some(title) => Ok(title.to_owned()),
            None => Ok(self.noted_title(&draft.id)?.unwrap_or_default()),
        }
    }

    /// Adds the `new` quotes to the draft `id`, and deletes the text whose quotes are not `found`.
    pub(crate) async fn review_draft(
        &self,
        id: &Digest,
        new: Quotes,
        found: &Quotes,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        let _turn = self.lock_case(id).await;
        let Some(old) = self.draft(id)? else {
            return Ok(());
        };
        // A signed draft must keep its bytes, and its title is on the ledger anyway.
        if old.operation.is_empty() || self.is_on_its_way(&old).await? {
            return Ok(());
        }

        let mut draft = old.clone();
        let has_lost = |typed: Terms| old.quotes.difference(found).any(|quote| typed.has(quote));
        let has_ended = !self.case_of_draft(old.clone(), rulebook)?.is_undecided();
        if has_lost(Terms::of(&self.title_of(&old)?)) {
            self.remove_noted_title(id).await?;
            let proposal = old.proposal()?;
            let terms = proposed_terms(&proposal);
            let untitled = Proposal::of_terms(proposal.parties, proposal.seconds, terms);
            draft.operation = hex::encode(encode(&Operation::Propose(untitled))?);
        }
        if has_ended && has_lost(self.typed_in(&draft)?) {
            self.drop_terms(&mut draft)?;
        }

        let typed = self.typed_in(&draft)?;
        draft.quotes.extend(new);
        draft.quotes.retain(|quote| typed.has(quote));
        if draft.operation != old.operation || draft.quotes != old.quotes {
            self.save_draft(&draft).await?;
        }
        Ok(())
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
