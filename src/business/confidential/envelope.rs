//! Envelopes: a value that is padded, encrypted under a key of its own, and committed to.
//!
//! The salt is derived from the value, so two different values never share an AES key even if the
//! caller repeats a nonce. That is why the nonce of AES-GCM can be constant. AES-GCM does not
//! commit to its key, so the header has a separate commitment, which a disclosure opens.

use std::fmt;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use crate::mac::{MacKey, Secret, mac};
use crate::{Disclosure, EpochKeys, Error, Names, Space};

const HEADER_BYTES: usize = 69;
const TAG_BYTES: usize = 16;
/// The lengths of the name (u16) and of the value (u32).
const LENGTHS_BYTES: usize = 6;
/// Every body is a multiple of this size, so that all short values look the same.
const BLOCK_BYTES: usize = 64;
/// The longest body whose envelope fits into a value of the ledger, which has at most 128 KiB.
const BODY_BYTES_MAX: usize = (128 << 10) - 2 * BLOCK_BYTES;

/// The most bytes that a value and its hidden name can have together.
pub const CONTENT_BYTES_MAX: usize = BODY_BYTES_MAX - LENGTHS_BYTES;

/// The part of an envelope that everyone can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Header {
    /// Whether the envelope contains a hidden name.
    pub names: Names,
    /// The number of the epoch whose keys open the envelope.
    pub epoch: u32,
    salt: [u8; 32],
    commitment: [u8; 32],
}

impl Header {
    /// Reads the header of an envelope and checks the envelope's length. This is all that a member
    /// can check, and it uses no cryptography.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotEnvelope`] if the bytes do not have the form of an envelope.
    pub fn read(envelope: &[u8]) -> Result<Self, Error> {
        let read = || {
            let (names, rest) = envelope.split_first()?;
            let (epoch, rest) = rest.split_first_chunk()?;
            let (salt, rest) = rest.split_first_chunk()?;
            let (commitment, rest) = rest.split_first_chunk()?;

            let body = rest.len().checked_sub(TAG_BYTES)?;
            if body == 0 || padded(body) != body {
                return None;
            }

            Some(Self {
                names: Names::from_byte(*names)?,
                epoch: u32::from_le_bytes(*epoch),
                salt: *salt,
                commitment: *commitment,
            })
        };
        read().ok_or(Error::NotEnvelope)
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.names as u8);
        out.extend_from_slice(&self.epoch.to_le_bytes());
        out.extend_from_slice(&self.salt);
        out.extend_from_slice(&self.commitment);
    }

    fn commit(&self, opening: &[u8; 32], place: Place<'_>, name: &[u8], value: &[u8]) -> [u8; 32] {
        let names = [self.names as u8];
        let epoch = self.epoch.to_le_bytes();
        mac(
            opening,
            "commit",
            &[
                &names,
                &epoch,
                &self.salt,
                place.key,
                place.signer,
                name,
                value,
            ],
        )
    }

    /// Returns whether the header commits to this name and value. The commitment is public, and
    /// readers get here only after AES-GCM has authenticated it, so timing reveals nothing.
    pub(crate) fn commits_to(
        &self,
        opening: &[u8; 32],
        place: Place<'_>,
        name: &[u8],
        value: &[u8],
    ) -> bool {
        self.commit(opening, place, name, value) == self.commitment
    }
}

/// Where an envelope is stored and who signed it. It opens nowhere else.
#[derive(Clone, Copy)]
pub(crate) struct Place<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) signer: &'a [u8; 32],
}

/// What a writer puts on the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sealed {
    /// The key to write, whose name is hidden if the space hides names.
    pub stored_key: Vec<u8>,
    /// The value to write.
    pub envelope: Vec<u8>,
}

/// The content of an envelope.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Opened {
    /// The whole key as the writer gave it.
    pub key: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
}

impl fmt::Debug for Opened {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opened").finish_non_exhaustive()
    }
}

impl EpochKeys {
    /// Encrypts a value for a transaction that the public key `signer` will sign.
    ///
    /// Pass 32 random bytes as `nonce`, or the transaction's id if a retry must produce the same
    /// bytes. A repeated nonce reveals only whether the same value was written to the same key.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Key`] or [`Error::TooLong`] if the key or the value does not fit.
    pub fn seal(
        &self,
        key: &[u8],
        signer: &[u8; 32],
        value: &[u8],
        nonce: &[u8],
    ) -> Result<Sealed, Error> {
        let stored_key = self.stored_key(key)?;
        let is_hidden = self.space.names == Names::Hidden;
        let name = if is_hidden {
            self.space.name_in(key)?
        } else {
            &[]
        };
        if name.len() + value.len() > CONTENT_BYTES_MAX {
            return Err(Error::TooLong);
        }

        let place = Place {
            key: &stored_key,
            signer,
        };
        let secret = MacKey::new(&self.secret);
        let mut header = Header {
            names: self.space.names,
            epoch: self.epoch.number,
            salt: secret.mac(
                "salt",
                &[&self.epoch.check, nonce, place.key, signer, value],
            ),
            commitment: [0; 32],
        };
        let opening = self.derive(&secret, "opening", &header, place);
        header.commitment = header.commit(&opening, place, name, value);

        let length = envelope_bytes(name, value);
        let mut envelope = Vec::with_capacity(length);
        header.write(&mut envelope);
        envelope.extend_from_slice(&(name.len() as u16).to_le_bytes());
        envelope.extend_from_slice(&(value.len() as u32).to_le_bytes());
        envelope.extend_from_slice(name);
        envelope.extend_from_slice(value);
        envelope.resize(length - TAG_BYTES, 0);

        let (associated, body) = envelope.split_at_mut(HEADER_BYTES);
        let cipher = self.cipher(&secret, &header, place);
        let tag = cipher.seal_in_place_separate_tag(zero_nonce(), Aad::from(associated), body);
        envelope.extend_from_slice(tag.expect("AES-GCM must accept 128 KiB").as_ref());

        Ok(Sealed {
            stored_key,
            envelope,
        })
    }

