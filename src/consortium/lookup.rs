//! Hash tables for deterministic code.
//!
//! They use a fixed hash function (SipHash-1-3 by Aumasson and Bernstein, 2012, with a constant
//! key) and cannot be iterated, so no behaviour can depend on the order of their entries. Use a
//! `BTreeMap` if you need iteration.

use std::collections::hash_map::HashMap;
use std::hash::{BuildHasher, Hash, Hasher};

use hashbrown::HashTable;

/// A hash map without iteration.
#[derive(Clone, Debug)]
pub struct Lookup<K, V>(HashMap<K, V, Fixed>);

impl<K, V> Default for Lookup<K, V> {
    fn default() -> Self {
        Self(HashMap::with_hasher(Fixed))
    }
}

impl<K: Eq + Hash, V> Lookup<K, V> {
    /// Creates a map with room for `count` entries.
    pub(crate) fn with_capacity(count: usize) -> Self {
        Self(HashMap::with_capacity_and_hasher(count, Fixed))
    }

    /// Returns the value of `key`.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.0.get(key)
    }

    /// Returns a mutable reference to the value of `key`.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(key)
    }

    /// Sets the value of `key`, and returns the previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.0.insert(key, value)
    }

    /// Removes `key`, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.0.remove(key)
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A hash index for items that are stored elsewhere. The index stores only each item's position
/// `P`, and gets the item's key from a callback. With a four-byte position, an entry takes five
/// bytes including the hash table's control byte.
#[derive(Clone, Debug)]
pub(crate) struct Finder<P>(Vec<HashTable<P>>);

/// The number of hash tables (shards) in a [`Finder`]. A table that grows must rehash all its keys,
/// which pauses the caller. Using many small tables keeps each pause short.
const TABLES: usize = 64;

impl<P> Default for Finder<P> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<P: Copy + Eq> Finder<P> {
    /// Returns the position of the item with `key`. `key_at` returns the key of the item at a
    /// position.
    pub(crate) fn find<K: Eq + Hash>(&self, key: K, key_at: impl Fn(P) -> K) -> Option<P> {
        let hash = Fixed.hash_one(&key);
        let is_it = |place: &P| key_at(*place) == key;
        self.0.get(table(hash))?.find(hash, is_it).copied()
    }

    /// Adds the position of an item, whose key must not be in the index yet.
    pub(crate) fn insert<K: Hash>(&mut self, place: P, key_at: impl Fn(P) -> K) {
        if self.0.is_empty() {
            self.0.resize_with(TABLES, HashTable::new);
        }
        let hash_at = |place: &P| Fixed.hash_one(key_at(*place));
        let hash = hash_at(&place);
        self.0[table(hash)].insert_unique(hash, place, hash_at);
    }

    /// Removes the position of the item with `key`.
    pub(crate) fn remove<K: Hash>(&mut self, place: P, key: K) {
        let hash = Fixed.hash_one(&key);
        let found = self.0[table(hash)].find_entry(hash, |at| *at == place);
        let found = found
            .ok()
            .expect("an item must be in the index when it is removed");
        found.remove();
    }
}

/// Returns the hash that these tables use for `key`.
pub(crate) fn hash_of(key: impl Hash) -> u64 {
    Fixed.hash_one(key)
}

/// Selects the shard, using bits of the hash that the tables do not use themselves.
fn table(hash: u64) -> usize {
    (hash >> 48) as usize % TABLES
}

/// A hasher with a constant key. Even a client that knows the key must find each collision by brute
/// force. Flooding one bucket therefore costs the client far more than it costs us.
#[derive(Clone, Copy, Debug)]
struct Fixed;

impl BuildHasher for Fixed {
    type Hasher = Sip;
    fn build_hasher(&self) -> Sip {
        // The initial state of SipHash with a zero key.
        Sip {
            state: [
                0x736f_6d65_7073_6575,
                0x646f_7261_6e64_6f6d,
                0x6c79_6765_6e65_7261,
                0x7465_6462_7974_6573,
            ],
            length: 0,
        }
    }
}

/// A variant of SipHash-1-3 that pads each write to whole words, and mixes in the total length at
/// the end.
struct Sip {
    state: [u64; 4],
    length: u64,
}

impl Sip {
    #[inline]
    fn round(&mut self) {
        let [mut a, mut b, mut c, mut d] = self.state;
        a = a.wrapping_add(b);
        b = b.rotate_left(13) ^ a;
        a = a.rotate_left(32);
        c = c.wrapping_add(d);
        d = d.rotate_left(16) ^ c;
        a = a.wrapping_add(d);
        d = d.rotate_left(21) ^ a;
        c = c.wrapping_add(b);
        b = b.rotate_left(17) ^ c;
        c = c.rotate_left(32);
        self.state = [a, b, c, d];
    }

    #[inline]
    fn word(&mut self, word: u64) {
        self.state[3] ^= word;
        self.round();
        self.state[0] ^= word;
    }
}

impl Hasher for Sip {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.word(u64::from_le_bytes(*word));
        }
        if !rest.is_empty() {
            let bytes = rest.iter().rev();
            self.word(bytes.fold(0, |word, byte| word << 8 | u64::from(*byte)));
        }
        self.length = self.length.wrapping_add(bytes.len() as u64);
    }

    #[inline]
    fn finish(&self) -> u64 {
        let mut last = Sip {
            state: self.state,
            length: self.length,
        };
        last.word(self.length);
        last.state[2] ^= 0xff;
        (0..3).for_each(|_| last.round());
        last.state.into_iter().fold(0, |hash, part| hash ^ part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_gives_back_what_was_inserted_last() {
        let mut lookup = Lookup::default();
        assert!(lookup.is_empty());
        for key in 0u64..1000 {
            assert_eq!(lookup.insert(key, key), None);
        }
        assert_eq!(lookup.insert(7, 70), Some(7));
        assert_eq!(lookup.get(&7), Some(&70));
        assert_eq!(lookup.remove(&8), Some(8));
        assert_eq!((lookup.get(&8), lookup.len()), (None, 999));
    }

    #[test]
    fn a_finder_gives_the_place_of_a_key_until_it_is_removed() {
        let things: Vec<String> = (0..1000).map(|number| format!("thing {number}")).collect();
        let key_at = |place: usize| things[place].as_str();
        let mut finder = Finder::default();
        (0..1000).for_each(|place| finder.insert(place, key_at));
        finder.remove(8, key_at(8));
        for place in 0..1000 {
            let want = (place != 8).then_some(place);
            assert_eq!(finder.find(key_at(place), key_at), want);
        }
        assert_eq!(finder.find("another thing", key_at), None);
    }

    #[test]
    fn hashes_are_the_same_in_every_run_and_spread_over_all_bits() {
        assert_eq!(Fixed.hash_one(1u64), Fixed.hash_one(1u64));
        let all = (0u64..64).fold(0, |bits, key| {
            bits | (Fixed.hash_one(key) ^ Fixed.hash_one(key + 1))
        });
        assert_eq!(all, u64::MAX);
    }
}
