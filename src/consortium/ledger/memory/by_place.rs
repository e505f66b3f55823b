//! Sorts remembered transactions by their index in the receipt log, which is their order in a
//! snapshot.
//!
//! Insertion is fastest, and needs the least memory, if the input is nearly sorted.

use std::collections::BTreeMap;
use std::mem;

use super::run::{InternedValues, RUN_ITEMS_MAX, Run};
use crate::contract::Executed;
use crate::ledger::Name;

/// Remembered transactions in packed form, ordered by receipt index.
#[derive(Clone, Debug, Default)]
pub struct ByPlace {
    /// Sorted lists that each cover [`RUN_ITEMS_MAX`] indexes. A `BTreeMap` of single runs would
    /// need about twice the memory.
    lists: BTreeMap<u64, Vec<Run>>,
    interned: InternedValues,
}

impl ByPlace {
    /// Inserts a transaction, replacing any with the same receipt index.
    pub fn put(&mut self, name: &Name, executed: &Executed) {
        let interned = &mut self.interned;
        let receipt_index = executed.sequence;
        let list = self
            .lists
            .entry(receipt_index / RUN_ITEMS_MAX as u64)
            .or_default();

        let after = list.partition_point(|run| run.receipt_index <= receipt_index);
        let Some(at) = after.checked_sub(1) else {
            return list.insert(0, interned.start(name, executed));
        };

        let run = &mut list[at];
        let offset = (receipt_index - run.receipt_index) as usize;
        let count = run.items().len();
        if offset >= count {
            if interned.append(run, name, executed, 0).is_none() {
                run.close();
                list.insert(after, interned.start(name, executed));
            }
            return;
        }

        // The transaction replaces one in this run, so split the run into single transactions.
        if count > 1 {
            let offsets = (0..=u8::MAX).take(count);
            let singles: Vec<Run> = offsets.map(|offset| run.take(offset)).collect();
            list.splice(at..after, singles);
        }
        let replaced = mem::replace(&mut list[at + offset], interned.start(name, executed));
        interned.release(&replaced);
    }

    /// Returns the transactions in order.
    pub fn iter(&self) -> impl Iterator<Item = (Name, Executed)> {
        let runs = self.lists.values().flatten();
        runs.flat_map(|run| unpack(&self.interned, run))
    }

    /// Returns the transactions in order, and frees each run once it is consumed.
    pub fn into_values(self) -> impl Iterator<Item = (Name, Executed)> {
        let runs = self.lists.into_values().flatten();
        runs.flat_map(move |run| Vec::from_iter(unpack(&self.interned, &run)))
    }
}

impl IntoIterator for ByPlace {
    type Item = (Name, Executed);
    type IntoIter = Box<dyn Iterator<Item = Self::Item>>;
    fn into_iter(self) -> Self::IntoIter {
        Box::new(self.into_values())
    }
}

fn unpack(interned: &InternedValues, run: &Run) -> impl Iterator<Item = (Name, Executed)> {
    let offsets = run.present().map(|(offset, _)| offset);
    offsets.map(|offset| (interned.name(run, offset), interned.executed(run, offset)))
}
