//! Remembers which clients had a transaction executed recently. The `fair_queue` module queues
//! these clients separately from new ones.
//!
//! The set approximates an LRU cache of [`KNOWN_CLIENTS_MAX`] clients. It is split into an older
//! and a newer generation, and a client is added to the newer one whenever one of its transactions
//! executes. When the newer generation is full, the older one is discarded. An active client is
//! therefore always retained.

use consortium_crypto::PublicKey;

use super::KNOWN_CLIENTS_MAX;
use crate::Lookup;

/// The known clients. `late` is the newer generation, and `early` the older one.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownClients {
    late: Lookup<PublicKey, ()>,
    early: Lookup<PublicKey, ()>,
}

impl KnownClients {
    /// Records that a transaction of `client` has executed.
    pub(super) fn note(&mut self, client: PublicKey) {
        self.late.insert(client, ());
        if self.late.len() >= KNOWN_CLIENTS_MAX / 2 {
            self.early = std::mem::take(&mut self.late);
        }
    }

    pub(super) fn knows(&self, client: &PublicKey) -> bool {
        self.late.get(client).or(self.early.get(client)).is_some()
    }
}
