//! Grants, which encrypt an epoch's secrets to one reader with HPKE (RFC 9180) in base mode.
//!
//! Base mode does not authenticate the sender, so anyone can make a grant that decrypts. A grant is
//! trusted only because its content matches the space's id and the epoch's check.

use std::fmt;

use hpke::aead::AesGcm256;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256 as X25519;
use hpke::{Deserializable, Kem, OpModeR, OpModeS, Serializable};
use rand::CryptoRng;
use zeroize::Zeroizing;

use crate::mac::{Secret, encode, mac};
use crate::reading_key::SUITE;
use crate::{Epoch, EpochKeys, Error, GRANT_BYTES, ReadingKey, Space};

/// The secret half of a [`ReadingKey`]. It can open grants, but it cannot sign.
#[derive(Clone)]
pub struct ReadingSecret {
    secret: <X25519 as Kem>::PrivateKey,
    public: ReadingKey,
}

impl ReadingSecret {
    /// Derives a reading key from the seed of an Ed25519 signing key. The first generation is 0.
    pub fn derive(seed: &[u8; 32], generation: u32) -> Self {
        let material = Secret::new(mac(
            seed,
            "reading key",
            &[&[SUITE], &generation.to_le_bytes()],
        ));

        let (secret, public) = X25519::derive_keypair(&*material);
        let point = public.to_bytes().into();
        Self {
            secret,
            public: ReadingKey { generation, point },
        }
    }

    /// Returns the key that the holder announces.
    pub fn public(&self) -> ReadingKey {
        self.public
    }

    /// Opens a grant for the reader whose public signing key is `reader`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::GrantUnreadable`] if the grant does not decrypt, and
    /// [`Error::GrantMismatch`] if it contains other secrets than those of `space` and `epoch`.
    pub fn open_grant(
        &self,
        space: &Space,
        epoch: Epoch,
        reader: &[u8; 32],
        grant: &[u8],
    ) -> Result<EpochKeys, Error> {
        let grant: &[u8; GRANT_BYTES] = grant.try_into().or(Err(Error::GrantUnreadable))?;
        let (encapsulated, ciphertext) = grant.split_at(32);
        let secrets = Deserializable::from_bytes(encapsulated).and_then(|encapsulated| {
            hpke::single_shot_open::<AesGcm256, HkdfSha256, X25519>(
                &OpModeR::Base,
                &self.secret,
                &encapsulated,
                &info(space, epoch, reader),
                ciphertext,
                &[],
            )
        });
        let secrets = Zeroizing::new(secrets.or(Err(Error::GrantUnreadable))?);
        let ([secret, name_key], []) = secrets.as_chunks::<32>() else {
            return Err(Error::GrantUnreadable);
        };

        let secret = Secret::new(*secret);
        let name_key = Secret::new(*name_key);
        let mut keys = EpochKeys::from_secrets(space.clone(), epoch.number, secret, name_key);

        // A grant does not say whether its space is forgettable. Only the space's id shows that.
        if keys.space != *space {
            keys = keys.into_erasable();
        }
        if keys.space != *space || keys.epoch != epoch {
            return Err(Error::GrantMismatch);
        }
        Ok(keys)
    }
}

impl fmt::Debug for ReadingSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadingSecret")
            .field("public", &self.public)
            .finish_non_exhaustive()
    }
}

impl EpochKeys {
    /// Returns a grant of this epoch for the reader whose public signing key is `reader`, and who
    /// has announced `key`.
    pub fn grant(
        &self,
        reader: &[u8; 32],
        key: &ReadingKey,
        rng: &mut impl CryptoRng,
    ) -> [u8; GRANT_BYTES] {
        let secrets = Zeroizing::new([&self.secret[..], &self.name_key[..]].concat());
        let sealed = Deserializable::from_bytes(&key.point).and_then(|point| {
            hpke::single_shot_seal_with_rng::<AesGcm256, HkdfSha256, X25519>(
                &OpModeS::Base,
                &point,
                &info(&self.space, self.epoch, reader),
                &secrets,
                &[],
                rng,
            )
        });
        let (encapsulated, ciphertext) = sealed.expect("a reading key must not have low order");

        let mut grant = [0; GRANT_BYTES];
        grant[..32].copy_from_slice(&encapsulated.to_bytes());
        grant[32..].copy_from_slice(&ciphertext);
        grant
    }
}

fn info(space: &Space, epoch: Epoch, reader: &[u8; 32]) -> Vec<u8> {
    let fields: [&[u8]; 4] = [&space.id, &epoch.number.to_le_bytes(), &epoch.check, reader];
    let mut info = Vec::new();
    encode("grant", &fields, |bytes| info.extend_from_slice(bytes));
    info
}
