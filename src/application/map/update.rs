//! Builds a new version of the trie from an old one and a sorted group of edits.
//!
//! An update first merges the edits into the old trie, and notes the new nodes and the hashes that
//! they need. It then computes those hashes (`jobs`). Only then does it lock out readers to store
//! the nodes.
//!
//! Invariants:
//! - A branch has two children, whose paths agree before its bit and differ in that bit. Tested by
//!   `blocks_of_changes_do_what_they_do_to_a_plain_map`.
//! - Recursion follows increasing bit indexes, so it is at most 256 levels deep for any keys.
//!   Tested by `paths_that_share_every_possible_prefix_need_two_nodes_each`.

use std::mem;
use std::sync::Arc;

use consortium_crypto::Digest;

use super::Edit;
use super::bucket::{Bucket, Entry, fits, fork};
use super::hash::{first_difference, prefix, side};
use super::jobs::{Hash, Hashes};
use super::nodes::{Branch, Id, Node, Nodes, Root};

/// The number of queued releases (dropped references) that an update processes for each node that
/// it creates. Freeing a node takes at most two, so old versions are freed faster than new ones
/// appear.
const RELEASES_PER_NODE: usize = 4;
/// The number of releases that every update processes in addition. This covers the nodes that
/// removals free.
const RELEASES_MIN: usize = 1024;

/// The number of entries in a map, and the total size of their keys and values.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    pub(super) count: u64,
    pub(super) bytes: u64,
}

/// Temporary space that consecutive updates share.
pub(super) struct Scratch {
    /// The new nodes, each after its children.
    created: Vec<Created>,
    hashes: Hashes,
}

impl Scratch {
    /// Returns enough space for most updates with this many edits.
    pub(super) fn new(edits_count: usize) -> Self {
        Self {
            created: Vec::with_capacity(16 * edits_count),
            hashes: Hashes::with_capacity(32 * edits_count),
        }
    }
}

/// Returns the version that results from `edits`, which must be strictly sorted by path.
pub(super) fn update(
    old: Option<&Root>,
    edits: &[&Edit<'_>],
    size: &mut Size,
    scratch: &mut Scratch,
) -> Option<Root> {
    let arena = old.map_or_else(Arc::default, |old| Arc::clone(&old.arena));
    let nodes = arena.read();
    if let Some(old) = old {
        nodes.prefetch(old.id, edits.iter().map(|edit| &edit.path));
    }

    let Scratch { created, hashes } = scratch;
    created.clear();
    hashes.clear();
    let mut update = Update {
        nodes: &nodes,
        size,
        created,
        hashes,
        passed: Vec::new(),
        entries: Vec::new(),
        buffer: Vec::new(),
    };

    let top = update.merge(old.map(|old| Old(old.id, &old.hash.0)), edits)?;
    let hash = match top.hash {
        Hash::Known(hash) => Digest(*hash),
        Hash::Pending(_) => hashes.compute(),
    };
    let top = top.node_ref;
    drop(nodes);

    let mut nodes = arena.write();
    let freed = nodes.collect(RELEASES_MIN + RELEASES_PER_NODE * created.len());

    let mut ids = Vec::with_capacity(created.len());
    for node in created.drain(..) {
        let id = match node {
            Created::Bucket(bucket) => nodes.add_bucket(bucket),
            Created::Branch { sides, prefix, job } => {
                let branch = Branch {
                    children: sides.map(|node_ref| node_ref.resolve(&mut nodes, &ids)),
                    prefix,
                    input: *hashes.input(job),
                };
                nodes.add_branch(branch)
            }
            Created::Ancestor {
                sibling,
                side,
                prefix,
                job,
            } => {
                let mut children = [nodes.share(sibling); 2];
                children[usize::from(side)] = ids[ids.len() - 1];
                let input = *hashes.input(job);
                nodes.add_branch(Branch {
                    children,
                    prefix,
                    input,
                })
            }
        };
        ids.push(id);
    }
    let id = top.resolve(&mut nodes, &ids);

    drop(nodes);
    drop(freed);
    Some(Root { arena, id, hash })
}

/// A subtree of the old version, with its hash.
#[derive(Clone, Copy)]
struct Old<'a>(Id, &'a [u8; 32]);

/// A subtree of the new version.
#[derive(Clone, Copy)]
struct Subtree<'a> {
    node_ref: NodeRef,
    hash: Hash<'a>,
}

impl<'a> From<Old<'a>> for Subtree<'a> {
    fn from(Old(id, hash): Old<'a>) -> Self {
        let node_ref = NodeRef::Old(id);
        let hash = Hash::Known(hash);
        Self { node_ref, hash }
    }
}

#[derive(Clone, Copy)]
enum NodeRef {
    Old(Id),
    /// An index into [`Scratch::created`].
    Created(u32),
}

