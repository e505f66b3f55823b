//! Signs a write afresh although its id is saved.
//!
//! The members drop an erasable value whose transaction does not come, and the client keeps nothing
//! from which it could compute that value's envelope again. The saved bytes are then useless. New
//! bytes with the same id are safe, because the ledger executes only one of the two.

use std::sync::Arc;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_crypto::Digest;
use consortium_engine_client::too_late;
use consortium_engine_client::unstable::{IdStore, with_id_store};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};

use super::Round;
use crate::entries::{Entries, Error};
use crate::{Kept, Keystore};

/// A store that remembers nothing.
#[derive(Debug)]
struct Forgetful;

impl IdStore for Forgetful {
    fn get(&self, _: &Digest) -> Result<Option<Kept>, String> {
        Ok(None)
    }

    fn put_all<'a>(&'a self, _: &'a [(Digest, Kept)]) -> BoxFuture<'a, Result<(), String>> {
        ready(Ok(())).boxed()
    }
}

/// Returns `keystore` without its saved transactions.
pub(super) fn without_saving(keystore: Keystore) -> Keystore {
    with_id_store(keystore, Arc::new(Forgetful))
}

impl Entries {
    /// Writes `request` without the bytes that are saved for `round`.
    #[crate::compiled_once]
    pub(super) async fn write_unsaved(
        &self,
        request: &Bytes,
        (keystore, id): (&Keystore, &str),
        round: Round,
    ) -> Result<(Submitted, Vec<Bytes>), Error> {
        let client = &self.writer()?.client;
        let saved = keystore.kept(client.trust().chain(), &client.public(), &round.id(id))?;

        // Once the saved bytes have expired, the ledger may have forgotten that they have executed.
        client.shared.refresh_height().await?;
        if saved.is_none_or(|saved| saved.expiry <= client.shared.known_height()) {
            return Err(too_late().into());
        }

        let forgetful = without_saving(keystore.clone());
        let named = Some((&forgetful, id));
        self.submit(request.clone(), named, Wait::Durable).await
    }
}
