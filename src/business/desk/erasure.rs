//! Removes erased values and erased people from the desk's own state.
//!
//! The operator erases a person by deleting one file, and the desk then deletes whatever else names
//! them. An erased value can be in any text that people have typed, which is in the saved items and
//! the drafts. Each round compares those with the records (`quotes`). `mirror` takes care of the
//! lists, and `agreements::purge` of the drafts that would write an erased record.
//!
//! Invariants:
//! - A request gets a text with quotes only after it has been checked against all earlier erasures.
//!   Enforced by `await_erasures`.

use std::sync::Arc;
use std::time::Duration;

use consortium_rulebook::Space;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::desk::Desk;
use crate::problem::Problem;
use crate::quotes::Terms;

/// The pause after each round, which bounds the work that a series of erasures causes.
const PAUSE: Duration = Duration::from_secs(5);
/// How often the desk looks for deleted files, and for new values that an earlier text quotes.
const INTERVAL: Duration = Duration::from_secs(60);

/// The number of erasures against which the typed texts have been checked since the start.
#[derive(Default)]
pub(crate) struct Checked(Mutex<Option<u64>>);

impl Desk {
    pub(crate) async fn keep_erasing(self: &Arc<Self>) -> ! {
        let mut erasures = self.mirror.subscribe_to_erasures();
        loop {
            let round = self.on_thread(async |desk| {
                desk.remove_erased_people().await?;
                let mut checked = desk.checked_erasures.0.lock().await;
                *checked = Some(Box::pin(desk.review_texts()).await?);
                Ok(())
            });
            if let Err(problem) = round.await {
                tracing::warn!(
                    reason = problem.message,
                    "cannot delete what has been erased"
                );
            }
            sleep(PAUSE).await;
            timeout(INTERVAL - PAUSE, erasures.changed()).await.ok();
        }
    }

    /// Waits until no text quotes a value that has been erased. The caller must not have locked a
    /// draft.
    pub(crate) async fn await_erasures(&self) -> Result<(), Problem> {
        self.current().await?;
        let mut checked = self.checked_erasures.0.lock().await;
        if *checked != Some(self.mirror.erasures_count()) {
            *checked = Some(Box::pin(self.review_texts()).await?);
        }
        Ok(())
    }

    /// Returns whether the texts are known to have been checked against all erasures in the copy.
    pub(crate) fn has_checked_erasures(&self) -> bool {
        let checked = self.checked_erasures.0.try_lock();
        checked.is_ok_and(|checked| *checked == Some(self.mirror.erasures_count()))
    }

    async fn remove_erased_people(&self) -> Result<(), Problem> {
        self.files.remove_erased_people()?;
        self.sessions().end_those_of_erased().await?;
        self.remove_unused_histories().await?;
        self.remove_erased_approvers().await?;
        self.remove_erased_authors().await
    }

    /// Removes the texts whose quotes have left the records, and notes the new quotes of the
    /// others. Returns the number of erasures that this covers.
    async fn review_texts(&self) -> Result<u64, Problem> {
        let erasures_count = self.mirror.erasures_count();
        let rulebook = self.mirror.rulebook();
        let lists = self.saved_lists(&rulebook).await?;
        let drafts = self.all_drafts()?;

        // All texts share one pass over the records.
        let mut terms = Terms::default();
        for list in &lists {
            list.add_terms_to(&mut terms);
        }
        for (_, draft) in &drafts {
            terms.merge(self.typed_in(draft)?);
        }
        let found = self.find_quotes(&terms).await?;

        for list in &lists {
            list.review(&found, &rulebook).await?;
        }
        let grants = self.files.grants_by_subject(&self.config)?;
        for (id, draft) in &drafts {
            let authors = grants.get(&draft.author.subject);
            let authors = authors.map(Vec::as_slice).unwrap_or_default();
            let typed = self.typed_in(draft)?;
            if draft.has_quotes() || !typed.quotes_among(&found, authors, &rulebook).is_empty() {
                Box::pin(self.review_draft(id, &found, authors, &rulebook)).await?;
            }
        }
        Ok(erasures_count)
    }
}

pub(crate) fn has_erasable_values(space: &Space) -> bool {
    space.settings.is_forgettable || space.fields.iter().any(|field| field.is_erasable)
}
