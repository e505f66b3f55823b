//! Replaces the readers of a space whose keys have lost their names.

use std::collections::BTreeMap;

use consortium_api::Submitted;
use consortium_crypto::PublicKey;
use consortium_records::{ConfidentialSpace, ReaderChange, Who};

use super::opener::Seen;
use super::readers::{grants, is_applied, rng};
use super::signatures::List;
use super::{ConfidentialError, Keyring};
use crate::ClientError;

/// For each reader to remove, the key that takes its place, if any.
type Successors = BTreeMap<PublicKey, Option<PublicKey>>;

impl Keyring {
    /// Removes readers and starts an epoch. A successor gets its predecessor's name, and exactly as
    /// much of the past. The keyring's own key may be both removed and a successor, which renames
    /// it as a reader.
    pub async fn replace_readers(
        &self,
        prefix: &[u8],
        successors: &Successors,
    ) -> Result<Submitted, ConfidentialError> {
        let before = self.checked(prefix).await?;
        let space = &before.space;
        let step = self.replacement(&before, successors).await?;
        let meant = step.add.clone();
        let mut last = self.change_list(List::of(space), step, &meant).await?;
        if !is_applied(&last) {
            return Ok(last);
        }

        let after = self.read_own(&space.prefix, space.id).await?;
        for (key, old) in &space.readers {
            if let Some(Some(new)) = successors.get(key)
                && is_applied(&last)
            {
                let added = [(*new, old.who.clone())].into();
                let oldest = if old.first_epoch == 0 {
                    after.space.epoch
                } else {
                    old.first_epoch
                };
                last = self
                    .grant_all(&after, &added, oldest)
                    .await?
                    .unwrap_or(last);
            }
        }
        Ok(last)
    }

    /// Expects `key` in place of the earlier key of the reader `who` in the space at `prefix`, both
    /// before and after the owner has made that change. The user must have confirmed the key
    /// outside the ledger. Returns whether the keyring remembers the space.
    pub fn accept_key(
        &self,
        prefix: &[u8],
        who: &Who,
        key: PublicKey,
    ) -> Result<bool, ClientError> {
        self.0.pins.accept(prefix, who, key)
    }

    /// Grants the epochs from `oldest` on to `key`, if it is still a reader of `space`.
    pub async fn grant_since(
        &self,
        space: &ConfidentialSpace,
        key: &PublicKey,
        oldest: u32,
    ) -> Result<Option<Submitted>, ConfidentialError> {
        let seen = self.read_own(&space.prefix, space.id).await?;
        let mut readers = List::of(space).readers;
        readers.retain(|reader, _| reader == key);
        self.grant_all(&seen, &readers, oldest).await
    }

    #[crate::compiled_once]
    async fn replacement(
        &self,
        seen: &Seen,
        successors: &Successors,
    ) -> Result<ReaderChange, ConfidentialError> {
        let space = &seen.space;
        let own = self.client().public();
        let rng = &mut rng()?;

        let list = List::of(space);
        let mut staying = list.readers.clone();
        let mut step = ReaderChange::new(space.revision);
        for (old, new) in successors {
            if let Some(who) = staying.remove(old) {
                step.remove.insert(*old);
                step.add.extend(new.map(|new| (new, who)));
            }
        }

        self.check_none_withheld(seen, &staying, &step.add).await?;

        let mut added = self.reading_keys(&list, &step.add).await?;
        added.retain(|key, _| *key == own);
        // The ledger keeps the grants of a renamed key, but forgets its first epoch.
        if let Some(reader) = space.readers.get(&own)
            && !added.is_empty()
        {
            let first = self.0.opener.keys(seen, reader.first_epoch).await?;
            step.grants = grants(&first, &added, rng);
        }

        let keys = self.0.opener.any_keys(seen).await?;
        let next = keys.epoch_after(space.epoch, rng);
        let next = next.map_err(<ConfidentialError>::invalid)?;
        step.check = Some(next.epoch().check);

        let mut granted = self.reading_keys(&list, &staying).await?;
        granted.extend(added);
        step.grants.extend(grants(&next, &granted, rng));
        Ok(step)
    }
}
