//! Sets the fields of secret records again as an earlier attempt has set them.
//!
//! The conditions of that attempt name the versions that it has read.

use bytes::Bytes;
use consortium_engine_client::unstable::in_doubt;
use consortium_records::{Condition, FieldSet, Query};

use crate::confidential::split;
use crate::entries::fields::{NewValue, Split, failed};
use crate::entries::{Content, Entries, Error};

impl Entries {
    /// Returns the new values of the secret records, from the versions that `first` has read.
    pub(in crate::entries) async fn values_of_attempt(
        &self,
        parts: &Split,
        first: &[u8],
    ) -> Result<Vec<NewValue>, Error> {
        let signed = split(first).map(|(_, transaction)| transaction);
        let conditions = signed.unwrap_or_default().conditions.into_iter();
        let mut conditions = conditions.skip(parts.first_condition());

        let mut values = Vec::new();
        for (key, set) in &parts.secret {
            let Some((_, Condition::Version(number))) = conditions.next() else {
                return Err(in_doubt().into());
            };
            values.push(NewValue {
                condition: Condition::Version(number),
                value: self.value_after(key, set, number).await?,
            });
        }

        Ok(values)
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

        let oldest = oldest.ok_or_else(in_doubt)?;
        let unconditional = set.clone().only_if("{}");
        unconditional
            .apply(Some(&oldest))
            .map_err(|source| failed(key, source))
    }
}
