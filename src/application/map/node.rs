//! The trie's nodes, their hashes, and the batch update that builds a new trie from an old one.
//!
//! Every hash is BLAKE3 under `Domain::Map`, over a tag byte and the following input:
//!
//! | Tag | Hash of | Input |
//! |---|---|---|
//! | `00` | the empty map | nothing |
//! | `01` | a leaf | the path and the value's digest |
//! | `02` | a branch | the bit index and the hashes of the low and high children |
//! | `03` | a value | the value |
//! | `04` | a key, giving its path | the key |
//!
//! Invariants:
//! - A branch has two children, whose paths agree before its bit and differ in that bit.
//! - A subtree that fits in one part is stored as one.

use std::ops::{Deref, Range};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use consortium_crypto::{Digest, Domain, Hasher};

use super::part::{Entry, Part, fits, prefix};

fn hash(kind: u8, bytes: &[u8]) -> Digest {
    let mut hasher = Hasher::new(Domain::Map);
    hasher.update(&[kind]).update(bytes);
    hasher.finish()
}

pub(super) fn empty_hash() -> Digest {
    hash(0, &[])
}

// Returns the hash of a leaf. Hashing leaves and branches is most of the work of computing a root,
// so each is hashed from a single buffer for speed.
pub(super) fn leaf_hash(path: &Digest, value: &Digest) -> Digest {
    let mut bytes = [0; 65];
    bytes[0] = 1;
    bytes[1..33].copy_from_slice(path.as_bytes());
    bytes[33..].copy_from_slice(value.as_bytes());
    Digest::of(Domain::Map, &bytes)
}

pub(super) fn branch_hash(bit: u8, [low, high]: [&Digest; 2]) -> Digest {
    let mut bytes = [0; 66];
    bytes[..2].copy_from_slice(&[2, bit]);
    bytes[2..34].copy_from_slice(low.as_bytes());
    bytes[34..].copy_from_slice(high.as_bytes());
    Digest::of(Domain::Map, &bytes)
}

/// Returns the digest of a value, as it appears in a leaf's hash.
pub fn value_digest(value: &[u8]) -> Digest {
    hash(3, value)
}

/// Returns the path of a key, which is its digest.
pub(crate) fn key_path(key: &[u8]) -> Digest {
    hash(4, key)
}

/// Returns one bit of the key digest `path`. Bit 0 is the most significant bit of the first byte.
pub(super) fn side(path: &Digest, bit: u8) -> usize {
    (path.0[usize::from(bit / 8)] >> (7 - bit % 8) & 1).into()
}

/// Returns the index of the first bit in which two paths differ.
pub(super) fn first_difference(one: &Digest, other: &Digest) -> Option<u8> {
    let byte = one.0.iter().zip(&other.0).position(|(a, b)| a != b)?;
    let bit = (one.0[byte] ^ other.0[byte]).leading_zeros();
    Some(u8::try_from(byte as u32 * 8 + bit).expect("a bit index in a digest must be below 256"))
}

/// A change to one key. A `value` of `None` removes it.
#[derive(Clone, Debug)]
pub(crate) struct Edit {
    pub(crate) path: Digest,
    pub(crate) key: Bytes,
    pub(crate) value: Option<Bytes>,
    /// Whether `value` is only the [`value_digest`] of a value that is stored elsewhere.
    pub(crate) is_digest: bool,
}

impl Edit {
    /// Creates an edit that sets or removes `key`, whose digest is `path`.
    pub(crate) fn new(path: Digest, key: Bytes, value: Option<Bytes>) -> Self {
        Self {
            path,
            key,
            value,
            is_digest: false,
        }
    }

    /// Like [`Edit::new`], but the map stores only the digest of `value`. The root is the same
    /// either way.
    pub(crate) fn of_digest(key: Bytes, value: Option<&[u8]>) -> Self {
        Self {
            path: key_path(&key),
            key,
            value: value.map(|value| Bytes::copy_from_slice(&value_digest(value).0)),
            is_digest: true,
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

    /// Returns the value of `key`, whose digest is `path`.
    pub(super) fn value(&self, path: &Digest, key: &[u8]) -> Option<ValueRef<'_>> {
        let mut node = self;
        loop {
            match node {
                Node::Branch(branch) => node = &branch.children[side(path, branch.bit)],
                Node::Part(part) => return part.value(path, key).map(ValueRef::Slice),
                Node::Leaf(leaf) => {
                    return (leaf.path == *path).then_some(ValueRef::Shared(&leaf.value));
                }
            }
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

/// A borrowed value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ValueRef<'a> {
    /// A slice of an allocation in which several entries are packed.
    Slice(&'a [u8]),
    /// A separate allocation, which can be shared without copying.
    Shared(&'a Bytes),
}

impl ValueRef<'_> {
    /// Returns the value as [`Bytes`], copying it if it cannot be shared.
    pub(crate) fn to_bytes(self) -> Bytes {
        match self {
            Self::Slice(value) => Bytes::copy_from_slice(value),
            Self::Shared(value) => value.clone(),
        }
    }
}

impl Deref for ValueRef<'_> {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        match self {
            Self::Slice(value) => value,
            Self::Shared(value) => value,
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
