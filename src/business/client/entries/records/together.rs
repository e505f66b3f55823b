//! Reads the parts and the inputs of many records with few requests.
//!
//! The keys that lie together are listed. A check reads the others when it needs them, and shares
//! that request with the checks that run beside it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_engine_client::unstable::BATCH_MAX;
use consortium_records::{LIMIT_MAX, Query, Range, references_in};
use consortium_rulebook::unstable::private_inputs;
use consortium_rulebook::{Kind, Rulebook, Space};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::object::Object;
use super::open::{Opening, block_of, stored_value};
use crate::entries::listing::FETCHES_MAX;
use crate::entries::{Entry, Error};

/// The number of keys in one space from which they are listed with one request.
pub(super) const LISTED_KEYS_MIN: usize = 4;

/// Runs as many of `tasks` at once as can share a request, and returns their results in order.
/// The error is that of the first task that fails, as if they had run one after another.
pub(super) fn in_batches<'a, T: Send + 'a>(
    tasks: Vec<impl Future<Output = Result<T, Error>> + Send + 'a>,
) -> BoxFuture<'a, Result<Vec<T>, Error>> {
    Box::pin(async move {
        let mut results = Vec::with_capacity(tasks.len());
        let mut tasks = tasks.into_iter();

        // A task that started as soon as another one ended would find none to share with.
        loop {
            let mut batch = FuturesOrdered::from_iter(tasks.by_ref().take(BATCH_MAX));
            if batch.is_empty() {
                return Ok(results);
            }
            while let Some(result) = batch.next().await {
                results.push(result?);
            }
        }
    })
}

/// Returns the references of `space` that its private rules follow, each with its target's prefix.
fn followed_references<'a>(rulebook: &'a Rulebook, space: &'a Space) -> Vec<(&'a str, &'a Bytes)> {
    let inputs = private_inputs(rulebook, space);
    let mut references = Vec::new();
    for field in &space.fields {
        if let Kind::Reference { space: name, .. } = &field.kind
            && let Some(target) = rulebook.spaces().iter().find(|target| target.name == *name)
            && target.is_enforced()
            && inputs.contains(&target.prefix)
        {
            references.push((field.name.as_str(), &target.prefix));
        }
    }
    references
}

impl Opening {
    /// Returns the entries of those `keys` under `prefix` that lie together, each with the time of
    /// the state that has it.
    pub(super) async fn list_together(
        &self,
        prefix: Bytes,
        mut keys: BTreeSet<Bytes>,
    ) -> Result<Vec<(Entry, u64)>, Error> {
        let reader = &self.ledger.reader;
        let mut entries = Vec::new();
        while keys.len() >= LISTED_KEYS_MIN {
            // Other keys, such as the parts of earlier versions, lie between the wanted ones.
            let limit = u16::try_from(2 * keys.len()).unwrap_or(LIMIT_MAX);
            let range = Range {
                prefix: prefix.clone(),
                from: keys.first().cloned().unwrap_or_default(),
                limit: limit.min(LIMIT_MAX),
            };
            let query = Query::List(range, None);
            let page = match self.ledger.page_of(reader.origin(), query).await {
                Err(error) if error.claims_closed() => break,
                page => page?,
            };

            let mut openings = Vec::new();
            for item in &page.answer.entries {
                if keys.remove(&item.key) {
                    let fetching = self.ledger.fetching;
                    let height = page.height;
                    openings.push(async move {
                        let _permit = self.listed_fetches.acquire().await;
                        reader.open_version(item, height, fetching).await
                    });
                }
            }
            let is_sparse = openings.len() < LISTED_KEYS_MIN;

            // One part fetches the grants, for which all the others would ask at the same time.
            if let Some(one) = openings.pop() {
                entries.push((one.await?, page.time_us));
            }
            let opened = stream::iter(openings).buffered(FETCHES_MAX);
            let opened: Vec<Entry> = opened.try_collect().await?;
            for entry in opened {
                entries.push((entry, page.time_us));
            }

            if is_sparse {
                break;
            }
        }
        Ok(entries)
    }

    /// Reads the records that the private rules of the stored `records` will probably need. This
    /// only saves requests, so a failure is left to the check that needs the answer.
    #[crate::compiled_once]
    pub(super) async fn read_inputs_ahead(&self, records: &[&Entry]) {
        if records.len() < LISTED_KEYS_MIN {
            return;
        }
        let Ok(wanted) = self.inputs_of(records).await else {
            return;
        };

        let latest_us = records.iter().filter_map(|entry| entry.time_us).max();
        for (prefix, keys) in wanted {
            self.read_inputs(prefix, keys, latest_us).await.ok();
        }
    }

    /// Returns the unread keys to which `records` refer, by the prefixes of their spaces. A page
    /// rarely has several spaces, so only that of the first record is considered.
    async fn inputs_of(
        &self,
        records: &[&Entry],
    ) -> Result<BTreeMap<Bytes, BTreeSet<Bytes>>, Error> {
        let mut wanted: BTreeMap<Bytes, BTreeSet<Bytes>> = BTreeMap::new();
        let first = records[0];
        let Some(block) = block_of(first) else {
            return Ok(wanted);
        };
        let Some(rulebook) = self.governing(&first.key, block).await? else {
            return Ok(wanted);
        };
        let space = rulebook.space_of(&first.key).expect("it governs the key");
        let references = followed_references(&rulebook, space);
        if references.is_empty() {
            return Ok(wanted);
        }

        for entry in records {
            let Some(stored) = stored_value(entry) else {
                continue;
            };
            if !entry.key.starts_with(&space.prefix) || !self.reads_a_part_of(stored).await {
                continue;
            }

            let fields = Object::parse(stored).unwrap_or_default();
            for (name, prefix) in &references {
                let Some(Ok(text)) = fields.get(name).map(serde_json::from_str::<String>) else {
                    continue;
                };
                let key = Bytes::from([&prefix[..], text.as_bytes()].concat());
                if !self.versions.has_read(&key) {
                    wanted.entry(Bytes::clone(prefix)).or_default().insert(key);
                }
            }
        }
        Ok(wanted)
    }

    async fn reads_a_part_of(&self, stored: &[u8]) -> bool {
        for reference in references_in(stored).unwrap_or_default().into_values() {
            if self.reason_not_to_read(&reference.space).await.is_none() {
                return true;
            }
        }
        false
    }

    async fn read_inputs(
        &self,
        prefix: Bytes,
        keys: BTreeSet<Bytes>,
        latest_us: Option<u64>,
    ) -> Result<(), Error> {
        // Concurrent checks would all ask for the few records that they share.
        if keys.len() < LISTED_KEYS_MIN {
            for key in &keys {
                self.input_version(key, latest_us).await?;
            }
            return Ok(());
        }

        let listed = self.list_together(prefix, keys).await?;
        let mut values = Vec::new();
        for (entry, until_us) in &listed {
            self.versions.supply_until(entry, *until_us);
            values.extend(stored_value(entry).map(|value| (&entry.key, value)));
        }
        self.read_ahead(&values).await
    }
}
