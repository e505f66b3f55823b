//! Turns one version of a key into a row. Events and listings take the same path, so that a reload
//! and `--check` agree with the rows that events have written.

use std::borrow::Cow;

use bytes::Bytes;
use consortium_client::committee::Height;
use consortium_client::entries::{Entries, StoredForm};
use consortium_client::feed::Change;
use consortium_client::unstable::FollowedRecords;
use consortium_crypto::PublicKey;
use consortium_records::{Entry, Version, without_epoch};
use consortium_tables::{Unopened, decrypt};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::state::Space;
use super::{json, problem_of_read};
use crate::Halt;
use crate::apply::Plan;
use crate::halt::plain;

/// The view `ledger.history_gaps` compares with this text.
pub(super) const FORGOTTEN: &str = "the value was forgotten";
pub(super) const LEFT_OUT: &str = "the value is forgettable, and apply runs without --forgettable";
pub(super) const NO_READER: &str = "the value is confidential, and apply has no key";
pub(in crate::apply) const IN_BREACH: &str = "the record is in breach";
const AWAITED: &str = "the forgettable value has not been fetched yet";
/// How many records with private fields are opened at once.
const OPENINGS_MAX: usize = 32;

/// One version of a key, as the ledger stores it.
pub(super) struct Stored {
    key: Bytes,
    /// `None` for a deletion.
    pub(super) value: Option<Bytes>,
    /// The number of the version, which an event does not have.
    number: Option<u64>,
    client: PublicKey,
    /// The names of the signers, separated by commas.
    signers: String,
    height: u64,
    time_us: u64,
    is_forgotten: bool,
}

/// A row of a space's table or of its history.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) key: String,
    /// The key on the ledger.
    pub(super) stored_key: Bytes,
    /// Whether the table has `stored_key`, because `key` may differ from it or be erased.
    pub(super) has_stored_key: bool,
    pub(super) raw: Option<Bytes>,
    /// Why `raw` is absent or is not acceptable JSON.
    pub(super) problem: Option<Cow<'static, str>>,
    /// The salted digest and the signing key of a forgettable value that is to be fetched, or the
    /// [`Reference`](super::private::Reference) of a record with erasable fields.
    pub(super) reference: Option<String>,
    /// The private fields that `raw` lacks, as a JSON object with the reasons.
    pub(super) hidden_fields: Option<String>,
    /// The private rule that the record breaks, and who wrote it. `raw` is then never stored.
    pub(super) breach: Option<String>,
    pub(super) signers: String,
    pub(super) height: u64,
    pub(super) time_us: u64,
    pub(super) is_deleted: bool,
}

impl Stored {
    pub(super) fn of_change(change: &Change) -> Self {
        Self {
            key: change.stored_key.clone(),
            value: change.value.clone(),
            number: None,
            client: change.client.expect("a write must have a signing key"),
            signers: change.signers.join(","),
            height: change.height.0,
            time_us: change.time_us,
            is_forgotten: false,
        }
    }

    /// Returns `None` if the entry's version is no longer retained.
    fn of_entry(entry: Entry) -> Option<Self> {
        let version = entry.version?;
        // A change in the feed has no people, and both must give the same row.
        let signers = Vec::from_iter(version.signers()).join(",");
        Some(Self {
            key: entry.key,
            value: version.value,
            number: Some(version.number),
            client: version.client,
            signers,
            height: version.height,
            time_us: version.time_us,
            is_forgotten: version.is_forgotten,
        })
    }
}

/// Makes the rows of one space.
#[derive(Clone, Copy)]
pub(super) struct RowMaker<'a> {
    pub(super) entries: &'a Entries,
    pub(super) space: &'a Space,
    pub(super) has_forgettable: bool,
}

impl<'a> RowMaker<'a> {
    pub(super) fn new(plan: &'a Plan<'_>, space: &'a Space) -> Self {
        Self {
            entries: &plan.ledger.entries,
            space,
            has_forgettable: plan.sql.has_forgettable,
        }
    }

    /// Returns the row for `stored`, which may be one of `records`. It fails only if a request to
    /// the members does.
    pub(super) async fn row(
        self,
        stored: &Stored,
        records: Option<&FollowedRecords<'_>>,
    ) -> Result<Row, Halt> {
        let space = self.space;
        let text = if space.is_hidden {
            None
        } else {
            as_text(&stored.key)
        };
        let mut row = Row {
            key: text.map_or_else(|| escaped(&stored.key), str::to_owned),
            has_stored_key: text.is_none() || space.is_forgettable,
            stored_key: stored.key.clone(),
            raw: None,
            problem: None,
            reference: None,
            hidden_fields: None,
            breach: None,
            signers: stored.signers.clone(),
            height: stored.height,
            time_us: stored.time_us,
            is_deleted: stored.value.is_none(),
        };
        let Some(value) = stored.value.clone() else {
            return Ok(row);
        };

        let stand_in = without_epoch(&value);
        let is_digest = || StoredForm::of(&row.stored_key, stand_in) == StoredForm::Digest;
        if stored.is_forgotten {
            row.problem = Some(FORGOTTEN.into());
        } else if space.is_forgettable && !self.has_forgettable {
            row.problem = Some(LEFT_OUT.into());
        } else if space.is_forgettable && is_digest() {
            row.problem = Some(AWAITED.into());
            row.reference = Some(format!("{} {}", stand_in.escape_ascii(), stored.client));
        } else if space.has_private_fields
            && let Ok(record) = str::from_utf8(&value)
        {
            self.open_record(&mut row, record, stored.client, stored.number, records)
                .await?;
        } else {
            let content = self.content(&row.stored_key, stored.client, value).await?;
            row.key = content.key.unwrap_or(row.key);
            row.raw = content.raw;
            row.problem = content.problem;
        }
        Ok(row)
    }

