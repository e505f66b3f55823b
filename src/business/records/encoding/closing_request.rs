//! The record of a closing that an owner has asked for, and that waits for the other writers.
//!
//! The encoding is specified in `docs/reference/records-state.md`.

use bytes::Bytes;
use consortium_application::kv::Encoding;
use consortium_application::read::{Cursor, check_end, cursor_over};
use consortium_blocks::time;
use serde_json::{Value, json};

use super::closing::{RANGE_BYTES, read_list};
use super::form::{FormError, read_name, write_name};
use super::paid::Stamp;
use super::rows::{self, CLOSING_REQUEST};

/// An owner's request to close a prefix that has other members' entries. Nothing is frozen until
/// those members have agreed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClosingRequest {
    /// The prefix.
    pub prefix: Bytes,
    /// The signer that asked for the closing. For joint owners, this is the last of them.
    pub requested_by: Stamp,
    /// The block time from which the request no longer exists.
    pub expires_us: u64,
    /// The members that have agreed, in the order of their names.
    pub agreed: Vec<String>,
    /// The writers whose agreement is missing, in the order of their names. The ledger determines
    /// them again whenever the owner repeats its request or a member agrees.
    pub awaited: Vec<String>,
    /// The account that pays for the request, and later for the closing.
    pub(crate) account: String,
}

impl ClosingRequest {
    /// Converts the request to JSON.
    pub fn to_json(&self) -> Value {
        let encoding = Encoding::of(&[&self.prefix]);
        json!({
            "prefix": encoding.write(&self.prefix),
            "encoding": encoding,
            "requested_by": self.requested_by.to_json(),
            "expires": time::write(self.expires_us),
            "agreed": self.agreed,
            "awaited": self.awaited,
        })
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
        out.into()
    }

    /// Decodes the body of the row for `prefix`.
    pub(crate) fn read(prefix: &[u8], body: &[u8]) -> Result<Self, FormError> {
        let cursor = &mut cursor_over(body);
        let request = Self {
            prefix: Bytes::copy_from_slice(prefix),
            requested_by: Stamp::read(cursor)?,
            account: read_owned_name(cursor)?,
            expires_us: cursor.u64()?,
            agreed: read_list(cursor, read_owned_name)?,
            awaited: read_list(cursor, read_owned_name)?,
        };

        check_end(cursor.rest())?;
        Ok(request)
    }
}

fn read_owned_name(cursor: &mut Cursor<'_>) -> Result<String, FormError> {
    Ok(read_name(cursor)?.to_owned())
}
