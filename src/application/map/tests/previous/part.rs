//! Packs a small subtree of the Merkle map into one immutable allocation, called a *part*.
//!
//! Packing does not change the subtree's hash. The entries are still hashed as leaves, and the
//! branch points between them (*forks*) as inner nodes. A part stores the hashes of its forks, but
//! not those of its leaves. When an entry changes, the forks above it are hashed again, and so is
//! any leaf that is a direct child of those forks.

use std::mem;
use std::ops::Range;
use std::sync::Arc;

use consortium_crypto::Digest;

use super::node::{Edit, stored_digest};
use crate::map::hash::{branch_hash, first_difference, key_path, leaf_hash, prefix, side};

/// The maximum number of entries that are packed into one allocation. With a higher limit, each
/// change copies more bytes. With a lower one, the trie needs more branch nodes.
const ENTRIES_MAX: usize = 8;

/// The maximum total size of the keys and values that are packed into one allocation.
const BYTES_MAX: usize = 2048;

/// The maximum size of a packed entry's key and value. A longer entry gets its own allocation, so
/// that it is not copied when a neighbour changes.
const ENTRY_BYTES_MAX: usize = 256;

/// The size of the header: the part's hash, the size of its keys and values (u16), and the number
/// of entries (u8).
const HEAD_BYTES: usize = 32 + 2 + 1;

/// The size of an entry's slot. A slot contains the first 32 bits of the key's digest, and the
/// start and end offsets of the key (u16 each).
const SLOT_BYTES: usize = 4 + 2 + 2;

/// A flag in a key's end offset, which says that only the value's digest is stored.
const IS_DIGEST: usize = 1 << 15;

/// A block of zeros. A new `Part` starts as a copy of a slice of this block. Without the block,
/// creating a `Part` would need a second allocation for a temporary buffer.
static BLANK: [u8; HEAD_BYTES + ENTRIES_MAX * (SLOT_BYTES + 32) + BYTES_MAX] =
    [0; HEAD_BYTES + ENTRIES_MAX * (SLOT_BYTES + 32) + BYTES_MAX];

/// A small subtree, packed into one allocation. Its entries are sorted by key digest.
///
/// The layout is the header, a slot for each entry, the hash of the branch point between each pair
/// of neighbouring entries, and then the keys and values.
#[derive(Clone, Debug)]
pub(super) struct Part(Arc<[u8]>);

/// An entry that is read from a packed subtree (`Part`), or is about to be written to one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub(super) prefix: u32,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    pub(super) is_digest: bool,
    /// The edit that sets this entry, or `None` if the entry is copied from an existing `Part`.
    pub(super) edit: Option<&'a Edit>,
    /// The hash of the branch point (fork) between the previous entry and this one. It is known
    /// only if this entry was copied from an existing `Part`.
    fork: Option<&'a [u8; 32]>,
    /// Whether the stored hashes of the branch points above this entry may be out of date.
    is_changed: bool,
}

/// Returns whether `count` entries with keys and values of total size `bytes` fit in one part.
pub(super) fn fits(count: u64, bytes: u64) -> bool {
    count <= ENTRIES_MAX as u64 && bytes <= BYTES_MAX as u64
}

impl<'a> Entry<'a> {
    /// Returns the entry that `edit` sets, or `None` for a removal.
    pub(super) fn set(edit: &'a Edit) -> Option<Self> {
        let value = edit.value.as_ref()?;
        Some(Self {
            prefix: prefix(&edit.path),
            key: &edit.key,
            value,
            is_digest: edit.is_digest,
            edit: Some(edit),
            fork: None,
            is_changed: true,
        })
    }

    pub(super) fn path(&self) -> Digest {
        self.edit
            .map_or_else(|| key_path(self.key), |edit| edit.path)
    }

    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }

    pub(super) fn is_long(&self) -> bool {
        self.bytes() > ENTRY_BYTES_MAX
    }

    pub(super) fn hash(&self) -> Digest {
        leaf_hash(&self.path(), &stored_digest(self.value, self.is_digest))
    }

    /// Returns the first bit in which the paths of two entries differ.
    pub(super) fn difference(&self, other: &Self) -> u8 {
        match (self.prefix ^ other.prefix).leading_zeros() {
            32 => first_difference(&self.path(), &other.path())
                .expect("different keys must have different digests"),
            bit => bit as u8,
        }
    }

    pub(super) fn side(&self, bit: u8) -> usize {
        match 31u8.checked_sub(bit) {
            Some(right) => (self.prefix >> right & 1) as usize,
            None => side(&self.path(), bit),
        }
    }

    fn is_before(&self, edit: &Edit) -> bool {
        let prefix = prefix(&edit.path);
        self.prefix < prefix
            || self.prefix == prefix && self.key != edit.key && self.path() < edit.path
    }
}

