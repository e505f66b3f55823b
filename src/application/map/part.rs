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

use super::node::{Edit, branch_hash, first_difference, held_digest, key_path, leaf_hash, side};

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
const HEAD: usize = 32 + 2 + 1;

/// The size of an entry's slot. A slot contains the first 32 bits of the key's digest, and the
/// start and end offsets of the key (u16 each).
const PLACE: usize = 4 + 2 + 2;

/// A flag in a key's end offset, which says that only the value's digest is stored.
const IS_DIGEST: usize = 1 << 15;

/// A block of zeros. A new `Part` starts as a copy of a slice of this block. Without the block,
/// creating a `Part` would need a second allocation for a temporary buffer.
static BLANK: [u8; HEAD + ENTRIES_MAX * (PLACE + 32) + BYTES_MAX] =
    [0; HEAD + ENTRIES_MAX * (PLACE + 32) + BYTES_MAX];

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

/// Returns the first 32 bits of a path, which are nearly always enough to compare neighbours.
pub(super) fn prefix(path: &Digest) -> u32 {
    let [a, b, c, d, ..] = path.0;
    u32::from_be_bytes([a, b, c, d])
}

/// Returns whether `count` entries with `bytes` of keys and values fit in one part.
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
        leaf_hash(&self.path(), &held_digest(self.value, self.is_digest))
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
    /// Packs `entries`, which must be sorted by path and [fit](fits) in one part.
    pub(super) fn new(entries: &[Entry<'_>]) -> Self {
        let count = entries.len();
        let bytes: usize = entries.iter().map(Entry::bytes).sum();
        let mut part: Arc<[u8]> = BLANK[..HEAD + count * (PLACE + 32) - 32 + bytes].into();
        let all = Arc::get_mut(&mut part).expect("a new map node must have only one reference");
        let (head, rest) = all.split_at_mut(HEAD);
        let (places, rest) = rest.split_at_mut(count * PLACE);
        let (forks, mut free) = rest.split_at_mut((count - 1) * 32);
        let mut from = 0;
        for (entry, place) in entries.iter().zip(places.as_chunks_mut::<PLACE>().0) {
            let to = from + entry.key.len() + usize::from(entry.is_digest) * IS_DIGEST;
            place[..4].copy_from_slice(&entry.prefix.to_le_bytes());
            place[4..6].copy_from_slice(&(from as u16).to_le_bytes());
            place[6..].copy_from_slice(&(to as u16).to_le_bytes());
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

    /// Returns the hash of the branch point between the entries at `place - 1` and `place`.
    fn fork(&self, place: usize) -> &[u8; 32] {
        self.at(HEAD + self.len() * PLACE + (place - 1) * 32)
    }

    fn prefix(&self, place: usize) -> u32 {
        u32::from_le_bytes(*self.at(HEAD + place * PLACE))
    }

    /// Returns the entry at index `place`.
    pub(super) fn entry(&self, place: usize) -> Entry<'_> {
        let count = self.len();
        let length = |at| usize::from(u16::from_le_bytes(*self.at(at)));
        let (from, to) = (HEAD + place * PLACE + 4, HEAD + place * PLACE + 6);
        let end = if place + 1 < count { from + PLACE } else { 32 };
        let entries = &self.0[HEAD + count * (PLACE + 32) - 32..];
        let between = length(to) & !IS_DIGEST;
        Entry {
            prefix: self.prefix(place),
            key: &entries[length(from)..between],
            value: &entries[between..length(end)],
            is_digest: length(to) != between,
            edit: None,
            fork: (place > 0).then(|| self.fork(place)),
            is_changed: false,
        }
    }

    /// Returns the first entry.
    pub(super) fn first(&self) -> Entry<'_> {
        self.entry(0)
    }

    /// Returns all entries in path order.
    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        (0..self.len()).map(|place| self.entry(place))
    }

    /// Returns the value of `key`, whose digest is `path`.
    pub(super) fn value(&self, path: &Digest, key: &[u8]) -> Option<&[u8]> {
        let prefix = prefix(path);
        let alike = (0..self.len()).filter(|place| self.prefix(*place) == prefix);
        let mut alike = alike.map(|place| self.entry(place));
        Some(alike.find(|entry| entry.key == key)?.value)
    }

    /// Finds the root branch point of the subtree formed by the entries at `places`. Returns the
    /// index of the digest bit that the branch point tests, and the index of the first entry on its
    /// right side.
    pub(super) fn top(&self, places: &Range<usize>) -> (u8, usize) {
        let (first, last) = (self.entry(places.start), self.entry(places.end - 1));
        let bit = first.difference(&last);
        let mut places = places.clone();
        let high = places.find(|place| self.entry(*place).side(bit) == 1);
        (
            bit,
            high.expect("the last entry must have a 1 at the branch's bit"),
        )
    }

    /// Returns the hash of the entries at `places`, which must form a complete subtree.
    pub(super) fn hash_of(&self, places: &Range<usize>) -> Digest {
        match places.len() {
            1 => self.entry(places.start).hash(),
            _ => Digest(*self.fork(self.top(places).1)),
        }
    }

    /// Returns the entries after applying `edits`, which must be sorted by path.
    pub(super) fn edited<'a>(&'a self, edits: &'a [Edit]) -> Vec<Entry<'a>> {
        let mut entries: Vec<Entry<'_>> = Vec::with_capacity(self.len() + edits.len());
        let mut old = self.entries().peekable();
        // Removing an entry invalidates the hashes of its ancestors. Every such ancestor is also an
        // ancestor of the previous or the next entry, so it is enough to mark those two neighbours
        // as changed.
        let mut is_beside_gone = false;
        for edit in edits {
            while let Some(mut entry) = old.next_if(|entry| entry.is_before(edit)) {
                entry.is_changed = mem::take(&mut is_beside_gone);
                entries.push(entry);
            }
            let replaced = old.next_if(|entry| entry.key == edit.key);
            if let Some(entry) = Entry::set(edit) {
                entries.push(entry);
            } else if replaced.is_some() {
                is_beside_gone = true;
                let mut before = entries.iter_mut().rev();
                if let Some(neighbour) = before.find(|entry| entry.edit.is_none()) {
                    neighbour.is_changed = true;
                }
            }
        }
        for mut entry in old {
            entry.is_changed = mem::take(&mut is_beside_gone);
            entries.push(entry);
        }
        entries
    }
}

