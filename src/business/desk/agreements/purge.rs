//! Ends the drafts whose records may have been erased, and deletes their terms and titles.
//!
//! Hiding them would leave the values in the desk's store, and would depend on traces of the
//! erasure that a closing, a new rulebook or a removal of data can take away. The values go even if
//! the erasure is uncertain, because such a draft cannot be approved, and its author can make
//! another.
//!
//! A draft for other records can quote an erased value too (`crate::quotes`). It loses such a
//! title, and can still be approved. If its terms have the quote, it ends. An ordinary edit must
//! not do that, so the desk first checks that the last record with the quote has been erased.

use std::collections::BTreeSet;
use std::time::Duration;

use consortium_crypto::Digest;
use consortium_records::{Operation, Proposal, Transaction};
use tokio::time::sleep;

use super::case::{Draft, ERASED, Source, Stage};
use crate::api::Ending;
use crate::config::Grant;
use crate::desk::Desk;
use crate::problem::Problem;
use crate::quotes::{Found, Terms};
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
        let Some(draft) = self.draft(&id)? else {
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
        Box::pin(self.purge(draft, &rulebook)).await
    }

    /// Deletes the terms of the locked `draft`, and ends it if it is undecided.
    async fn purge(&self, mut draft: Draft, rulebook: &ActiveRulebook) -> Result<(), Problem> {
        let mut case = self.case_of_draft(draft.clone(), rulebook)?;
        case.opened = Err(ERASED.to_owned());

        // A signed draft must keep its bytes until its result is known, which also drops its terms.
        if self.is_on_its_way(&draft).await? {
            Box::pin(self.send_draft(draft, &[], None, rulebook)).await?;
            return Ok(());
        }
        if matches!(draft.stage, Stage::Sending { .. }) {
            draft.stage = Stage::Waiting;
        }

        if !case.is_undecided() {
            if !draft.is_purged {
                self.drop_terms(&mut draft)?;
                self.save_draft(&draft).await?;
            }
            return Ok(());
        }

        // One save must do both. Without its terms the draft may have no quotes, and then neither
        // a request nor a later review would wait for its end.
        self.require_unsent(&draft).await?;
        self.drop_terms(&mut draft)?;
        draft.stage = Stage::Erased;
        self.save_draft(&draft).await?;
        self.note_ending(&case, Ending::Erased, None, rulebook)
            .await
    }

    /// Waits until the draft `id`, if there is one, quotes no erased value.
    pub(super) async fn await_erasures_in(&self, id: &Digest) -> Result<(), Problem> {
        if self.draft(id)?.is_some_and(|draft| draft.has_quotes()) {
            Box::pin(self.await_erasures()).await?;
        }
        Ok(())
    }

    /// Like [`Desk::await_erasures_in`], for all drafts. The copy must be current.
    pub(crate) async fn await_erasures_in_drafts(&self) -> Result<(), Problem> {
        let has_quotes = |(_, draft): &(Digest, Draft)| draft.has_quotes();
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
        typed.merge(typed_in_terms(draft)?);
        Ok(typed)
    }

    /// Once a draft has been written, only the note of its ending has the title.
    fn title_of(&self, draft: &Draft) -> Result<String, Problem> {
        match draft.proposal()?.title() {
            Some(title) => Ok(title.to_owned()),
            None => Ok(self.noted_title(&draft.id)?.unwrap_or_default()),
        }
    }

    /// Notes those of the `found` quotes that `draft` has, and that its `authors` may read.
    pub(super) fn note_quotes(
        &self,
        draft: &mut Draft,
        found: &Found,
        authors: &[Grant],
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        let title = Terms::of(&self.title_of(draft)?);
        let in_title = title.quotes_among(found, authors, rulebook);
        draft.quotes.extend(in_title);
        draft.quotes.retain(|quote| title.has(quote));

        let mut unnoted = typed_in_terms(draft)?.quotes_among(found, authors, rulebook);
        for source in &mut draft.sources {
            unnoted.remove(&source.quote);
            if let Some(record) = found.get(&source.quote) {
                source.record.clone_from(record);
            }
        }
        for quote in unnoted {
            let record = found[&quote].clone();
            draft.sources.push(Source { quote, record });
        }
        Ok(())
    }

    /// Notes the new quotes of the draft `id`, and deletes the text whose quotes are not `found`.
    pub(crate) async fn review_draft(
        &self,
        id: &Digest,
        found: &Found,
        authors: &[Grant],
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
        if old.quotes.iter().any(|quote| !found.contains_key(quote)) {
            self.remove_noted_title(id).await?;
            let proposal = old.proposal()?;
            let terms = proposed_terms(&proposal);
            let untitled = Proposal::of_terms(proposal.parties, proposal.seconds, terms);
            draft.operation = hex::encode(encode(&Operation::Propose(untitled))?);
        }
        self.note_quotes(&mut draft, found, authors, rulebook)?;
        if draft.quotes != old.quotes || draft.sources != old.sources {
            self.save_draft(&draft).await?;
        }

        let mut last_records = Vec::new();
        for source in &draft.sources {
            if !found.contains_key(&source.quote) && !last_records.contains(&source.record) {
                last_records.push(source.record.clone());
            }
        }
        if Box::pin(self.may_any_be_erased(&last_records, rulebook)).await? {
            Box::pin(self.purge(draft, rulebook)).await?;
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
        draft.sources.clear();
        draft.is_purged = true;
        Ok(())
    }
}

fn typed_in_terms(draft: &Draft) -> Result<Terms, Problem> {
    let mut typed = Terms::default();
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
