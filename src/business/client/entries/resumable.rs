//! What a bulk write needs to resume without saved state, by comparing its values with the ledger.

use bytes::Bytes;
use consortium_application::kv;
use consortium_committee::Height;
use consortium_records::Version;

use super::{Content, Entries, Error, SaltedValue, StoredForm};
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
    /// Whether the value is lost if its writer stops between the write and the upload, because
    /// [`Entries::open_resuming`] cannot compute it again.
    pub can_lose_value: bool,
}

impl Entries {
    /// Returns how a value for `key` would be stored. Fails for a key under `_private/` that is in
    /// no space, because it may be a hidden name with a mistyped prefix, which must not be sent.
    pub async fn placement(&self, key: &[u8]) -> Result<Placement, Error> {
        if !is_private(key) {
            return Ok(Placement {
                stored_key: Bytes::copy_from_slice(key),
                overhead_bytes: 0,
                can_lose_value: false,
            });
        }

        let keyring = self.writer()?.keyring()?;
        let placed = Box::pin(async {
            let Some(space) = keyring.space(key).await? else {
                return Err(ConfidentialError::no_space(key));
            };
            let stored_key = keyring.stored_key(key).await?;
            let keys = keyring.epoch_keys(&space.prefix, space.epoch).await?;

            Ok(Placement {
                stored_key,
                overhead_bytes: ENVELOPE_BYTES + key.len(),
                can_lose_value: keys.is_erasable(),
            })
        });
        placed.await.map_err(Error::of_confidential)
    }

    /// Returns the content of a `version` of `stored_key` that the caller has read itself.
    ///
    /// If this client has written `expected` there with repeatable salts, but has not uploaded it,
    /// that is the content. The upload is then finished, unless this `is_dry_run`.
    pub async fn open_resuming(
        &self,
        stored_key: &Bytes,
        version: &Version,
        expected: &[u8],
        is_dry_run: bool,
    ) -> Result<Content, Error> {
        if version.is_forgotten {
            return Ok(Content::Forgotten);
        }
        let Some(held) = &version.value else {
            return Ok(Content::Absent);
        };

        // An ordinary read would wait for an upload that nobody is making.
        let height = Height(version.height);
        if !is_private(stored_key) && StoredForm::of(stored_key, held) == StoredForm::Digest {
            match self.reader.origin().forgettable(stored_key, held).await? {
                SaltedValue::Found(_, value) => return Ok(Content::Value(value)),
                SaltedValue::Forgotten => return Ok(Content::Forgotten),
                SaltedValue::Missing => {}
            }

            let client = &self.writer()?.client;
            let put = kv::Operation::Put {
                key: stored_key,
                value: expected,
            };
            let put = Bytes::from(put.to_bytes().map_err(Error::invalid)?);
            if let Some(space) = client.inspect(&put).await?.first()
                && client.repeatable_digest(space, stored_key, expected)? == held
            {
                if !is_dry_run {
                    let uploaded = client.upload_again(space, stored_key, expected, height);
                    uploaded.await?;
                }
                return Ok(Content::Value(Bytes::copy_from_slice(expected)));
            }
        }

        // An inherited version has a height of the predecessor, for which a lookup would wait.
        let state = self.writer()?.client.shared.known_height();
        let entry = self.open(stored_key, held, Some(version.client), state);
        Ok(entry.await?.content)
    }
}
