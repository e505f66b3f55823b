//! Lets a bulk write compare its values with their stored form in the ledger.

use bytes::Bytes;
use consortium_records::Version;

use super::{Content, Entries, Error};
use crate::confidential::{ConfidentialError, is_private};

/// An upper bound on what encryption adds to a value, besides a copy of its key.
const ENVELOPE_BYTES: usize = 320;

/// Where and at what cost the ledger would store a value that is written to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Placement {
    /// The key as the ledger stores it, which may be a hidden name.
    pub stored_key: Bytes,
    /// An upper bound on the bytes that encryption adds to the operation.
    pub overhead_bytes: usize,
}

impl Entries {
    /// Returns how a value for `key` would be stored. Fails for a key under `_private/` that is in
    /// no space, because it may be a hidden name with a mistyped prefix, which must not be sent.
    #[crate::compiled_once]
    pub async fn placement(&self, key: &[u8]) -> Result<Placement, Error> {
        if !is_private(key) {
            return Ok(Placement {
                stored_key: Bytes::copy_from_slice(key),
                overhead_bytes: 0,
            });
        }

        let keyring = self.writer()?.keyring()?;
        let Some(space) = keyring.space(key).await? else {
            return Err(Error::Confidential(ConfidentialError::no_space(key)));
        };
        let stored_key = keyring.stored_key(key).await?;

        // A client that cannot write the value must learn that before it sends anything.
        keyring.epoch_keys(&space.prefix, space.epoch).await?;

        Ok(Placement {
            stored_key,
            overhead_bytes: ENVELOPE_BYTES + key.len(),
        })
    }

    /// Returns the content of a `version` of `stored_key` that the caller has read itself.
    pub async fn open_version(
        &self,
        stored_key: &Bytes,
        version: &Version,
    ) -> Result<Content, Error> {
        if version.is_forgotten {
            return Ok(Content::Forgotten);
        }
        let Some(held) = &version.value else {
            return Ok(Content::Absent);
        };

        // An inherited version has a height of the predecessor, for which a lookup would wait.
        let state = self.writer()?.client.shared.known_height();
        let entry = self.open(stored_key, held, Some(version.client), state);
        Ok(entry.await?.content)
    }
}
