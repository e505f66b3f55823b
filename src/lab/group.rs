//! The members of a world: their keys, and the one list that all of them share.
//!
//! In: a size, a scheme and a seed. Out: what each overlay is made from.
//! Holds: member `i` has place `i` in the directory.

use std::sync::Arc;

use crate::committee::MemberId;
use crate::crypto::{Digest, Domain, SecretKey, Verifier};
use crate::membership::OverlaySetup;
use crate::membership::directory::{Directory, Place};

/// How members sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    /// A keyed hash that costs next to nothing.
    Simulated,
    /// As real members do.
    Ed25519,
}

/// Members in the order of their ids; a clone shares them.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    secrets: Arc<[SecretKey]>,
    directory: Arc<Directory>,
    chain: Digest,
    verifier: Verifier,
}

impl Group {
    /// So many members, whose keys follow from `seed`.
    pub(crate) fn new(members: usize, scheme: Scheme, seed: u64) -> Self {
        let chain = digest([seed, u64::MAX, 0]);
        let secret = |i: usize| {
            let seed = digest([seed, i as u64, u64::MAX]).0;
            match scheme {
                Scheme::Simulated => SecretKey::simulated(seed, chain),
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
                Scheme::Simulated => Verifier::simulated(chain),
                Scheme::Ed25519 => Verifier::ed25519(),
            },
        }
    }

    /// The list of all.
    pub(crate) fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// The id of member `i`.
    pub(crate) fn id(&self, i: usize) -> MemberId {
        self.directory.id(i as Place)
    }

    /// What the overlay of member `i` is made from; a later `life` has other chance and higher
    /// counters.
    pub(crate) fn setup(&self, i: usize, life: u64) -> OverlaySetup {
        let word = self.chain.0.first_chunk().expect("a digest has 32 bytes");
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
