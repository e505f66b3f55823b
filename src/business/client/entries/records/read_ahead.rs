//! Asks for the facts of a write while the guard is still reading the spaces.
//!
//! Only the guard can say whether a key's space has private fields, so the rulebook and the record
//! would take a second round trip. The writer therefore remembers where its earlier writes have
//! found private fields, and asks at once. A wrong guess costs a request and decides nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_engine_client::unstable::{ask_ahead, ask_once, lock};
use consortium_records::{Condition, Operation, Transaction, Update};
use futures_util::FutureExt;
use futures_util::future::{OptionFuture, join4};

use super::facts::Facts;
use super::open::{Opening, read_boxed};
use super::write::seed_of;
use crate::confidential::split;
use crate::entries::reader::Fetching;
use crate::entries::{Entries, Error};
use crate::write::questions::Question;

/// The number of remembered spaces at which the writer starts over. A rulebook has at most 64.
const SPACES_MAX: usize = 256;

/// The prefixes of the spaces with private fields, and whether their erasures are counted.
#[derive(Default)]
pub(crate) struct PlannedSpaces(Mutex<BTreeMap<Bytes, bool>>);

impl PlannedSpaces {
    pub(super) fn remember(&self, facts: &Facts<'_>) {
        let mut spaces = lock(&self.0);
        if spaces.len() >= SPACES_MAX {
            spaces.clear();
        }

        for (prefix, past) in &facts.pasts {
            spaces.insert(prefix.clone(), !past.erasable_fields.is_empty());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }

    /// Returns `None` unless the space of `key` is remembered.
    fn counts_erasures(&self, key: &[u8]) -> Option<bool> {
        let spaces = lock(&self.0);
        let found = spaces.iter().find(|(prefix, _)| key.starts_with(prefix));
        found.map(|(_, counts_erasures)| *counts_erasures)
    }
}

/// Starts the requests that the write of `terms` with `id` will need if it has private fields. Call
/// it within [`preparing`](consortium_engine_client::Client::preparing).
pub fn read_ahead(entries: &Entries, terms: &Update, id: Option<&str>) {
    read_ahead_of(entries, &terms.outline(), id);
}

/// Tells the dry runs of the current write that it will have `id`, so that it can use their plan.
pub async fn plan_for_id(id: &str) {
    let seed = async { Ok::<_, !>(seed_of(id)) };
    let Ok(_seed) = ask_once(Question::Seed, seed.boxed()).await;
}

/// Like [`read_ahead`], for the conditions and changes in `outline`.
pub(in crate::entries) fn read_ahead_of(
    entries: &Entries,
    outline: &Transaction,
    id: Option<&str>,
) {
    let Ok(writer) = entries.writer() else {
        return;
    };
    let spaces = &writer.planned_spaces;
    let is_private = |key: &[u8]| spaces.counts_erasures(key).is_some();
    let mut puts = outline.changes.iter().filter(|(_, value)| value.is_some());
    if !puts.any(|(key, _)| is_private(key)) {
        return;
    }

    let record = first_old_record(outline, is_private);
    let mut erasable = record.clone();
    erasable.take_if(|key| spaces.counts_erasures(key) != Some(true));

    let entries = entries.clone();
    let shared = Arc::clone(&writer.client.shared);
    let id = id.map(str::to_owned);
    let requests = async move {
        let erasures = erasable.map(|key| entries.shared_erasure_count(key));
        let attempt = id.as_deref().map(|id| shared.proved_attempt(id));

        // A failure is reported by the step that needs the answer.
        let _asked = join4(
            entries.rulebook().boxed(),
            entries.shared_opening(record),
            OptionFuture::from(erasures),
            OptionFuture::from(attempt),
        )
        .await;
    };
    ask_ahead(requests.boxed());
}

/// Returns the conditions and changes of `operation`, in which each set is a put.
pub(super) fn outline_of(operation: &[u8]) -> Transaction {
    let decoded = Operation::from_bytes(operation).ok();
    match decoded.as_ref().and_then(Operation::outline) {
        Some(outline) => outline.into_owned(),
        None => split(operation).map(|(_, all)| all).unwrap_or_default(),
    }
}

/// Returns the first record with private fields that `outline` writes and does not require to be
/// new.
pub(super) fn first_old_record(
    outline: &Transaction,
    is_private: impl Fn(&[u8]) -> bool,
) -> Option<Bytes> {
    let mut changes = outline.changes.iter();
    let (key, _) = changes.find(|(key, value)| value.is_some() && is_private(key))?;

    let must_be_new = (key.clone(), Condition::Version(0));
    (!outline.conditions.contains(&must_be_new)).then(|| key.clone())
}

impl Entries {
    /// Returns an opening for the plan of a write.
    pub(super) fn new_opening(&self) -> Opening {
        Opening::new(&Self {
            fetching: Fetching::All,
            ..self.clone()
        })
    }

    /// Returns the opening that the current write's dry run and plan share. If it is new, `first`
    /// is read into it.
    pub(super) async fn shared_opening(&self, first: Option<Bytes>) -> Result<Arc<Opening>, Error> {
        let read = async {
            let opening = self.new_opening();
            if let Some(key) = first {
                opening.supply(read_boxed(&opening.ledger, key).await?);
            }
            Ok(Arc::new(opening))
        };
        ask_once(Question::Records, read.boxed()).await
    }

    pub(super) async fn shared_erasure_count(&self, key: Bytes) -> Result<u64, Error> {
        let read = self.erasure_count(&key).boxed();
        ask_once(Question::Erasures(key.clone()), read).await
    }
}
