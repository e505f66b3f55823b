//! The rows of all spaces, and the latest changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use super::loads::Loads;
use super::row::Row;
use super::steps::Step;
use super::table::Table;
use crate::spaces::ActiveRulebook;

/// The memory for recent changes. A caller that is further behind is served from the members.
const RECENT_BYTES_MAX: usize = 32 << 20;
/// What a change without a row takes of that.
const ITEM_BYTES: usize = 128;

/// One change of the ledger that concerns the desk.
#[derive(Clone)]
pub(crate) enum Item {
    Record {
        space: String,
        row: Arc<Row>,
    },
    Reload {
        space: String,
    },
    /// The record at `key` has lost its erasable private fields.
    Erasure {
        space: String,
        key: Bytes,
    },
    Agreement,
}

#[derive(Default)]
pub(crate) struct LocalCopy {
    /// The prefixes of all closings, which do not overlap.
    pub(super) frozen: BTreeSet<Bytes>,
    pub(crate) rulebook: Arc<ActiveRulebook>,
    pub(crate) tables: BTreeMap<String, Table>,
    /// The spaces that are being listed or wait for that.
    pub(super) loads: BTreeMap<String, Loads>,
    pub(super) loads_count: u64,
    /// The keys whose rules could be checked since the last transaction.
    pub(super) completed: BTreeSet<Bytes>,
    /// Each change with the sequence number of its transaction.
    recent: VecDeque<(u64, Item)>,
    recent_bytes: usize,
    /// `recent` has all changes from this transaction on.
    recent_from: u64,
    /// The first transaction that has not been applied.
    pub(crate) next_sequence: u64,
    /// The number of applied changes, in which a transaction counts as at least one.
    pub(super) changes_count: u64,
    /// The number of times that transactions have made the desk list or drop a space.
    pub(super) reloads_count: u64,
    /// Whether the members are removing keys. Only the end of that causes a reload.
    pub(super) is_amid_removal: bool,
}

impl Item {
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Record { row, .. } => ITEM_BYTES + row.bytes(),
            Self::Erasure { key, .. } => ITEM_BYTES + key.len(),
            Self::Reload { .. } | Self::Agreement => ITEM_BYTES,
        }
    }
}

impl LocalCopy {
    pub(crate) fn rows_count(&self) -> usize {
        self.tables.values().map(Table::len).sum()
    }

    /// Stores the records of `step`, and asks for the listings that it needs.
    pub(super) fn store(&mut self, step: &Step, bytes_max: usize) {
        step.store_in(&mut self.tables, bytes_max);
        for item in &step.items {
            if let Item::Record { space, row } = item {
                self.note_change(space, &row.key);
            }
        }
        for prefix in &step.reloads {
            self.reload(prefix, Some(step.sequence));
        }
        self.changes_count += step.items.len().max(1) as u64;
    }

    /// Returns the present rows of the `completed` keys, which lack what has been erased since.
    pub(super) fn take_completed(&mut self) -> Vec<Item> {
        let mut items = Vec::new();
        for key in mem::take(&mut self.completed) {
            let space = self.rulebook.name_for(&key);
            if let Some(row) = self.tables.get(space).and_then(|table| table.get(&key)) {
                items.push(Item::Record {
                    space: space.to_owned(),
                    row: Arc::clone(row),
                });
            }
        }
        items
    }

    /// Remembers the changes of the transaction `sequence`.
    pub(crate) fn remember(&mut self, sequence: u64, items: Vec<Item>) {
        for item in items {
            self.recent_bytes += item.bytes();
            self.recent.push_back((sequence, item));
        }

        while self.recent_bytes > RECENT_BYTES_MAX
            && let Some((oldest, item)) = self.recent.pop_front()
        {
            self.recent_bytes -= item.bytes();
            self.recent_from = oldest + 1;
        }
    }

    /// Drops the remembered changes, for example because they may have a value that was erased.
    pub(crate) fn forget_recent(&mut self) {
        self.recent.clear();
        self.recent_bytes = 0;
        self.recent_from = self.next_sequence;
    }

    /// Returns the changes from the transaction `sequence` on, if all of them are remembered.
    pub(crate) fn since(&self, sequence: u64) -> Option<impl Iterator<Item = &(u64, Item)>> {
        let start = self.recent.partition_point(|(known, _)| *known < sequence);
        (sequence >= self.recent_from).then(|| self.recent.range(start..))
    }
}
