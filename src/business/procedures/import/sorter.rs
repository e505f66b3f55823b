//! Sorts more keys than fit into memory (an external merge sort).
//!
//! An import sorts its keys to find those that are repeated, and to compare them with the ledger's
//! listing. Sorted runs go to one temporary file, and are merged in a single pass. That needs 4 KiB
//! for each run, or about a two-thousandth of the size of the keys.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::spool::Spool;

const RUN_BYTES_MAX: usize = 8 << 20;
/// The memory for an item in addition to its key, with the allocator's overhead.
const ITEM_BYTES: usize = 64;

/// A key and the number that was added with it.
type Item = (Bytes, u64);

pub(super) struct Sorter {
    /// The sorted runs, in which the numbers are the marks.
    spool: Spool<Bytes>,
    runs: Vec<Range<u64>>,
    items: Vec<Item>,
    bytes: usize,
    run_bytes_max: usize,
}

impl Sorter {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            spool: Spool::new()?,
            runs: Vec::new(),
            items: Vec::new(),
            bytes: 0,
            run_bytes_max: RUN_BYTES_MAX,
        })
    }

    pub(super) fn push(&mut self, key: Bytes, number: u64) -> io::Result<()> {
        self.bytes += ITEM_BYTES + key.len();
        self.items.push((key, number));
        if self.bytes >= self.run_bytes_max {
            self.write_run()?;
        }
        Ok(())
    }

    /// Returns the keys in ascending order. Equal keys are ordered by their numbers.
    pub(super) fn sorted(&mut self) -> io::Result<impl Iterator<Item = io::Result<Item>>> {
        self.write_run()?;
        let mut runs = Vec::from_iter(self.runs.iter().map(|run| self.spool.range(run.clone())));

        // The heap has the lowest remaining item of each run.
        let mut heads = BinaryHeap::new();
        let mut refill = move |heads: &mut BinaryHeap<_>, run: usize| -> io::Result<()> {
            let next = runs[run].next().transpose()?;
            heads.extend(next.map(|next| Reverse(((next.entry, next.mark), run))));
            Ok(())
        };
        for run in 0..self.runs.len() {
            refill(&mut heads, run)?;
        }
        Ok(std::iter::from_fn(move || {
            let Reverse((item, run)) = heads.pop()?;
            Some(refill(&mut heads, run).map(|()| item))
        }))
    }

    fn write_run(&mut self) -> io::Result<()> {
        self.items.sort_unstable();
        let start = self.spool.end;
        for (key, number) in self.items.drain(..) {
            self.spool.push(&key, number)?;
        }
        self.runs.push(start..self.spool.end);
        self.bytes = 0;
        self.spool.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_from_many_runs_come_out_in_order_with_their_repetitions() {
        let mut sorter = Sorter::new().expect("a temporary file");
        sorter.run_bytes_max = 2_000;
        let item = |number: u64| (Bytes::from((number * 7919 % 701).to_string()), number);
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
