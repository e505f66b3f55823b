//! The key exchange X25519MLKEM768 of TLS 1.3 (draft-ietf-tls-ecdhe-mlkem).
//!
//! The client sends an ML-KEM encapsulation key and an X25519 key. The server responds with an
//! ML-KEM ciphertext and its own X25519 key. In both messages and in the shared secret, the ML-KEM
//! part comes first. rustls has this group only for `aws-lc-rs`, which would be a second library of
//! cryptography that needs a long build.

use ml_kem::ml_kem_768::{Ciphertext, DecapsulationKey, EncapsulationKey};
use ml_kem::{B32, Decapsulate, Key, KeyExport, Seed, SharedKey};
use rustls::crypto::ring::kx_group::X25519;
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::ffdhe_groups::FfdheGroup;
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};
use zeroize::Zeroizing;

const X25519_KEY_BYTES: usize = 32;
const INVALID_SHARE: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

#[derive(Debug)]
pub(crate) struct X25519MlKem768;

impl SupportedKxGroup for X25519MlKem768 {
    /// Makes the client's keys.
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut seed = Zeroizing::new(Seed::default());
        fill_random(&mut seed)?;
        let post_quantum = DecapsulationKey::from_seed(*seed);
        let classical = X25519.start()?;

        let encapsulation_key = post_quantum.encapsulation_key().to_bytes();
        let share = [&encapsulation_key, classical.pub_key()].concat();
        Ok(Box::new(ClientKeys {
            post_quantum,
            classical,
            share,
        }))
    }

    /// Responds to a client as the server.
    fn start_and_complete(&self, client_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (post_quantum, classical) = split(client_share)?;
        let encoded = Key::<EncapsulationKey>::try_from(post_quantum).or(Err(INVALID_SHARE))?;
        // This includes the check of the modulus that FIPS 203 requires.
        let key = EncapsulationKey::new(&encoded).or(Err(INVALID_SHARE))?;
        let classical = X25519.start_and_complete(classical)?;

        // The function is deterministic only in that the caller supplies the randomness.
        let mut randomness = Zeroizing::new(B32::default());
        fill_random(&mut randomness)?;
        let (ciphertext, secret) = key.encapsulate_deterministic(&randomness);

        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [ciphertext.as_slice(), &classical.pub_key].concat(),
            secret: combine(Zeroizing::new(secret), &classical.secret),
        })
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

/// The secret keys of a client that waits for the server's response.
struct ClientKeys {
    post_quantum: DecapsulationKey,
    classical: Box<dyn ActiveKeyExchange>,
    /// Both public keys, as they are sent.
    share: Vec<u8>,
}

impl ActiveKeyExchange for ClientKeys {
    fn complete(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        let (post_quantum, classical) = split(server_share)?;
        let ciphertext = Ciphertext::try_from(post_quantum).or(Err(INVALID_SHARE))?;

        let secret = Zeroizing::new(self.post_quantum.decapsulate(&ciphertext));
        let classical = self.classical.complete(classical)?;
        Ok(combine(secret, &classical))
    }

    /// Lets rustls also offer the X25519 key alone, for a server without the hybrid group.
    fn hybrid_component(&self) -> Option<(NamedGroup, &[u8])> {
        Some((self.classical.group(), self.classical.pub_key()))
    }

    fn complete_hybrid_component(
        self: Box<Self>,
        server_share: &[u8],
    ) -> Result<SharedSecret, Error> {
        self.classical.complete(server_share)
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

/// Splits a peer's key share into its ML-KEM part and its X25519 key.
fn split(share: &[u8]) -> Result<(&[u8], &[u8]), Error> {
    match share.len().checked_sub(X25519_KEY_BYTES) {
        Some(boundary) => Ok(share.split_at(boundary)),
        None => Err(INVALID_SHARE),
    }
}

fn combine(post_quantum: Zeroizing<SharedKey>, classical: &SharedSecret) -> SharedSecret {
    SharedSecret::from([post_quantum.as_slice(), classical.secret_bytes()].concat())
}

fn fill_random(bytes: &mut [u8]) -> Result<(), Error> {
    Ok(crate::classical_provider().secure_random.fill(bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client() -> Box<dyn ActiveKeyExchange> {
        X25519MlKem768.start().unwrap()
    }

    fn respond(client_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        X25519MlKem768.start_and_complete(client_share)
    }

    #[test]
    fn both_sides_derive_one_secret_from_shares_of_the_specified_sizes() {
        let client = client();
        assert_eq!(client.pub_key().len(), 1184 + 32);
        let server = respond(client.pub_key()).unwrap();
        assert_eq!(server.pub_key.len(), 1088 + 32);

        let secret = client.complete(&server.pub_key).unwrap();
        assert_eq!(secret.secret_bytes(), server.secret.secret_bytes());
        assert_eq!(secret.secret_bytes().len(), 64);
    }

    #[test]
    fn every_handshake_has_new_ml_kem_secrets() {
        let share = client().pub_key().to_vec();
        assert_ne!(share[..1184], client().pub_key()[..1184]);

        let first = respond(&share).unwrap().secret;
        let second = respond(&share).unwrap().secret;
        assert_ne!(first.secret_bytes()[..32], second.secret_bytes()[..32]);
    }

    #[test]
    fn invalid_shares_are_rejected() {
        let valid = client().pub_key().to_vec();
        let response = respond(&valid).unwrap().pub_key;
        let spoil = |share: &[u8]| {
            let (post_quantum, _) = split(share).unwrap();
            let low_order = [post_quantum, &[0; 32]].concat();
            let longer = [share, &[0]].concat();
            [Vec::new(), share[1..].to_vec(), longer, low_order]
        };

        for share in spoil(&valid) {
            assert_eq!(respond(&share).err(), Some(INVALID_SHARE));
        }
        for share in spoil(&response) {
            assert_eq!(client().complete(&share).err(), Some(INVALID_SHARE));
        }

        // The first coefficient is now 4,095, which exceeds the modulus.
        let mut unreduced = valid;
        unreduced[..2].fill(0xff);
        assert_eq!(respond(&unreduced).err(), Some(INVALID_SHARE));
    }
}
