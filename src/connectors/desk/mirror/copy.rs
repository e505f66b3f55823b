//! The rows of all spaces, and the latest changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use super::row::Row;
use crate::spaces::Book;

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
pub(crate) struct Table {
    rows: BTreeMap<Bytes, Arc<Row>>,
    bytes: usize,
    pub(crate) is_loaded: bool,
    /// Whether rows were left out for lack of memory.
    pub(crate) is_cut: bool,
}

#[derive(Default)]
pub(crate) struct LocalCopy {
    pub(crate) book: Arc<Book>,
    pub(crate) tables: BTreeMap<String, Table>,
    /// The keys whose late values have arrived since the last transaction.
    pub(super) completed: BTreeSet<Bytes>,
    /// Each change with the sequence number of its transaction.
    recent: VecDeque<(u64, Item)>,
    recent_bytes: usize,
    /// `recent` has all changes from this transaction on.
    recent_from: u64,
    /// The first transaction that has not been applied.
    pub(crate) next_sequence: u64,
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

impl Table {
    /// Returns the rows that a listing would, in which one row represents all of a closed prefix.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &Arc<Row>> {
        let mut closed: Option<Bytes> = None;
        self.rows.values().filter(move |row| {
            if closed
                .as_ref()
                .is_some_and(|prefix| row.key.starts_with(prefix))
            {
                return false;
            }
            closed = row.is_closed_prefix().then(|| row.key.clone());
            true
        })
    }

    /// Returns the keys under `prefix` that have only the trace of an erasure.
    pub(super) fn traces_under(&self, prefix: &Bytes) -> BTreeSet<Bytes> {
        let mut keys = self.keys_under(prefix);
        keys.retain(|key| self.rows[key].is_trace_of_erasure());
        keys
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Arc<Row>> {
        self.rows.get(key)
    }

    pub(crate) fn keys_under(&self, prefix: &Bytes) -> BTreeSet<Bytes> {
        let keys = self
            .rows
            .range(prefix.clone()..)
            .map(|(key, _)| key.clone());
        keys.take_while(|key| key.starts_with(prefix)).collect()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.is_loaded && !self.is_cut
    }

    /// Stores `row`, unless a listing has already brought a later version.
    pub(crate) fn insert(&mut self, row: Arc<Row>, bytes_max: usize) {
        if self.get(&row.key).is_some_and(|old| old.is_after(&row)) {
            return;
        }

        self.remove(&row.key);
        if row.is_absent() {
            return;
        }
        if self.bytes + row.bytes() > bytes_max {
            self.is_cut = true;
            return;
        }

        self.bytes += row.bytes();
        self.rows.insert(row.key.clone(), row);
    }

    /// Erases the value of a row. An erasure writes no version, so the row keeps the signers and
    /// the time of its write.
    pub(crate) fn forget(&mut self, erasure: &Row, bytes_max: usize) {
        let old = self.get(&erasure.key);
        if old.is_some_and(|old| old.is_after(erasure)) {
            return;
        }

        let row = Row {
            height: old.and_then(|old| old.height),
            time_us: old.and_then(|old| old.time_us),
            erased_at_us: erasure.time_us,
            signers: old.map(|old| old.signers.clone()).unwrap_or_default(),
            people: old.map(|old| old.people.clone()).unwrap_or_default(),
            ..erasure.clone()
        };
        self.insert(Arc::new(row), bytes_max);
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        if let Some(old) = self.rows.remove(key) {
            self.bytes -= old.bytes();
        }
    }
}

impl LocalCopy {
    /// Returns the present rows of the `completed` keys, which lack what has been erased since.
    pub(super) fn take_completed(&mut self) -> Vec<Item> {
        let mut items = Vec::new();
        for key in mem::take(&mut self.completed) {
            let space = self.book.name_for(&key);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirror::row::Body;

    #[test]
    fn a_later_write_replaces_an_inherited_row_that_has_a_greater_height() {
        let row = |time_us, height| {
            Arc::new(Row {
                key: Bytes::from_static(b"packs/1"),
                body: Body::Text(Bytes::new()),
                height: Some(height),
                time_us: Some(time_us),
                erased_at_us: None,
                follows_erasure: false,
                signers: Vec::new(),
                people: Vec::new(),
                hidden_fields: Vec::new(),
                breach: None,
                missing_uploads: 0,
            })
        };

        let mut table = Table::default();
        for (time_us, height, stored_height) in [(100, 40, 40), (300, 5, 5), (200, 4, 5)] {
            table.insert(row(time_us, height), usize::MAX);
            let stored = table.get(b"packs/1").expect("a row");
            assert_eq!(stored.height, Some(stored_height));
        }
    }
}