/// A subtree whose hash `hash_forks` has already computed. Its root is either a branch point (fork)
/// or a single entry.
struct Below {
    /// For a branch point, the index of the first entry in its right subtree. For a single entry,
    /// its own index.
    at: usize,
    is_fork: bool,
    is_changed: bool,
}

/// A branch point whose left subtree is complete, and whose right subtree is still being read.
struct Low {
    below: Below,
    /// The bit that the fork tests.
    bit: u8,
    /// The index of the first entry in the right subtree.
    high: usize,
}

/// Computes the hash of the branch point (fork) between each pair of neighbouring `entries`, and
/// writes these hashes into `forks`. Returns the root hash of the subtree. A branch point with no
/// change below it keeps its old hash.
fn hash_forks(entries: &[Entry<'_>], forks: &mut [[u8; 32]]) -> Digest {
    let hash = |below: &Below, forks: &[[u8; 32]]| {
        if below.is_fork {
            Digest(forks[below.at - 1])
        } else {
            entries[below.at].hash()
        }
    };
    // A stack of the branch points whose right subtree is still being read. Each branch point tests
    // one bit of the key digest, and the bit indexes increase towards the top of the stack. When
    // the next entry differs from the previous one at a lower bit index than a branch point tests,
    // that entry lies outside the branch point's subtree. The subtree is then complete and can be
    // hashed.
    let mut open: Vec<Low> = Vec::with_capacity(ENTRIES_MAX);
    let mut above = Digest::ZERO;
    for (place, entry) in entries.iter().enumerate() {
        let next = entries.get(place + 1);
        let next = next.map(|next| entry.difference(next));
        let mut below = Below {
            at: place,
            is_fork: false,
            is_changed: entry.is_changed,
        };
        while let Some(low) = open.pop_if(|low| next.is_none_or(|next| next < low.bit)) {
            let is_changed = low.below.is_changed || below.is_changed;
            let known = entries[low.high].fork.filter(|_| !is_changed);
            forks[low.high - 1] = known.copied().unwrap_or_else(|| {
                let sides = [hash(&low.below, forks), hash(&below, forks)];
                branch_hash(low.bit, sides.each_ref()).0
            });
            below = Below {
                at: low.high,
                is_fork: true,
                is_changed,
            };
        }
        match next {
            Some(bit) => open.push(Low {
                below,
                bit,
                high: place + 1,
            }),
            None => above = hash(&below, forks),
        }
    }
    above
}
