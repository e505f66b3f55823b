//! The pieces of a document that the members store, as forgettable values.
//!
//! Anybody who may write the record may also write such values, and sees the keys of an upload as
//! it proceeds. Each key therefore ends in a tag that only a holder of the secret can predict.

use std::io;

use ring::aead::{Aad, LessSafeKey};
use ring::digest::{Context, SHA256};

use crate::{Document, Hex, TAG_BYTES, cipher, finish, nonce, random};

/// The size of the largest document that the members store.
pub const LEDGER_DOCUMENT_BYTES_MAX: u64 = 256 << 20;
/// The bytes of the file in each piece except the last. With its tag, a piece fills a value.
pub const LEDGER_PIECE_BYTES: usize = (128 << 10) - TAG_BYTES;

/// Encrypts one file with a new secret, piece by piece.
pub struct Sealer {
    id: Hex<16>,
    secret: Hex<32>,
    at: String,
    cipher: LessSafeKey,
    hasher: Context,
    size: u64,
}

/// Decrypts the pieces of one document in their order.
pub struct Opener<'a> {
    document: &'a Document,
    id: Hex<16>,
    cipher: LessSafeKey,
    hasher: Context,
    size: u64,
}

/// The reason why a piece cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// It has the wrong length, or was not encrypted for this place in this document.
    #[error("a piece of the document does not decrypt")]
    Undecryptable,
    /// The writer has stored another file than the one that it has recorded.
    #[error("the stored file does not have the digest that its writer recorded on the ledger")]
    Mismatch,
}

impl Sealer {
    /// Begins a document whose pieces lie under `prefix`, which ends with a slash. `record` is the
    /// key of the only record that will have it, if there is only one.
    pub fn new(prefix: &str, record: Option<&[u8]>) -> io::Result<Self> {
        let secret = random()?;
        let id = match record {
            Some(key) => id_for(secret, key),
            None => random()?,
        };
        Ok(Self::with(prefix, id, secret))
    }

    pub(crate) fn with(prefix: &str, id: Hex<16>, secret: Hex<32>) -> Self {
        Self {
            id,
            secret,
            at: format!("{prefix}{}/", hex::encode(id.0)),
            cipher: cipher(secret),
            hasher: Context::new(&SHA256),
            size: 0,
        }
    }

    /// Returns the prefix of the keys of all pieces.
    pub fn at(&self) -> &str {
        &self.at
    }

    /// Encrypts the next piece of the file, and returns its key and its value.
    pub fn seal(&mut self, mut piece: Vec<u8>) -> (String, Vec<u8>) {
        // After a short piece, the next one would repeat its nonce.
        assert!(self.size.is_multiple_of(LEDGER_PIECE_BYTES as u64));
        assert!((1..=LEDGER_PIECE_BYTES).contains(&piece.len()));

        let index = self.size / LEDGER_PIECE_BYTES as u64;
        self.size += piece.len() as u64;
        self.hasher.update(&piece);

        let aad = Aad::from(self.id.0);
        let sealed = self
            .cipher
            .seal_in_place_append_tag(nonce(index), aad, &mut piece);
        sealed.expect("a piece is far below the cipher's limit");
        (piece_key(&self.at, self.secret, index), piece)
    }

    /// Returns the value that describes the pieces that were sealed.
    pub fn finish(self, name: &str) -> Document {
        Document {
            name: name.to_owned(),
            size: self.size,
            sha256: finish(self.hasher),
            id: Some(self.id),
            secret: Some(self.secret),
            at: Some(self.at),
        }
    }
}

impl<'a> Opener<'a> {
    /// Begins to read `document`, which must have [`Document::at`].
    pub fn new(document: &'a Document) -> Result<Self, Flaw> {
        let stored = document.id.zip(document.secret);
        let (id, secret) = stored.ok_or(Flaw::Undecryptable)?;
        let opener = Self {
            document,
            id,
            cipher: cipher(secret),
            hasher: Context::new(&SHA256),
            size: 0,
        };

        // An empty file has no last piece with which its digest would be checked.
        opener.check_end()?;
        Ok(opener)
    }

    /// Decrypts the next piece. The last one is returned only if the whole file has its digest, so
    /// that nobody who streams a wrong file gets all of it.
    pub fn open(&mut self, mut piece: Vec<u8>) -> Result<Vec<u8>, Flaw> {
        let index = self.size / LEDGER_PIECE_BYTES as u64;
        let length = (self.document.size - self.size).min(LEDGER_PIECE_BYTES as u64) as usize;

        let aad = Aad::from(self.id.0);
        let opened = self.cipher.open_in_place(nonce(index), aad, &mut piece);
        if !opened.is_ok_and(|plain| plain.len() == length) {
            return Err(Flaw::Undecryptable);
        }

        piece.truncate(length);
        self.hasher.update(&piece);
        self.size += length as u64;
        self.check_end()?;
        Ok(piece)
    }

    fn check_end(&self) -> Result<(), Flaw> {
        if self.size == self.document.size && finish(self.hasher.clone()) != self.document.sha256 {
            return Err(Flaw::Mismatch);
        }
        Ok(())
    }
}

impl Document {
    /// Returns the prefix of the keys of the pieces, if the members store them.
    pub fn at(&self) -> Option<&str> {
        self.at.as_deref()
    }

    /// Returns the keys of the pieces in their order. There are none without [`Document::at`].
    pub fn piece_keys(&self) -> Vec<String> {
        let (Some(at), Some(secret)) = (&self.at, self.secret) else {
            return Vec::new();
        };

        let count = self.size.div_ceil(LEDGER_PIECE_BYTES as u64);
        Vec::from_iter((0..count).map(|index| piece_key(at, secret, index)))
    }

    /// Returns whether the document was uploaded for the record `key` alone. A writer who copies
    /// the value into another record cannot make this true there.
    pub fn was_uploaded_for(&self, key: &[u8]) -> bool {
        let expected = self.secret.map(|secret| id_for(secret, key));
        self.at.is_some() && self.id == expected
    }

    /// Returns the value as it would be after an upload, but with zeros for its id and secret.
    /// `prefix` is that of [`Sealer::new`], or `None` for a store.
    #[must_use]
    pub fn placeholder(&self, prefix: Option<&str>) -> Self {
        let id = Hex([0; 16]);
        Self {
            id: Some(id),
            secret: Some(Hex([0; 32])),
            at: prefix.map(|prefix| format!("{prefix}{}/", hex::encode(id.0))),
            ..self.clone()
        }
    }

    /// Returns whether `at` is the prefix of pieces. Otherwise it is a field of an application.
    pub(crate) fn has_valid_at(&self) -> bool {
        let (Some(at), Some(id)) = (&self.at, self.id()) else {
            return false;
        };
        at.ends_with(&format!("/{id}/")) && self.size <= LEDGER_DOCUMENT_BYTES_MAX
    }
}

fn id_for(secret: Hex<32>, record: &[u8]) -> Hex<16> {
    derive(secret, b"record\0", record)
}

fn piece_key(at: &str, secret: Hex<32>, index: u64) -> String {
    let tag = derive(secret, b"piece\0", &index.to_be_bytes());
    format!("{at}{}", hex::encode(tag.0))
}

fn derive(secret: Hex<32>, label: &[u8], input: &[u8]) -> Hex<16> {
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &secret.0);
    let tag = ring::hmac::sign(&key, &[label, input].concat());
    Hex(*tag.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}