impl Part {
    /// Packs `entries`, which must be sorted by key digest and [fit](fits) in one part.
    pub(super) fn new(entries: &[Entry<'_>]) -> Self {
        let count = entries.len();
        let bytes: usize = entries.iter().map(Entry::bytes).sum();
        let mut part: Arc<[u8]> =
            BLANK[..HEAD_BYTES + count * (SLOT_BYTES + 32) - 32 + bytes].into();
        let all = Arc::get_mut(&mut part).expect("a new map node must have only one reference");
        let (head, rest) = all.split_at_mut(HEAD_BYTES);
        let (slots, rest) = rest.split_at_mut(count * SLOT_BYTES);
        let (forks, mut free) = rest.split_at_mut((count - 1) * 32);
        let mut from = 0;
        for (entry, slot) in entries.iter().zip(slots.as_chunks_mut::<SLOT_BYTES>().0) {
            let to = from + entry.key.len() + usize::from(entry.is_digest) * IS_DIGEST;
            slot[..4].copy_from_slice(&entry.prefix.to_le_bytes());
            slot[4..6].copy_from_slice(&(from as u16).to_le_bytes());
            slot[6..].copy_from_slice(&(to as u16).to_le_bytes());
            for bytes in [entry.key, entry.value] {
                let (taken, left) = free.split_at_mut(bytes.len());
                taken.copy_from_slice(bytes);
                free = left;
            }
            from += entry.bytes();
        }
        let hash = hash_forks(entries, forks.as_chunks_mut().0);
        head[..32].copy_from_slice(hash.as_bytes());
        head[32..34].copy_from_slice(&(bytes as u16).to_le_bytes());
        head[34] = count as u8;
        Self(part)
    }

    /// Returns the number of entries.
    pub(super) fn len(&self) -> usize {
        self.0[34].into()
    }

    /// Returns the total size of the keys and values.
    pub(super) fn bytes(&self) -> usize {
        u16::from_le_bytes(*self.at(32)).into()
    }

    /// Returns the hash of the whole subtree.
    pub(super) fn hash(&self) -> Digest {
        Digest(*self.at(0))
    }

    fn at<const N: usize>(&self, at: usize) -> &[u8; N] {
        self.0[at..]
            .first_chunk()
            .expect("the offset must be within the packed subtree")
    }

    /// Returns the hash of the branch point between the entries at `index - 1` and `index`.
    fn fork(&self, index: usize) -> &[u8; 32] {
        self.at(HEAD_BYTES + self.len() * SLOT_BYTES + (index - 1) * 32)
    }

    fn prefix(&self, index: usize) -> u32 {
        u32::from_le_bytes(*self.at(HEAD_BYTES + index * SLOT_BYTES))
    }

    /// Returns the entry at `index`.
    pub(super) fn entry(&self, index: usize) -> Entry<'_> {
        let count = self.len();
        let length = |at| usize::from(u16::from_le_bytes(*self.at(at)));
        let (from, to) = (
            HEAD_BYTES + index * SLOT_BYTES + 4,
            HEAD_BYTES + index * SLOT_BYTES + 6,
        );
        let end = if index + 1 < count {
            from + SLOT_BYTES
        } else {
            32
        };
        let entries = &self.0[HEAD_BYTES + count * (SLOT_BYTES + 32) - 32..];
        let between = length(to) & !IS_DIGEST;
        Entry {
            prefix: self.prefix(index),
            key: &entries[length(from)..between],
            value: &entries[between..length(end)],
            is_digest: length(to) != between,
            edit: None,
            fork: (index > 0).then(|| self.fork(index)),
            is_changed: false,
        }
    }

