//! The public description of a space and its epochs, and the secrets that match it.

use std::fmt;

use rand::CryptoRng;

use crate::mac::{Secret, mac};
use crate::{Error, PRIVATE};

/// The length of the longest key that the ledger can store.
pub(crate) const KEY_BYTES_MAX: usize = 1024;
/// The number of hex digits that replace a hidden name.
pub(crate) const TAG_DIGITS: usize = 64;

/// Whether the part of a key after the space's prefix is visible on the ledger. The number is the
/// first byte of the space's envelopes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum Names {
    /// Keys are stored as they are.
    Visible = 1,
    /// Each name is replaced by a tag that only readers can compute.
    Hidden = 2,
}

impl Names {
    /// Decodes the byte that `names as u8` gives.
    pub fn from_byte(byte: u8) -> Option<Self> {
        [Self::Visible, Self::Hidden]
            .into_iter()
            .find(|names| *names as u8 == byte)
    }
}

/// The public facts about a confidential space, which never change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Space {
    /// The chain id of the ledger on which the space was created. A successor ledger keeps it.
    pub origin: [u8; 32],
    /// The prefix of the space's keys.
    pub prefix: Vec<u8>,
    /// Whether names are hidden.
    pub names: Names,
    /// A commitment to the other fields and to the space's name key.
    pub id: [u8; 32],
}

impl Space {
    /// Describes an existing space.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Prefix`] if a confidential space cannot have this prefix.
    pub fn new(origin: [u8; 32], prefix: &[u8], names: Names, id: [u8; 32]) -> Result<Self, Error> {
        if !prefix.starts_with(PRIVATE.as_bytes()) || prefix.len() > KEY_BYTES_MAX - TAG_DIGITS {
            return Err(Error::Prefix);
        }

        Ok(Self {
            origin,
            prefix: prefix.to_vec(),
            names,
            id,
        })
    }

    /// Returns whether `stored_key` has the form that keys under `prefix` have on the ledger.
    pub fn has_stored_form(prefix: &[u8], names: Names, stored_key: &[u8]) -> bool {
        // Members run this for every write. It has no branch for each digit, because the digits
        // are random and the processor would often mispredict it.
        let is_digit = |byte: u8| (byte.wrapping_sub(b'0') < 10) | (byte.wrapping_sub(b'a') < 6);
        let is_tag = |name: &[u8]| {
            name.len() == TAG_DIGITS && name.iter().fold(true, |all, byte| all & is_digit(*byte))
        };

        let name = stored_key.strip_prefix(prefix);
        name.is_some_and(|name| names == Names::Visible || is_tag(name))
    }

    fn id_for(&self, name_key: &Secret, is_erasable: bool) -> [u8; 32] {
        let label = if is_erasable {
            "erasable space"
        } else {
            "space"
        };
        mac(
            name_key,
            label,
            &[&self.origin, &self.prefix, &[self.names as u8]],
        )
    }

    /// Returns the part of `key` after the prefix.
    pub(crate) fn name_in<'a>(&self, key: &'a [u8]) -> Result<&'a [u8], Error> {
        if key.len() > KEY_BYTES_MAX {
            return Err(Error::Key);
        }
        key.strip_prefix(&*self.prefix).ok_or(Error::Key)
    }
}

/// The public facts about one epoch of a space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Epoch {
    /// The epoch's number, counted from 1.
    pub number: u32,
    /// A commitment to the space, the number and the epoch's secret.
    pub check: [u8; 32],
}

impl Epoch {
    /// Describes an existing epoch.
    pub fn new(number: u32, check: [u8; 32]) -> Self {
        Self { number, check }
    }
}

/// The secrets with which a reader seals and opens the values of one epoch.
#[derive(Clone)]
pub struct EpochKeys {
    pub(crate) space: Space,
    pub(crate) epoch: Epoch,
    pub(crate) secret: Secret,
    pub(crate) name_key: Secret,
    pub(crate) is_erasable: bool,
}

