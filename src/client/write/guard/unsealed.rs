//! Keeps plain values out of `_private/`. The key alone decides, so this needs no request.

use std::sync::LazyLock;

use bytes::Bytes;
use consortium_application::records::{Operation, plain_private_key, private_key_with_value};
use consortium_confidential::PRIVATE;
use memchr::memmem::Finder;

use crate::error::invalid;
use crate::private_prefix::is_possible;
use crate::{Client, ClientError};

impl Client {
    /// Fails if `operation` has a value under [`PRIVATE`] that is not an envelope. The ledger would
    /// reject it too, but a faulty member could still put it into a block.
    pub(crate) fn refuse_unsealed(&self, operation: &[u8]) -> Result<(), ClientError> {
        self.refuse_private(operation, plain_private_key)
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
            && is_possible(self.shared.rules.genesis())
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