    /// Decrypts the envelope that `signer` wrote to `stored_key`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::OtherEpoch`] if the envelope needs other keys. After
    /// [`Error::NotEnvelope`] or [`Error::EnvelopeUnreadable`], the signer is at fault.
    pub fn open(
        &self,
        stored_key: &[u8],
        signer: &[u8; 32],
        envelope: &[u8],
    ) -> Result<Opened, Error> {
        let (key, Disclosure { value, .. }) = self.checked(stored_key, signer, envelope)?;
        Ok(Opened { key, value })
    }

    /// Decrypts an envelope, and returns what an outsider needs to verify its content.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`EpochKeys::open`].
    pub fn disclose(
        &self,
        stored_key: &[u8],
        signer: &[u8; 32],
        envelope: &[u8],
    ) -> Result<Disclosure, Error> {
        Ok(self.checked(stored_key, signer, envelope)?.1)
    }

    /// Decrypts and checks an envelope. Returns the key as the writer gave it, and the content.
    fn checked(
        &self,
        stored_key: &[u8],
        signer: &[u8; 32],
        envelope: &[u8],
    ) -> Result<(Vec<u8>, Disclosure), Error> {
        self.space.name_in(stored_key)?;
        let header = Header::read(envelope)?;
        if header.epoch != self.epoch.number {
            return Err(Error::OtherEpoch {
                epoch: header.epoch,
            });
        }

        let place = Place {
            key: stored_key,
            signer,
        };
        let disclosure = self
            .decrypt(&header, place, envelope)
            .ok_or(Error::EnvelopeUnreadable)?;

        // A reader makes all of an outsider's checks, so that both see the same value.
        let key = disclosure
            .verify(stored_key, signer, envelope)
            .map_err(|_| Error::EnvelopeUnreadable)?;

        // That has compared the tag with one from our own name key. It remains to check that the
        // tag follows the space's prefix directly.
        let Space { prefix, names, .. } = &self.space;
        if header.names != *names || !Space::has_stored_form(prefix, *names, stored_key) {
            return Err(Error::EnvelopeUnreadable);
        }
        Ok((key, disclosure))
    }

    fn decrypt(&self, header: &Header, place: Place<'_>, envelope: &[u8]) -> Option<Disclosure> {
        let (associated, ciphertext) = envelope.split_at(HEADER_BYTES);
        let mut buffer = ciphertext.to_vec();
        let secret = MacKey::new(&self.secret);
        let cipher = self.cipher(&secret, header, place);
        let body = cipher
            .open_in_place(zero_nonce(), Aad::from(associated), &mut buffer)
            .ok()?;

        let (name_bytes, rest) = body.split_first_chunk()?;
        let (value_bytes, rest) = rest.split_first_chunk()?;
        let (name, rest) = rest.split_at_checked(u16::from_le_bytes(*name_bytes).into())?;
        let (value, padding) = rest.split_at_checked(u32::from_le_bytes(*value_bytes) as usize)?;
        if padding.iter().any(|byte| *byte != 0) {
            return None;
        }

        Some(Disclosure {
            opening: *self.derive(&secret, "opening", header, place),
            name_secret: self.name_secret(name),
            name: name.to_vec(),
            value: value.to_vec(),
        })
    }

    fn derive(&self, secret: &MacKey, label: &str, header: &Header, place: Place<'_>) -> Secret {
        let fields: [&[u8]; 4] = [&self.epoch.check, &header.salt, place.key, place.signer];
        Secret::new(secret.mac(label, &fields))
    }

    fn cipher(&self, secret: &MacKey, header: &Header, place: Place<'_>) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, &*self.derive(secret, "cipher", header, place));
        LessSafeKey::new(key.expect("AES-256 must accept a key of 32 bytes"))
    }
}

pub(crate) fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

/// Returns the size of the envelope for this name and value.
pub(crate) fn envelope_bytes(name: &[u8], value: &[u8]) -> usize {
    HEADER_BYTES + padded(LENGTHS_BYTES + name.len() + value.len()) + TAG_BYTES
}

/// Rounds a length up to one of 16 sizes between two powers of two, and to at least whole blocks.
fn padded(length: usize) -> usize {
    let unit = (length.next_power_of_two() / 32).max(BLOCK_BYTES);
    length.next_multiple_of(unit).min(BODY_BYTES_MAX)
}
