//! A row as a query sees it, and the reads with which a query finds rows.
//!
//! A query takes only the parts of a row that it needs, and the row remembers them. A member puts
//! those parts into the proof, and replaces the others with digests. When the verifier repeats the
//! query, it fails to take any part that the proof has withheld.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use consortium_crypto::Digest;

/// A read needs something that is not in the proof, or that would make the proof too large.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Missing;

/// The reads of a tree, or of the part of it that a proof contains.
pub(crate) trait Reads {
    /// Returns the row with this `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Row>, Missing>;

    /// Returns the first row from the key `from` onwards. Unlike a scan, it does not count as an
    /// answer after which the proof may end.
    fn first_from(&self, from: &[u8]) -> Result<Option<Row>, Missing>;

    /// Passes the rows from the key `from` onwards to `each`, until that returns false.
    fn scan(&self, from: &[u8], each: Visit<'_>) -> Result<(), Missing>;

    /// Returns the whole body of the row with this `key`.
    fn body(&self, key: &[u8]) -> Result<Option<Bytes>, Missing> {
        self.get(key)?.map(|row| row.body()).transpose()
    }
}

/// Receives a row of a scan, and returns whether the scan continues.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(&Row) -> Result<bool, Missing>;

/// How much of a row is known or needed. Each extent includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Extent {
    Nothing,
    Key,
    Metadata,
    Whole,
}

/// The known parts of a row, with a digest in place of the others.
#[derive(Clone, Debug)]
pub(super) enum Parts {
    Nothing {
        row: Digest,
    },
    Key {
        key: Bytes,
        body: Digest,
    },
    Metadata {
        key: Bytes,
        metadata: Bytes,
        value: Digest,
    },
    Whole {
        key: Bytes,
        body: Bytes,
        metadata_bytes: usize,
    },
}

impl Parts {
    pub(super) fn key(&self) -> Option<&Bytes> {
        match self {
            Self::Nothing { .. } => None,
            Self::Key { key, .. } | Self::Metadata { key, .. } | Self::Whole { key, .. } => {
                Some(key)
            }
        }
    }

    pub(super) fn extent(&self) -> Extent {
        match self {
            Self::Nothing { .. } => Extent::Nothing,
            Self::Key { .. } => Extent::Key,
            Self::Metadata { .. } => Extent::Metadata,
            Self::Whole { .. } => Extent::Whole,
        }
    }
}

/// A row of a leaf. Its clones share the record of what has been taken from it.
#[derive(Clone, Debug)]
pub(crate) struct Row(Rc<Shared>);

#[derive(Debug)]
struct Shared {
    parts: Parts,
    /// The most that a read has asked for, which can be more than is known.
    needed: Cell<Extent>,
}

impl Row {
    pub(super) fn new(parts: Parts) -> Self {
        let needed = Cell::new(Extent::Nothing);
        Self(Rc::new(Shared { parts, needed }))
    }

    /// Returns the key, which every row has that a read returns.
    pub(crate) fn key(&self) -> &Bytes {
        let key = self.parts().key();
        key.expect("a read must not return a withheld row")
    }

    /// Takes the beginning of the body, up to the value.
    pub(crate) fn metadata(&self) -> Result<Bytes, Missing> {
        self.need(Extent::Metadata)?;
        match self.parts() {
            Parts::Metadata { metadata, .. } => Ok(metadata.clone()),
            Parts::Whole {
                body,
                metadata_bytes,
                ..
            } => Ok(body.slice(..*metadata_bytes)),
            Parts::Nothing { .. } | Parts::Key { .. } => Err(Missing),
        }
    }

    /// Takes the metadata together with the value.
    pub(crate) fn body(&self) -> Result<Bytes, Missing> {
        self.need(Extent::Whole)?;
        match self.parts() {
            Parts::Whole { body, .. } => Ok(body.clone()),
            Parts::Nothing { .. } | Parts::Key { .. } | Parts::Metadata { .. } => Err(Missing),
        }
    }

    /// Records that a read needs this much of the row, and fails if less is known.
    pub(super) fn need(&self, extent: Extent) -> Result<(), Missing> {
        self.0.needed.update(|needed| needed.max(extent));
        if extent > self.parts().extent() {
            return Err(Missing);
        }
        Ok(())
    }

    pub(super) fn needed(&self) -> Extent {
        self.0.needed.get()
    }

    pub(super) fn parts(&self) -> &Parts {
        &self.0.parts
    }

    /// Returns whether the row shows a value that no read has taken.
    pub(super) fn has_unread_value(&self) -> bool {
        let has_value = matches!(self.parts(), Parts::Whole { body, metadata_bytes, .. }
            if body.len() > *metadata_bytes);
        has_value && self.needed() < Extent::Whole
    }
}
