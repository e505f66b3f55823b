//! The nodes of the reference map, and the batch update that builds a new trie from an old one.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use consortium_crypto::Digest;

use super::part::{Entry, Part, fits};
use crate::map::hash::{branch_hash, first_difference, leaf_hash, prefix, side, value_digest};

/// A change to one key. A `value` of `None` removes it.
#[derive(Clone, Debug)]
pub(super) struct Edit {
    pub(super) path: Digest,
    pub(super) key: Bytes,
    pub(super) value: Option<Bytes>,
    /// Whether `value` is only the [`value_digest`] of a value that is stored elsewhere.
    pub(super) is_digest: bool,
}

impl Edit {
    /// Creates an edit that sets or removes `key`, whose digest is `path`.
    pub(super) fn new(path: Digest, key: Bytes, value: Option<Bytes>) -> Self {
        Self {
            path,
            key,
            value,
            is_digest: false,
        }
    }
}

/// Returns the digest of an entry's value. `held` is what the entry stores: the value itself, or
/// its digest if `is_digest` is set.
pub(super) fn stored_digest(held: &[u8], is_digest: bool) -> Digest {
    match held.try_into() {
        Ok(digest) if is_digest => Digest(digest),
        Ok(_) | Err(_) => value_digest(held),
    }
}

/// An immutable, reference-counted subtree.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Branch(Arc<Branch>),
    Part(Part),
    /// A single entry that is too long to be packed with others into a `Part`.
    Leaf(Arc<Leaf>),
}

/// An inner node, whose two subtrees first differ at the bit position `bit`.
#[derive(Debug)]
pub(super) struct Branch {
    bit: u8,
    /// The first 32 bits of the digest of an arbitrary key in this subtree. Any key will do,
    /// because all their digests share the bits before `bit`.
    prefix: u32,
    children: [Node; 2],
    hash: OnceLock<Digest>,
    /// The number of entries below.
    count: u64,
    /// The total size of their keys and values.
    bytes: u64,
}

#[derive(Debug)]
pub(super) struct Leaf {
    path: Digest,
    key: Bytes,
    value: Bytes,
    is_digest: bool,
    hash: OnceLock<Digest>,
}

impl Node {
    /// Returns the number of entries.
    pub(super) fn count(&self) -> u64 {
        match self {
            Node::Branch(branch) => branch.count,
            Node::Part(part) => part.len() as u64,
            Node::Leaf(_) => 1,
        }
    }

    /// Returns the total size of the keys and values.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Node::Branch(branch) => branch.bytes,
            Node::Part(part) => part.bytes() as u64,
            Node::Leaf(leaf) => (leaf.key.len() + leaf.value.len()) as u64,
        }
    }

    /// Returns the subtree's hash, which is cached. The recursion is at most 256 levels deep.
    pub(super) fn hash(&self) -> Digest {
        match self {
            Node::Branch(branch) => *branch.hash.get_or_init(|| {
                let [low, high] = &branch.children;
                branch_hash(branch.bit, [&low.hash(), &high.hash()])
            }),
            Node::Part(part) => part.hash(),
            Node::Leaf(leaf) => *leaf
                .hash
                .get_or_init(|| leaf_hash(&leaf.path, &stored_digest(&leaf.value, leaf.is_digest))),
        }
    }

    /// Returns the key digest (path) of an arbitrary entry in the subtree.
    fn any_path(&self) -> Digest {
        let mut node = self;
        loop {
            match node {
                Node::Branch(branch) => node = &branch.children[0],
                Node::Part(part) => return part.first().path(),
                Node::Leaf(leaf) => return leaf.path,
            }
        }
    }

    /// Compares the key digest `path` with the common prefix of all key digests in this subtree.
    /// Returns the first bit that differs, or `None` if `path` starts with that prefix.
    fn diverging_bit(&self, path: &Digest) -> Option<u8> {
        match self {
            Node::Branch(branch) => {
                let bit = match (branch.prefix ^ prefix(path)).leading_zeros() {
                    32 if branch.bit > 32 => first_difference(path, &self.any_path())?,
                    bit => bit as u8,
                };
                (bit < branch.bit).then_some(bit)
            }
            Node::Part(_) | Node::Leaf(_) => first_difference(path, &self.any_path()),
        }
    }
}

/// Returns the trie that results from applying `edits` to `node`, sharing all untouched subtrees.
/// The edits must be sorted by key digest, without duplicates.
pub(super) fn merge(node: Option<&Node>, edits: &[Edit]) -> Option<Node> {
    let (Some(first), Some(last)) = (edits.first(), edits.last()) else {
        return node.cloned();
    };
    let (node, parting) = match node {
        None => return build(&edits.iter().filter_map(Entry::set).collect::<Vec<_>>()),
        Some(Node::Part(part)) => return build(&part.edited(edits)),
        // Find the earliest bit in which an edited key's digest differs from this node's common
        // prefix. The edits are sorted, so it is enough to check the first and the last.
        Some(node) => (
            node,
            [first, last].map(|edit| node.diverging_bit(&edit.path)),
        ),
    };
    let split = |bit| edits.split_at(edits.partition_point(|edit| side(&edit.path, bit) == 0));
    if let Some(bit) = parting.into_iter().flatten().min() {
        let (low, high) = split(bit);
        let is_high = side(&node.any_path(), bit) == 1;
        let (left, right) = if is_high {
            (None, Some(node))
        } else {
            (Some(node), None)
        };
        return join(bit, [merge(left, low), merge(right, high)]);
    }
    match node {
        Node::Branch(branch) => {
            let [left, right] = branch.children.each_ref().map(Some);
            let (low, high) = split(branch.bit);
            join(branch.bit, [merge(left, low), merge(right, high)])
        }
        // The edited key's digest matches this leaf's digest in every bit. The edit is therefore
        // for the leaf's own key, and replaces the leaf.
        Node::Part(_) | Node::Leaf(_) => merge(None, edits),
    }
}

