//! Sets fields of records in every kind of space.
//!
//! The members set the fields of the records that they can read. They cannot read a confidential or
//! forgettable record, and must never see its fields. The client therefore reads such a *secret*
//! record, sets the fields itself, and writes the whole value on the condition that its version is
//! still the same. If another write came first, the path starts again.
//!
//! Invariants:
//! - The fields for a secret record never appear in a set that is signed or tried. Enforced by
//!   `split_secret`.

use bytes::Bytes;
use consortium_api::Submitted;
use consortium_records::unstable::Cause;
use consortium_records::{
    Condition, FieldError, FieldSet, Operation, Proposal, Transaction, Update,
};

use super::{Entries, Error};
use crate::confidential::is_private;
use crate::write::failed_key::rejection_of;

/// The most secret records of one update. Each takes two of an agreement's 256 conditions and
/// changes, and a request in every round.
const SECRET_RECORDS_MAX: usize = 100;

/// An update whose secret records have been taken out of its sets.
pub(super) struct Split {
    /// The rest of the update, which may have no sets left.
    pub(super) public: Update,
    /// Each secret record with the fields to set in it.
    pub(super) secret: Vec<(Bytes, FieldSet)>,
}

/// An operation with a conditional put in place of each secret record.
pub(super) struct Merged {
    pub(super) operation: Bytes,
    /// The position of the first of those conditions, if there are any.
    pub(super) secret_sets_from: Option<usize>,
}

/// The new value of a secret record, and the condition under which it is right.
pub(super) struct NewValue {
    pub(super) condition: Condition,
    pub(super) value: Bytes,
}

impl Entries {
    /// Returns `update` with a conditional put in place of each secret record. If no set is left,
    /// use its transaction.
    pub async fn without_secret_sets(&self, update: Update) -> Result<Update, Error> {
        let split = self.split_secret(update).await?;
        Ok(split.merge(self.current_values(&split).await?))
    }

    /// Saves the values of the `documents` that were uploaded for the write with `id`, so that a
    /// retry can build the same write. They have secrets, so pass none once the write has ended.
    pub fn keep_attachments(&self, id: &str, documents: &[String]) -> Result<(), Error> {
        Ok(self.writer()?.keyring()?.keep_attachments(id, documents)?)
    }

    /// Returns what [`Entries::keep_attachments`] has saved.
    pub fn kept_attachments(&self, id: &str) -> Result<Vec<String>, Error> {
        Ok(self.writer()?.keyring()?.kept_attachments(id)?)
    }

    /// Like [`Entries::without_secret_sets`] for an encoded update or its proposal. Any other
    /// `operation` is returned as it is.
    pub(super) async fn merge_secret_sets(&self, operation: Bytes) -> Result<Merged, Error> {
        self.merge_like(operation, None).await
    }

    /// Like [`Entries::merge_secret_sets`]. If there is a `first` attempt, it uses the versions
    /// that this has read.
    pub(super) async fn merge_like(
        &self,
        mut operation: Bytes,
        first: Option<&[u8]>,
    ) -> Result<Merged, Error> {
        let mut secret_sets_from = None;
        if let Some(update) = update_in(&operation)
            && !self.serves_keyring()
            && let split = self.split_secret(update).await?
            && !split.secret.is_empty()
        {
            let values = match first {
                Some(first) => self.values_of_attempt(&split, first).await?,
                None => self.current_values(&split).await?,
            };
            operation = with_update(&operation, split.merge(values))?;
            secret_sets_from = Some(split.first_condition());
        }
        Ok(Merged {
            operation,
            secret_sets_from,
        })
    }

    #[crate::compiled_once]
    pub(super) async fn split_secret(&self, update: Update) -> Result<Split, Error> {
        self.require_records()?;
        require_sets(&update)?;

        let mut split = Split {
            public: update,
            secret: Vec::new(),
        };

        // The members must not even be asked about a confidential key, which may be a hidden name.
        split.take(is_private)?;
        if split.public.sets.is_empty() {
            return Ok(split);
        }

        let sets = Update::new(Default::default(), split.public.sets.clone());
        let operation = Operation::Update(sets).to_bytes().map_err(Error::invalid)?;
        let checked = self.with_current_facts()?.check(operation.into()).await?;

        let spaces = checked.forgettable_spaces();
        split.take(|key| spaces.iter().any(|space| key.starts_with(&space.prefix)))?;
        Ok(split)
    }

