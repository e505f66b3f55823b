//! Builds a new version of the trie from an old one and sorted edits.
//!
//! The edits are divided along the trie into batches, which workers can process independently. A
//! batch first announces all of its pages, so that their reads overlap. It then plans the new nodes
//! and their hashes, computes the hashes together, and finally creates the nodes.

use consortium_application::map::trie::{Edit, side};
use consortium_crypto::Digest;
use consortium_lanes::Region;

use super::cache::MapCache;
use super::hashing::{Hashing, Planned, joined_hash, known};
use super::leaf::{Leaf, OpenLeaf, set};
use super::node::{Node, Subtree};
use super::page::{BUCKETS, ENTRIES_MAX, bucket_of};
use super::{ABSENT, DIGEST_BYTES, Entry};
use crate::merkle::workers;

/// The maximum number of edits in a batch, unless they all reach the same leaf. They keep a disk
/// busy, and their pages fit in the processor's cache.
const BATCH_EDITS_MAX: usize = 64;
/// The number of steps that is enough for most edits.
const STEPS_PER_EDIT: usize = 16;
/// Neighbouring leaves are joined if they have at most this many entries together. It is far from
/// a full page, so that a few changes cannot split and join them repeatedly.
const JOINED_ENTRIES_MAX: u64 = ENTRIES_MAX as u64 / 2;

/// Edits that are strictly sorted by path.
type Edits<'a> = &'a [&'a Edit<'a>];

/// Returns the subtree at `depth` after `edits`, and how many bytes of keys and digests they add.
pub(super) fn update(
    old: &Subtree,
    depth: u8,
    edits: Edits<'_>,
    cache: &MapCache,
) -> (Subtree, i64) {
    if edits.len() <= BATCH_EDITS_MAX {
        return Batch::run(old, depth, edits, cache);
    }

    match &old.node {
        Node::Empty | Node::Leaf(_) => Batch::run(old, depth, edits, cache),
        Node::Group(group) => {
            let (content, added_bytes) = update(group.content(), depth, edits, cache);
            (content.into_groups(), added_bytes)
        }
        Node::Branch(sides) => {
            let (low, high) = split(edits, depth);
            let ((low, low_bytes), (high, high_bytes)) = workers::join(
                edits.len(),
                || update(&sides[0], depth + 1, low, cache),
                || update(&sides[1], depth + 1, high, cache),
            );

            let hash = joined_hash(depth, [low.hash, high.hash]);
            let joined = join([low, high], hash, depth, cache);
            (joined, low_bytes + high_bytes)
        }
    }
}

fn split(edits: Edits<'_>, bit: u8) -> (Edits<'_>, Edits<'_>) {
    edits.split_at(edits.partition_point(|edit| side(&edit.path, bit) == 0))
}

/// Returns the branch with these `sides`, or a single leaf if they have become small.
fn join(sides: [Subtree; 2], hash: Digest, depth: u8, cache: &MapCache) -> Subtree {
    let is_lowest = |side: &Subtree| matches!(side.node, Node::Empty | Node::Leaf(_));
    if sides[0].count + sides[1].count > JOINED_ENTRIES_MAX || !sides.iter().all(is_lowest) {
        return Subtree::branch_with_hash(sides, hash);
    }

    let mut entries = Vec::new();
    for leaf in sides.iter().filter_map(Subtree::leaf) {
        leaf.open().append_to(&mut entries);
        cache.retire(&leaf.cell);
    }
    Subtree::of_entries(&entries, depth, cache)
}

