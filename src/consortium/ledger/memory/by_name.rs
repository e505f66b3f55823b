//! The hash index that finds a remembered transaction by its client and sequence number.
//!
//! Clients choose arbitrary sequence numbers, so this index needs a slot for each transaction. A
//! slot includes 24 bits of the hash. A table can therefore grow, and a lookup can reject a slot,
//! without reading the transaction, which would be a cache miss.

use std::hash::BuildHasher;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use super::slab::Number;
use crate::lookup::HashKey;

/// The number of hash tables. A table that grows must move all its slots, which pauses the replica,
/// so the index uses many small tables to keep each pause short.
const TABLES: usize = 64;

/// The number of a client, and a sequence number.
pub(super) type Key = (Number, u64);

/// The position of a transaction: the number of its run, and its offset in that run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct At {
    pub(super) run: Number,
    pub(super) offset: u8,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    run: Number,
    offset: u8,
    hash: [u8; 3],
}

impl Slot {
    fn at(&self) -> At {
        At {
            run: self.run,
            offset: self.offset,
        }
    }
}

/// The position of every remembered transaction.
#[derive(Clone, Debug, Default)]
pub(super) struct ByName {
    tables: Vec<HashTable<Slot>>,
    hash_key: HashKey,
}

impl ByName {
    /// Returns the position of the transaction with `key`. `key_at` returns the key at a position.
    pub(super) fn find(&self, key: Key, key_at: impl Fn(At) -> Key) -> Option<At> {
        let (table, hash) = self.split(key);
        let is_match = |slot: &Slot| slot.hash == hash && key_at(slot.at()) == key;
        self.tables
            .get(table)?
            .find(widen(hash), is_match)
            .map(Slot::at)
    }

    /// Adds the position of a transaction, whose key must not be in the index yet.
    pub(super) fn insert(&mut self, at: At, key_at: impl Fn(At) -> Key) {
        if self.tables.is_empty() {
            self.tables.resize_with(TABLES, HashTable::new);
        }

        let key = key_at(at);
        let (table, hash) = self.split(key);
        let is_match = |slot: &Slot| slot.hash == hash && key_at(slot.at()) == key;
        let entry = self.tables[table].entry(widen(hash), is_match, |slot| widen(slot.hash));
        let Entry::Vacant(vacant) = entry else {
            panic!("a transaction that is recorded as executed must not execute again");
        };

        let At { run, offset } = at;
        vacant.insert(Slot { run, offset, hash });
    }

    /// Removes the transaction with `key`, which must be at the position `at`.
    pub(super) fn remove(&mut self, key: Key, at: At) {
        let (table, hash) = self.split(key);
        let found = self.tables[table].find_entry(widen(hash), |slot| slot.at() == at);
        let Ok(entry) = found else {
            panic!("a transaction must be in the index when it is removed");
        };
        entry.remove();
    }

    /// Returns the table for `key`, and the bits of its hash that are stored.
    fn split(&self, key: Key) -> (usize, [u8; 3]) {
        let [table, a, b, c, ..] = self.hash_key.hash_one(key).to_le_bytes();
        (usize::from(table) % TABLES, [a, b, c])
    }
}

/// Repeats the stored bits at both ends of a hash, because a table chooses the bucket by the lowest
/// bits and compares the highest seven.
fn widen([a, b, c]: [u8; 3]) -> u64 {
    u64::from_le_bytes([a, b, c, 0, 0, a, b, c])
}
