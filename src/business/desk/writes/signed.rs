//! Saves the desk's signed transactions in its store, where concurrent writes share their commits.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use consortium_client::Kept;
use consortium_client::unstable::IdStore;
use consortium_crypto::Digest;
use futures_util::future::BoxFuture;

use crate::store::{Found, Shelf, Store};

/// The journal repeats no attempt that is older than the ledger's memory of its id.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);

pub(crate) struct SignedTransactions(AssertUnwindSafe<Arc<Store>>);

impl SignedTransactions {
    pub(crate) fn new(store: &Arc<Store>) -> Self {
        Self(AssertUnwindSafe(Arc::clone(store)))
    }
}

impl fmt::Debug for SignedTransactions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignedTransactions").finish_non_exhaustive()
    }
}

impl IdStore for SignedTransactions {
    fn get(&self, name: &Digest) -> Result<Option<Kept>, String> {
        match self.0.find_unswept(Shelf::Signed, name) {
            Ok(Found::Value(kept)) => Ok(Some(kept)),
            Ok(Found::Nothing) => Ok(None),
            Ok(Found::Unreadable) => Err("a saved transaction is damaged".into()),
            Err(problem) => Err(problem.message),
        }
    }

    fn put<'a>(&'a self, name: &'a Digest, kept: &'a Kept) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let lifetime = LIFETIME + self.0.clock_lag();
            let saved = self.0.put(Shelf::Signed, name, kept, lifetime).await;
            saved.map_err(|problem| problem.message)
        })
    }
}
