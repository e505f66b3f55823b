//! Recognises the retry of a confidential write that cannot be sealed into the same bytes unaided.
//!
//! An envelope depends on its signer and its epoch, a forgettable one also on a random nonce, and a
//! condition on a value becomes one on the version that had the value. Once the first attempt is
//! found (see `first_attempt`), the retry is sealed like it, and must then be equal to it.

use bytes::Bytes;
use consortium_api::{ProblemCode, Submitted};
use consortium_engine_client::unstable::{id_in_use, id_of_attempt};
use consortium_records::{Condition, LIMIT_MAX, Query, Version, sealed_epoch, without_epoch};

use super::sealing::{Earlier, Write};
use super::{ConfidentialError, Keyring, forms, is_private};
use crate::write::first_attempt::{GUESSES_MAX, may_hide_retry};
use crate::{ClientError, Keystore};

/// How many epochs are tried for a forgettable value, whose history does not show its epoch.
/// Replacing a reader's key starts a new one.
const EPOCHS_MAX: usize = 3;

/// Returns the error in `outcome`, if the write may nevertheless be a retry that has executed.
pub(super) fn doubtful(outcome: &Result<Submitted, ConfidentialError>) -> Option<ClientError> {
    match outcome {
        Err(ConfidentialError::Client(error))
            if may_hide_retry(error) || error.has_code(ProblemCode::IdInUse) =>
        {
            Some(error.clone())
        }
        Ok(_) | Err(_) => None,
    }
}

impl Keyring {
    /// Answers `write` like its first attempt, after it has failed with `error`. `sealed` is the
    /// form in which it was tried, if it got that far.
    #[crate::compiled_once]
    pub(super) async fn recognise(
        &self,
        write: &Write<'_>,
        named: (&Keystore, &str),
        sealed: Option<&Bytes>,
        error: ClientError,
    ) -> Result<Submitted, ConfidentialError> {
        let client = &write.client;
        let guesses = match sealed {
            // With such spaces, `sealed` still has plain values, which must not be sent.
            Some(sealed) if write.forgettable.is_empty() => self.guesses(sealed).await,
            Some(_) | None => Vec::new(),
        };

        let first = match client.first_attempt(named, guesses).await? {
            Some(first) => first,
            None if error.is_closed_key() => return Err(error.into()),
            None => return Err(id_in_use().into()),
        };

        let earlier = Earlier::of(first.signer, &first.operation).ok_or(ClientError::Conflict)?;
        let (sealed, deliveries) = match self.seal_write(write, Some(named), Some(&earlier)).await {
            // A new key may not have been granted the epoch of its predecessor's write.
            Err(error) if error.is_about_content() => return Err(id_in_use().into()),
            sealing => sealing?,
        };

        let outcome = client.repeat(&write.forgettable, named, first, &sealed);
        self.finish(deliveries, outcome.await).await
    }

    /// Returns whether the write with `id` was sealed again after the attempt with this `outcome`,
    /// which does not show a new epoch if the ledger has only the id left.
    pub(super) async fn was_sealed_again(
        &self,
        id: &str,
        attempt: u32,
        outcome: &Result<Submitted, ConfidentialError>,
    ) -> Result<bool, ClientError> {
        let Err(ConfidentialError::Client(error)) = outcome else {
            return Ok(false);
        };
        if !error.has_code(ProblemCode::AlreadyRejected) && !error.has_code(ProblemCode::IdInUse) {
            return Ok(false);
        }

        let next = id_of_attempt(id, attempt + 1);
        self.client().is_id_used(&next).await
    }

    /// Returns what `sealed` would be if it had made one of the newest versions that this key or a
    /// former one has given to the first confidential key that it sets.
    async fn guesses(&self, sealed: &Bytes) -> Vec<Bytes> {
        let client = self.client();
        let changes = forms::split(sealed).map(|(_, all)| all.changes);
        let mut changes = changes.into_iter().flatten();
        let written = changes.find(|(key, value)| is_private(key) && value.is_some());
        let Some((key, Some(value))) = written else {
            return Vec::new();
        };

        // The key may be closed, or the credentials may not read its history.
        let history = Query::History {
            key: key.clone(),
            from: None,
            limit: LIMIT_MAX,
        };
        let Ok(page) = client.query(history).await else {
            return Vec::new();
        };

        let mut signers = client.shared.listed_keys().await.unwrap_or_default();
        signers.push(client.public());

        let entries = page.answer.entries.iter();
        let versions = entries
            .filter_map(|entry| entry.version.as_ref())
            .filter(|version| signers.contains(&version.client) && version.value.is_some());

        let suffixes = epoch_suffixes(&value);
        let mut guesses = Vec::new();
        for version in versions.take(GUESSES_MAX) {
            for suffix in &suffixes {
                guesses.extend(with_version(sealed, &key, version, suffix));
            }
        }
        guesses
    }
}

/// Returns what may have followed the stored form of `value` in the first attempt. The ledger
/// stores a stand-in without the epoch that follows it in an operation.
fn epoch_suffixes(value: &[u8]) -> Vec<String> {
    match sealed_epoch(value) {
        Some(current) if without_epoch(value) != value => {
            let epochs = (1..=current).rev().take(EPOCHS_MAX);
            epochs.map(|epoch| format!("@{epoch}")).collect()
        }
        Some(_) | None => vec![String::new()],
    }
}

/// Returns `sealed` with the value that `version` of `key` has, followed by `suffix`, and with the
/// condition under which that version was written.
fn with_version(sealed: &[u8], key: &[u8], version: &Version, suffix: &str) -> Option<Bytes> {
    let (form, mut all) = forms::split(sealed)?;
    let (_, value) = all.changes.iter_mut().find(|(other, _)| other == key)?;
    *value = Some(
        [version.value.as_deref()?, suffix.as_bytes()]
            .concat()
            .into(),
    );

    for (other, condition) in &mut all.conditions {
        if other == key && matches!(condition, Condition::Version(_)) {
            *condition = Condition::Version(version.number.saturating_sub(1));
        }
    }
    forms::join::<()>(form, all).ok()
}
