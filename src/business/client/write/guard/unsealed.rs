//! Keeps plain values out of `_private/` and `_tables/`. The key alone decides, so this needs no
//! request.

use std::sync::LazyLock;

use bytes::Bytes;
use consortium_application::kv;
use consortium_confidential::PRIVATE;
use consortium_engine_client::unstable::invalid;
use consortium_records::{Operation, TABLES, plain_private_key, private_key_with_value};
use memchr::memmem::Finder;

use crate::private_prefix::is_possible;
use crate::{ClientError, Shared};

impl Shared {
    /// Fails if `operation` has a value under [`PRIVATE`] that is not an envelope. The ledger would
    /// reject it too, but a faulty member could still put it into a block.
    pub(crate) fn refuse_unsealed(&self, operation: &[u8]) -> Result<(), ClientError> {
        self.refuse_reserved(operation)?;
        self.refuse_private(operation, plain_private_key)
    }

    /// Fails if `operation` has a value under [`TABLES`] and is not a `transact`. The ledger would
    /// reject it, but the value would stay in its block.
    fn refuse_reserved(&self, operation: &[u8]) -> Result<(), ClientError> {
        if is_possible(self.rules.genesis()) && writes_table_key(operation) {
            return Err(invalid(
                "keys under _tables/ are reserved for shared tables, so nothing was sent; choose \
                 another prefix",
            ));
        }
        Ok(())
    }

    /// Fails if `operation` has any value under [`PRIVATE`]. This is for methods that take plain
    /// values, which can have the form of an envelope by accident.
    pub(crate) fn refuse_private_values(&self, operation: &[u8]) -> Result<(), ClientError> {
        self.refuse_private(operation, private_key_with_value)
    }

    fn refuse_private(
        &self,
        operation: &[u8],
        find: fn(&[u8]) -> Option<Bytes>,
    ) -> Result<(), ClientError> {
        // The search is much cheaper than decoding a transaction. The keys of an update omit their
        // shared bytes, so the search could miss them.
        static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(PRIVATE));

        if (Operation::has_update_tag(operation) || FINDER.find(operation).is_some())
            && is_possible(self.rules.genesis())
            && find(operation).is_some()
        {
            return Err(invalid(
                "the operation has a plain value under _private/, so nothing was sent; write it \
                 through Client::entries, which encrypts it",
            ));
        }
        Ok(())
    }
}

/// Returns whether `operation` is a `put`, a `cas` or a `set` of a key under [`TABLES`].
fn writes_table_key(operation: &[u8]) -> bool {
    let is_reserved = |key: &[u8]| key.starts_with(TABLES.as_bytes());
    if let Ok(kv::Operation::Put { key, .. } | kv::Operation::CompareAndSet { key, .. }) =
        kv::Operation::from_bytes(operation)
    {
        return is_reserved(key);
    }

    if !Operation::has_update_tag(operation) {
        return false;
    }
    let decoded = Operation::from_bytes(operation).ok();
    let Some(update) = decoded.as_ref().and_then(Operation::update) else {
        return false;
    };
    let mut keys = update.sets.iter().flat_map(|set| &set.keys);
    keys.any(|key| is_reserved(key))
}
