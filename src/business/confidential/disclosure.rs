//! Proves the content of one envelope to someone who is not a reader.
//!
//! A disclosure opens the envelope's commitment. It contains no decryption key, and verifying it
//! needs only HMAC-SHA-256.

use std::fmt;

use crate::envelope::{Place, envelope_bytes};
use crate::space::{KEY_BYTES_MAX, TAG_DIGITS, tag};
use crate::{CONTENT_BYTES_MAX, Error, Header, Names, PRIVATE};

/// A claim about the content of one envelope. Trust it only after [`Disclosure::verify`].
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Disclosure {
    /// The secret that opens this envelope's commitment.
    pub opening: [u8; 32],
    /// The secret that links the name to the stored key, if names are hidden.
    pub name_secret: Option<[u8; 32]>,
    /// The part of the key after the space's prefix if names are hidden, and otherwise empty.
    pub name: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
}

impl Disclosure {
    /// Assembles a disclosure from its fields, for example from a proof file.
    pub fn new(
        opening: [u8; 32],
        name_secret: Option<[u8; 32]>,
        name: Vec<u8>,
        value: Vec<u8>,
    ) -> Self {
        Self {
            opening,
            name_secret,
            name,
            value,
        }
    }

    /// Checks that `signer` committed to this value in the envelope at `stored_key`. Returns the
    /// whole key as the writer gave it. All three arguments must come from a verified proof.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotEnvelope`] or [`Error::Disclosure`] if the claim is false.
    pub fn verify(
        &self,
        stored_key: &[u8],
        signer: &[u8; 32],
        envelope: &[u8],
    ) -> Result<Vec<u8>, Error> {
        let header = Header::read(envelope)?;
        let name = &self.name[..];
        let value = &self.value[..];
        let place = Place {
            key: stored_key,
            signer,
        };

        let is_committed = name.len() + value.len() <= CONTENT_BYTES_MAX
            && envelope.len() == envelope_bytes(name, value)
            && header.commits_to(&self.opening, place, name, value);
        if !is_committed {
            return Err(Error::Disclosure);
        }

        match self.key(header.names, stored_key) {
            Some(key) if key.len() <= KEY_BYTES_MAX => Ok(key),
            _ => Err(Error::Disclosure),
        }
    }

    fn key(&self, names: Names, stored_key: &[u8]) -> Option<Vec<u8>> {
        let prefix = match (names, &self.name_secret) {
            (Names::Visible, None) if self.name.is_empty() => stored_key,
            (Names::Hidden, Some(secret)) => {
                let (prefix, digits) = stored_key.split_last_chunk::<TAG_DIGITS>()?;
                if *digits != tag(secret, &self.name) {
                    return None;
                }
                prefix
            }
            _ => return None,
        };
        if !prefix.starts_with(PRIVATE.as_bytes()) {
            return None;
        }

        Some([prefix, &self.name].concat())
    }
}

impl fmt::Debug for Disclosure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disclosure").finish_non_exhaustive()
    }
}
