//! Repeats the changes of readers that a restore has lost.
//!
//! A successor starts from an archived state, so a space can be *rolled back*: it has an older list
//! than its owner remembers from the predecessor. Removed readers are then back, and even a reader
//! that the list lacks may know the epoch's secret. The owner therefore removes every reader that
//! its pin lacks, and starts epochs until the list is later than the pinned one. That is the first
//! list which the writers with the same pin accept. If the pin is that of another space with the
//! same prefix, nothing shows which of the two is newer, so the owner must decide.
//!
//! Invariants:
//! - The pin stays as it is while the space is rolled back, so an interrupted call can be repeated,
//!   and no other call grants anything. Enforced by `update`.
//! - No list with a removed reader is signed. Enforced by `change_list`.

use std::sync::Arc;

use consortium_api::Submitted;
use consortium_confidential::EpochKeys;
use consortium_records::{Code, Operation, ReaderChange, Who};

use super::opener::Seen;
use super::readers::{grants, is_applied, rng};
use super::signatures::{List, Readers, ReadingKeys};
use super::{ConfidentialError, Keyring};

/// The result of [`Keyring::repeat_lost_changes`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Repeated {
    /// The readers that the restored list has, but must not have.
    pub removed: Vec<Who>,
    /// The last known readers that the new list lacks. They are not added again.
    pub missing: Vec<Who>,
    /// Whether only a new rulebook can remove them. Until then, they stay listed without a grant
    /// for the current epoch.
    pub needs_rulebook: bool,
    /// Whether nothing was done, because the client remembers another space with this prefix.
    pub is_other_space: bool,
    /// The last operation, which may have been rejected or may wait for a joint owner.
    pub last: Option<Submitted>,
}

impl Keyring {
    /// Returns whether the ledger was restored from a state before the last list of readers that
    /// this client has seen at `prefix`. It may have been if that list is another space's.
    pub async fn is_rolled_back(&self, prefix: &[u8]) -> Result<bool, ConfidentialError> {
        let Some(seen) = self.0.opener.load(prefix, 1).await? else {
            return Ok(false);
        };

        let pins = &self.0.pins;
        let list = List::of(&seen.space);
        let was_replaced = self.is_inherited(&seen.space) && pins.inherits_other_space(&list)?;
        Ok(was_replaced || pins.is_rolled_back(&list)?)
    }

    /// Removes the readers of the space at `prefix` that a restore has brought back, and starts a
    /// new epoch. It does nothing unless the space [is rolled back](Keyring::is_rolled_back).
    ///
    /// # Errors
    ///
    /// The ledger cannot grant an epoch to a key without a name. If such a key would remain a
    /// reader, this fails with [`ConfidentialError::RevokedReader`], unless it `removes_unnamed`.
    #[crate::compiled_once]
    pub async fn repeat_lost_changes(
        &self,
        prefix: &[u8],
        removes_unnamed: bool,
    ) -> Result<Repeated, ConfidentialError> {
        let pins = &self.0.pins;
        let seen = self.current(prefix).await?;
        let mut list = List::of(&seen.space);
        if !pins.is_rolled_back(&list)? {
            return Ok(Repeated {
                is_other_space: pins.inherits_other_space(&list)?,
                ..Repeated::default()
            });
        }

        let last_known = pins.inherit(&list)?;
        let named = self.still_named(list.readers.clone()).await;
        let own = self.client().public();
        let mut staying = list.readers.clone();
        staying.retain(|key, who| *key == own || last_known.get(key) == Some(who));
        if removes_unnamed {
            staying.retain(|key, _| named.contains_key(key));
        }
        if let Some((_, who)) = staying.iter().find(|(key, _)| !named.contains_key(key)) {
            let prefix = list.prefix;
            let who = who.clone();
            return Err(ConfidentialError::RevokedReader { prefix, who });
        }

        let mut repeated = Repeated {
            removed: without(&list.readers, &staying).into_values().collect(),
            missing: without(&last_known, &staying).into_values().collect(),
            ..Repeated::default()
        };
        let keys = self.0.opener.any_keys(&seen).await?;
        let granted = self.reading_keys(&list, &staying).await?;

        loop {
            let step = next_epoch(&list, &keys, &granted)?;
            let submitted = self
                .change_list(list.clone(), step.clone(), &Readers::new())
                .await?;

            // The rejected operation stays in its block, so its secret is not used again.
            if is_denied(&submitted) && step.remove.iter().any(|key| named.contains_key(key)) {
                let kept = without(&named, &staying);
                let step = next_epoch(&list, &keys, &granted)?;
                repeated.needs_rulebook = true;
                repeated.last = self.withhold_epoch(&seen, step, kept).await?;
                break;
            }

            let has_stopped = !is_applied(&submitted);
            repeated.last = Some(submitted);
            list = list.after(&step);
            if has_stopped || !pins.is_rolled_back(&list)? {
                break;
            }
        }

        self.expire();
        Ok(repeated)
    }

    /// Starts the epoch of `step` without grants for the readers in `kept`, which the rulebook
    /// keeps on the list. The ledger accepts that if the change also adds them again. The list is
    /// not signed, so that no writer takes it for the owner's wish. Returns `None` if an earlier
    /// call has done this.
    async fn withhold_epoch(
        &self,
        seen: &Seen,
        mut step: ReaderChange,
        kept: Readers,
    ) -> Result<Option<Submitted>, ConfidentialError> {
        let space = &seen.space;
        let is_withheld = kept.keys().all(|key| space.readers[key].first_epoch == 0);
        if is_withheld && self.signer_of(seen).await?.is_none() {
            return Ok(None);
        }

        step.add = kept;
        let operation = Operation::ChangeReaders(space.prefix.clone(), step);
        Ok(Some(self.execute(&operation).await?))
    }

    /// Like [`Keyring::checked`], but also returns a space that is rolled back, so that a rulebook
    /// can remove its readers. The caller must check that the remaining ones are approved.
    pub(super) async fn checked_or_rolled_back(
        &self,
        prefix: &[u8],
    ) -> Result<Arc<Seen>, ConfidentialError> {
        let checked = self.checked(prefix).await;
        if let Err(ConfidentialError::RolledBack { .. }) = &checked {
            let seen = self.current(prefix).await?;
            if self.0.pins.is_rolled_back(&List::of(&seen.space))? {
                return Ok(seen);
            }
        }
        checked
    }
}

/// Returns the change that starts an epoch for the readers in `granted`, and removes all others.
fn next_epoch(
    list: &List,
    keys: &EpochKeys,
    granted: &ReadingKeys,
) -> Result<ReaderChange, ConfidentialError> {
    let rng = &mut rng()?;
    let next = keys.epoch_after(list.epoch, rng);
    let next = next.map_err(<ConfidentialError>::invalid)?;

    let mut step = ReaderChange::new(list.revision);
    let readers = list.readers.keys().copied();
    step.remove = readers.filter(|key| !granted.contains_key(key)).collect();
    step.check = Some(next.epoch().check);
    step.grants = grants(&next, granted, rng);
    Ok(step)
}

fn without(readers: &Readers, others: &Readers) -> Readers {
    let mut rest = readers.clone();
    rest.retain(|key, _| !others.contains_key(key));
    rest
}

fn is_denied(submitted: &Submitted) -> bool {
    let result = submitted.result.as_ref();
    result.is_some_and(|result| Code::try_from(result.code).ok() == Some(Code::Denied))
}
