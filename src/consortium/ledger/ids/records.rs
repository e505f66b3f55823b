//! The records of one chunk of ids, which move to a file when the chunk is full.
//!
//! A record is read only for a retry or a snapshot, so a member need not keep it in memory. The
//! ledger does no I/O itself, and gets the file as an [`IdFile`]. The file is no part of the
//! member's durable state, because it is filled again from the database at each start.
//!
//! Invariants:
//! - Nothing that a ledger computes depends on where its records are. Tested by
//!   `a_ledger_with_its_ids_in_a_file_computes_the_same`.

use std::borrow::Cow;
use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::Digest;

/// The number of records in a full chunk. A block that adds an id copies the last chunk, and the
/// database rewrites it, so chunks are small.
pub(super) const CHUNK_RECORDS: usize = 1_024;
pub(super) const RECORD_BYTES: usize = 24;

/// The first 96 bits of the hash of a transaction's name. To block one of a billion predictable ids
/// of another client, an attacker would have to try about 2^66 names.
pub(in crate::ledger) type Fingerprint = [u8; 12];

/// A temporary file for the records of ids.
pub trait IdFile: Debug + Send + Sync {
    /// Stores `bytes`, or returns `None` if they must stay in memory, for example on a full disk.
    fn write(&self, bytes: &[u8]) -> Option<Arc<dyn StoredIds>>;
}

/// Bytes in an [`IdFile`], whose space is free again when this handle is dropped.
pub trait StoredIds: Debug + Send + Sync {
    /// Returns the bytes.
    ///
    /// # Panics
    ///
    /// Must panic if it cannot, because a ledger that misses an id would execute a retry.
    fn read(&self) -> Bytes;
}

/// What is remembered about one transaction with an id: the fingerprint of its name, the start of
/// its operation's digest, its height and its result code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) struct IdRecord(pub(super) [u8; RECORD_BYTES]);

impl IdRecord {
    pub(super) fn new(name: Fingerprint, operation: &Digest, height: Height, code: u16) -> Self {
        let mut bytes = [0; RECORD_BYTES];
        bytes[..12].copy_from_slice(&name);
        bytes[12..16].copy_from_slice(&operation.0[..4]);
        bytes[16..22].copy_from_slice(&height.0.to_le_bytes()[..6]);
        bytes[22..].copy_from_slice(&code.to_le_bytes());
        Self(bytes)
    }

    pub(super) fn name(&self) -> Fingerprint {
        *self.0.first_chunk().expect("a record starts with a name")
    }

    /// Four bytes are enough, because the result only chooses between two responses, neither of
    /// which executes anything. Only the signer could search for a collision.
    pub(super) fn is_of(&self, operation: &Digest) -> bool {
        operation.0.starts_with(&self.0[12..16])
    }

    pub(super) fn height(&self) -> Height {
        let [.., a, b, c, d, e, f, _, _] = self.0;
        Height(u64::from_le_bytes([a, b, c, d, e, f, 0, 0]))
    }

    pub(super) fn without_height(mut self) -> Self {
        self.0[16..22].fill(0);
        self
    }

    pub(super) fn code(&self) -> u16 {
        let [.., low, high] = self.0;
        u16::from_le_bytes([low, high])
    }
}

/// The records of a chunk, in the order of their execution.
#[derive(Clone, Debug)]
pub(super) enum Records {
    InMemory(Vec<IdRecord>),
    /// Exactly [`CHUNK_RECORDS`] records.
    InFile {
        first_height: Height,
        stored: Arc<dyn StoredIds>,
    },
}

impl PartialEq for Records {
    fn eq(&self, other: &Self) -> bool {
        self.read() == other.read()
    }
}

impl Eq for Records {}

impl Records {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::InMemory(records) => records.len(),
            Self::InFile { .. } => CHUNK_RECORDS,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the height of the oldest record, without reading the file.
    pub(super) fn first_height(&self) -> Option<Height> {
        match self {
            Self::InMemory(records) => records.first().map(IdRecord::height),
            Self::InFile { first_height, .. } => Some(*first_height),
        }
    }

    pub(super) fn read(&self) -> Cow<'_, [IdRecord]> {
        match self {
            Self::InMemory(records) => Cow::Borrowed(records),
            Self::InFile { stored, .. } => {
                let bytes = stored.read();
                assert_eq!(bytes.len(), CHUNK_RECORDS * RECORD_BYTES);
                let (records, _) = bytes.as_chunks::<RECORD_BYTES>();
                Cow::Owned(records.iter().copied().map(IdRecord).collect())
            }
        }
    }

    pub(super) fn push(&mut self, record: IdRecord) {
        assert!(self.len() < CHUNK_RECORDS, "a full chunk must not grow");
        if let Self::InMemory(records) = self {
            records.push(record);
        }
    }

    /// Appends the encoding of the records to `bytes`.
    pub(super) fn write(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::InMemory(records) => {
                for record in records {
                    bytes.extend_from_slice(&record.0);
                }
            }
            Self::InFile { stored, .. } => bytes.extend_from_slice(&stored.read()),
        }
    }

    /// Moves the records to `file`, if they fill their chunk and are not in a file yet.
    pub(super) fn move_to(&mut self, file: &dyn IdFile) {
        let Self::InMemory(records) = self else {
            return;
        };
        if records.len() < CHUNK_RECORDS {
            return;
        }

        let first_height = records[0].height();
        let mut bytes = Vec::with_capacity(CHUNK_RECORDS * RECORD_BYTES);
        self.write(&mut bytes);
        if let Some(stored) = file.write(&bytes) {
            *self = Self::InFile {
                first_height,
                stored,
            };
        }
    }
}
