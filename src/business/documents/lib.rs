//! Documents: files whose digest is on the ledger, and whose encrypted bytes are elsewhere.
//!
//! The ledger holds a [`Document`] as an ordinary JSON value, so rules, agreements, confidential
//! spaces and `forget` apply to it unchanged. The file is cut into pieces that are encrypted one by
//! one, so a file of any size needs the memory of one piece. `docs/reference/documents.md`
//! specifies both. The pieces are in a [`Store`], or at the members (see [`Sealer`]).
//!
//! Invariants:
//! - A secret encrypts one file only, because the nonces are the numbers of the pieces. Enforced by
//!   `upload` and `Sealer`, which draw a new secret for each file.
//! - A download succeeds only if its bytes have the document's size and digest. The writer knows
//!   the secret, so a piece that decrypts proves nothing by itself. Tested by
//!   `every_change_to_the_pieces_or_the_value_is_noticed`.

mod ledger;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Write};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::digest::{Context, SHA256};
use ring::rand::{SecureRandom, SystemRandom};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use self::ledger::{Flaw, LEDGER_DOCUMENT_BYTES_MAX, LEDGER_PIECE_BYTES, Opener, Sealer};

/// The size of the largest document.
pub const DOCUMENT_BYTES_MAX: u64 = 1 << 40;
/// The bytes of the file in each piece except the last.
const PIECE_BYTES: usize = 4 << 20;
const TAG_BYTES: usize = 16;

/// Bytes that JSON has as lower-case hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Hex<const N: usize>([u8; N]);

impl<const N: usize> Serialize for Hex<N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(self.0))
    }
}

impl<'de, const N: usize> Deserialize<'de> for Hex<N> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let mut bytes = [0; N];
        if hex::decode_to_slice(&text, &mut bytes).is_err() || hex::encode(bytes) != text {
            return Err(D::Error::custom("expected lower-case hexadecimal"));
        }
        Ok(Self(bytes))
    }
}

/// The ledger's value for a file. It has no `Debug`, which would print its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    name: String,
    size: u64,
    sha256: Hex<32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<Hex<16>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<Hex<32>>,
    #[serde(default, deserialize_with = "text_or_none")]
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<String>,
}

/// Accepts any value, because a stored document can have an application's own field `at`.
fn text_or_none<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let value = serde_json::Value::deserialize(deserializer)?;
    Ok(value.as_str().map(str::to_owned))
}

/// The place where the pieces of documents are kept.
pub trait Store {
    /// The reason why the store could not be used.
    type Error;

    /// Creates the object `name`.
    fn put(&mut self, name: &str, bytes: Vec<u8>) -> Result<(), Self::Error>;

    /// Returns the object `name`, or `None` if it does not exist. If it is longer than `bytes_max`,
    /// the store should return an empty one instead of reading it.
    fn get(&mut self, name: &str, bytes_max: usize) -> Result<Option<Vec<u8>>, Self::Error>;
}

/// The reason why a document could not be stored or fetched.
#[derive(Debug, thiserror::Error)]
pub enum Error<E> {
    /// The user's file could not be read or written.
    #[error(transparent)]
    File(#[from] io::Error),
    /// The store failed.
    #[error("the store failed")]
    Store(E),
    /// Only the document's digest was recorded.
    #[error("only the digest of the document was recorded, so no store has its bytes")]
    NotStored,
    /// The store lacks a piece.
    #[error("the piece {name} is missing from the store")]
    Missing {
        /// The name of its object.
        name: String,
    },
    /// A piece is not what the writer has stored.
    #[error("the piece {name} has been changed in the store")]
    Changed {
        /// The name of its object.
        name: String,
    },
    /// The writer has stored another file than the one that it has recorded.
    #[error("the stored file does not have the digest that its writer recorded on the ledger")]
    Mismatch,
}

impl Document {
    /// Parses a value of the ledger, and returns `None` if it is not a document.
    pub fn from_json(value: &[u8]) -> Option<Self> {
        // Serde would also accept an array of the fields, and skips over invalid text.
        let text = str::from_utf8(value).ok()?;
        if !text.trim_start().starts_with('{') {
            return None;
        }

        let mut document: Self = serde_json::from_str(text).ok()?;
        if !document.has_valid_at() {
            document.at = None;
        }
        (document.size <= DOCUMENT_BYTES_MAX).then_some(document)
    }

    /// Returns the value for the ledger.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a document should serialize to JSON")
    }

    /// Describes `file` without storing it.
    pub fn describe(name: &str, file: impl Read) -> io::Result<Self> {
        Self::read_pieces(name, file, |_, _| Ok::<_, io::Error>(()))
    }

