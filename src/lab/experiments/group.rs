//! The keys of all members in a simulation, and the member list that all of their overlays share.
//!
//! Member `i` has index `i` in the directory.

use std::sync::Arc;

use consortium_committee::MemberId;
use consortium_crypto::internal::{simulated_key, simulated_verifier};
use consortium_crypto::{Digest, Domain, PublicKey, SecretKey, Verifier};
use consortium_overlays::OverlaySetup;
use consortium_overlays::directory::{Directory, Place};

/// The signature scheme of a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    /// A keyed hash, which is much cheaper than a real signature.
    Simulated,
    /// Real signatures, as in production.
    Ed25519,
}

/// The members of a simulation, sorted by id. Cloning is cheap.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    secrets: Arc<[SecretKey]>,
    directory: Arc<Directory>,
    chain: Digest,
    verifier: Verifier,
}

impl Group {
    /// Creates the given number of members, with keys that are derived from `seed`.
    pub(crate) fn new(members: usize, scheme: Scheme, seed: u64) -> Self {
        let chain = digest([seed, u64::MAX, 0]);
        let secret = |i: usize| {
            let seed = digest([seed, i as u64, u64::MAX]).0;
            match scheme {
                Scheme::Simulated => simulated_key(seed, chain),
                Scheme::Ed25519 => SecretKey::from_seed(seed),
            }
        };
        let mut secrets: Vec<_> = (0..members).map(secret).collect();
        secrets.sort_by_cached_key(|secret| MemberId::of(&secret.public()));

        let keys = secrets.iter().map(SecretKey::public);
        let directory = Directory::new(keys.map(|key| (MemberId::of(&key), key)).collect());
        Self {
            secrets: secrets.into(),
            directory: Arc::new(directory),
            chain,
            verifier: match scheme {
                Scheme::Simulated => simulated_verifier(chain),
                Scheme::Ed25519 => Verifier::ed25519(),
            },
        }
    }

    /// Returns the shared member list.
    pub(crate) fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Returns the id of member `i`.
    pub(crate) fn id(&self, i: usize) -> MemberId {
        self.directory.id(i as Place)
    }

    /// Returns the entry of member `i` in a member list.
    pub(crate) fn entry(&self, i: usize) -> (MemberId, PublicKey) {
        (self.id(i), *self.directory.key(i as Place))
    }

    /// Returns the index of the member with this id.
    pub(crate) fn index(&self, id: &MemberId) -> usize {
        let place = self.directory.place(id);
        place.expect("the member must be in the member list") as usize
    }

    /// Returns the overlay setup for member `i`. A higher start count (`life`) models a restart,
    /// with a new random seed and higher counters.
    pub(crate) fn setup(&self, i: usize, life: u64) -> OverlaySetup {
        let word = self
            .chain
            .0
            .first_chunk()
            .expect("a digest must have 32 bytes");

        OverlaySetup {
            chain: self.chain,
            identity: self.secrets[i].clone(),
            verifier: self.verifier,
            seed: digest([u64::from_le_bytes(*word), i as u64, life]).0,
            first_counter: (life % (1 << 31) + 1) << 32,
        }
    }
}

fn digest(words: [u64; 3]) -> Digest {
    Digest::of(Domain::Audit, words.map(u64::to_le_bytes).as_flattened())
}
