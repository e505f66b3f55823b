//! Decrypts the rows that members share for an audience. See `docs/reference/tables.md`.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use consortium_api::Event;
use consortium_client::AskError;
use consortium_client::confidential::ConfidentialError;
use consortium_client::entries::Entries;
use consortium_committee::Height;
use consortium_records::{Query, Transaction, Version};
use consortium_tables::{
    DELETED, OpenedPart, SealedPart, Unopened, audience_of, decrypt, page_since, space_of,
    stored_key_of,
};

use crate::Plan;

pub(crate) struct Audiences<'a> {
    plan: &'a Plan<'a>,
    entries: Entries,
}

impl<'a> Audiences<'a> {
    pub(crate) fn new(plan: &'a Plan<'a>) -> Self {
        // `forget` could not reach the receiver's copy of a forgettable value.
        let mut entries = plan.members.entries(plan.trust).withholding();
        if let Some(secret) = &plan.reader {
            entries = entries.read_as(secret.clone());
        }
        Self { plan, entries }
    }

    /// Forgets who reads which space.
    pub(crate) fn expire(&self) {
        self.entries.expire_spaces();
    }

    /// Decrypts the changes of `transaction` to the wanted audiences that our key reads.
    pub(crate) async fn open(
        &self,
        event: &Event,
        transaction: &Transaction,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<String, OpenedPart>, AskError> {
        let mut all = BTreeMap::new();
        if self.plan.reader.is_none() {
            return Ok(all);
        }

        // A former reader gets nothing. For a present one, the rest of the part is still useful.
        let on_unopened = |why: &Unopened| {
            if let Unopened::Encrypted(ConfidentialError::NotReader { .. }) = why {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };

        // An older state could lack the event's space.
        self.entries.include(event.height);
        for sealed in SealedPart::all_of(event, transaction) {
            if !is_wanted(&sealed.owner) {
                continue;
            }

            // Only a present or former reader can compute a hidden name.
            let probe = space_of(&sealed.owner) + DELETED;
            let stored = stored_key_of(&self.entries, probe.as_bytes()).await?;
            if stored.is_none_or(|stored| stored == probe) {
                continue;
            }

            if let Some(opened) = sealed.open(&self.entries, on_unopened).await? {
                all.insert(sealed.owner, opened);
            }
        }

        Ok(all)
    }

    /// Returns the first version that `query` finds in a state that includes the block at `height`,
    /// decrypted if it belongs to an audience.
    pub(crate) async fn version(
        &self,
        mut query: Query,
        height: Height,
    ) -> Result<Option<Version>, AskError> {
        if let Query::Get(key, _) | Query::History { key, .. } = &mut query {
            let Some(stored_key) = stored_key_of(&self.entries, key).await? else {
                return Ok(None);
            };
            *key = stored_key;
        }

        let page = page_since(height, query, self.plan.members, self.plan.trust).await?;
        let Some(entry) = page.answer.entries.into_iter().next() else {
            return Ok(None);
        };
        let Some(mut version) = entry.version else {
            return Ok(None);
        };

        if audience_of(&entry.key).is_some()
            && let Some(stored) = version.value.take()
        {
            let opened = decrypt(&self.entries, &entry.key, &stored, version.client, height);
            let Ok((_, value)) = opened.await? else {
                return Ok(None);
            };
            version.value = Some(value);
        }
        Ok(Some(version))
    }
}