    /// Describes a file that has not been read yet, with a digest of zeros. It is only for trials.
    pub fn outline(name: &str, size: u64) -> Self {
        Self {
            name: name.to_owned(),
            size,
            sha256: Hex([0; 32]),
            id: None,
            secret: None,
            at: None,
        }
    }

    /// Encrypts `file` with a new secret, and puts its pieces into `store`.
    pub fn upload<S: Store>(
        name: &str,
        file: impl Read,
        store: &mut S,
    ) -> Result<Self, Error<S::Error>> {
        Self::upload_with(name, file, store, random()?, random()?)
    }

    fn upload_with<S: Store>(
        name: &str,
        file: impl Read,
        store: &mut S,
        id: Hex<16>,
        secret: Hex<32>,
    ) -> Result<Self, Error<S::Error>> {
        let key = cipher(secret);
        let described = Self::read_pieces(name, file, |index, mut piece| {
            let sealed = key.seal_in_place_append_tag(nonce(index), Aad::from(id.0), &mut piece);
            sealed.expect("a piece is far below the cipher's limit");
            store
                .put(&piece_name(id, index), piece)
                .map_err(Error::Store)
        })?;

        Ok(Self {
            id: Some(id),
            secret: Some(secret),
            ..described
        })
    }

    /// Reads `file` once, so that the digest covers exactly the pieces that `visit` gets.
    fn read_pieces<E: From<io::Error>>(
        name: &str,
        mut file: impl Read,
        mut visit: impl FnMut(u64, Vec<u8>) -> Result<(), E>,
    ) -> Result<Self, E> {
        let mut hasher = Context::new(&SHA256);
        let mut size = 0;
        for index in 0.. {
            let mut piece = Vec::with_capacity(PIECE_BYTES + TAG_BYTES);
            let length = file
                .by_ref()
                .take(PIECE_BYTES as u64)
                .read_to_end(&mut piece)?;
            size += length as u64;
            if size > DOCUMENT_BYTES_MAX {
                return Err(io::Error::other("a document can have at most 1 TiB").into());
            }

            hasher.update(&piece);
            if length > 0 {
                visit(index, piece)?;
            }

            // A file that grows must not get a short piece in its middle.
            if length < PIECE_BYTES {
                break;
            }
        }

        Ok(Self {
            name: name.to_owned(),
            size,
            sha256: finish(hasher),
            id: None,
            secret: None,
            at: None,
        })
    }

    /// Decrypts the file from `store` into `output`, which the caller must discard after an error.
    pub fn download<S: Store>(
        &self,
        store: &mut S,
        mut output: impl Write,
    ) -> Result<(), Error<S::Error>> {
        let (id, secret) = self.id.zip(self.secret).ok_or(Error::NotStored)?;
        let key = cipher(secret);
        let mut hasher = Context::new(&SHA256);

        for index in 0..self.size.div_ceil(PIECE_BYTES as u64) {
            let name = piece_name(id, index);
            let length = (self.size - index * PIECE_BYTES as u64).min(PIECE_BYTES as u64) as usize;
            let Some(mut piece) = store.get(&name, length + TAG_BYTES).map_err(Error::Store)?
            else {
                return Err(Error::Missing { name });
            };

            let opened = key.open_in_place(nonce(index), Aad::from(id.0), &mut piece);
            let Some(plain) = opened.ok().filter(|plain| plain.len() == length) else {
                return Err(Error::Changed { name });
            };

            hasher.update(plain);
            output.write_all(plain)?;
        }

        if finish(hasher) != self.sha256 {
            return Err(Error::Mismatch);
        }
        Ok(())
    }

    /// Returns whether both describe the same bytes, under whichever names.
    pub fn has_content_of(&self, other: &Self) -> bool {
        (self.size, self.sha256) == (other.size, other.sha256)
    }

    /// Returns the name that the writer gave. It is only for display, and must not become a path.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the size of the file in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the digest of the file, as `sha256sum` prints it.
    pub fn sha256(&self) -> String {
        hex::encode(self.sha256.0)
    }

    /// Returns the directory of the pieces in the store, if the file was uploaded.
    pub fn id(&self) -> Option<String> {
        self.secret.and(self.id).map(|id| hex::encode(id.0))
    }
}

fn random<const N: usize>() -> io::Result<Hex<N>> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| io::Error::other("the system's random number generator failed"))?;
    Ok(Hex(bytes))
}

fn piece_name(id: Hex<16>, index: u64) -> String {
    format!("{}/{index:08}", hex::encode(id.0))
}

fn cipher(secret: Hex<32>) -> LessSafeKey {
    let key = UnboundKey::new(&AES_256_GCM, &secret.0);
    LessSafeKey::new(key.expect("AES-256 takes 32 bytes"))
}

fn nonce(index: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&index.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

fn finish(hasher: Context) -> Hex<32> {
    let digest = hasher.finish();
    Hex(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
}
