//! Examines all records under a prefix, which the ledger cannot do within one operation.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use consortium_client::entries::Entries;
use consortium_crypto::SecretKey;
use consortium_records::{Query, RULEBOOK, Range};
use consortium_rulebook::{Rulebook, Space};

use super::reader::first_page;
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

/// Finds the unfinished records under `prefix`. The members refuse those too, but name only the
/// first, and do not know the condition of a rulebook from before format 7.
pub async fn unfinished(
    ledger: &Ledger,
    rulebook: Option<&Rulebook>,
    prefix: &Bytes,
) -> Result<Option<Unfinished>, AccessError> {
    let space = rulebook.and_then(|rulebook| rulebook.space_of(prefix));
    let Some(finished) = space.and_then(|space| space.finished.as_ref()) else {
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

/// A record in whose key the prefix of a closing ends within the value of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nested {
    key: String,
    /// It is `None` if the rulebook cannot be parsed, so that the record only may be nested.
    field: Option<String>,
}

impl fmt::Display for Nested {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the prefix also takes {}, ", self.key)?;
        match &self.field {
            Some(field) => write!(f, "whose {field} continues after it"),
            None => write!(f, "whose fields this release cannot read from the rulebook"),
        }
    }
}

/// Finds the first such record. The members cannot refuse it, because only a person knows whether
/// `prefix` means one value or all that begin with it.
pub async fn nested(
    ledger: &Ledger,
    rulebook: Option<&Rulebook>,
    prefix: &Bytes,
) -> Result<Option<Nested>, AccessError> {
    let nesting = rulebook.and_then(|rulebook| rulebook.nesting(prefix));
    let is_unparsed = rulebook.is_none() && has_rulebook(ledger).await?;
    if nesting.is_none() && !is_unparsed {
        return Ok(None);
    }

    let is_nested = |key: &[u8]| match &nesting {
        Some(nesting) => nesting.has(key),
        None => key.iter().skip(prefix.len()).any(|byte| *byte == b'/'),
    };
    let mut first_key = None;
    let query = Query::List(Range::of(prefix.clone()), None);
    each_page(ledger, query, |page| {
        for entry in &page.answer.entries {
            if first_key.is_none() && is_nested(&entry.key) {
                first_key = Some(String::from_utf8_lossy(&entry.key).into_owned());
            }
        }
    })
    .await?;

    let field = nesting.map(|nesting| nesting.field.to_owned());
    Ok(first_key.map(|key| Nested { key, field }))
}

async fn has_rulebook(ledger: &Ledger) -> Result<bool, AccessError> {
    let page = first_page(ledger, Query::Get(RULEBOOK.into(), None)).await?;
    Ok(!page.answer.entries.is_empty())
}

/// Returns whether the records under `prefix` have rules that only their readers can check.
pub fn can_be_in_breach(rulebook: Option<&Rulebook>, prefix: &[u8]) -> bool {
    let space = rulebook.and_then(|rulebook| rulebook.space_of(prefix));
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
        for version in page.answer.versions() {
            writers.extend(version.signers().map(account_of).map(str::to_owned));
        }
    })
    .await?;
    Ok(writers)
}
