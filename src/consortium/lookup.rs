//! Hash tables for deterministic code.
//!
//! They cannot be iterated, so no behaviour can depend on their hash function or on the order of
//! their entries. Use a `BTreeMap` if you need iteration.
//!
//! Clients choose what is hashed, for example their sequence numbers. A client that could compute
//! the hash could fill one bucket, and make every lookup slow. The tables therefore use SipHash-1-3
//! (Aumasson and Bernstein, 2012) with a secret key, which the process supplies as a value.

use std::collections::hash_map::HashMap;
use std::fmt;
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::OnceLock;

use hashbrown::HashTable;

/// A hash map without iteration.
#[derive(Clone, Debug)]
pub struct Lookup<K, V>(HashMap<K, V, HashKey>);

impl<K, V> Default for Lookup<K, V> {
    fn default() -> Self {
        Self(HashMap::default())
    }
}

impl<K: Eq + Hash, V> Lookup<K, V> {
    /// Creates a map with room for `count` entries.
    pub(crate) fn with_capacity(count: usize) -> Self {
        Self(HashMap::with_capacity_and_hasher(count, HashKey::default()))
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
pub(crate) struct Finder<P> {
    tables: Vec<HashTable<P>>,
    key: HashKey,
}

/// The number of hash tables (shards) in a [`Finder`]. A table that grows must rehash all its keys,
/// which pauses the caller. Using many small tables keeps each pause short.
const TABLES: usize = 64;

impl<P> Default for Finder<P> {
    fn default() -> Self {
        Self {
            tables: Vec::new(),
            key: HashKey::default(),
        }
    }
}

impl<P: Copy + Eq> Finder<P> {
    /// Returns the position of the item with `key`. `key_at` returns the key of the item at a
    /// position.
    pub(crate) fn find<K: Eq + Hash>(&self, key: K, key_at: impl Fn(P) -> K) -> Option<P> {
        let hash = self.key.hash_one(&key);
        let is_match = |place: &P| key_at(*place) == key;
        self.tables.get(table(hash))?.find(hash, is_match).copied()
    }

    /// Adds the position of an item, whose key must not be in the index yet.
    pub(crate) fn insert<K: Hash>(&mut self, place: P, key_at: impl Fn(P) -> K) {
        if self.tables.is_empty() {
            self.tables.resize_with(TABLES, HashTable::new);
        }

        let hash_at = |place: &P| self.key.hash_one(key_at(*place));
        let hash = hash_at(&place);
        self.tables[table(hash)].insert_unique(hash, place, hash_at);
    }

    /// Removes the position of the item with `key`.
    pub(crate) fn remove<K: Hash>(&mut self, place: P, key: K) {
        let hash = self.key.hash_one(&key);
        let found = self.tables[table(hash)].find_entry(hash, |at| *at == place);
        let found = found
            .ok()
            .expect("an item must be in the index when it is removed");
        found.remove();
    }
}

/// Selects the shard, using bits of the hash that the tables do not use themselves.
fn table(hash: u64) -> usize {
    (hash >> 48) as usize % TABLES
}

/// The key of all tables that are created from now on.
static SECRET: OnceLock<HashKey> = OnceLock::new();

/// Sets the secret key of the hash tables. Call this with random bytes before a ledger is loaded,
/// because each table keeps the key with which it was created. Later calls have no effect. Without
/// a call, as in the simulator, the key is zero.
pub fn set_hash_secret(secret: [u8; 32]) {
    let (words, _) = secret.as_chunks();
    SECRET.get_or_init(|| HashKey([words[0], words[1]].map(u64::from_le_bytes)));
}

/// The key of a table's hash function. The default is the process's secret.
#[derive(Clone, Copy)]
pub(crate) struct HashKey([u64; 2]);

impl Default for HashKey {
    fn default() -> Self {
        SECRET.get().copied().unwrap_or(Self([0; 2]))
    }
}

impl fmt::Debug for HashKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("secret")
    }
}

impl BuildHasher for HashKey {
    type Hasher = Sip;
    fn build_hasher(&self) -> Sip {
        let [low, high] = self.0;
        Sip {
            state: [
                low ^ 0x736f_6d65_7073_6575,
                high ^ 0x646f_7261_6e64_6f6d,
                low ^ 0x6c79_6765_6e65_7261,
                high ^ 0x7465_6462_7974_6573,
            ],
            length: 0,
        }
    }
}

/// A variant of SipHash-1-3 that pads each write to whole words, and mixes in the total length at
/// the end.
pub(crate) struct Sip {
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
        for _ in 0..3 {
            last.round();
        }
        last.state.into_iter().fold(0, |hash, part| hash ^ part)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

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
    fn inputs_that_collide_under_one_key_spread_under_another() {
        let bucket = |key, input: u64| HashKey(key).hash_one(input) % 256;
        let colliding = (0..).filter(|input| bucket([0, 0], *input) == 0);
        let colliding: Vec<u64> = colliding.take(64).collect();
        for key in [[1, 0], [0, 1]] {
            let buckets = BTreeSet::from_iter(colliding.iter().map(|it| bucket(key, *it)));
            assert!(buckets.len() > 48, "{buckets:?}");
        }
    }

    #[test]
    fn new_tables_use_the_secret_and_older_ones_keep_their_key() {
        let mut older = Lookup::default();
        older.insert(7, 70);
        set_hash_secret([1; 32]);
        assert_eq!(older.get(&7), Some(&70));
        let secret = [u64::from_le_bytes([1; 8]); 2];
        assert_eq!(Lookup::<u8, u8>::with_capacity(1).0.hasher().0, secret);
        assert_eq!(Finder::<u8>::default().key.0, secret);
    }

    #[test]
    fn hashes_spread_over_all_bits() {
        let hash = |input: u64| HashKey([0; 2]).hash_one(input);
        let all = (0..64).fold(0, |bits, input| bits | (hash(input) ^ hash(input + 1)));
        assert_eq!(all, u64::MAX);
    }
}