/// Returns the leaves that `edits` reach, in path order. Each stage deals with all edits before the
/// next one begins, so that their waits for memory or for the disk overlap.
fn open_leaves<'a>(
    top: &'a Subtree,
    mut depth: u8,
    edits: Edits<'_>,
    cache: &MapCache,
) -> Vec<OpenLeaf<'a>> {
    let mut walks = Vec::from_iter((0..edits.len()).map(|index| (top, index)));
    let mut leaves = Vec::with_capacity(edits.len());
    while !walks.is_empty() {
        walks.retain_mut(|(subtree, index)| {
            if let Node::Group(group) = &subtree.node {
                *subtree = group.content();
            }
            if let Some(leaf) = subtree.leaf() {
                Region::of(&*leaf.cell).with_counts().prefetch();
                Region::of(&*leaf.pending).prefetch();
                leaves.push((leaf, *index));
            }
            let Node::Branch(sides) = &subtree.node else {
                return false;
            };

            let taken = side(&edits[*index].path, depth);
            *subtree = &sides[taken];
            subtree.node.prefetch(usize::MAX);
            sides[1 - taken].node.prefetch(0);
            true
        });
        depth += 1;
    }

    leaves.sort_unstable_by_key(|(_, index)| *index);
    leaves.dedup_by_key(|(leaf, _)| std::ptr::from_ref(*leaf));
    leaves.iter().for_each(|(leaf, _)| leaf.cell.announce());

    let opened = leaves.into_iter().map(|(leaf, index)| {
        let page = cache.load(&leaf.cell);
        Region::of(page.bucket(bucket_of(&edits[index].path.0, leaf.depth))).prefetch();
        OpenLeaf { leaf, page }
    });
    opened.collect()
}

/// A step that creates a new subtree on top of a stack.
enum Step<'a> {
    Built(Subtree),
    /// Creates the leaf with this index in [`Batch::leaves`].
    Leaf(usize),
    /// Joins the top subtree with an unchanged side, or else with the subtree below it.
    Branch {
        unchanged: [Option<&'a Subtree>; 2],
        depth: u8,
        hash: Planned<'a>,
    },
    /// Turns the top subtree into groups.
    Group,
}

/// A leaf with its edits, and what it will be after them.
struct ChangedLeaf<'a> {
    old: &'a OpenLeaf<'a>,
    edits: Edits<'a>,
    count: u64,
    buckets: [Planned<'a>; BUCKETS],
    hash: Planned<'a>,
}

struct Batch<'a> {
    cache: &'a MapCache,
    opened: &'a [OpenLeaf<'a>],
    hashing: Hashing,
    steps: Vec<Step<'a>>,
    leaves: Vec<ChangedLeaf<'a>>,
    added_bytes: i64,
    /// Temporary space for the entries of a bucket or a leaf.
    entries: Vec<Entry>,
}

impl<'a> Batch<'a> {
    fn run(old: &'a Subtree, depth: u8, edits: Edits<'a>, cache: &'a MapCache) -> (Subtree, i64) {
        if edits.is_empty() {
            return (old.clone(), 0);
        }

        let opened = open_leaves(old, depth, edits, cache);
        let leaves_max = edits.len().min(BATCH_EDITS_MAX);
        let mut batch = Batch {
            opened: &opened,
            cache,
            hashing: Hashing::new(),
            steps: Vec::with_capacity(STEPS_PER_EDIT * leaves_max),
            leaves: Vec::with_capacity(leaves_max),
            added_bytes: 0,
            entries: Vec::with_capacity(ENTRIES_MAX),
        };
        batch.plan(old, depth, edits);
        batch.hashing.compute();
        (batch.create(), batch.added_bytes)
    }

    /// Adds the steps for the subtree that replaces `old`, if there are any `edits`.
    fn plan(&mut self, old: &'a Subtree, depth: u8, edits: Edits<'a>) -> Planned<'a> {
        if edits.is_empty() {
            return known(&old.hash.0);
        }

        let (hash, step) = match &old.node {
            Node::Empty => {
                self.entries.clear();
                self.edit_entries(edits);
                let built = Subtree::of_entries(&self.entries, depth, self.cache);
                (self.hashing.of_entries(&self.entries), Step::Built(built))
            }
            Node::Leaf(leaf) => {
                let step = Step::Leaf(self.leaves.len());
                (self.plan_leaf(leaf, old.count, edits), step)
            }
            Node::Group(group) => (self.plan(group.content(), depth, edits), Step::Group),
            Node::Branch(sides) => {
                let (low, high) = split(edits, depth);
                let unchanged = [
                    low.is_empty().then_some(&sides[0]),
                    high.is_empty().then_some(&sides[1]),
                ];

                let low = self.plan(&sides[0], depth + 1, low);
                let high = self.plan(&sides[1], depth + 1, high);
                let hash = self.hashing.of_branch(depth, low, high);
                (
                    hash,
                    Step::Branch {
                        unchanged,
                        depth,
                        hash,
                    },
                )
            }
        };