    /// Sets the fields in the current values of the secret records.
    async fn current_values(&self, split: &Split) -> Result<Vec<NewValue>, Error> {
        let mut values = Vec::new();
        for (key, set) in &split.secret {
            let entry = self.read(key).await?;
            let old = entry.value()?;
            let new = set.apply(old.map(|old| &old[..]));
            let new = new.map_err(|source| failed(key, source))?;

            // A token for a prefix does not learn the version.
            let by_value = || Condition::Value(old.cloned().unwrap_or_default());
            values.push(NewValue {
                condition: entry.version.map_or_else(by_value, Condition::Version),
                value: new,
            });
        }
        Ok(values)
    }
}

impl Split {
    /// Moves the records whose keys are `is_secret` out of the sets.
    fn take(&mut self, is_secret: impl Fn(&[u8]) -> bool) -> Result<(), Error> {
        for set in &mut self.public.sets {
            for key in set.keys.iter().filter(|key| is_secret(key)) {
                if self.secret.len() == SECRET_RECORDS_MAX {
                    return Err(Error::invalid(format!(
                        "an update can set fields of at most {SECRET_RECORDS_MAX} confidential or \
                         forgettable records, so nothing was sent"
                    )));
                }

                let own = FieldSet::new([key.clone()], &set.fields).only_if(&set.expected);
                self.secret.push((key.clone(), own));
            }
            set.keys.retain(|key| !is_secret(key));
        }
        self.public.sets.retain(|set| !set.keys.is_empty());
        Ok(())
    }

    /// Returns the position of the first condition on a secret record. They follow the caller's
    /// own, but a title must remain the last one.
    pub(super) fn first_condition(&self) -> usize {
        end_of_conditions(&self.public.transaction)
    }

    /// Returns the update with a put of each secret record, which gets its one of `values`.
    pub(super) fn merge(&self, values: Vec<NewValue>) -> Update {
        assert_eq!(values.len(), self.secret.len());
        let mut merged = self.public.clone();
        let transaction = &mut merged.transaction;

        let mut conditions = Vec::new();
        for ((key, _), new) in self.secret.iter().zip(values) {
            conditions.push((key.clone(), new.condition));
            transaction.changes.push((key.clone(), Some(new.value)));
        }
        let first = self.first_condition();
        transaction.conditions.splice(first..first, conditions);
        merged
    }
}

pub(super) fn require_sets(update: &Update) -> Result<(), Error> {
    if update.sets.is_empty() || update.sets.iter().any(|set| set.keys.is_empty()) {
        return Err(Error::invalid(
            "an update needs a set, and each set needs a key",
        ));
    }
    Ok(())
}

/// Returns the update that `operation` makes or proposes, if it has one.
pub(super) fn update_in(operation: &[u8]) -> Option<Update> {
    match Operation::from_bytes(operation) {
        Ok(Operation::Update(update)) => Some(update),
        Ok(Operation::Propose(proposal)) => proposal.update,
        Ok(_) | Err(_) => None,
    }
}

/// Returns `operation` with another `update`, which is an ordinary transaction if it has no sets.
fn with_update(operation: &[u8], update: Update) -> Result<Bytes, Error> {
    let changed = match Operation::from_bytes(operation) {
        Ok(Operation::Propose(old)) => {
            Operation::Propose(Proposal::of_terms(old.parties, old.seconds, update))
        }
        Ok(_) | Err(_) => Operation::of_terms(update),
    };
    Ok(changed.to_bytes().map_err(Error::invalid)?.into())
}

/// Returns the position of the condition that has made the ledger reject a write.
pub(super) fn unmet_condition(submitted: &Submitted) -> Option<usize> {
    unmet_index(submitted.result.as_ref()?)
}

/// Like [`unmet_condition`], for the result of a write or a dry run.
pub(super) fn unmet_index(result: &consortium_api::Outcome) -> Option<usize> {
    let Cause::Condition(index) = rejection_of(result, &[]).cause else {
        return None;
    };
    Some(index)
}

pub(super) fn failed(key: &Bytes, source: FieldError) -> Error {
    let key = key.clone();
    Error::Fields { key, source }
}

/// Returns where further conditions go, which is before the title.
pub(super) fn end_of_conditions(transaction: &Transaction) -> usize {
    transaction.conditions.len() - usize::from(transaction.title().is_some())
}
