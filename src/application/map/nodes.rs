//! The arrays that hold the nodes of a map and of all its clones.
//!
//! A node is named by its index and never changes. Its reference count is in a separate, dense
//! array, so that sharing a subtree with a new version does not fetch that subtree. A slot is
//! reused once no version reaches it, so a snapshot that is held for long keeps only its own nodes.
//!
//! One lock guards the arrays. A reader holds it for one path, and a writer holds it exclusively
//! only to store nodes that it has already hashed. Dropping a version does not take that lock.
//!
//! Invariants:
//! - A node's count is the number of branches, [`Root`]s and queued releases that name it. Tested
//!   by `an_old_snapshot_keeps_only_its_own_nodes_and_frees_them_when_it_is_dropped`.
//! - No thread takes the lock twice, because a waiting writer would block the second attempt.
//!   Tested by `another_thread_reads_and_drops_old_versions_while_the_map_changes`.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use consortium_crypto::Digest;
use consortium_lanes::Region;

use super::bucket::Bucket;
use super::hash::{BRANCH_BYTES, side};

/// The bit that is set in the [`Id`] of a bucket, which is therefore never the index of a branch.
const BUCKET: u32 = 1 << 31;

/// The number of releases whose memory accesses overlap.
const RELEASES_AT_ONCE: usize = 64;

/// The index of a branch or a bucket.
#[derive(Clone, Copy, Debug)]
pub(super) struct Id(u32);

impl Id {
    /// Returns the node's index in [`Nodes::counts`].
    fn count_index(self) -> usize {
        self.0.rotate_left(1) as usize
    }
}

/// An inner node, whose two subtrees first differ in [`Branch::bit`].
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct Branch {
    pub(super) children: [Id; 2],
    /// The first 32 bits of a path that agrees with all paths below in the bits before `bit`.
    pub(super) prefix: u32,
    /// The input of the branch's hash, which contains its bit and the hashes of its children.
    pub(super) input: [u8; BRANCH_BYTES],
}

impl Branch {
    pub(super) fn bit(&self) -> u8 {
        self.input[1]
    }

    pub(super) fn child_hash(&self, side: usize) -> &[u8; 32] {
        &self.input[2..].as_chunks().0[side]
    }
}