impl EpochKeys {
    /// Creates a space and its first epoch on the ledger with the chain id `origin`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Prefix`] if a confidential space cannot have this prefix.
    pub fn create(
        origin: [u8; 32],
        prefix: &[u8],
        names: Names,
        rng: &mut impl CryptoRng,
    ) -> Result<Self, Error> {
        let name_key = random(rng);
        let space = Space::new(origin, prefix, names, [0; 32])?;
        Ok(Self::from_secrets(space, 1, random(rng), name_key))
    }

    /// Turns new keys into those of a forgettable space, which has another id. The id thus tells
    /// every reader that envelopes must stay out of the blocks, whatever the members say.
    #[must_use]
    pub fn into_erasable(mut self) -> Self {
        self.is_erasable = true;
        self.committed()
    }

    /// Returns whether the space is forgettable.
    pub fn is_erasable(&self) -> bool {
        self.is_erasable
    }

    /// Creates the epoch that follows the one numbered `current`, with an independent secret. The
    /// keys of any epoch will do, so a bad grant for the current one cannot lock an owner out.
    ///
    /// # Errors
    ///
    /// Returns [`Error::LastEpoch`] if the epoch's number cannot grow.
    pub fn epoch_after(&self, current: u32, rng: &mut impl CryptoRng) -> Result<Self, Error> {
        let number = current.checked_add(1).ok_or(Error::LastEpoch)?;
        let mut next = self.clone();
        next.epoch.number = number;
        next.secret = random(rng);
        Ok(next.committed())
    }

    /// Returns the keys of a space that is not forgettable.
    pub(crate) fn from_secrets(
        space: Space,
        number: u32,
        secret: Secret,
        name_key: Secret,
    ) -> Self {
        let keys = Self {
            space,
            epoch: Epoch::new(number, [0; 32]),
            secret,
            name_key,
            is_erasable: false,
        };
        keys.committed()
    }

    /// Computes the space's id and the epoch's check from the secrets.
    fn committed(mut self) -> Self {
        self.space.id = self.space.id_for(&self.name_key, self.is_erasable);
        let number = self.epoch.number.to_le_bytes();
        self.epoch.check = mac(&self.secret, "epoch", &[&self.space.id, &number]);
        self
    }

    /// Returns the space.
    pub fn space(&self) -> &Space {
        &self.space
    }

    /// Returns the epoch.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the key under which the ledger stores `key`. It is the same in every epoch.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Key`] if the key is outside the space or too long.
    pub fn stored_key(&self, key: &[u8]) -> Result<Vec<u8>, Error> {
        let name = self.space.name_in(key)?;
        Ok(match self.name_secret(name) {
            Some(secret) => [&self.space.prefix[..], &tag(&secret, name)[..]].concat(),
            None => key.to_vec(),
        })
    }

    /// Returns the secret that links `name` to its tag, if the space hides names.
    pub(crate) fn name_secret(&self, name: &[u8]) -> Option<[u8; 32]> {
        let is_hidden = self.space.names == Names::Hidden;
        is_hidden.then(|| mac(&self.name_key, "name", &[&self.space.id, name]))
    }
}

impl fmt::Debug for EpochKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("EpochKeys");
        fields
            .field("space", &self.space)
            .field("epoch", &self.epoch)
            .finish_non_exhaustive()
    }
}

pub(crate) fn tag(name_secret: &[u8; 32], name: &[u8]) -> [u8; TAG_DIGITS] {
    let mut digits = [0; TAG_DIGITS];
    const_hex::encode_to_slice(mac(name_secret, "tag", &[name]), &mut digits)
        .expect("a tag must have two digits for each byte");
    digits
}

fn random(rng: &mut impl CryptoRng) -> Secret {
    let mut secret = Secret::default();
    rng.fill_bytes(&mut *secret);
    secret
}
