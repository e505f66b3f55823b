//! The keyring, which is the list of shared keys that encrypt datagrams.
//!
//! As in memberlist and Serf, the first key encrypts and all keys decrypt, so members can change
//! keys without losing messages. A keyring is immutable: each change returns a new one, so readers
//! never see a partial change. The first key cannot be removed. `node` stores the keyring in a
//! file.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use consortium_crypto::sha256;
use zeroize::Zeroizing;

/// The maximum number of keys. Decrypting a datagram may have to try each of them.
pub(crate) const KEYS_MAX: usize = 8;
/// The length of a key in base64.
const KEY_TEXT_BYTES: usize = 44;

/// A secret key of 32 bytes, which is written in base64.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Key(pub Zeroizing<[u8; 32]>);

impl Key {
    /// Returns the key's id, which is safe to log and to send.
    pub fn id(&self) -> KeyId {
        let digest = sha256(&[b"consortium 1 keyring", self.0.as_slice()]);
        KeyId(digest.0.as_chunks().0[0])
    }

    /// Returns the secret key in base64.
    pub fn reveal(&self) -> Zeroizing<String> {
        Zeroizing::new(STANDARD.encode(self.0.as_slice()))
    }
}

impl FromStr for Key {
    type Err = KeyringError;

    fn from_str(text: &str) -> Result<Self, KeyringError> {
        let bytes = Zeroizing::new(STANDARD.decode(text).map_err(|_| KeyringError::NoKey)?);
        let bytes = <[u8; 32]>::try_from(bytes.as_slice()).map_err(|_| KeyringError::NoKey)?;
        Ok(Self(Zeroizing::new(bytes)))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key {}", self.id())
    }
}

/// A truncated hash that identifies a key without revealing it. It is written as 16 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId(pub(super) [u8; 8]);

impl FromStr for KeyId {
    type Err = KeyringError;

    /// Parses an id, or parses a key and returns its id.
    fn from_str(text: &str) -> Result<Self, KeyringError> {
        let mut id = [0; 8];
        match hex::decode_to_slice(text, &mut id) {
            Ok(()) => Ok(Self(id)),
            Err(_) => Ok(text.parse::<Key>()?.id()),
        }
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// An ordered list of distinct keys. The default is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keyring(Vec<Key>);

impl Keyring {
    /// Parses one key per line. Fails if a key is invalid, or if there are none or too many.
    pub fn parse(text: &str) -> Result<Self, KeyringError> {
        let mut keyring = Self::default();
        for word in text.split_whitespace() {
            keyring = keyring.with(word.parse()?)?;
        }

        if keyring.0.is_empty() {
            return Err(KeyringError::Empty);
        }
        Ok(keyring)
    }

    /// Returns the secret keys in the format that [`Keyring::parse`] reads.
    pub fn reveal(&self) -> Zeroizing<String> {
        // Reserve the full size, because a reallocation would leave a copy of the keys in memory.
        let mut text = Zeroizing::new(String::with_capacity(KEYS_MAX * (KEY_TEXT_BYTES + 1)));
        for key in &self.0 {
            text.push_str(&key.reveal());
            text.push('\n');
        }
        text
    }

    /// Returns the keys. The first one is used for encryption.
    pub fn keys(&self) -> &[Key] {
        &self.0
    }

    /// Returns the ids of the keys, in order.
    pub fn ids(&self) -> Vec<KeyId> {
        self.0.iter().map(Key::id).collect()
    }

    /// Returns a keyring with `key` appended, unless it is already present. Fails if there is no
    /// room.
    pub fn with(&self, key: Key) -> Result<Self, KeyringError> {
        let mut keys = self.0.clone();
        if !keys.contains(&key) {
            keys.push(key);
        }

        if keys.len() > KEYS_MAX {
            return Err(KeyringError::Full);
        }
        Ok(Self(keys))
    }

    /// Returns a keyring in which the key `id` is first. Fails if that key is not installed.
    pub fn using(&self, id: KeyId) -> Result<Self, KeyringError> {
        let mut keys = self.0.clone();
        keys[..=self.index_of(id)?].rotate_right(1);
        Ok(Self(keys))
    }

    /// Returns a keyring without the key `id`. Fails if that key is not installed or is the first.
    pub fn without(&self, id: KeyId) -> Result<Self, KeyringError> {
        let mut keys = self.0.clone();
        match self.index_of(id)? {
            0 => return Err(KeyringError::InUse { id }),
            index => keys.remove(index),
        };
        Ok(Self(keys))
    }

    fn index_of(&self, id: KeyId) -> Result<usize, KeyringError> {
        let index = self.0.iter().position(|key| key.id() == id);
        index.ok_or(KeyringError::Absent { id })
    }
}

/// The reason why a keyring could not be parsed or changed. The previous keyring stays in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    /// The text is not a key. The message does not quote it, because it may be a mistyped secret.
    #[error("invalid key: expected 32 bytes in base64 ({KEY_TEXT_BYTES} characters)")]
    NoKey,
    /// The keyring has no key to encrypt with.
    #[error("the keyring contains no key")]
    Empty,
    /// The keyring would have too many keys.
    #[error("a keyring can have at most {KEYS_MAX} keys")]
    Full,
    /// The key was never installed on this member, or has been removed.
    #[error("key {id} is not installed")]
    Absent {
        /// The id of the key.
        id: KeyId,
    },
    /// The key cannot be removed because it is the first.
    #[error("key {id} is in use for encryption")]
    InUse {
        /// The id of the key.
        id: KeyId,
    },
}
