//! Saves the transactions that the client has signed in the desk's log, before they are sent.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use consortium_client::Kept;
use consortium_client::unstable::{IdStore, name_in_store};
use consortium_crypto::Digest;
use futures_util::future::BoxFuture;

use super::log::WriteLog;
use crate::desk::Desk;
use crate::store::{Found, Shelf, key_of};

/// The journal repeats no attempt that is older than the ledger's memory of its id.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);

pub(crate) struct SignedTransactions(AssertUnwindSafe<Arc<WriteLog>>);

impl SignedTransactions {
    pub(crate) fn new(log: &Arc<WriteLog>) -> Self {
        Self(AssertUnwindSafe(Arc::clone(log)))
    }
}

impl fmt::Debug for SignedTransactions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignedTransactions").finish_non_exhaustive()
    }
}

impl IdStore for SignedTransactions {
    fn get(&self, name: &Digest) -> Result<Option<Kept>, String> {
        match self.0.find(&key_of(Shelf::Signed, name)) {
            Ok(Found::Value(kept)) => Ok(Some(kept)),
            Ok(Found::Nothing) => Ok(None),
            Ok(Found::Unreadable) => Err("a saved transaction is damaged".into()),
            Err(problem) => Err(problem.message),
        }
    }

    fn put_all<'a>(&'a self, batch: &'a [(Digest, Kept)]) -> BoxFuture<'a, Result<(), String>> {
        let log: &WriteLog = &self.0;
        let mut items = Vec::new();
        for (name, kept) in batch {
            items.push(log.item(key_of(Shelf::Signed, name), kept, LIFETIME));
        }
        Box::pin(async move { log.save(items).await.map_err(|problem| problem.message) })
    }
}

impl Desk {
    /// Gives up the signed transaction with `id`, once the journal answers its repetitions.
    pub(super) fn discard_signed(&self, id: Digest) {
        let name = name_in_store(&self.chain, &self.client.public(), &id.to_string());
        self.log.discard(&key_of(Shelf::Signed, &name));
    }
}