/// Builds a trie from `entries`, which must be sorted by key digest.
fn build(entries: &[Entry<'_>]) -> Option<Node> {
    let (first, last) = (entries.first()?, entries.last()?);
    if let ([_], Some(edit), true) = (entries, first.edit, first.is_long()) {
        return Some(Node::Leaf(Arc::new(Leaf {
            path: edit.path,
            key: edit.key.clone(),
            value: edit.value.clone()?,
            is_digest: edit.is_digest,
            hash: OnceLock::new(),
        })));
    }
    let bytes: usize = entries.iter().map(Entry::bytes).sum();
    if fits(entries.len() as u64, bytes as u64) && !entries.iter().any(Entry::is_long) {
        return Some(Node::Part(Part::new(entries)));
    }
    let bit = first.difference(last);
    let (low, high) = entries.split_at(entries.partition_point(|entry| entry.side(bit) == 0));
    join(bit, [build(low), build(high)])
}

/// Combines two subtrees that first differ at the bit position `bit`. If they are small enough,
/// they are packed into one allocation.
fn join(bit: u8, children: [Option<Node>; 2]) -> Option<Node> {
    let (low, high) = match children {
        [Some(low), Some(high)] => (low, high),
        [only, None] | [None, only] => return only,
    };
    let (count, bytes) = (low.count() + high.count(), low.bytes() + high.bytes());
    if let (Node::Part(low), Node::Part(high)) = (&low, &high)
        && fits(count, bytes)
    {
        let entries: Vec<_> = low.entries().chain(high.entries()).collect();
        return Some(Node::Part(Part::new(&entries)));
    }
    let prefix = match &low {
        Node::Branch(branch) => branch.prefix,
        Node::Part(part) => part.first().prefix,
        Node::Leaf(leaf) => prefix(&leaf.path),
    };
    Some(Node::Branch(Arc::new(Branch {
        bit,
        prefix,
        children: [low, high],
        hash: OnceLock::new(),
        count,
        bytes,
    })))
}

/// A logical subtree of the trie. Several entries can be packed into one allocation (a `Part`), so
/// a logical subtree may be a whole node or only a range of the entries in a `Part`.
#[derive(Clone, Debug)]
pub(super) struct Trie {
    node: Node,
    /// The indexes of this subtree's entries, if they are packed in a `Part`. For a leaf node the
    /// range has length one, and for a branch node it is empty.
    places: Range<usize>,
}

impl Trie {
    pub(super) fn new(node: &Node) -> Self {
        let places = match node {
            Node::Branch(_) => 0..0,
            Node::Part(part) => 0..part.len(),
            Node::Leaf(_) => 0..1,
        };
        let node = node.clone();
        Self { node, places }
    }

    /// Returns the bit index and the two children of the top branch, or `None` for a single entry.
    pub(super) fn fork(&self) -> Option<(u8, [Self; 2])> {
        match &self.node {
            Node::Branch(branch) => Some((branch.bit, branch.children.each_ref().map(Self::new))),
            Node::Part(part) if self.places.len() > 1 => {
                let (bit, high) = part.split_point(&self.places);
                let side = |places| Self {
                    node: self.node.clone(),
                    places,
                };
                let (low, high) = (self.places.start..high, high..self.places.end);
                Some((bit, [side(low), side(high)]))
            }
            Node::Part(_) | Node::Leaf(_) => None,
        }
    }

    pub(super) fn hash(&self) -> Digest {
        match &self.node {
            Node::Part(part) => part.hash_of(&self.places),
            Node::Branch(_) | Node::Leaf(_) => self.node.hash(),
        }
    }

    /// Returns the size of all entries, adding `overhead` bytes for each.
    pub(super) fn weight(&self, overhead: u64) -> u64 {
        match &self.node {
            Node::Part(part) => {
                let entries = self.places.clone().map(|place| part.entry(place));
                entries.map(|entry| entry.bytes() as u64 + overhead).sum()
            }
            Node::Branch(_) | Node::Leaf(_) => self.node.count() * overhead + self.node.bytes(),
        }
    }

    /// Returns whether the first entry stores only the digest of its value.
    pub(super) fn is_digest(&self) -> bool {
        match &self.node {
            Node::Branch(_) => false,
            Node::Part(part) => part.entry(self.places.start).is_digest,
            Node::Leaf(leaf) => leaf.is_digest,
        }
    }

    /// Removes and returns the first entry of a leaf or of a packed subtree (`Part`). Returns
    /// `None` for a branch.
    pub(super) fn take_first(&mut self) -> Option<(Bytes, Bytes)> {
        let place = self.places.next()?;
        match &self.node {
            Node::Branch(_) => None,
            Node::Part(part) => {
                let entry = part.entry(place);
                Some((
                    Bytes::copy_from_slice(entry.key),
                    Bytes::copy_from_slice(entry.value),
                ))
            }
            Node::Leaf(leaf) => Some((leaf.key.clone(), leaf.value.clone())),
        }
    }
}
