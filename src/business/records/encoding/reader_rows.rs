//! The encoding of reading keys, of the readers of confidential spaces, and of their grants and
//! signatures. `confidential` decides who may change them.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::read::{check_end, cursor_over};
use consortium_confidential::{Names, ReadingKey};
use consortium_crypto::{Digest, PublicKey, Signature};
use serde_json::{Value, json};

use super::form::{FormError, read_flag, read_key, require};
use super::paid::Stamp;
use super::reader_operations::{Grant, read_by_key, read_names, read_reading_key};
use super::rows::{self, CONFIDENTIAL, READING_KEY, SIGNATURE};
use super::space::Who;

/// The newest reading key that the holder of a signing key has announced.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AnnouncedKey {
    /// Who announced it, and when. [`Stamp::client`] is the signing key.
    pub stamp: Stamp,
    /// The key to which grants for that signer are encrypted.
    pub key: ReadingKey,
}

/// The readers and the current epoch of a confidential space.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfidentialSpace {
    /// The space's prefix.
    pub prefix: Bytes,
    /// The chain id of the ledger on which the space was created.
    pub origin: [u8; 32],
    /// Whether the names of keys are hidden.
    pub names: Names,
    /// The commitment to the space's name key.
    pub id: [u8; 32],
    /// The time of the space's creation, in microseconds since the Unix epoch.
    pub created_us: u64,
    /// Whether the space has been removed. Its remaining entries can still be read.
    pub is_removed: bool,
    /// A number that rises with each change of the readers.
    pub revision: u32,
    /// The number of the current epoch.
    pub epoch: u32,
    /// The commitment to the current epoch's secret.
    pub check: [u8; 32],
    /// The readers, by their signing keys.
    pub readers: BTreeMap<PublicKey, SpaceReader>,
}

/// A reader of a confidential space.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceReader {
    /// The name under which the reader was added.
    pub who: Who,
    /// The first epoch that the reader may read.
    pub first_epoch: u32,
}

/// A grant as the ledger stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredGrant {
    /// The grant.
    pub grant: Grant,
    /// The commitment to the secret of the grant's epoch.
    pub check: [u8; 32],
    /// The key that signed the operation with the grant.
    pub granter: PublicKey,
}

/// The newest signature of a reading key or of a list of readers. Members have not verified it, and
/// an unsigned change since then has made it invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredSignature {
    /// The signing key that holds the reading key, or the id of the space.
    pub subject: Digest,
    /// The key that signed the operation with the signature.
    pub signer: PublicKey,
    /// The signature.
    pub signature: Signature,
}

/// What a signature covers. The two kinds have separate rows, because the creator of a space can
/// choose someone's signing key as its id.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Signed {
    ReadingKey = 0,
    Readers = 1,
}

impl Signed {
    pub(crate) fn row(self, subject: &[u8; 32]) -> Bytes {
        [&[SIGNATURE, self as u8], &subject[..]].concat().into()
    }
}

impl StoredSignature {
    /// Converts the signature to JSON.
    pub fn to_json(&self) -> Value {
        json!({"subject": self.subject, "signer": self.signer, "signature": self.signature})
    }

    pub(crate) fn content(signer: &PublicKey, signature: &Signature) -> Bytes {
        [&signer.as_bytes()[..], &signature.0].concat().into()
    }

    pub(crate) fn read(row: &[u8], content: &[u8]) -> Result<Self, FormError> {
        let mut key = cursor_over(row);
        let mut cursor = cursor_over(content);
        key.take(2)?;

        let stored = Self {
            subject: Digest(key.array()?),
            signer: read_key(&mut cursor)?,
            signature: Signature(cursor.array()?),
        };

        check_end(cursor.rest())?;
        Ok(stored)
    }
}

impl AnnouncedKey {
    pub(crate) fn row(&self) -> Bytes {
        rows::row(READING_KEY, self.stamp.client.as_bytes())
    }

    pub(crate) fn to_content(&self) -> Bytes {
        let mut out = Vec::new();
        self.stamp.write(&mut out);
        out.extend_from_slice(&self.key.to_bytes());
        out.into()
    }

    pub(crate) fn read(row: &[u8], content: &[u8]) -> Result<Self, FormError> {
        let mut cursor = cursor_over(content);
        let announced = Self {
            stamp: Stamp::read(&mut cursor)?,
            key: read_reading_key(&mut cursor)?,
        };

        check_end(cursor.rest())?;
        require(announced.row() == row, "the reading key has another signer")?;
        Ok(announced)
    }
}

impl ConfidentialSpace {
    pub(crate) fn row(&self) -> Bytes {
        rows::row(CONFIDENTIAL, &self.prefix)
    }

    pub(crate) fn to_content(&self) -> Bytes {
        let mut out = self.origin.to_vec();
        out.push(self.names as u8);
        out.extend_from_slice(&self.id);
        out.extend_from_slice(&self.created_us.to_le_bytes());
        out.push(self.is_removed.into());
        out.extend_from_slice(&self.revision.to_le_bytes());
        out.extend_from_slice(&self.epoch.to_le_bytes());
        out.extend_from_slice(&self.check);

        out.push(self.readers.len() as u8);
        for (key, reader) in &self.readers {
            let written = reader.who.write(&mut out);
            written.expect("an accepted reader's name must be within the size limit");
            out.extend_from_slice(key.as_bytes());
            out.extend_from_slice(&reader.first_epoch.to_le_bytes());
        }

        out.into()
    }

    pub(crate) fn read(row: &[u8], content: &[u8]) -> Result<Self, FormError> {
        let cursor = &mut cursor_over(content);
        let space = Self {
            prefix: Bytes::copy_from_slice(row.get(1..).unwrap_or_default()),
            origin: cursor.array()?,
            names: read_names(cursor)?,
            id: cursor.array()?,
            created_us: cursor.u64()?,
            is_removed: read_flag(cursor)?,
            revision: cursor.u32()?,
            epoch: cursor.u32()?,
            check: cursor.array()?,
            readers: read_by_key(cursor, |cursor| {
                let who = Who::read(cursor)?;
                let key = read_key(cursor)?;
                let first_epoch = cursor.u32()?;
                Ok((key, SpaceReader { who, first_epoch }))
            })?,
        };

        check_end(cursor.rest())?;
        Ok(space)
    }
}

impl StoredGrant {
    /// Returns the key of the grant's row in the space with this `id`.
    pub(crate) fn row(&self, id: &[u8; 32]) -> Bytes {
        rows::grant(id, &self.grant.reader, self.grant.epoch)
    }

    pub(crate) fn to_content(&self) -> Bytes {
        let generation = self.grant.generation.to_le_bytes();
        let granter = self.granter.as_bytes();
        let parts: [&[u8]; 4] = [&generation, &self.check, &self.grant.bytes, granter];
        parts.concat().into()
    }

    pub(crate) fn read(row: &[u8], content: &[u8]) -> Result<Self, FormError> {
        let mut key = cursor_over(row);
        let mut cursor = cursor_over(content);
        key.take(1 + 32)?;

        let reader = read_key(&mut key)?;
        let epoch = key.u32_be()?;
        let generation = cursor.u32()?;
        let check = cursor.array()?;
        let stored = Self {
            grant: Grant::new(reader, generation, epoch, cursor.array()?),
            check,
            granter: read_key(&mut cursor)?,
        };

        check_end(key.rest())?;
        check_end(cursor.rest())?;
        Ok(stored)
    }
}
