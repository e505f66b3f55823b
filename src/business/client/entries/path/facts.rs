//! The facts that the writes of one batch share.
//!
//! Every write needs the spaces, and one with private or derived fields also needs the rulebook and
//! the record that it replaces. Only the guard can say which writes those are, so the rest would
//! take a second round trip. The writer therefore remembers where its earlier writes have needed a
//! plan, and asks at once. A wrong guess costs a query and decides nothing, because a step that
//! does not find its fact here asks for itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use consortium_committee::Height;
use consortium_records::Query;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::Request;
use crate::entries::source::Origin;
use crate::entries::{Entries, Entry, Error};
use crate::{Client, Page};

/// Facts about the ledger that were all requested after the same moment.
pub(in crate::entries) struct BatchFacts {
    since: Instant,
    /// The client, whose guard uses only spaces that were read since then.
    client: Client,
    /// Records as the ledger stores them, by key.
    pub(in crate::entries) records: BTreeMap<Bytes, Entry>,
    /// How often records have been erased, by key.
    pub(in crate::entries) erasures: BTreeMap<Bytes, u64>,
}

impl BatchFacts {
    /// Returns the facts for the writes that have arrived until now. None has been read yet.
    pub(super) fn new(client: &Client) -> Self {
        let since = Instant::now();
        Self {
            since,
            client: client.checking_as_of(since),
            records: BTreeMap::new(),
            erasures: BTreeMap::new(),
        }
    }

    pub(in crate::entries) fn since(&self) -> Instant {
        self.since
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Reads the rulebook and the records that the plans of `requests` will probably need. A
    /// failure is reported by the step that needs the answer.
    pub(super) async fn read_ahead(&mut self, requests: &[&Request]) {
        use futures_util::FutureExt;
        use futures_util::future::{join_all, join3};

        let mut planner = None;
        let mut keys = BTreeMap::new();
        for request in requests {
            if let Some(guess) = request.entries.guess_reads(&request.operation) {
                planner = Some(&request.entries);
                keys.extend(guess.record.map(|key| (key, guess.counts_erasures)));
            }
        }
        let Some(planner) = planner else {
            return;
        };

        let nothing_yet = Self {
            since: self.since,
            client: self.client.clone(),
            records: BTreeMap::new(),
            erasures: BTreeMap::new(),
        };
        let entries = planner.with_facts(Arc::new(nothing_yet));
        let stored = entries.with_stored_records();

        let mut records = Vec::new();
        let mut erasures = Vec::new();
        for (key, counts_erasures) in &keys {
            records.push(stored.read(key).boxed());
            if *counts_erasures {
                let count = entries.erasure_count(key);
                erasures.push(count.map(|count| Some((key.clone(), count.ok()?))).boxed());
            }
        }

        let rulebook = entries.rulebook().boxed();
        let (_, records, erasures) = join3(rulebook, join_all(records), join_all(erasures)).await;
        for record in records.into_iter().flatten() {
            self.records.insert(record.key.clone(), record);
        }
        self.erasures.extend(erasures.into_iter().flatten());
    }
}

impl Entries {
    /// Returns a clone that builds writes from `facts`.
    pub(super) fn with_facts(&self, facts: Arc<BatchFacts>) -> Self {
        Self {
            facts: Some(facts),
            shares_queries: true,
            ..self.clone()
        }
    }

    /// Returns a clone that relies only on facts that are requested from now on.
    pub(in crate::entries) fn with_new_facts(&self) -> Result<Self, Error> {
        let facts = BatchFacts::new(&self.writer()?.client);
        Ok(self.with_facts(Arc::new(facts)))
    }

    /// Like [`Entries::with_new_facts`], unless these entries have the facts of a batch.
    pub(in crate::entries) fn with_current_facts(&self) -> Result<Self, Error> {
        if self.facts.is_some() {
            return Ok(self.clone());
        }
        self.with_new_facts()
    }

    /// Returns the client whose guard checks against the facts of these entries, or against the
    /// cached spaces if they have none.
    pub(in crate::entries) fn guard(&self) -> Result<&Client, Error> {
        let writer = self.writer()?;
        Ok(self
            .facts
            .as_ref()
            .map_or(&writer.client, |facts| &facts.client))
    }

    /// Returns a clone that reads the state at `height` for as long as a member has it. It is for
    /// what the records of a page depend on, which then takes one request instead of a quorum's.
    pub(in crate::entries) fn in_state(&self, height: Height) -> Self {
        Self {
            state: Some(Arc::new(height.0.into())),
            ..self.clone()
        }
    }

    /// Returns the first page of the answer to `query` from `origin`.
    pub(in crate::entries) fn page_of<'a>(
        &self,
        origin: &'a Origin,
        query: Query,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        if let Some(state) = &self.state
            && let height @ 1.. = state.load(Ordering::Relaxed)
        {
            let state = Arc::clone(state);
            return Box::pin(async move {
                if let Ok(page) = origin.page_in(Height(height), query.clone()).await {
                    return Ok(page);
                }
                state.store(0, Ordering::Relaxed);
                origin.page(query).await
            });
        }

        if self.shares_queries {
            return origin.shared_page(query);
        }
        origin.page(query)
    }
}