        self.steps.push(step);
        hash
    }

    fn plan_leaf(&mut self, leaf: &'a Leaf, mut count: u64, edits: Edits<'a>) -> Planned<'a> {
        let old = &self.opened[self.leaves.len()];
        assert!(std::ptr::eq(old.leaf, leaf));
        let mut buckets = old.hashes().map(known);

        let bucket_of = |edit: &Edit<'_>| bucket_of(&edit.path.0, leaf.depth);
        for edits in edits.chunk_by(|one, next| bucket_of(one) == bucket_of(next)) {
            let bucket = bucket_of(edits[0]);
            old.read_bucket(bucket, &mut self.entries);
            count = count.strict_add_signed(self.edit_entries(edits));
            buckets[bucket] = self.hashing.of_entries(&self.entries);
        }

        let hash = self.hashing.of_buckets(buckets, leaf.depth);
        self.leaves.push(ChangedLeaf {
            old,
            edits,
            count,
            buckets,
            hash,
        });
        hash
    }

    /// Applies `edits` to [`Batch::entries`], counts their bytes, and returns how many they add.
    fn edit_entries(&mut self, edits: Edits<'_>) -> i64 {
        let mut total = 0;
        for edit in edits {
            let added = set(&mut self.entries, &edit.path, edit.digest.unwrap_or(ABSENT));
            self.added_bytes += added * (edit.key.len() as i64 + DIGEST_BYTES as i64);
            total += added;
        }
        total
    }

    /// Runs the steps, after the hashes have been computed.
    fn create(&mut self) -> Subtree {
        let pop = |stack: &mut Vec<Subtree>| stack.pop().expect("a step must follow its inputs");
        let mut stack = Vec::new();

        for step in std::mem::take(&mut self.steps) {
            let subtree = match step {
                Step::Built(subtree) => subtree,
                Step::Leaf(index) => self.create_leaf(index),
                Step::Group => pop(&mut stack).into_groups(),
                Step::Branch {
                    unchanged,
                    depth,
                    hash,
                } => {
                    let high = unchanged[1].cloned().unwrap_or_else(|| pop(&mut stack));
                    let low = unchanged[0].cloned().unwrap_or_else(|| pop(&mut stack));
                    join([low, high], self.hashing.get(hash), depth, self.cache)
                }
            };
            stack.push(subtree);
        }

        pop(&mut stack)
    }

    fn create_leaf(&mut self, index: usize) -> Subtree {
        let changed = &self.leaves[index];
        let old = changed.old.leaf;
        let hash_of = |bucket: usize| self.hashing.get(changed.buckets[bucket]);
        let subtree_of = |leaf| Subtree {
            node: Node::Leaf(leaf),
            hash: self.hashing.get(changed.hash),
            count: changed.count,
        };

        let stays_one_leaf = (1..=ENTRIES_MAX as u64).contains(&changed.count);
        if stays_one_leaf && let Some(leaf) = old.with_pending(changed.edits, hash_of) {
            return subtree_of(leaf);
        }

        let entries = &mut self.entries;
        entries.clear();
        changed.old.append_to(entries);
        for edit in changed.edits {
            set(entries, &edit.path, edit.digest.unwrap_or(ABSENT));
        }
        self.cache.retire(&old.cell);

        if !stays_one_leaf {
            return Subtree::of_entries(entries, old.depth, self.cache);
        }
        let hashes = std::array::from_fn(hash_of);
        subtree_of(Leaf::of_entries(entries, &hashes, old.depth, self.cache))
    }
}
