//! The operations of the `kv` application, their canonical encoding, and their result codes.
//!
//! An operation is a tag byte followed by its fields. Each key or value is prefixed with its length
//! as a little-endian u32, and trailing bytes are not allowed.
//!
//! | Tag | Operation | Fields |
//! |---|---|---|
//! | `01` | put | key, value |
//! | `02` | get | key |
//! | `03` | delete | key |
//! | `04` | compare-and-set | key, then `00` or `01` and the old value, then the new value |
//! | `05` | raw | bytes |

use bytes::Bytes;

use super::super::KeyAccess;
use super::super::map::{KEY, VALUE, VALUE_BYTES_MAX};
use super::super::read::{Bound, ReadError, check_end, cursor_over, unknown};

const RAW: Bound = Bound {
    field: "raw",
    min: 0,
    max: VALUE_BYTES_MAX,
};
const OLD: Bound = Bound {
    field: "old value",
    ..VALUE
};

/// A `kv` operation, which borrows from its encoded form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    /// Sets the value of a key.
    Put {
        /// The key, of 1 to 1024 bytes.
        key: &'a [u8],
        /// The value, of at most 128 KiB.
        value: &'a [u8],
    },
    /// Reads a value as part of the total order of transactions.
    Get {
        /// The key, of 1 to 1024 bytes.
        key: &'a [u8],
    },
    /// Removes a key.
    Delete {
        /// The key, of 1 to 1024 bytes.
        key: &'a [u8],
    },
    /// Sets the value of a key if its current value is the expected one.
    CompareAndSet {
        /// The key, of 1 to 1024 bytes.
        key: &'a [u8],
        /// The expected value, or `None` if the key must be absent.
        old: Option<&'a [u8]>,
        /// The new value, of at most 128 KiB.
        new: &'a [u8],
    },
    /// Opaque bytes, which are ordered but change nothing. The result code is [`Code::Raw`].
    Raw {
        /// The payload, of at most 128 KiB.
        bytes: &'a [u8],
    },
}

impl<'a> Operation<'a> {
    /// Returns the operation's key, or `None` for [`Operation::Raw`].
    pub fn key(&self) -> Option<&'a [u8]> {
        match *self {
            Operation::Put { key, .. }
            | Operation::Get { key }
            | Operation::Delete { key }
            | Operation::CompareAndSet { key, .. } => Some(key),
            Operation::Raw { .. } => None,
        }
    }

    /// Returns the key whose value the operation returns or compares.
    #[inline]
    pub fn read_key(&self) -> Option<&'a [u8]> {
        match *self {
            Operation::Get { key } | Operation::CompareAndSet { key, .. } => Some(key),
            Operation::Put { .. } | Operation::Delete { .. } | Operation::Raw { .. } => None,
        }
    }

    /// See `Application::key_access`.
    pub fn into_key_access(self) -> KeyAccess {
        let written = match self {
            Operation::Put { key, .. }
            | Operation::Delete { key }
            | Operation::CompareAndSet { key, .. } => Some(key),
            Operation::Get { .. } | Operation::Raw { .. } => None,
        };
        KeyAccess {
            reads: Vec::from_iter(self.read_key().map(Bytes::copy_from_slice)),
            writes: Vec::from_iter(written.map(Bytes::copy_from_slice)),
            later_reads: Vec::new(),
        }
    }

    /// Encodes the operation.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Length`] if a key or value has an invalid length.
    pub fn to_bytes(&self) -> Result<Vec<u8>, ReadError> {
        let mut out = Vec::new();
        match *self {
            Operation::Put { key, value } => {
                out.reserve_exact(1 + 2 * size_of::<u32>() + key.len() + value.len());
                out.push(1);
                KEY.write(key, &mut out)?;
                VALUE.write(value, &mut out)?;
            }
            Operation::Get { key } => {
                out.push(2);
                KEY.write(key, &mut out)?;
            }
            Operation::Delete { key } => {
                out.push(3);
                KEY.write(key, &mut out)?;
            }
            Operation::CompareAndSet { key, old, new } => {
                out.push(4);
                KEY.write(key, &mut out)?;
                out.push(old.is_some().into());
                if let Some(old) = old {
                    OLD.write(old, &mut out)?;
                }
                VALUE.write(new, &mut out)?;
            }
            Operation::Raw { bytes } => {
                out.push(5);
                RAW.write(bytes, &mut out)?;
            }
        }

        Ok(out)
    }

    /// Decodes an operation without copying.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError`] if `bytes` is not a valid encoding.
    pub fn from_bytes(bytes: &'a [u8]) -> Result<Self, ReadError> {
        let mut cursor = cursor_over(bytes);
        let operation = match cursor.u8()? {
            1 => Operation::Put {
                key: KEY.read(&mut cursor)?,
                value: VALUE.read(&mut cursor)?,
            },
            2 => Operation::Get {
                key: KEY.read(&mut cursor)?,
            },
            3 => Operation::Delete {
                key: KEY.read(&mut cursor)?,
            },
            4 => Operation::CompareAndSet {
                key: KEY.read(&mut cursor)?,
                old: match cursor.u8()? {
                    0 => None,
                    1 => Some(OLD.read(&mut cursor)?),
                    value => return Err(unknown("old value flag", value)),
                },
                new: VALUE.read(&mut cursor)?,
            },
            5 => Operation::Raw {
                bytes: RAW.read(&mut cursor)?,
            },
            value => return Err(unknown("operation", value)),
        };

        check_end(cursor.rest())?;
        Ok(operation)
    }
}

/// The result code of a `kv` operation. The result bytes are empty unless the variant says
/// otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u16)]
pub enum Code {
    /// The operation succeeded. A get returns the value. A put returns `01` if the key already
    /// existed, and `00` if not.
    Done = 0,
    /// The key of a get or delete does not exist.
    Absent = 1,
    /// A compare-and-set found a different value. The result is the 32-byte
    /// [`value_digest`](super::super::map::value_digest) of the current value, or empty if the key
    /// does not exist.
    Mismatch = 2,
    /// The state would exceed [`STATE_BYTES_MAX`](super::STATE_BYTES_MAX).
    Full = 3,
    /// The operation cannot be decoded.
    Malformed = 4,
    /// The operation is [`Operation::Raw`], which has no effect.
    Raw = 5,
}

impl Code {
    /// Returns the code's name as it appears in output, in snake case.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Absent => "absent",
            Self::Mismatch => "mismatch",
            Self::Full => "full",
            Self::Malformed => "malformed",
            Self::Raw => "raw",
        }
    }
}

impl TryFrom<u16> for Code {
    type Error = u16;

    fn try_from(code: u16) -> Result<Self, u16> {
        let all = [
            Self::Done,
            Self::Absent,
            Self::Mismatch,
            Self::Full,
            Self::Malformed,
            Self::Raw,
        ];
        all.into_iter()
            .find(|known| *known as u16 == code)
            .ok_or(code)
    }
}
