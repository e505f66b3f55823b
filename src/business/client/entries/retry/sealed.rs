//! Plans and seals a request like its earlier attempt, and guesses that attempt from the history.
//!
//! An envelope depends on its signer and its epoch, a forgettable one also on a random nonce, and a
//! condition on a value becomes one on the version that had the value.

use bytes::Bytes;
use consortium_api::Submitted;
use consortium_engine_client::unstable::Attempt;
use consortium_records::{Code, Condition, LIMIT_MAX, Query, Version, sealed_epoch, without_epoch};

use super::compare::{GUESSES_MAX, Rebuilt};
use crate::confidential::{Earlier, Sealing, is_private, join, split};
use crate::entries::{Checked, Entries, Error};
use crate::{Client, ClientError};

/// How many epochs are tried for a forgettable value, whose history does not show its epoch.
/// Replacing a reader's key starts a new one.
const EPOCHS_MAX: usize = 3;

impl Entries {
    /// Plans `rebuilt` like `attempt`, whose parts follow from `id`, if it needs a plan.
    #[crate::compiled_once]
    pub(super) async fn replan(
        &self,
        rebuilt: &mut Rebuilt,
        id: &str,
        attempt: &Attempt,
    ) -> Result<(), Error> {
        if rebuilt.checked.needs_plan() {
            let planned = self.plan_like(&rebuilt.checked, id, attempt).await?;
            rebuilt.checked = rebuilt.checked.with_operation(planned.operation);
            rebuilt.keys = planned.keys;
            rebuilt.guards = planned.guards;
        }
        Ok(())
    }

    /// Seals `rebuilt` like `attempt`, whose nonces follow from `id`. Fails with
    /// [`ClientError::Conflict`] if a confidential value differs.
    #[crate::compiled_once]
    pub(super) async fn seal_like(
        &self,
        rebuilt: &mut Rebuilt,
        id: &str,
        attempt: &Attempt,
    ) -> Result<Bytes, Error> {
        if !self.needs_sealing(&rebuilt.checked) {
            return Ok(rebuilt.checked.operation().clone());
        }

        let keyring = self.writer()?.keyring()?;
        let earlier = Earlier::of(attempt.signer, &attempt.operation);
        let earlier = earlier.ok_or(ClientError::Conflict)?;
        let write = sealing_of(&rebuilt.checked, id);
        let (sealed, deliveries) = keyring.seal_write(&write, Some(&earlier)).await?;

        keyring.compare_repeated(&deliveries).await?;
        rebuilt.has_erasable_values |= !deliveries.is_empty();
        Ok(sealed)
    }

    /// Returns the forms that `checked` may have had when it was sealed with `id`.
    #[crate::compiled_once]
    pub(super) async fn sealed_guesses(
        &self,
        checked: &Checked,
        id: &str,
    ) -> Result<Vec<Bytes>, Error> {
        let keyring = self.writer()?.keyring()?;
        let write = sealing_of(checked, id);
        let (sealed, _) = keyring.seal_write(&write, None).await?;

        let mut all = forms_in_history(keyring.client(), &sealed).await;
        all.push(sealed);
        Ok(all)
    }

    /// Returns the result of `rebuilt` as its first caller has got it.
    pub(super) async fn as_for_plain_keys(
        &self,
        rebuilt: &Rebuilt,
        submitted: Submitted,
    ) -> Result<Submitted, Error> {
        let code = submitted.result.as_ref().map(|result| result.code);
        if code != Some(Code::Unmet as u16) || !self.needs_sealing(&rebuilt.checked) {
            return Ok(submitted);
        }

        let keyring = self.writer()?.keyring()?;
        let reported = keyring.report_unmet(rebuilt.checked.operation(), submitted);
        Ok(Box::pin(reported).await?)
    }
}

fn sealing_of<'a>(checked: &'a Checked, id: &'a str) -> Sealing<'a> {
    Sealing {
        operation: checked.operation(),
        forgettable: checked.forgettable_spaces(),
        id: Some(id),
    }
}

/// Returns what `sealed` would be if it had made one of the newest versions that this key or a
/// former one has given to the first confidential key that it sets.
async fn forms_in_history(client: &Client, sealed: &Bytes) -> Vec<Bytes> {
    let changes = split(sealed).map(|(_, all)| all.changes);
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

    let versions = page
        .answer
        .versions()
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
    let (form, mut all) = split(sealed)?;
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
    join::<()>(form, all).ok()
}
