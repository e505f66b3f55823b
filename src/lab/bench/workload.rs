//! Generates the keys and values that the benchmark writes, the same for the ledger and for etcd.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::{BenchError, Load};

const KEY_BYTES: usize = 40;
/// The size of a `put` without its value: the opcode, two lengths and the key.
const FRAME_BYTES: usize = 9 + KEY_BYTES;
/// The size of the smallest operation, whose value has one byte.
pub const SIZE_BYTES_MIN: usize = FRAME_BYTES + 1;
/// The size of the key and value of a record that fills the state beforehand.
const FILL_RECORD_BYTES: usize = 100;
/// The records that fill the state are numbered from here, so that no new key replaces one.
const FILL_FIRST: u64 = 1 << 63;

pub(crate) type Key = [u8; KEY_BYTES];

/// The order in which keys are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// Each key falls at a random place among the others.
    Random,
    /// Each key follows the previous one, which is the best case for an ordered tree.
    Ascending,
    /// Each key is a random one of those that fill the state, so that every write is an overwrite.
    Existing,
}

/// Returns the size of the key and value of each record that fills the state for `load`.
pub(crate) fn fill_record_bytes(load: &Load) -> usize {
    if load.is_cold {
        load.size_bytes - FRAME_BYTES + KEY_BYTES
    } else {
        FILL_RECORD_BYTES
    }
}

/// Generates records of a fixed size. Clones continue the same series.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    seed: u64,
    keys: Keys,
    fill_keys: u64,
    value: Arc<[u8]>,
    fill_value: Arc<[u8]>,
    next: Arc<AtomicU64>,
}

impl Workload {
    /// Sizes the values so that each encoded `put` has the size that `load` asks for.
    pub(crate) fn new(load: &Load) -> Result<Self, BenchError> {
        let size_bytes = load.size_bytes;
        if size_bytes < SIZE_BYTES_MIN {
            return Err(BenchError::TooSmall { size_bytes });
        }

        let letters = (b'a'..=b'z').cycle().take(size_bytes - FRAME_BYTES + 26);
        Ok(Self {
            seed: load.seed,
            keys: load.keys,
            fill_keys: load.fill_keys,
            value: letters.collect(),
            fill_value: vec![b'f'; fill_record_bytes(load) - KEY_BYTES].into(),
            next: Arc::default(),
        })
    }

    /// Returns the key and value of the next record.
    pub(crate) fn next(&self) -> (Key, &[u8]) {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let from = (number % 26) as usize;
        let value = &self.value[from..][..self.value.len() - 26];
        (self.key(self.keys, number), value)
    }

    /// Returns the key of one of the records that fill the state.
    pub(crate) fn fill_key(&self, number: u64) -> Key {
        self.key(Keys::Random, FILL_FIRST + number)
    }

    /// Returns the value of the records that fill the state.
    pub(crate) fn fill_value(&self) -> &[u8] {
        &self.fill_value
    }

    fn key(&self, keys: Keys, number: u64) -> Key {
        let place = match keys {
            Keys::Random => mix(self.seed.wrapping_add(number)),
            Keys::Ascending => self.seed,
            Keys::Existing => return self.fill_key(mix(number) % self.fill_keys.max(1)),
        };

        let mut key = *b"bench/................/0................";
        write_hex(&mut key[6..22], place);
        write_hex(&mut key[24..], number);
        key
    }
}

/// The finalizer of SplitMix64, which maps distinct numbers to distinct pseudorandom ones.
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

fn write_hex(digits: &mut [u8], number: u64) {
    for (place, digit) in digits.iter_mut().rev().enumerate() {
        *digit = b"0123456789abcdef"[(number >> (4 * place)) as usize & 15];
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn overwrites_use_exactly_the_keys_that_fill_the_state() {
        let load = Load {
            keys: Keys::Existing,
            fill_keys: 5,
            ..Load::for_tests()
        };
        let workload = Workload::new(&load).unwrap();
        let written: BTreeSet<Key> = (0..200).map(|_| workload.next().0).collect();
        let filled: BTreeSet<Key> = (0..5).map(|number| workload.fill_key(number)).collect();
        assert_eq!(written, filled);
    }

    #[test]
    fn one_seed_gives_the_same_distinct_keys_in_the_chosen_order() {
        for keys in [Keys::Random, Keys::Ascending] {
            let series = || {
                let workload = Workload::new(&Load {
                    keys,
                    ..Load::for_tests()
                })
                .unwrap();
                assert_eq!(workload.next().1.len(), 512 - FRAME_BYTES);
                let mut series: Vec<Key> = (0..100).map(|_| workload.next().0).collect();
                assert_eq!(series.is_sorted(), keys == Keys::Ascending);
                series.extend((0..100).map(|number| workload.fill_key(number)));
                series
            };
            assert_eq!(series(), series());
            assert_eq!(BTreeSet::from_iter(series()).len(), 200);
        }
    }
}
