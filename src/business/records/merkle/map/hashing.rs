//! Hashes subtrees that may be empty, in vector lanes (see [`Hashes`]).

use std::cell::RefCell;

use consortium_application::map::trie::{Hash, Hashes, branch_hash};
use consortium_crypto::Digest;

use super::page::{BUCKET_BITS, BUCKETS};
use super::{ABSENT, Entry};

/// The hash of a subtree, which may not have been computed yet, or `None` if the subtree is empty.
pub(super) type Planned<'a> = Option<Hash<'a>>;

pub(super) fn known(hash: &[u8; 32]) -> Planned<'_> {
    (*hash != ABSENT.0).then_some(Hash::Known(hash))
}

/// The hashes of one subtree. Each planned hash except the top one must be used in one other.
pub(super) struct Hashing {
    jobs: Hashes,
    top: Digest,
}

thread_local! {
    /// The space of finished hashings, which is probably still in the processor's cache. There are
    /// only as many as the thread has used at once.
    static SPARE: RefCell<Vec<Hashes>> = const { RefCell::new(Vec::new()) };
}

impl Drop for Hashing {
    fn drop(&mut self) {
        self.jobs.clear();
        SPARE.with_borrow_mut(|spare| spare.push(std::mem::take(&mut self.jobs)));
    }
}

impl Hashing {
    pub(super) fn new() -> Self {
        Self {
            jobs: SPARE.with_borrow_mut(Vec::pop).unwrap_or_default(),
            top: ABSENT,
        }
    }

    #[inline(always)]
    pub(super) fn of_branch<'a>(
        &mut self,
        bit: u8,
        low: Planned<'a>,
        high: Planned<'a>,
    ) -> Planned<'a> {
        match (low, high) {
            (Some(low), Some(high)) => Some(Hash::Pending(self.jobs.of_branch(bit, [low, high]))),
            (only, None) | (None, only) => only,
        }
    }

    /// Plans the hash of sorted entries.
    pub(super) fn of_entries(&mut self, entries: &[Entry]) -> Planned<'static> {
        if entries.is_empty() {
            return None;
        }

        let pairs = entries.iter().map(|[path, digest]| (path, digest));
        Some(Hash::Pending(self.jobs.of_entries(pairs)))
    }

    /// Plans the hash of the complete binary tree at `depth` whose lowest level is `buckets`.
    pub(super) fn of_buckets<'a>(
        &mut self,
        mut buckets: [Planned<'a>; BUCKETS],
        depth: u8,
    ) -> Planned<'a> {
        for level in (0..BUCKET_BITS).rev() {
            for index in 0..1 << level {
                let low = buckets[2 * index];
                let high = buckets[2 * index + 1];
                buckets[index] = self.of_branch(depth + level, low, high);
            }
        }
        buckets[0]
    }

    pub(super) fn compute(&mut self) {
        self.top = self.jobs.compute();
    }

    /// Returns a planned hash, after [`Hashing::compute`].
    pub(super) fn get(&self, hash: Planned<'_>) -> Digest {
        match hash {
            None => ABSENT,
            Some(Hash::Known(hash)) => Digest(*hash),
            Some(Hash::Pending(job)) => self.jobs.output(job).unwrap_or(self.top),
        }
    }
}

/// Returns the hash of a branch at once.
pub(super) fn joined_hash(bit: u8, hashes: [Digest; 2]) -> Digest {
    match hashes {
        [ABSENT, only] | [only, ABSENT] => only,
        [low, high] => branch_hash(bit, [&low, &high]),
    }
}
