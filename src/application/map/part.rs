//! Neighbouring entries of the map in one allocation: the ends of the trie.
//!
//! In: entries in the order of their paths. Out: the same, and the hashes above them.
//! Holds: a part never changes; its hashes are those that the trie would have if each entry was a
//! leaf and each fork a branch. Elsewhere: the trie above, and what a hash is of (`node`).
//!
//! A part keeps the hash of each fork and of no leaf: a change hashes the forks above it again, and
//! the leaf next to it where the two share a fork.

use std::mem;
use std::ops::Range;
use std::sync::Arc;

use super::node::{Edit, branch_hash, first_difference, held_digest, key_path, leaf_hash, side};
use crate::crypto::Digest;

/// Entries of a part: with more of them a change copies more, with fewer there are more branches.
const ENTRIES_MAX: usize = 8;

/// Bytes of all keys and values in a part.
const BYTES_MAX: usize = 2048;

/// Bytes of the key and value of one entry; a longer one is a leaf of its own, which shares them.
const ENTRY_BYTES_MAX: usize = 256;

/// Before the entries: the hash above all of them, bytes of keys and values u16, entries u8.
const HEAD: usize = 32 + 2 + 1;

/// For each entry: the first bits of its path u32, where its key begins u16 and ends u16.
const PLACE: usize = 4 + 2 + 2;

/// Set in the end of a key where the digest of its value follows.
const IS_DIGEST: usize = 1 << 15;

/// What a part is made from before it is filled.
static BLANK: [u8; HEAD + ENTRIES_MAX * (PLACE + 32) + BYTES_MAX] =
    [0; HEAD + ENTRIES_MAX * (PLACE + 32) + BYTES_MAX];

/// Entries in the order of their paths, at least one.
///
/// Bytes: the head, a place for each entry, the hash of the fork between each entry and the next,
/// the keys and values.
#[derive(Clone, Debug)]
pub(super) struct Part(Arc<[u8]>);

/// An entry of a part, or on the way into one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub(super) prefix: u32,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    pub(super) is_digest: bool,
    /// The edit that it comes from; one without comes from a part.
    pub(super) edit: Option<&'a Edit>,
    /// The hash of the fork between the entry before it and itself, in the part it comes from.
    fork: Option<&'a [u8; 32]>,
    /// Whether forks above it may have hashes that hold no more.
    is_changed: bool,
}

/// The first bits of a path, which tell nearly all neighbours apart.
pub(super) fn prefix(path: &Digest) -> u32 {
    let [a, b, c, d, ..] = path.0;
    u32::from_be_bytes([a, b, c, d])
}

/// Whether so many entries with so many bytes of keys and values are a part.
pub(super) fn fits(count: u64, bytes: u64) -> bool {
    count <= ENTRIES_MAX as u64 && bytes <= BYTES_MAX as u64
}

impl<'a> Entry<'a> {
    /// The entry that `edit` sets, if it sets one.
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

    /// The first bit in which the paths of two entries differ.
    pub(super) fn difference(&self, other: &Self) -> u8 {
        match (self.prefix ^ other.prefix).leading_zeros() {
            32 => first_difference(&self.path(), &other.path()).expect("two keys have two paths"),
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
    /// A part of `entries`, which are in the order of their paths and [fit](fits).
    pub(super) fn new(entries: &[Entry<'_>]) -> Self {
        let count = entries.len();
        let bytes: usize = entries.iter().map(Entry::bytes).sum();
        let mut part: Arc<[u8]> = BLANK[..HEAD + count * (PLACE + 32) - 32 + bytes].into();
        let all = Arc::get_mut(&mut part).expect("nobody else has it yet");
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

    /// Number of entries.
    pub(super) fn len(&self) -> usize {
        self.0[34].into()
    }

    /// Bytes of all keys and values.
    pub(super) fn bytes(&self) -> usize {
        u16::from_le_bytes(*self.at(32)).into()
    }

    /// The hash above all entries.
    pub(super) fn hash(&self) -> Digest {
        Digest(*self.at(0))
    }

    fn at<const N: usize>(&self, at: usize) -> &[u8; N] {
        self.0[at..].first_chunk().expect("a part is whole")
    }

    /// The hash of the fork between the entry before `place` and that of `place`.
    fn fork(&self, place: usize) -> &[u8; 32] {
        self.at(HEAD + self.len() * PLACE + (place - 1) * 32)
    }

    fn prefix(&self, place: usize) -> u32 {
        u32::from_le_bytes(*self.at(HEAD + place * PLACE))
    }

    /// The entry at `place`.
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

    /// The first entry.
    pub(super) fn first(&self) -> Entry<'_> {
        self.entry(0)
    }

    /// All entries.
    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        (0..self.len()).map(|place| self.entry(place))
    }

    /// The value of `key`, whose path is `path`.
    pub(super) fn value(&self, path: &Digest, key: &[u8]) -> Option<&[u8]> {
        let prefix = prefix(path);
        let alike = (0..self.len()).filter(|place| self.prefix(*place) == prefix);
        let mut alike = alike.map(|place| self.entry(place));
        Some(alike.find(|entry| entry.key == key)?.value)
    }

    /// The bit of the fork above the entries at `places`, and where its higher side begins.
    pub(super) fn top(&self, places: &Range<usize>) -> (u8, usize) {
        let (first, last) = (self.entry(places.start), self.entry(places.end - 1));
        let bit = first.difference(&last);
        let mut places = places.clone();
        let high = places.find(|place| self.entry(*place).side(bit) == 1);
        (bit, high.expect("the last one is on the higher side"))
    }

    /// The hash above the entries at `places`, which are all those below one fork, or one.
    pub(super) fn hash_of(&self, places: &Range<usize>) -> Digest {
        match places.len() {
            1 => self.entry(places.start).hash(),
            _ => Digest(*self.fork(self.top(places).1)),
        }
    }

    /// The entries as they are after `edits`, which are in the order of their paths too.
    pub(super) fn edited<'a>(&'a self, edits: &'a [Edit]) -> Vec<Entry<'a>> {
        let mut entries: Vec<Entry<'_>> = Vec::with_capacity(self.len() + edits.len());
        let mut old = self.entries().peekable();
        // Whatever was above an entry that is gone was above one of its neighbours too.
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

/// Neighbours that are all those below one fork, or one entry.
struct Below {
    /// Where the higher side of the fork begins, or where the entry is.
    at: usize,
    is_fork: bool,
    is_changed: bool,
}

/// The lower side of a fork whose higher side is not complete.
struct Low {
    below: Below,
    /// The bit of the fork.
    bit: u8,
    /// Where its higher side begins.
    high: usize,
}

/// Fills in the hash of the fork between each of `entries` and the next, and gives that above all.
fn hash_forks(entries: &[Entry<'_>], forks: &mut [[u8; 32]]) -> Digest {
    let hash = |below: &Below, forks: &[[u8; 32]]| {
        if below.is_fork {
            Digest(forks[below.at - 1])
        } else {
            entries[below.at].hash()
        }
    };
    // Their bits grow from the first to the last. A fork is complete at the entry whose next one
    // differs in a higher place, and so is not below it any more.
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
