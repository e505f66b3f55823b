//! Removes erased values and erased people from the desk's own state.
//!
//! The operator erases a person by deleting one file, and the desk then deletes whatever else names
//! them. An erased value is gone by the time that the desk learns of the erasure, so it cannot be
//! searched for. The desk instead deletes each saved item that quotes a value which no record has
//! any more. `mirror` takes care of the lists, and `agreements::purge` of the terms of drafts.
//!
//! Invariants:
//! - A request gets a saved item only after it has been checked against all earlier erasures.
//!   Enforced by `await_erasures`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use consortium_rulebook::Space;
use serde::de::IgnoredAny;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::access::rights::Right;
use crate::access::view::View;
use crate::config::{ALL_SPACES, Grant};
use crate::desk::Desk;
use crate::problem::Problem;
use crate::saved::{Kind, Saved};
use crate::store::Shelf;

/// The pause after each round, which bounds the work that a series of erasures causes.
const PAUSE: Duration = Duration::from_secs(5);
/// Nothing announces that the operator has deleted a file, so the desk looks this often.
const INTERVAL: Duration = Duration::from_secs(60);

/// The number of erasures against which the saved items have been checked since the start.
#[derive(Default)]
pub(crate) struct Checked(Mutex<Option<u64>>);

impl Desk {
    pub(crate) async fn keep_erasing(self: &Arc<Self>) -> ! {
        let mut erasures = self.mirror.subscribe_to_erasures();
        loop {
            let round = self.on_thread(async |desk| {
                desk.remove_erased_people().await?;
                desk.remove_erased_values().await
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

    /// Waits until no saved item of the space `name` quotes a value that has been erased.
    pub(crate) async fn await_erasures(&self, name: &str) -> Result<(), Problem> {
        if !self
            .mirror
            .rulebook()
            .named(name)
            .is_some_and(has_erasable_values)
        {
            return Ok(());
        }
        self.current().await?;
        self.remove_erased_values().await
    }

    async fn remove_erased_people(&self) -> Result<(), Problem> {
        self.files.remove_erased_people()?;
        self.sessions().end_those_of_erased().await?;
        self.remove_unused_histories().await?;
        self.remove_erased_approvers().await?;
        self.remove_erased_authors().await?;

        // An item's id is a digest of its owner, so we rule out the ids of all known people.
        let stored = self.store.all::<IgnoredAny>(Shelf::Saved)?;
        let mut orphans = BTreeSet::from_iter(stored.into_iter().map(|(id, _)| id));
        let rulebook = self.mirror.rulebook();
        for owner in self.files.hidden_fields_by_subject(&self.config)?.keys() {
            for space in rulebook.spaces() {
                orphans.remove(&Saved::new(self, Kind::Views, space, Some(owner)).id);
            }
        }
        for space in rulebook.spaces() {
            orphans.remove(&Saved::new(self, Kind::Layouts, space, None).id);
        }

        for id in orphans {
            self.store.remove(Shelf::Saved, &id).await?;
        }
        Ok(())
    }

    async fn remove_erased_values(&self) -> Result<(), Problem> {
        let mut checked = self.checked_erasures.0.lock().await;
        let erasures_count = *self.mirror.subscribe_to_erasures().borrow();
        if *checked == Some(erasures_count) {
            return Ok(());
        }

        let rulebook = self.mirror.rulebook();
        let people = self.files.hidden_fields_by_subject(&self.config)?;
        let no_fields = BTreeSet::new();
        let owners = people
            .iter()
            .map(|(subject, hide)| (Kind::Views, Some(subject), hide));
        for (kind, owner, hide) in owners.chain([(Kind::Layouts, None, &no_fields)]) {
            // Whether an item stays must not tell its owner about a hidden field.
            let grant = Grant {
                read: [ALL_SPACES.to_owned()].into(),
                hide: hide.clone(),
                ..Grant::default()
            };
            for space in rulebook
                .spaces()
                .iter()
                .filter(|space| has_erasable_values(space))
            {
                if let Ok(view) = View::new(&grant, Right::Read, &rulebook, &space.name) {
                    let saved = Saved::new(self, kind, space, owner);
                    saved.remove_unless_found(&view).await?;
                }
            }
        }

        *checked = Some(erasures_count);
        Ok(())
    }
}

pub(crate) fn has_erasable_values(space: &Space) -> bool {
    space.settings.is_forgettable || space.fields.iter().any(|field| field.is_erasable)
}
