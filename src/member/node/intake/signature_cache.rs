//! Caches valid signatures, so that the same one is not verified twice.
//!
//! Repeats are common. Every proposal includes a block certificate, which consists of PERSIST votes
//! that we have already seen. A small batch arrives on its own, and again inside the proposal that
//! orders it.
//!
//! An entry is a digest of the key, the statement and the signature. When the cache is full, its
//! older half is dropped.

use std::collections::HashSet;
use std::sync::Mutex;

use consortium_crypto::{Check, Digest};
use consortium_replica::Opened;

use crate::threads::lock;

/// The maximum number of cached signatures.
const SIGNATURES_MAX: usize = 8192;

#[derive(Debug, Default)]
struct State {
    young: HashSet<Digest>,
    old: HashSet<Digest>,
}

/// The cache, which all threads share.
#[derive(Debug, Default)]
pub(crate) struct SignatureCache(Mutex<State>);

impl SignatureCache {
    /// Removes the cached signatures from a decoded frame's list of signatures to verify. Returns
    /// the cache keys of the others.
    pub(crate) fn sift(&self, opened: &mut Opened) -> Vec<Digest> {
        if opened.checks().is_empty() {
            return Vec::new();
        }

        let mut names: Vec<Digest> = opened.checks().iter().map(Check::name).collect();
        let state = lock(&self.0);
        let is_cached = |name: &Digest| state.young.contains(name) || state.old.contains(name);

        let mut in_order = names.iter();
        opened.skip(|_| in_order.next().is_some_and(is_cached));
        names.retain(|name| !is_cached(name));
        names
    }

    /// Adds signatures that have been verified.
    pub(crate) fn note(&self, names: impl Iterator<Item = Digest>) {
        let mut state = lock(&self.0);
        for name in names {
            if state.young.len() >= SIGNATURES_MAX / 2 {
                state.old = std::mem::take(&mut state.young);
            }
            state.young.insert(name);
        }
    }
}
