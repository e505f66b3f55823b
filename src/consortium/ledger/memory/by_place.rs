//! Sorts remembered transactions by their index in the receipt log, which is their order in a
//! snapshot.
//!
//! Insertion is fastest, and needs the least memory, if the input is nearly sorted.

use std::collections::BTreeMap;
use std::mem;

use super::run::{Common, RUN_ITEMS_MAX, Run};
use crate::contract::Executed;
use crate::ledger::Name;

/// Remembered transactions in packed form, ordered by receipt index.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct ByPlace {
    /// Sorted lists that each cover [`RUN_ITEMS_MAX`] indexes. A `BTreeMap` of single runs would
    /// need about twice the memory.
    lists: BTreeMap<u64, Vec<Run>>,
    common: Common,
}

impl ByPlace {
    /// Inserts a transaction, replacing any with the same receipt index.
    pub fn put(&mut self, name: &Name, executed: &Executed) {
        let (common, place) = (&mut self.common, executed.sequence);
        let list = self.lists.entry(place / RUN_ITEMS_MAX as u64).or_default();
        let after = list.partition_point(|run| run.place <= place);
        let Some(at) = after.checked_sub(1) else {
            return list.insert(0, common.start(name, executed));
        };
        let run = &mut list[at];
        let (offset, count) = ((place - run.place) as usize, run.items().len());
        if offset >= count {
            if common.append(run, name, executed, 0).is_none() {
                run.close();
                list.insert(after, common.start(name, executed));
            }
            return;
        }
        if count > 1 {
            let offsets = (0..=u8::MAX).take(count);
            let singles: Vec<Run> = offsets.map(|offset| run.take(offset)).collect();
            list.splice(at..after, singles);
        }
        let replaced = mem::replace(&mut list[at + offset], common.start(name, executed));
        common.release(&replaced);
    }

    /// Returns the transactions in order, and frees each run once it is consumed.
    pub fn into_values(self) -> impl Iterator<Item = (Name, Executed)> {
        let common = self.common;
        let unpack = move |run: Run| {
            let offsets = run.present().map(|(offset, _)| offset);
            let all = offsets.map(|at| (common.name(&run, at), common.executed(&run, at)));
            all.collect::<Vec<_>>()
        };
        self.lists.into_values().flatten().flat_map(unpack)
    }
}
