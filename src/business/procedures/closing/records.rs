//! Examines all records under a prefix, which the ledger cannot do within one operation.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_client::entries::{self, Content, Entries};
use consortium_crypto::SecretKey;
use consortium_records::{Query, Range};
use consortium_rulebook::{Kind, Rulebook, Space};
use serde_json::Value;

use super::{AccessError, each_page};
use crate::effects::account_of;
use crate::ledger::{Clients, Ledger};

/// The records that stop a closing, because they are in breach, or because the rulebook says that
/// they are not finished.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{first_key} is not finished ({count} in all). A record is finished when {condition}")]
pub struct Unfinished {
    pub count: u64,
    pub first_key: String,
    pub condition: String,
}

/// Finds unfinished records under `prefix`, or else ones that refer to a record there. Those might
/// never be finished, because their rules cannot read a closed record.
pub async fn unfinished(
    ledger: &Ledger,
    book: Option<&Rulebook>,
    prefix: &Bytes,
) -> Result<Option<Unfinished>, AccessError> {
    let Some((book, space)) = book.and_then(|book| Some((book, book.space_of(prefix)?))) else {
        return Ok(None);
    };
    if let Some(found) = unfinished_under(ledger, space, prefix).await? {
        return Ok(Some(found));
    }

    let entries = ledger.records_asks().entries(ledger.trust()?).withholding();
    for source in book.spaces() {
        let found = Box::pin(unfinished_referrers(&entries, source, space, prefix)).await;
        if let Some(found) = found.map_err(|error| AccessError::Rulebook(Box::new(error)))? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Returns whether the records under `prefix` have rules that only their readers can check.
pub fn can_be_in_breach(book: Option<&Rulebook>, prefix: &[u8]) -> bool {
    let space = book.and_then(|book| book.space_of(prefix));
    space.is_some_and(Space::has_private_fields)
}

/// Finds the records under `prefix` that `reader` knows to be in breach. A closed record can never
/// be corrected. One that merely cannot be checked does not count, because it may be sound.
pub async fn in_breach(
    reader: &Entries,
    prefix: &Bytes,
) -> Result<Option<Unfinished>, AccessError> {
    let failed = |error| AccessError::Rulebook(Box::new(error));
    let reader = reader.withholding();
    let mut listing = Box::pin(reader.list(prefix)).await.map_err(failed)?;

    let mut found = None;
    while let Some(entry) = Box::pin(listing.next()).await.map_err(failed)? {
        if entry.breach.is_some_and(|breach| !breach.is_unchecked) {
            let all = found.get_or_insert_with(|| Unfinished {
                count: 0,
                first_key: String::from_utf8_lossy(&entry.key).into_owned(),
                condition: "it is no longer in breach, so correct it".into(),
            });
            all.count += 1;
        }
    }
    Ok(found)
}

/// Like [`in_breach`], for the first of `readers` that finds any.
pub(crate) async fn in_breach_for(
    ledger: &Ledger,
    readers: Vec<SecretKey>,
    prefix: &Bytes,
) -> Result<Option<Unfinished>, AccessError> {
    for secret in readers {
        let reader = ledger.records_client(secret).await?.entries();
        if let Some(found) = in_breach(&reader, prefix).await? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

async fn unfinished_referrers(
    entries: &Entries,
    source: &Space,
    target: &Space,
    prefix: &[u8],
) -> Result<Option<Unfinished>, entries::Error> {
    let mut references = Vec::from_iter(&source.fields);
    references.retain(
        |field| matches!(&field.kind, Kind::Reference { space, .. } if *space == target.name),
    );
    let (Some(finished), false) = (&source.finished, references.is_empty()) else {
        return Ok(None);
    };

    let start = &prefix[target.prefix.len()..];
    let mut found = None;
    let mut listing = entries.list(&source.prefix).await?;
    while let Some(entry) = listing.next().await? {
        // A record in breach may still need the one that it refers to for its correction.
        let disputed = entry
            .breach
            .as_ref()
            .and_then(|breach| breach.disputed.as_ref());
        let json = match (&entry.content, disputed) {
            (Content::Value(json), _) | (_, Some(json)) => json,
            (_, None) => continue,
        };
        let record: Value = serde_json::from_slice(json).unwrap_or_default();
        let mut keys = references
            .iter()
            .filter_map(|field| record[&field.name].as_str());
        if keys.any(|key| key.as_bytes().starts_with(start)) && !finished.is_met_by(json) {
            let all = found.get_or_insert_with(|| Unfinished {
                count: 0,
                first_key: String::from_utf8_lossy(&entry.key).into_owned(),
                condition: format!("{finished}, and until then needs the record that it refers to"),
            });
            all.count += 1;
        }
    }
    Ok(found)
}

async fn unfinished_under(
    ledger: &Ledger,
    space: &Space,
    prefix: &Bytes,
) -> Result<Option<Unfinished>, AccessError> {
    let Some(finished) = &space.finished else {
        return Ok(None);
    };

    let mut count = 0;
    let mut first_key = None;
    let query = Query::List(Range::of(prefix.clone()), None);
    each_page(ledger, query, |page| {
        for entry in &page.answer.entries {
            let value = entry
                .version
                .as_ref()
                .and_then(|version| version.value.as_ref());
            if !value.is_some_and(|value| finished.is_met_by(value)) {
                count += 1;
                first_key.get_or_insert_with(|| String::from_utf8_lossy(&entry.key).into_owned());
            }
        }
    })
    .await?;

    Ok(first_key.map(|first_key| Unfinished {
        count,
        first_key,
        condition: finished.to_string(),
    }))
}

/// Returns the companies that have signed a retained version, even of a deleted record.
pub(crate) async fn writers(
    ledger: &Ledger,
    prefix: &Bytes,
) -> Result<BTreeSet<String>, AccessError> {
    let query = Query::Histories {
        range: Range::of(prefix.clone()),
        version: None,
        at: None,
    };

    let mut writers = BTreeSet::new();
    each_page(ledger, query, |page| {
        for version in page.answer.entries.iter().flat_map(|entry| &entry.version) {
            writers.extend(version.signers().map(account_of).map(str::to_owned));
        }
    })
    .await?;
    Ok(writers)
}
