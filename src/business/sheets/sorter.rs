//! Sorts more keys than fit into memory (an external merge sort).
//!
//! An import sorts its keys to find those that are repeated, and to compare them with the ledger's
//! listing. Sorted runs go to one temporary file, and are merged in a single pass. That needs 4 KiB
//! for each run, or about a two-thousandth of the size of the keys.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek, Write};

use crate::spool::{Section, read_number, read_part, write_part};

const RUN_BYTES_MAX: usize = 8 << 20;
const BUFFER_BYTES: usize = 4 << 10;
/// The memory for an item in addition to its key, with the allocator's overhead.
const ITEM_BYTES: usize = 48;

/// A key and the number that was added with it.
type Item = (Vec<u8>, u64);

/// Collects keys, each with a number.
pub struct Sorter {
    file: File,
    /// The offset and the number of items of each run in the file.
    runs: Vec<(u64, usize)>,
    items: Vec<Item>,
    bytes: usize,
    run_bytes_max: usize,
}

impl Sorter {
    /// Creates an empty sorter in the system's temporary directory.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            file: tempfile::tempfile()?,
            runs: Vec::new(),
            items: Vec::new(),
            bytes: 0,
            run_bytes_max: RUN_BYTES_MAX,
        })
    }

    /// Adds a key.
    pub fn push(&mut self, key: Vec<u8>, number: u64) -> io::Result<()> {
        self.bytes += ITEM_BYTES + key.len();
        self.items.push((key, number));
        if self.bytes >= self.run_bytes_max {
            self.write_run()?;
        }
        Ok(())
    }

    /// Returns the keys in ascending order. Equal keys are ordered by their numbers.
    pub fn sorted(&mut self) -> io::Result<Sorted<'_>> {
        self.write_run()?;

        let file = &self.file;
        let open = |&(offset, count)| {
            let section = Section { file, offset };
            (BufReader::with_capacity(BUFFER_BYTES, section), count)
        };
        let mut sorted = Sorted {
            runs: self.runs.iter().map(open).collect(),
            heads: BinaryHeap::new(),
        };
        for run in 0..self.runs.len() {
            sorted.refill(run)?;
        }
        Ok(sorted)
    }

    fn write_run(&mut self) -> io::Result<()> {
        self.items.sort_unstable();
        let offset = self.file.stream_position()?;
        self.runs.push((offset, self.items.len()));

        let mut output = BufWriter::new(&self.file);
        for (key, number) in self.items.drain(..) {
            write_part(&key, &mut output)?;
            output.write_all(&number.to_le_bytes())?;
        }
        self.bytes = 0;
        output.flush()
    }
}

/// The iterator that [`Sorter::sorted`] returns.
pub struct Sorted<'a> {
    /// The reader of each run, and the number of its unread items.
    runs: Vec<(BufReader<Section<'a>>, usize)>,
    /// The lowest remaining item of each run, with the run's index.
    heads: BinaryHeap<Reverse<(Item, usize)>>,
}

impl Sorted<'_> {
    fn refill(&mut self, run: usize) -> io::Result<()> {
        let (input, left) = &mut self.runs[run];
        if *left > 0 {
            *left -= 1;
            let item = (read_part(input)?, read_number(input)?);
            self.heads.push(Reverse((item, run)));
        }
        Ok(())
    }
}

impl Iterator for Sorted<'_> {
    type Item = io::Result<Item>;

    fn next(&mut self) -> Option<Self::Item> {
        let Reverse((item, run)) = self.heads.pop()?;
        Some(self.refill(run).map(|()| item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_from_many_runs_come_out_in_order_with_their_repetitions() {
        let mut sorter = Sorter::new().expect("a temporary file");
        sorter.run_bytes_max = 2_000;
        let item = |number: u64| ((number * 7919 % 701).to_string().into_bytes(), number);
        let mut items = Vec::from_iter((0..1_000).map(item));
        for (key, number) in items.clone() {
            sorter.push(key, number).expect("room");
            assert!(sorter.items.len() < 50);
        }
        items.sort();
        let sorted: io::Result<Vec<_>> = sorter.sorted().expect("room").collect();
        assert_eq!(sorted.expect("readable"), items);
    }
}
