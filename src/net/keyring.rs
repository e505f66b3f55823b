//! The keyring: keys that all members share, under which datagrams are encrypted.
//!
//! Source: the keyring of memberlist and Serf. In: text, and changes. Out: another keyring.
//! Holds: a keyring never changes, so nobody sees half of a change; the first key encrypts and all
//! decrypt; no change takes the first key away. Elsewhere: what a key does (`datagram`), the file
//! (`node`).

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use crate::crypto::sha256;

/// Keys of one keyring, at most: a datagram is tried with each.
pub(crate) const KEYS_MAX: usize = 8;
/// Characters of a key as text.
const KEY_TEXT_BYTES: usize = 44;

/// 32 secret bytes; base64 in text.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Key(pub(crate) Zeroizing<[u8; 32]>);

impl Key {
    /// What it is called where others may read.
    pub(crate) fn id(&self) -> KeyId {
        let digest = sha256(&[b"consortium 1 keyring", self.0.as_slice()]);
        let [a, b, c, d, e, f, g, h, ..] = digest.0;
        KeyId([a, b, c, d, e, f, g, h])
    }

    /// The secret as text.
    pub(crate) fn reveal(&self) -> Zeroizing<String> {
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

/// The name of a key, which tells nothing of it: 16 hex digits in text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyId(pub(super) [u8; 8]);

impl FromStr for KeyId {
    type Err = KeyringError;

    /// Of the id, or of the key itself.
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

/// Distinct keys in their order. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keyring(Vec<Key>);

impl Keyring {
    /// Reads keys, one a line.
    ///
    /// Errors: [`KeyringError::NoKey`], [`KeyringError::Full`], [`KeyringError::Empty`].
    pub(crate) fn parse(text: &str) -> Result<Self, KeyringError> {
        let mut keyring = Self::default();
        for word in text.split_whitespace() {
            keyring = keyring.with(word.parse()?)?;
        }
        match keyring.0.is_empty() {
            true => Err(KeyringError::Empty),
            false => Ok(keyring),
        }
    }

    /// The secrets as [`Keyring::parse`] reads them.
    pub(crate) fn reveal(&self) -> Zeroizing<String> {
        // With room for all of it, so that no part of it is left where the text grew out of.
        let mut text = Zeroizing::new(String::with_capacity(KEYS_MAX * (KEY_TEXT_BYTES + 1)));
        for key in &self.0 {
            text.push_str(&key.reveal());
            text.push('\n');
        }
        text
    }

    /// Its keys; the first encrypts.
    pub(crate) fn keys(&self) -> &[Key] {
        &self.0
    }

    /// Their ids.
    pub(crate) fn ids(&self) -> Vec<KeyId> {
        self.0.iter().map(Key::id).collect()
    }

    /// With `key` behind the others, unless it is there. Errors: [`KeyringError::Full`].
    pub(crate) fn with(&self, key: Key) -> Result<Self, KeyringError> {
        let mut keys = self.0.clone();
        if !keys.contains(&key) {
            keys.push(key);
        }
        match keys.len() > KEYS_MAX {
            true => Err(KeyringError::Full),
            false => Ok(Self(keys)),
        }
    }

    /// With the key of `id` first. Errors: [`KeyringError::Absent`].
    pub(crate) fn using(&self, id: KeyId) -> Result<Self, KeyringError> {
        let mut keys = self.0.clone();
        keys[..=self.place(id)?].rotate_right(1);
        Ok(Self(keys))
    }

    /// Without the key of `id`. Errors: [`KeyringError::Absent`], [`KeyringError::InUse`].
    pub(crate) fn without(&self, id: KeyId) -> Result<Self, KeyringError> {
        let mut keys = self.0.clone();
        match self.place(id)? {
            0 => return Err(KeyringError::InUse { id }),
            place => keys.remove(place),
        };
        Ok(Self(keys))
    }

    fn place(&self, id: KeyId) -> Result<usize, KeyringError> {
        let place = self.0.iter().position(|key| key.id() == id);
        place.ok_or(KeyringError::Absent { id })
    }
}

/// Why there is no such keyring. The operator is at fault; the one before stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeyringError {
    /// The text is not repeated: it may be a secret with one wrong character.
    #[error("that is no key: one is 32 bytes in base64, {KEY_TEXT_BYTES} characters")]
    NoKey,
    /// No key could encrypt.
    #[error("it has no key")]
    Empty,
    /// One key too many.
    #[error("a keyring has at most {KEYS_MAX} keys")]
    Full,
    /// It was never installed here, or was removed.
    #[error("key {id} is not installed")]
    Absent { id: KeyId },
    /// It is the first.
    #[error("key {id} is the one that encrypts")]
    InUse { id: KeyId },
}
