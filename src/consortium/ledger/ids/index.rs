//! Finds the chunk that has an id, with five bytes of memory for each id.
//!
//! An entry has 18 bits of a keyed hash of the id, and the number of its chunk. The caller must
//! read that chunk to be sure. With 270 million ids, about one new id in a thousand causes a read
//! in vain.
//!
//! A hash table that grows must hash its keys again, and these are on disk. The index therefore
//! consists of *generations*, each a table of a fixed size for a range of chunks. Ids are forgotten
//! oldest first, so no entry is ever removed, and a generation is dropped with its last chunk.
//!
//! Invariants:
//! - A fifth of each generation's slots stay empty, so every search ends. Enforced by `insert`.

use std::collections::VecDeque;
use std::hash::BuildHasher;

use super::records::{CHUNK_RECORDS, Fingerprint};
use crate::lookup::HashKey;

/// The bits of an entry that count chunks from the start of its generation.
const CHUNK_BITS: u32 = 14;
/// The size of the largest generation, which takes 80 MiB for 17 million ids.
const GENERATION_CHUNKS_MAX: usize = 1 << CHUNK_BITS;
/// The size of the first generations, which take 20 KiB each.
const GENERATION_CHUNKS_MIN: usize = 4;
const SLOTS_PER_CHUNK: usize = CHUNK_RECORDS / 4 * 5;
const EMPTY: u32 = 0;

#[derive(Clone, Debug, Default)]
pub(super) struct IdIndex {
    generations: VecDeque<Generation>,
    key: HashKey,
}

/// A hash table with linear probing.
#[derive(Clone, Debug)]
struct Generation {
    first_chunk: u64,
    slots: Vec<u32>,
}

/// The hash of an id. Its upper half selects a slot, and its lower half has the tag.
#[derive(Clone, Copy)]
struct Hashed(u64);

impl Hashed {
    /// Returns the upper bits of the id's entry, which are never all zero.
    fn tag(self) -> u32 {
        (self.0 as u32 >> CHUNK_BITS).max(1)
    }

    /// Returns all of `count` slots, in the order in which they are searched.
    fn slots(self, count: usize) -> impl Iterator<Item = usize> {
        let first = (((self.0 >> 32) * count as u64) >> 32) as usize;
        (first..count).chain(0..first)
    }
}

impl Generation {
    /// Returns whether `chunk` comes after this generation's last one.
    fn ends_before(&self, chunk: u64) -> bool {
        chunk.saturating_sub(self.first_chunk) >= (self.slots.len() / SLOTS_PER_CHUNK) as u64
    }

    fn candidates(&self, hash: Hashed) -> impl Iterator<Item = u64> {
        hash.slots(self.slots.len())
            .map(|slot| self.slots[slot])
            .take_while(|entry| *entry != EMPTY)
            .filter(move |entry| entry >> CHUNK_BITS == hash.tag())
            .map(|entry| self.first_chunk + u64::from(entry % (1 << CHUNK_BITS)))
    }
}

impl IdIndex {
    /// Returns the numbers of the chunks that may have `name`, including forgotten chunks.
    pub(super) fn candidates(&self, name: Fingerprint) -> impl Iterator<Item = u64> {
        let hash = Hashed(self.key.hash_one(name));
        let newest_first = self.generations.iter().rev();
        newest_first.flat_map(move |generation| generation.candidates(hash))
    }

    /// Adds an id of the chunk `number`, which is the newest of the table's `chunks` chunks.
    pub(super) fn insert(&mut self, name: Fingerprint, number: u64, chunks: usize) {
        let newest = self.generations.back();
        if newest.is_none_or(|generation| generation.ends_before(number)) {
            // Each generation costs a search a cache miss, so they grow with the table.
            let chunks = (chunks / 2).clamp(GENERATION_CHUNKS_MIN, GENERATION_CHUNKS_MAX);
            self.generations.push_back(Generation {
                first_chunk: number,
                slots: vec![EMPTY; chunks * SLOTS_PER_CHUNK],
            });
        }

        let hash = Hashed(self.key.hash_one(name));
        let last = self.generations.len() - 1;
        let Generation { first_chunk, slots } = &mut self.generations[last];
        let free = hash.slots(slots.len()).find(|slot| slots[*slot] == EMPTY);
        let free = free.expect("a generation has more slots than its chunks have records");
        slots[free] = (hash.tag() << CHUNK_BITS) | (number - *first_chunk) as u32;
    }

    /// Frees the generations that have only chunks below `number`.
    pub(super) fn forget_below(&mut self, number: u64) {
        let is_over = |generation: &mut Generation| generation.ends_before(number);
        while self.generations.pop_front_if(is_over).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: u64) -> Fingerprint {
        let mut name = [0; 12];
        name[..8].copy_from_slice(&number.to_le_bytes());
        name
    }

    #[test]
    fn a_moving_window_of_ids_is_found_with_bounded_memory_and_few_reads_in_vain() {
        const WINDOW_CHUNKS: u64 = 40;
        let records = CHUNK_RECORDS as u64;
        let mut index = IdIndex::default();

        for chunk in 0..5 * WINDOW_CHUNKS {
            let first = chunk.saturating_sub(WINDOW_CHUNKS - 1);
            index.forget_below(first);
            for id in chunk * records..(chunk + 1) * records {
                index.insert(name(id), chunk, (chunk - first + 1) as usize);
            }

            let slots = index.generations.iter().map(|one| one.slots.len() as u64);
            assert!(4 * slots.sum::<u64>() <= 8 * WINDOW_CHUNKS * records);
        }

        let window = 4 * WINDOW_CHUNKS * records..5 * WINDOW_CHUNKS * records;
        for id in window.clone() {
            let mut candidates = index.candidates(name(id));
            assert!(candidates.any(|chunk| chunk == id / records), "{id}");
        }
        let absent = window.end..window.end + 50_000;
        let in_vain = absent.flat_map(|id| index.candidates(name(id))).count();
        assert!(in_vain < 50, "{in_vain}");
    }
}