impl NodeRef {
    /// Returns a counted reference to the node. `ids` are those of the nodes stored so far.
    fn resolve(self, nodes: &mut Nodes, ids: &[Id]) -> Id {
        match self {
            Self::Old(id) => nodes.share(id),
            Self::Created(index) => ids[index as usize],
        }
    }
}

enum Created {
    Bucket(Bucket),
    Branch {
        sides: [NodeRef; 2],
        prefix: u32,
        job: u32,
    },
    /// A branch with the previous new node on `side`, and an old subtree on the other side.
    Ancestor {
        sibling: Id,
        side: u8,
        prefix: u32,
        job: u32,
    },
}

struct Update<'a, 's> {
    nodes: &'a Nodes,
    size: &'a mut Size,
    created: &'s mut Vec<Created>,
    hashes: &'s mut Hashes,
    /// The branches that [`Update::put_alone`] has passed, each with the side that it took.
    passed: Vec<(&'a Branch, u8)>,
    // Temporary space for rewriting a bucket.
    entries: Vec<Entry<'a>>,
    buffer: Vec<u8>,
}

impl<'a> Update<'a, '_> {
    fn merge(&mut self, old: Option<Old<'a>>, edits: &[&'a Edit<'a>]) -> Option<Subtree<'a>> {
        let Some(first) = edits.first() else {
            return old.map(Subtree::from);
        };
        let Some(old) = old else {
            return self.rewrite(&[], None, edits);
        };
        let branch = match self.nodes.get(old.0) {
            Node::Bucket(bucket) => return self.rewrite(&[bucket], Some(old), edits),
            Node::Branch(branch) => branch,
        };

        // The edits are sorted, so if any path diverges from the common prefix, the first or the
        // last one does so earliest.
        let diverging = |edit: &Edit<'_>| self.diverging_bit(old.0, branch, &edit.path);
        let last = edits[edits.len() - 1];
        let earliest = diverging(first).min(diverging(last));
        let (bit, sides) = if earliest < branch.bit() {
            // An edit lies outside the old subtree, which becomes one side of a new branch.
            match side(&self.any_path(old.0), earliest) {
                0 => (earliest, [Some(old), None]),
                _ => (earliest, [None, Some(old)]),
            }
        } else {
            if let Some(buckets) = self.joinable(branch, edits) {
                return self.rewrite(&buckets, None, edits);
            }
            let child = |side: usize| Some(Old(branch.children[side], branch.child_hash(side)));
            (branch.bit(), [child(0), child(1)])
        };

        let (low, high) = edits.split_at(edits.partition_point(|edit| side(&edit.path, bit) == 0));
        let low = self.merge_side(sides[0], low);
        let high = self.merge_side(sides[1], high);
        match (low, high) {
            (Some(low), Some(high)) => Some(self.branch(bit, prefix(&first.path), [low, high])),
            (only, None) | (None, only) => only,
        }
    }

    /// Like [`Update::merge`], with shortcuts for the many sides that at most one edit reaches.
    #[inline(always)]
    fn merge_side(&mut self, old: Option<Old<'a>>, edits: &[&'a Edit<'a>]) -> Option<Subtree<'a>> {
        match (old, edits) {
            (None, []) => None,
            (Some(old), []) => {
                self.nodes.prefetch_count(old.0);
                Some(old.into())
            }
            (Some(old), [edit]) if edit.digest.is_some() => Some(self.put_alone(old, edit)),
            _ => self.merge(old, edits),
        }
    }

    /// Like [`Update::merge`], for one edit that sets a value. In a large map, an edit is alone for
    /// most of its path. The processor cannot predict which side a path takes, so this function
    /// uses the side only as an index.
    fn put_alone(&mut self, mut old: Old<'a>, edit: &'a Edit<'a>) -> Subtree<'a> {
        let prefix = prefix(&edit.path);
        let start = self.passed.len();

        while let Node::Branch(branch) = self.nodes.get(old.0)
            && u32::from(branch.bit()) <= ((branch.prefix ^ prefix) | 1).leading_zeros()
        {
            let side = side(&edit.path, branch.bit());
            self.nodes.prefetch_count(branch.children[1 - side]);
            self.passed.push((branch, side as u8));
            old = Old(branch.children[side], branch.child_hash(side));
        }

        let mut top = self.merge(Some(old), &[edit]);
        for index in (start..self.passed.len()).rev() {
            let Some(Hash::Pending(child)) = top.map(|subtree| subtree.hash) else {
                unreachable!("setting a value must create the top node of its subtree");
            };

            let (branch, side) = self.passed[index];
            let job = self.hashes.of_changed_branch(&branch.input, side, child);
            let ancestor = Created::Ancestor {
                sibling: branch.children[usize::from(1 - side)],
                side,
                prefix,
                job,
            };
            top = Some(self.create(ancestor, job));
        }

        self.passed.truncate(start);
        top.expect("setting a value must not leave its subtree empty")
    }

    /// Returns the first bit in which `path` differs from a path below `branch`. Only a result
    /// below the branch's own bit means that `path` is outside the subtree.
    #[inline]
    fn diverging_bit(&self, id: Id, branch: &Branch, path: &Digest) -> u8 {
        match (branch.prefix ^ prefix(path)).leading_zeros() {
            32 if branch.bit() > 32 => first_difference(path, &self.any_path(id)).unwrap_or(255),
            bit => bit as u8,
        }
    }

    #[cold]
    fn any_path(&self, id: Id) -> Digest {
        let mut entries = self.nodes.descend(id, &Digest::ZERO, |_| ()).entries();
        entries.next().expect("a bucket must not be empty").path()
    }

    /// Returns the children of `branch` if they are small buckets and `edits` start with a removal.
    /// Joining them keeps the buckets from getting ever smaller as keys come and go.
    fn joinable(&self, branch: &Branch, edits: &[&Edit<'_>]) -> Option<[&'a Bucket; 2]> {
        if edits[0].digest.is_some() {
            return None;
        }
        let [Node::Bucket(low), Node::Bucket(high)] = branch.children.map(|id| self.nodes.get(id))
        else {
            return None;
        };

        let is_long = || {
            low.entries()
                .chain(high.entries())
                .any(|entry| entry.is_long())
        };
        (low.can_join(high) && !is_long()).then_some([low, high])
    }

    /// Builds the subtree for the entries of `buckets` after `edits`. `old` names the bucket if
    /// there is only one.
    fn rewrite(
        &mut self,
        buckets: &[&'a Bucket],
        old: Option<Old<'a>>,
        edits: &[&'a Edit<'a>],
    ) -> Option<Subtree<'a>> {
        let mut entries = mem::take(&mut self.entries);
        entries.clear();
        let mut edits = edits.iter().peekable();
        let mut unchanged = None;

        for bucket in buckets {
            for entry in bucket.entries() {
                let path = entry.path();
                let is_before = |edit: &&&Edit<'_>| {
                    let by_prefix = prefix(&edit.path).cmp(&prefix(&path));
                    by_prefix.then_with(|| edit.path.cmp(&path)).is_lt()
                };
                while let Some(edit) = edits.next_if(is_before) {
                    entries.extend(self.add(edit));
                }

                if let Some(edit) = edits.next_if(|edit| edit.path == path) {
                    self.size.count -= 1;
                    self.size.bytes -= entry.bytes() as u64;
                    entries.extend(self.add(edit));
                } else {
                    unchanged = match old {
                        Some(old) if bucket.len() == 1 => Some((old, entry.path)),
                        _ => None,
                    };
                    entries.push(entry);
                }
            }
        }
        for edit in edits {
            entries.extend(self.add(edit));
        }

        let subtree = (!entries.is_empty()).then(|| self.build(&entries, unchanged));
        self.entries = entries;
        subtree
    }

    /// Counts and returns the entry that `edit` sets, unless it is a removal.
    fn add(&mut self, edit: &'a Edit<'a>) -> Option<Entry<'a>> {
        let digest = &edit.digest.as_ref()?.0;
        self.size.count += 1;
        self.size.bytes += (edit.key.len() + edit.value.len()) as u64;

        Some(Entry {
            path: &edit.path.0,
            digest,
            key: edit.key,
            value: edit.value,
        })
    }

    /// Builds the subtree for `entries`. `unchanged` is an old bucket with one unchanged entry, and
    /// that entry's path. The bucket is kept if possible, so that a long value is not copied.
    fn build(
        &mut self,
        entries: &[Entry<'a>],
        unchanged: Option<(Old<'a>, &[u8; 32])>,
    ) -> Subtree<'a> {
        if let [entry] = entries
            && let Some((old, path)) = unchanged
            && entry.path == path
        {
            return old.into();
        }

        if fits(entries) {
            let pairs = entries.iter().map(|entry| (entry.path, entry.digest));
            let hash = self.hashes.of_entries(pairs);
            let bucket = Bucket::new(entries, &mut self.buffer);
            return self.create(Created::Bucket(bucket), hash);
        }

        let (bit, low_count) = fork(entries).expect("a single entry must fit in a bucket");
        let (low, high) = entries.split_at(low_count);
        let sides = [self.build(low, unchanged), self.build(high, unchanged)];
        self.branch(bit, prefix(&entries[0].path()), sides)
    }

    #[inline]
    fn branch(&mut self, bit: u8, prefix: u32, [low, high]: [Subtree<'a>; 2]) -> Subtree<'a> {
        let job = self.hashes.of_branch(bit, [low.hash, high.hash]);
        let sides = [low.node_ref, high.node_ref];
        self.create(Created::Branch { sides, prefix, job }, job)
    }

    #[inline]
    fn create(&mut self, node: Created, job: u32) -> Subtree<'a> {
        let node_ref = NodeRef::Created(self.created.len() as u32);
        self.created.push(node);
        let hash = Hash::Pending(job);
        Subtree { node_ref, hash }
    }
}
