//! Reads how often a record has been erased, and states that in a write that is meant to follow
//! those erasures. The ledger rejects any other write that could restore the record.

use bytes::Bytes;
use consortium_records::unstable::{erasure_count_key, stated_erasures};
use consortium_records::{Condition, Query, Version};

use super::{Entries, Error};
use crate::confidential::{Form, join, split};

impl Entries {
    /// Returns the count of the erasures of `stored_key`, which is 0 if there was none.
    pub(super) async fn erasure_count(&self, stored_key: &[u8]) -> Result<u64, Error> {
        let last = self.last_erasure(stored_key).await?;
        Ok(last.map_or(0, |version| version.number))
    }

    /// Returns the version of that count which the last erasure has written.
    pub(super) async fn last_erasure(&self, stored_key: &[u8]) -> Result<Option<Version>, Error> {
        let query = Query::Get(erasure_count_key(stored_key), None);
        let mut page = self.page_of(self.ledger_reader().origin(), query).await?;
        Ok(page.answer.entries.pop().and_then(|entry| entry.version))
    }

    /// Adds the count of each key that `operation` writes, if the caller has chosen
    /// [`Entries::rewriting_erased`].
    #[crate::compiled_once]
    pub(super) async fn with_erasure_counts(&self, operation: Bytes) -> Result<Bytes, Error> {
        if !self.rewrites_erased {
            return Ok(operation);
        }
        let (form, mut all) = match split(&operation) {
            Some((Form::Get | Form::Accept(..), _)) | None => return Ok(operation),
            Some(parts) => parts,
        };

        let puts = all.changes.iter().filter(|(_, value)| value.is_some());
        let mut keys = Vec::from_iter(puts.map(|(key, _)| key.clone()));
        keys.extend(form.sets().iter().flat_map(|set| &set.keys).cloned());

        let stated = stated_erasures(&all);
        for key in keys {
            let condition = erasure_condition(self, &key).await?;

            // A title must remain the last condition.
            let position = super::fields::end_of_conditions(&all);
            if !stated.contains_key(&condition.0) {
                all.conditions.insert(position, condition);
            }
        }
        Ok(join::<Error>(form, all)?)
    }
}

/// Returns the condition with which a write of `key` follows all its erasures so far, and no more.
///
/// # Errors
/// Fails like [`Entries::read`].
pub async fn erasure_condition(
    entries: &Entries,
    key: &Bytes,
) -> Result<(Bytes, Condition), Error> {
    let stored_key = entries.placement(key).await?.stored_key;
    let count = entries.erasure_count(&stored_key).await?;
    Ok((erasure_count_key(&stored_key), Condition::Version(count)))
}
