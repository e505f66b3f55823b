//! Signature verification, and a wrapper type for values that have passed it.
//!
//! A message first passes its structural checks and yields a list of [`Check`]s. The driver can
//! verify these in parallel and in batches, and then wraps the message in [`Verified`]. Protocol
//! code counts only wrapped votes, so an unverified vote cannot contribute to a quorum by mistake.

use std::ops::Deref;

use ed25519_zebra::{VerificationKey, VerificationKeyBytes, batch};
use rand::{SeedableRng, rngs::ChaCha12Rng};

use super::keys::simulated_signature;
use super::{Digest, Domain, Hasher, PublicKey, SignBytes, Signature};

/// A value whose signatures have been verified. Only the crates of this workspace can create one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified<T>(T);

impl<T> Verified<T> {
    /// Marks `value` as verified. The caller must have verified or signed it.
    pub(crate) fn vouch(value: T) -> Self {
        Self(value)
    }

    /// Unwraps the value.
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Deref for Verified<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0
    }
}

/// A signature that has yet to be verified.
#[derive(Clone, Debug)]
pub struct Check {
    /// The claimed signer.
    pub key: PublicKey,
    /// The signed bytes.
    pub statement: SignBytes,
    /// The signature to verify.
    pub signature: Signature,
}

impl Check {
    /// Returns a digest of the key, signature and statement, for use as a cache key.
    pub fn name(&self) -> Digest {
        let mut hasher = Hasher::new(Domain::Audit);
        hasher.update(self.key.as_bytes());
        hasher.update(&self.signature.0);
        hasher.update(self.statement.as_slice());
        hasher.finish()
    }
}

/// Verifies signatures of one scheme.
#[derive(Clone, Copy, Debug)]
pub struct Verifier {
    world: Option<Digest>,
}

impl Verifier {
    /// Returns the verifier for Ed25519 with the ZIP-215 rules.
    pub fn ed25519() -> Self {
        Self { world: None }
    }

    /// Returns the verifier for the simulated scheme, whose signatures are hashes keyed with
    /// `world`.
    pub(crate) fn simulated(world: Digest) -> Self {
        Self { world: Some(world) }
    }

    /// Returns whether `signature` is a valid signature of `statement` by `key`.
    pub fn is_valid(&self, key: &PublicKey, statement: &SignBytes, signature: &Signature) -> bool {
        if let Some(world) = &self.world {
            return simulated_signature(world, key, statement.as_slice()) == *signature;
        }

        let Ok(key) = VerificationKey::try_from(*key.as_bytes()) else {
            return false;
        };
        let signature = ed25519_zebra::Signature::from_bytes(&signature.0);
        key.verify(&signature, statement.as_slice()).is_ok()
    }

    /// Returns whether all signatures are valid, using batch verification. An empty list is valid.
    pub fn all_valid(&self, checks: &[Check]) -> bool {
        if self.world.is_some() || checks.len() < 2 {
            return checks
                .iter()
                .all(|check| self.is_valid(&check.key, &check.statement, &check.signature));
        }

        let mut verifier = batch::Verifier::new();
        // Derive the random coefficients from a hash of the whole batch (Fiat-Shamir). An attacker
        // cannot choose them, and verification stays deterministic.
        let mut seed = Hasher::new(Domain::Audit);
        for check in checks {
            let length = check.statement.as_slice().len() as u64;
            seed.update(check.key.as_bytes());
            seed.update(&check.signature.0);
            seed.update(&length.to_le_bytes());
            seed.update(check.statement.as_slice());

            let signature = ed25519_zebra::Signature::from_bytes(&check.signature.0);
            let key = VerificationKeyBytes::from(*check.key.as_bytes());
            verifier.queue((key, signature, check.statement.as_slice()));
        }

        verifier
            .verify(ChaCha12Rng::from_seed(seed.finish().0))
            .is_ok()
    }
}