#[derive(Clone, Copy)]
pub(super) enum Node<'a> {
    Branch(&'a Branch),
    Bucket(&'a Bucket),
}

struct Slots<T> {
    items: Vec<T>,
    free: Vec<u32>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self {
            items: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl<T> Slots<T> {
    fn add(&mut self, item: T) -> u32 {
        if let Some(index) = self.free.pop() {
            self.items[index as usize] = item;
            return index;
        }

        let index = self.items.len();
        assert!(index < BUCKET as usize, "a map must have under 2^31 nodes");
        self.items.push(item);
        index as u32
    }
}

#[derive(Default)]
pub(super) struct Nodes {
    branches: Slots<Branch>,
    buckets: Slots<Option<Bucket>>,
    /// The reference counts of branches and buckets in turn, so that counting need not tell them
    /// apart.
    counts: Vec<u32>,
    /// References that have been dropped, but not yet subtracted from the counts. They are
    /// processed in order of arrival, so that consecutive steps do not wait for each other's memory
    /// accesses.
    releases: VecDeque<Id>,
}

impl Nodes {
    pub(super) fn get(&self, id: Id) -> Node<'_> {
        if id.0 & BUCKET == 0 {
            return Node::Branch(&self.branches.items[id.0 as usize]);
        }

        let bucket = self.buckets.items[(id.0 ^ BUCKET) as usize].as_ref();
        Node::Bucket(bucket.expect("a reachable bucket must not have been freed"))
    }

    /// Returns the bucket to which `path` leads from `id`, and passes each branch to `visit`.
    pub(super) fn descend(
        &self,
        mut id: Id,
        path: &Digest,
        mut visit: impl FnMut(&Branch),
    ) -> &Bucket {
        loop {
            match self.get(id) {
                Node::Bucket(bucket) => return bucket,
                Node::Branch(branch) => {
                    visit(branch);
                    id = branch.children[side(path, branch.bit())];
                }
            }
        }
    }

    /// Loads the nodes on `paths` into the processor's cache. The paths advance in step, so that
    /// their cache misses overlap.
    pub(super) fn prefetch<'a>(&self, root: Id, paths: impl Iterator<Item = &'a Digest>) {
        let mut walks: Vec<(Id, &Digest)> = paths.map(|path| (root, path)).collect();
        let mut reached = Vec::with_capacity(walks.len());
        while !walks.is_empty() {
            walks.retain_mut(|(id, path)| {
                let Some(branch) = self.branches.items.get(id.0 as usize) else {
                    reached.push(*id);
                    return false;
                };
                *id = branch.children[side(path, branch.bit())];
                self.prefetch_slot(*id);
                true
            });
        }

        for id in reached {
            if let Node::Bucket(bucket) = self.get(id) {
                bucket.prefetch();
            }
        }
    }

    #[inline]
    fn prefetch_slot(&self, id: Id) {
        match self.branches.items.get(id.0 as usize) {
            Some(branch) => Region::of(branch).prefetch(),
            None => Region::of(&self.buckets.items[(id.0 ^ BUCKET) as usize]).prefetch(),
        }
    }

    /// Prefetches the reference count of a node that is about to be shared or released.
    #[inline]
    pub(super) fn prefetch_count(&self, id: Id) {
        Region::of(&self.counts[id.count_index()]).prefetch();
    }

    /// Stores a branch, which takes over one reference to each of its children.
    pub(super) fn add_branch(&mut self, branch: Branch) -> Id {
        let id = Id(self.branches.add(branch));
        self.count_first(id)
    }

    pub(super) fn add_bucket(&mut self, bucket: Bucket) -> Id {
        let id = Id(self.buckets.add(Some(bucket)) | BUCKET);
        self.count_first(id)
    }

    #[inline]
    fn count_first(&mut self, id: Id) -> Id {
        if self.counts.len() <= id.count_index() {
            self.counts.resize(id.count_index() + 1, 0);
        }
        self.counts[id.count_index()] = 1;
        id
    }

    /// Adds a reference to a node.
    pub(super) fn share(&mut self, id: Id) -> Id {
        self.counts[id.count_index()] += 1;
        id
    }

    /// Processes about `steps` releases. The limit spreads the work of dropping an old snapshot.
    /// Returns the freed buckets, so that the caller can drop them after it has unlocked.
    pub(super) fn collect(&mut self, mut steps: usize) -> Vec<Bucket> {
        let mut freed = [Id(0); RELEASES_AT_ONCE];
        let mut buckets = Vec::new();

        while steps > 0 && !self.releases.is_empty() {
            let count = steps.min(self.releases.len()).min(RELEASES_AT_ONCE);
            steps -= count;

            // Whether a node becomes free is unpredictable, so this loop must not branch on it.
            let mut freed_count = 0;
            for id in self.releases.drain(..count) {
                let references = &mut self.counts[id.count_index()];
                *references -= 1;
                freed[freed_count] = id;
                freed_count += usize::from(*references == 0);
            }

            let freed = &freed[..freed_count];
            freed.iter().for_each(|id| self.prefetch_slot(*id));
            for id in freed {
                if let Some(branch) = self.branches.items.get(id.0 as usize) {
                    for child in branch.children {
                        self.prefetch_count(child);
                        self.releases.push_back(child);
                    }
                    self.branches.free.push(id.0);
                } else {
                    buckets.extend(self.buckets.items[(id.0 ^ BUCKET) as usize].take());
                    self.buckets.free.push(id.0 ^ BUCKET);
                }
            }
        }

        buckets.iter().for_each(Bucket::prefetch_counts);
        buckets
    }

    /// Returns the number of slots that are in use, and the number of all slots.
    #[cfg(test)]
    pub(super) fn slots(&self) -> (usize, usize) {
        let all = self.branches.items.len() + self.buckets.items.len();
        let free = self.branches.free.len() + self.buckets.free.len();
        (all - free, all)
    }
}

/// The nodes that a map shares with its clones.
#[derive(Default)]
pub(super) struct Arena {
    nodes: RwLock<Nodes>,
    /// The top nodes of the versions that have been dropped since the last change.
    dropped: Mutex<Vec<Id>>,
}

impl Arena {
    pub(super) fn read(&self) -> RwLockReadGuard<'_, Nodes> {
        self.nodes.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, Nodes> {
        let mut nodes = self.nodes.write().unwrap_or_else(PoisonError::into_inner);
        let mut dropped = self.dropped.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.releases.extend(dropped.drain(..));
        nodes
    }
}

/// One version of a map that is not empty. It owns a reference to its top node.
pub(super) struct Root {
    pub(super) arena: Arc<Arena>,
    pub(super) id: Id,
    pub(super) hash: Digest,
}

impl Drop for Root {
    fn drop(&mut self) {
        let dropped = self.arena.dropped.lock();
        let mut dropped = dropped.unwrap_or_else(PoisonError::into_inner);
        dropped.push(self.id);
    }
}

impl fmt::Debug for Root {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hash.fmt(f)
    }
}
