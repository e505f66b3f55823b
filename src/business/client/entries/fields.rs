//! Sets fields of records in every kind of space.
//!
//! The members set the fields of the records that they can read. They cannot read a confidential or
//! forgettable record, and must never see its fields. The client therefore reads such a *secret*
//! record, sets the fields itself, and writes the whole value on the condition that its version is
//! still the same. If another write came first, it starts again.
//!
//! With an id, each round has an id of its own. A retry finds the round that took effect, and
//! builds the same write from the versions in its conditions.
//!
//! Invariants:
//! - The fields for a secret record never appear in a set that is signed or tried. Enforced by
//!   `split_secret`.

use bytes::Bytes;
use consortium_api::Submitted;
use consortium_engine_client::unstable::id_in_use;
use consortium_records::unstable::Cause;
use consortium_records::{Condition, FieldError, FieldSet, Operation, Query, Update};

use super::retries::{ROUNDS_MAX, id_of_set};
use super::write::Action;
use super::{Content, Entries, Error, Written};
use crate::confidential::is_private;
use crate::write::failed_key::rejection_of;
use crate::write::first_attempt::FirstAttempt;

/// The most secret records of one update. Each takes two of an agreement's 256 conditions and
/// changes, and a request in every round.
const SECRET_RECORDS_MAX: usize = 100;

/// An update whose secret records have been taken out of its sets.
struct Split {
    /// The rest of the update, which may have no sets left.
    public: Update,
    /// Each secret record with the fields to set in it.
    secret: Vec<(Bytes, FieldSet)>,
}

impl Entries {
    /// Returns `update` with a conditional put in place of each secret record, for a proposal or a
    /// dry run. If no set is left, use its transaction. A retry with the same `id` gets the same.
    pub async fn without_secret_sets(
        &self,
        update: Update,
        id: Option<&str>,
    ) -> Result<Update, Error> {
        let split = self.split_secret(update).await?;
        if split.secret.is_empty() {
            return Ok(split.public);
        }

        match self.earlier_round(id).await? {
            Some(earlier) => self.merge_like(&split, &earlier).await,
            None => self.merge_current(&split).await,
        }
    }

    /// Returns whether a write with this `id` is known to have been signed.
    pub async fn is_retry(&self, id: &str) -> Result<bool, Error> {
        Ok(self.earlier_round(Some(id)).await?.is_some())
    }

    /// Saves the values of the `documents` that were uploaded for the write with `id`, so that a
    /// retry can build the same write. They have secrets, so pass none once the write has ended.
    #[cfg(feature = "confidential")]
    pub fn keep_attachments(&self, id: &str, documents: &[String]) -> Result<(), Error> {
        Ok(self.writer()?.keyring()?.keep_attachments(id, documents)?)
    }

    /// Returns what [`Entries::keep_attachments`] has saved.
    #[cfg(feature = "confidential")]
    pub fn kept_attachments(&self, id: &str) -> Result<Vec<String>, Error> {
        Ok(self.writer()?.keyring()?.kept_attachments(id)?)
    }

    pub(super) async fn execute_update(
        &self,
        update: Update,
        id: Option<&str>,
    ) -> Result<Written, Error> {
        let split = self.split_secret(update).await?;
        if split.secret.is_empty() {
            return self.execute(Action::of_update(split.public), id).await;
        }

        let mut round = 0;
        loop {
            round += 1;
            let is_last = round == ROUNDS_MAX;
            let id = id.map(|id| id_of_set(id, round));

            let merged = match self.earlier_round(id.as_deref()).await? {
                Some(earlier) if !is_last && split.has_lost(&earlier) => continue,
                Some(earlier) => self.merge_like(&split, &earlier).await?,
                None => self.merge_current(&split).await?,
            };

            match self.execute(Action::of_update(merged), id.as_deref()).await {
                Err(Error::Rejected { submitted, .. }) if !is_last && split.is_race(&submitted) => {
                }
                outcome => return outcome,
            }
        }
    }

