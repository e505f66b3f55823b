//! The record of a closing that an owner has asked for, and that waits for consents.
//!
//! The encoding is specified in `docs/reference/records-state.md`.

use bytes::Bytes;
use consortium_application::kv::Encoding;
use consortium_application::read::{Cursor, check_end, cursor_over};
use consortium_blocks::time;
use consortium_crypto::Digest;
use serde_json::{Value, json};

use super::closing::{CURSOR, RANGE_BYTES, read_list};
use super::form::{FormError, read_name, write_name};
use super::paid::Stamp;
use super::rows::{self, CLOSING_REQUEST, ENTRY};

/// A request to close a prefix. Nothing is frozen until its records have been examined, and their
/// owners and writers have consented.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClosingRequest {
    /// The prefix.
    pub prefix: Bytes,
    /// The signer that asked for the closing.
    pub requested_by: Stamp,
    /// The block time from which the request no longer exists.
    pub expires_us: u64,
    /// The companies that have consented, in the order of their names.
    pub agreed: Vec<String>,
    /// The companies whose consent is missing, in the order of their names.
    pub awaited: Vec<String>,
    /// The account that pays for the request, and later for the closing.
    pub(crate) account: String,
    /// It is `None` before format 7.
    pub(crate) examination: Option<Examination>,
}

/// What the members have found out about the records of a request so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Examination {
    /// The row key at which it continues, or nothing once it is complete.
    pub(crate) cursor: Bytes,
    pub(crate) digest: Digest,
    /// The height of the last write.
    pub(crate) written_height: u64,
}

impl Examination {
    pub(crate) fn new() -> Self {
        Self {
            cursor: Bytes::from_static(&[ENTRY]),
            digest: Digest::ZERO,
            written_height: 0,
        }
    }
}

impl ClosingRequest {
    /// Returns the digest of the records, which a consent names, once they have all been examined.
    pub fn contents(&self) -> Option<Digest> {
        let examination = self.examination.as_ref()?;
        examination.cursor.is_empty().then_some(examination.digest)
    }

    /// Returns the height of the last write among the records that have been examined.
    pub fn written_height(&self) -> u64 {
        let examination = self.examination.as_ref();
        examination.map_or(0, |examination| examination.written_height)
    }

    /// Converts the request to JSON.
    pub fn to_json(&self) -> Value {
        let encoding = Encoding::of(&[&self.prefix]);
        let mut json = json!({
            "prefix": encoding.write(&self.prefix),
            "encoding": encoding,
            "requested_by": self.requested_by.to_json(),
            "expires": time::write(self.expires_us),
            "agreed": self.agreed,
            "awaited": self.awaited,
        });
        if let Some(contents) = self.contents() {
            json["contents"] = json!(contents);
        }
        json
    }

    /// Returns the charge in `key_bytes`, which is that of a closing without ranges.
    pub(crate) fn charge(&self) -> u64 {
        RANGE_BYTES + 2 * self.prefix.len() as u64
    }

    pub(crate) fn row(&self) -> Bytes {
        rows::row(CLOSING_REQUEST, &self.prefix)
    }

    pub(crate) fn to_body(&self) -> Bytes {
        let mut out = Vec::new();
        self.requested_by.write(&mut out);
        write_name(&self.account, &mut out);
        out.extend_from_slice(&self.expires_us.to_le_bytes());

        for names in [&self.agreed, &self.awaited] {
            out.extend_from_slice(&(names.len() as u16).to_le_bytes());
            for name in names {
                write_name(name, &mut out);
            }
        }

        if let Some(examination) = &self.examination {
            out.extend_from_slice(examination.digest.as_bytes());
            out.extend_from_slice(&examination.written_height.to_le_bytes());
            let written = CURSOR.write(&examination.cursor, &mut out);
            written.expect("a row key's length must fit in u16");
        }
        out.into()
    }

    /// Decodes the body of the row for `prefix`.
    pub(crate) fn read(prefix: &[u8], body: &[u8]) -> Result<Self, FormError> {
        let cursor = &mut cursor_over(body);
        let mut request = Self {
            prefix: Bytes::copy_from_slice(prefix),
            requested_by: Stamp::read(cursor)?,
            account: read_owned_name(cursor)?,
            expires_us: cursor.u64()?,
            agreed: read_list(cursor, read_owned_name)?,
            awaited: read_list(cursor, read_owned_name)?,
            examination: None,
        };
        if !cursor.rest().is_empty() {
            request.examination = Some(Examination {
                digest: Digest(cursor.array()?),
                written_height: cursor.u64()?,
                cursor: Bytes::copy_from_slice(CURSOR.read(cursor)?),
            });
        }

        check_end(cursor.rest())?;
        Ok(request)
    }
}

fn read_owned_name(cursor: &mut Cursor<'_>) -> Result<String, FormError> {
    Ok(read_name(cursor)?.to_owned())
}
