//! The index of the closing requests, which is kept in memory and changed together with their rows.
//!
//! Invariants:
//! - A request overlaps neither another request nor a closing. Enforced by `close`.
//! - A request lies in the space in which it was made, and that space still has the same owner.
//!   Enforced by `remove_overlapping`.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::read::{ReadError, unknown};

use super::counters::Tally;
use super::draft::Draft;
use crate::encoding::closing_request::ClosingRequest;
use crate::encoding::rows::CLOSING_REQUEST;
use crate::merkle::tree::Tree;

/// All closing requests. Cloning it takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClosingRequests {
    by_prefix: Arc<BTreeMap<Bytes, Arc<ClosingRequest>>>,
    /// The number of requests that each account pays for.
    counts: Tally,
}

impl ClosingRequests {
    /// Returns the request with exactly this prefix.
    pub(crate) fn at(&self, prefix: &[u8]) -> Option<&ClosingRequest> {
        self.by_prefix.get(prefix).map(Arc::as_ref)
    }

    /// Returns the request whose prefix contains `key`.
    pub(crate) fn of(&self, key: &[u8]) -> Option<&ClosingRequest> {
        let mut below = self.by_prefix.range::<[u8], _>((Unbounded, Included(key)));
        let (prefix, request) = below.next_back()?;
        key.starts_with(prefix).then_some(request.as_ref())
    }

    /// Returns the prefix of a request that overlaps `prefix`.
    pub(crate) fn overlapping(&self, prefix: &[u8]) -> Option<&Bytes> {
        let all = &self.by_prefix;
        let below = all
            .range::<[u8], _>((Unbounded, Included(prefix)))
            .next_back();
        let above = all.range::<[u8], _>((Excluded(prefix), Unbounded)).next();

        let mut neighbours = below.into_iter().chain(above).map(|(other, _)| other);
        neighbours.find(|other| prefix.starts_with(other) || other.starts_with(prefix))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &ClosingRequest> {
        self.by_prefix.values().map(Arc::as_ref)
    }

    pub(crate) fn count_of(&self, account: &str) -> u64 {
        self.counts.of(account)
    }

    /// Adds or replaces a request and its row, and charges its account.
    pub(crate) fn store(&mut self, draft: &mut Draft, request: ClosingRequest) {
        self.remove(draft, &request.prefix);

        let used = &mut draft.counters.key_bytes;
        used.add(&request.account, request.charge());
        draft.set(request.row(), Some(request.to_body()));
        self.insert(request);
    }

    /// Removes the request with exactly this prefix, if there is one, and refunds it.
    pub(crate) fn remove(&mut self, draft: &mut Draft, prefix: &[u8]) {
        // Look first, because `make_mut` copies the map while a reader has it.
        let Some(request) = self.by_prefix.get(prefix).cloned() else {
            return;
        };
        Arc::make_mut(&mut self.by_prefix).remove(prefix);
        self.counts.subtract(&request.account, 1);

        let used = &mut draft.counters.key_bytes;
        used.subtract(&request.account, request.charge());
        draft.set(request.row(), None);
    }

    /// Removes the requests that overlap `prefix`.
    pub(crate) fn remove_overlapping(&mut self, draft: &mut Draft, prefix: &[u8]) {
        while let Some(other) = self.overlapping(prefix).cloned() {
            self.remove(draft, &other);
        }
    }

    /// Removes the requests for which `goes` returns true.
    pub(crate) fn remove_if(&mut self, draft: &mut Draft, goes: impl Fn(&ClosingRequest) -> bool) {
        let going = self.iter().filter(|request| goes(request));
        for prefix in Vec::from_iter(going.map(|request| request.prefix.clone())) {
            self.remove(draft, &prefix);
        }
    }

    fn insert(&mut self, request: ClosingRequest) {
        self.counts.add(&request.account, 1);
        Arc::make_mut(&mut self.by_prefix).insert(request.prefix.clone(), Arc::new(request));
    }

    /// Reads the requests of a loaded `tree`.
    pub(crate) fn load(tree: &Tree) -> Result<Self, ReadError> {
        let mut requests = Self::default();
        let mut is_valid = true;
        tree.scan(&[CLOSING_REQUEST], |row, body| {
            match ClosingRequest::read(&row[1..], &body) {
                Ok(request) => requests.insert(request),
                Err(_) => is_valid = false,
            }
            is_valid
        });

        if !is_valid {
            return Err(unknown("row", CLOSING_REQUEST));
        }
        Ok(requests)
    }
}
