//! What differs for the rows of a space with private fields.
//!
//! A row is a whole record, which [`Entries`](consortium_client::entries::Entries) splits into a
//! public record and its parts. A row therefore takes more room in a transaction than its value
//! does, and it must be compared with the record after that has been put together again.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_client::committee::Height;
use consortium_client::entries::{self, Content, Hidden};
use consortium_records::Version;
use consortium_rulebook::Space;
use consortium_sheets::{Entry, is_same_value};

use super::decision::{Decision, Fields, filled_fields, to_json};
use super::plan::{Found, Plan};
use super::{Error, Existing, Judge};

/// Whole records by their keys.
pub(super) type Records = BTreeMap<Bytes, entries::Entry>;

impl Judge {
    /// Returns the space of `key`, if that has private fields.
    pub(super) fn private_space(&self, key: &[u8]) -> Option<&Space> {
        let space = self.space_of(key);
        space.filter(|space| space.has_private_fields())
    }

    /// Opens those of the `versions` that are records with private fields. Doing that for many at
    /// once takes few requests.
    pub(super) async fn open_records(
        &self,
        versions: &[(&Bytes, &Version)],
    ) -> Result<Records, Error> {
        let mut records = Vec::new();
        for (key, version) in versions {
            let (Some(stored), Some(_)) = (&version.value, self.private_space(key)) else {
                continue;
            };

            // An inherited version has a height of the predecessor, for which a lookup would wait.
            let client = Some(version.client);
            let mut record = self.entries.open(key, stored, client, Height(0)).await?;
            record.client = client;
            record.version = Some(version.number);
            record.height = Some(Height(version.height));
            record.time_us = Some(version.time_us);
            record.signers = version.signers().map(str::to_owned).collect();
            records.push(record);
        }

        self.entries.open_records(&mut records).await?;
        let keyed = records
            .into_iter()
            .map(|record| (record.key.clone(), record));
        Ok(keyed.collect())
    }

    /// Compares a row with its `record`, as far as our key may read that.
    pub(super) fn compare_record(&self, row: &Entry, record: &entries::Entry) -> Found {
        let Content::Value(whole) = &record.content else {
            return Found::Other;
        };

        let value = self.filled_from(&row.key, &row.value, whole);

        // An export can lack fields that we can read, unless its user has filled them in.
        let stated = fields_of(&value).unwrap_or_default();
        let Some(mut readable) = fields_of(whole) else {
            return Found::Other;
        };
        let count = readable.len();
        readable.retain(|name, _| stated.contains_key(name) || !row.hidden_fields.contains(name));
        if is_same_value(&to_json(&readable), &value) {
            return Found::Same;
        }
        if readable.len() < count {
            return Found::Fuller;
        }
        Found::Other
    }

    /// Returns whether a field has been erased from any retained version of the record at `key`.
    /// If there are `names`, only those fields count.
    pub(super) async fn has_forgotten_fields(
        &self,
        key: &[u8],
        names: Option<&[String]>,
    ) -> Result<bool, Error> {
        if self.rulebook.is_none() {
            return Ok(false);
        }
        let look_up = || self.entries.prefixes_ever_erasable();
        let prefixes = self.erasable_prefixes.get_or_try_init(look_up).await?;
        if !prefixes.iter().any(|prefix| key.starts_with(prefix)) {
            return Ok(false);
        }

        let key = Bytes::copy_from_slice(key);
        let erased = self.entries.erased_fields(&key).await?;
        Ok(match names {
            Some(names) => names.iter().any(|name| erased.contains(name)),
            None => !erased.is_empty(),
        })
    }

    /// Decides about a row that is skipped because of an erasure. It would have `changed` these
    /// fields of the record at `key`.
    pub(super) async fn keep_erased(
        &self,
        key: &[u8],
        changed: &[String],
    ) -> Result<Decision, Error> {
        let mut decision = Decision::without_effects(Plan::Keep, true);

        // A forgettable value is erased as a whole, so it has no other fields.
        let is_overwriting = matches!(self.existing, Existing::Update | Existing::Replace);
        if is_overwriting && self.private_space(key).is_some() {
            let key = Bytes::copy_from_slice(key);
            let erased = Box::pin(self.entries.erased_fields(&key)).await?;
            decision.drops_changes = changed.iter().any(|name| !erased.contains(name));
        }
        Ok(decision)
    }
}

/// Returns whether `row` has a value for a field that is erased in `record`. Even an export of the
/// current version can have one, because an erasure does not change the version.
pub(super) fn fills_erased_field(row: &Entry, record: Option<&entries::Entry>) -> bool {
    let stated = filled_fields(&row.value);
    let mut hidden = record.into_iter().flat_map(|record| &record.hidden_fields);
    hidden.any(|field| field.reason == Hidden::Forgotten && stated.contains_key(&field.name))
}

pub(super) fn fields_of(value: &[u8]) -> Option<Fields<'_>> {
    serde_json::from_slice(value).ok()
}
