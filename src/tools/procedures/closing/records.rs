//! Examines all records under a prefix, which the ledger cannot do within one operation.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::records::{Query, Range};
use consortium_rulebook::Rulebook;

use super::{AccessError, each_page};
use crate::effects::account_of;
use crate::ledger::Ledger;

/// The records that stop a closing, because the rulebook says that they are not finished.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{first_key} is not finished ({count} in all). A record is finished when {condition}")]
pub struct Unfinished {
    pub count: u64,
    pub first_key: String,
    pub condition: String,
}

pub async fn unfinished(
    ledger: &Ledger,
    book: Option<&Rulebook>,
    prefix: &Bytes,
) -> Result<Option<Unfinished>, AccessError> {
    let Some(finished) = book.and_then(|book| book.space_of(prefix)?.finished.as_ref()) else {
        return Ok(None);
    };

    let mut count = 0;
    let mut first_key = None;
    let query = Query::List(Range::of(prefix.clone()), None);
    each_page(ledger, query, &mut drop, |page| {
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
    each_page(ledger, query, &mut drop, |page| {
        for version in page.answer.entries.iter().flat_map(|entry| &entry.version) {
            writers.extend(version.signers().map(account_of).map(str::to_owned));
        }
    })
    .await?;
    Ok(writers)
}