    #[crate::compiled_once]
    async fn split_secret(&self, update: Update) -> Result<Split, Error> {
        self.require_records()?;
        if update.sets.is_empty() || update.sets.iter().any(|set| set.keys.is_empty()) {
            return Err(Error::invalid(
                "an update needs a set, and each set needs a key",
            ));
        }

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
        self.writer()?.client.expire_spaces();
        let checked = self.check(operation.into()).await?;

        let spaces = checked.forgettable_spaces();
        split.take(|key| spaces.iter().any(|space| key.starts_with(&space.prefix)))?;
        Ok(split)
    }

    /// Sets the fields in the current values of the secret records.
    async fn merge_current(&self, split: &Split) -> Result<Update, Error> {
        let mut merged = split.public.clone();
        for (key, set) in &split.secret {
            let entry = self.read(key).await?;

            let old = entry.value()?;
            let new = set.apply(old.map(|old| &old[..]));
            let new = new.map_err(|source| failed(key, source))?;

            // A token for a prefix does not learn the version.
            let by_value = || Condition::Value(old.cloned().unwrap_or_default());
            let condition = entry.version.map_or_else(by_value, Condition::Version);
            let guarded = merged.transaction.only_if(key.clone(), condition);
            merged.transaction = guarded.put(key.clone(), new);
        }
        Ok(merged)
    }

    /// Builds the write of the `earlier` round again, so that its result is returned and its values
    /// are uploaded. If the fields differ now, submitting it fails with a conflict.
    async fn merge_like(&self, split: &Split, earlier: &FirstAttempt) -> Result<Update, Error> {
        let operation = Operation::from_bytes(&earlier.operation).ok();
        let outline = operation.as_ref().and_then(Operation::outline);
        let conditions = outline.iter().flat_map(|outline| &outline.conditions);
        let mut ours = conditions.skip(split.public.transaction.conditions.len());

        let mut merged = split.public.clone();
        for (key, set) in &split.secret {
            let Some((_, Condition::Version(number))) = ours.next() else {
                return Err(id_in_use().into());
            };

            let new = self.value_after(key, set, *number).await?;
            let guarded = merged
                .transaction
                .only_if(key.clone(), Condition::Version(*number));
            merged.transaction = guarded.put(key.clone(), new);
        }
        Ok(merged)
    }

    /// Returns the value that `set` makes of version `number` of `key`. If the space no longer
    /// retains that version, the next one serves too, because setting the fields again keeps it.
    #[crate::compiled_once]
    async fn value_after(&self, key: &Bytes, set: &FieldSet, number: u64) -> Result<Bytes, Error> {
        let query = Query::History {
            key: key.clone(),
            from: Some(number.saturating_add(1)),
            limit: 2,
        };
        let mut versions = Box::pin(self.listing(query)).await?;

        let mut oldest = None;
        while let Some(entry) = versions.next().await? {
            if entry.version < Some(number) {
                break;
            }
            if let Content::Value(value) = entry.content {
                oldest = Some(value);
            }
        }

        let oldest = oldest.ok_or_else(id_in_use)?;
        let unconditional = set.clone().only_if("{}");
        unconditional
            .apply(Some(&oldest))
            .map_err(|source| failed(key, source))
    }

    async fn earlier_round(&self, id: Option<&str>) -> Result<Option<FirstAttempt>, Error> {
        let Some(id) = id else {
            return Ok(None);
        };

        let writer = self.writer()?;
        let keystore = writer.keystore()?;
        let found = writer.client.first_attempt((&keystore, id), Vec::new());
        Ok(Box::pin(found).await?)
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

    /// Returns whether a rejection says that a secret record has changed since it was read. The
    /// conditions on those records follow the caller's own.
    fn is_race(&self, submitted: &Submitted) -> bool {
        unmet_condition(submitted) >= Some(self.public.transaction.conditions.len())
    }

    /// Returns whether the `earlier` round has changed nothing, and another one followed it.
    fn has_lost(&self, earlier: &FirstAttempt) -> bool {
        match &earlier.outcome {
            Some(Ok(submitted)) => self.is_race(submitted),
            // The reason has been pruned, but a later round may have succeeded.
            Some(Err(_)) => earlier.has_failed(),
            None => false,
        }
    }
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

fn failed(key: &Bytes, source: FieldError) -> Error {
    let key = key.clone();
    Error::Fields { key, source }
}