    /// Returns the first entry.
    pub(super) fn first(&self) -> Entry<'_> {
        self.entry(0)
    }

    /// Returns all entries in path order.
    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        (0..self.len()).map(|index| self.entry(index))
    }

    /// Finds where the entries at `indexes` divide into a left and a right subtree.
    ///
    /// The entries are sorted by key digest, so they all agree up to the first bit in which the
    /// first and the last digest differ. Entries with a 0 at that bit go left, and the others go
    /// right. Returns the position of the bit, and the index of the first entry that goes right.
    /// For example, the digests 100, 101 and 110 at indexes 0 to 2 give bit 1 and index 2.
    pub(super) fn split_point(&self, indexes: &Range<usize>) -> (u8, usize) {
        let (first, last) = (self.entry(indexes.start), self.entry(indexes.end - 1));
        let bit = first.difference(&last);
        let mut indexes = indexes.clone();
        let right_start = indexes.find(|index| self.entry(*index).side(bit) == 1);
        (
            bit,
            right_start.expect("the last entry must have a 1 at the branch's bit"),
        )
    }

    /// Returns the Merkle hash of the entries at `indexes`.
    ///
    /// The range must be the whole part, or one of the halves that repeated calls of
    /// [`Part::split_point`] produce. Other ranges are not subtrees, so no hash is stored for them.
    pub(super) fn hash_of(&self, indexes: &Range<usize>) -> Digest {
        match indexes.len() {
            1 => self.entry(indexes.start).hash(),
            _ => Digest(*self.fork(self.split_point(indexes).1)),
        }
    }

    /// Returns the entries after applying `edits`, which must be sorted by key digest.
    pub(super) fn edited<'a>(&'a self, edits: &'a [Edit]) -> Vec<Entry<'a>> {
        let mut entries: Vec<Entry<'_>> = Vec::with_capacity(self.len() + edits.len());
        let mut old = self.entries().peekable();
        // `hash_forks` recomputes only the hashes above entries that are marked as changed, but a
        // removed entry is no longer there to carry the mark. We mark the nearest old entry on each
        // side of it instead. That is enough because a subtree is a contiguous run of entries, so
        // a subtree that lost the entry and kept any old one contains one of these neighbours.
        let mut follows_removal = false;
        for edit in edits {
            while let Some(mut entry) = old.next_if(|entry| entry.is_before(edit)) {
                entry.is_changed = mem::take(&mut follows_removal);
                entries.push(entry);
            }
            let replaced = old.next_if(|entry| entry.key == edit.key);
            if let Some(entry) = Entry::set(edit) {
                entries.push(entry);
            } else if replaced.is_some() {
                follows_removal = true;
                let mut before = entries.iter_mut().rev();
                if let Some(neighbour) = before.find(|entry| entry.edit.is_none()) {
                    neighbour.is_changed = true;
                }
            }
        }
        for mut entry in old {
            entry.is_changed = mem::take(&mut follows_removal);
            entries.push(entry);
        }
        entries
    }
}

/// A subtree whose hash `hash_forks` has already computed. Its root is either a branch point (fork)
/// or a single entry.
struct Subtree {
    /// For a branch point, the index of the first entry in its right subtree. For a single entry,
    /// its own index.
    at: usize,
    is_fork: bool,
    is_changed: bool,
}

/// A branch point whose left subtree is complete, and whose right subtree is still being read.
struct OpenFork {
    left: Subtree,
    /// The bit that the fork tests.
    bit: u8,
    /// The index of the first entry in the right subtree.
    right_start: usize,
}

/// Computes the hash of the branch point (fork) between each pair of neighbouring `entries`, and
/// writes these hashes into `forks`. Returns the root hash of the subtree. A branch point with no
/// change below it keeps its old hash.
fn hash_forks(entries: &[Entry<'_>], forks: &mut [[u8; 32]]) -> Digest {
    let hash = |subtree: &Subtree, forks: &[[u8; 32]]| {
        if subtree.is_fork {
            Digest(forks[subtree.at - 1])
        } else {
            entries[subtree.at].hash()
        }
    };
    // A stack of the branch points whose right subtree is still being read. Each branch point tests
    // one bit of the key digest, and the bit indexes increase towards the top of the stack. When
    // the next entry differs from the previous one at a lower bit index than a branch point tests,
    // that entry lies outside the branch point's subtree. The subtree is then complete and can be
    // hashed.
    let mut open: Vec<OpenFork> = Vec::with_capacity(ENTRIES_MAX);
    let mut root = Digest::ZERO;
    for (index, entry) in entries.iter().enumerate() {
        let next = entries.get(index + 1);
        let next = next.map(|next| entry.difference(next));
        let mut subtree = Subtree {
            at: index,
            is_fork: false,
            is_changed: entry.is_changed,
        };
        while let Some(fork) = open.pop_if(|fork| next.is_none_or(|next| next < fork.bit)) {
            let is_changed = fork.left.is_changed || subtree.is_changed;
            let known = entries[fork.right_start].fork.filter(|_| !is_changed);
            forks[fork.right_start - 1] = known.copied().unwrap_or_else(|| {
                let sides = [hash(&fork.left, forks), hash(&subtree, forks)];
                branch_hash(fork.bit, sides.each_ref()).0
            });
            subtree = Subtree {
                at: fork.right_start,
                is_fork: true,
                is_changed,
            };
        }
        match next {
            Some(bit) => open.push(OpenFork {
                left: subtree,
                bit,
                right_start: index + 1,
            }),
            None => root = hash(&subtree, forks),
        }
    }
    root
}