    /// Returns the rows for the retained `entries` in their order.
    pub(super) async fn rows(self, entries: Vec<Entry>) -> Result<Vec<Row>, Halt> {
        let records = if self.space.has_private_fields {
            Some(FollowedRecords::of_page(self.entries, &entries).await)
        } else {
            None
        };

        let versions = Vec::from_iter(entries.into_iter().filter_map(Stored::of_entry));
        let Some(records) = records else {
            return self.rows_in_turn(&versions, None).await;
        };

        // The versions of one key take turns, because the check of each builds on the previous one.
        let histories = versions.chunk_by(|one, next| one.key == next.key);
        let rows = histories.map(|history| self.rows_in_turn(history, Some(&records)));
        Box::pin(stream::iter(rows).buffered(OPENINGS_MAX).try_concat()).await
    }

    async fn rows_in_turn(
        self,
        versions: &[Stored],
        records: Option<&FollowedRecords<'_>>,
    ) -> Result<Vec<Row>, Halt> {
        let mut rows = Vec::with_capacity(versions.len());
        for stored in versions {
            rows.push(self.row(stored, records).await?);
        }
        Ok(rows)
    }

    /// Returns the rows for the `changes` of records with private fields, in their order.
    pub(super) async fn changed_rows(self, changes: &[Change]) -> Result<Vec<Row>, Halt> {
        let records = FollowedRecords::of(self.entries, &Vec::from_iter(changes)).await;

        // These do not take turns, because each may need a request for the number of its version.
        let versions = Vec::from_iter(changes.iter().map(Stored::of_change));
        let rows = stream::iter(&versions).map(|stored| self.row(stored, Some(&records)));
        Box::pin(rows.buffered(OPENINGS_MAX).try_collect()).await
    }

    /// Decrypts `value` if necessary, and checks whether it is JSON.
    pub(super) async fn content(
        self,
        stored_key: &Bytes,
        client: PublicKey,
        mut value: Bytes,
    ) -> Result<Content, Halt> {
        let mut content = Content::default();
        if self.space.is_confidential {
            // This rare step has a large future. The entries already include the event or page.
            let opened = Box::pin(decrypt(self.entries, stored_key, &value, client, Height(0)));
            let (key, decrypted) = match opened.await {
                Ok(Ok(opened)) => opened,
                Ok(Err(Unopened::NoReader)) => return Ok(Content::unreadable(NO_READER.into())),
                Ok(Err(why)) => return Ok(Content::unreadable(plain(&why.to_string()).into())),
                Err(error) => return Ok(Content::unreadable(problem_of_read(error)?.into())),
            };
            content.key = Some(key_text(&key));
            value = decrypted;
        }

        content.problem = json::check(&value).err().map(Cow::from);
        content.raw = Some(value);
        Ok(content)
    }
}

/// What a stored value shows to our key.
#[derive(Default)]
pub(super) struct Content {
    /// The key that a confidential value names.
    pub(super) key: Option<String>,
    pub(super) raw: Option<Bytes>,
    pub(super) problem: Option<Cow<'static, str>>,
}

impl Content {
    fn unreadable(problem: Cow<'static, str>) -> Self {
        Self {
            problem: Some(problem),
            ..Self::default()
        }
    }
}

impl Row {
    /// Copies the bytes, because a slice would keep its whole transaction or proof in memory.
    pub(super) fn detached(mut self) -> Self {
        self.stored_key = Bytes::copy_from_slice(&self.stored_key);
        self.raw = self.raw.as_deref().map(Bytes::copy_from_slice);
        self
    }

    /// Returns roughly how much memory the row takes.
    pub(super) fn bytes(&self) -> usize {
        let texts = [&self.reference, &self.hidden_fields, &self.breach];
        let texts_bytes: usize = texts.into_iter().flatten().map(String::len).sum();
        let raw_bytes = self.raw.as_ref().map_or(0, Bytes::len);
        size_of::<Self>() + 2 * self.key.len() + raw_bytes + texts_bytes
    }
}

/// Returns the version of `entry`, unless that is a deletion or is no longer retained.
pub(super) fn live_version(entry: &Entry) -> Option<&Version> {
    let version = entry.version.as_ref()?;
    version.value.is_some().then_some(version)
}

/// Returns `bytes` if PostgreSQL can store them as `text`.
pub(super) fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains('\0'))
}

pub(super) fn key_text(key: &[u8]) -> String {
    as_text(key).map_or_else(|| escaped(key), str::to_owned)
}

/// Returns `bytes` as PostgreSQL prints a `bytea`.
fn escaped(bytes: &[u8]) -> String {
    format!("\\x{}", hex::encode(bytes))
}
