//! The durable journal of a consensus engine that runs for one view.
//!
//! An entry is kept until a block certificate covers its height. Before old log files are deleted,
//! the kept entries are written to the log again, so the log can contain several copies of an
//! entry. Entries are numbered, so that the `log_replay` module can skip the copies and restore the
//! original order.
//!
//! The encoding is in `src/consortium/FORMATS.md`.

use bytes::{Buf, Bytes};
use consortium_committee::{Height, ViewId};
use consortium_consensus::JournalRecord;

use super::contract::Record;

/// The prefix of an encoded journal entry. It distinguishes these per-view entries from the records
/// of engines that run across views, which have no prefix.
const MAGIC: &[u8] = b"consort/journal";

/// The journal that one component (its [`Owner`]) writes during one view.
#[derive(Debug)]
pub(crate) struct Journal {
    owner: Owner,
    view: ViewId,
    next: u64,
    entries: Vec<Entry>,
}

impl Journal {
    /// Creates the journal from the `restored` records that belong to this owner and view.
    pub(crate) fn new(owner: Owner, view: ViewId, restored: &[Bytes]) -> Self {
        let entries: Vec<Entry> = restored
            .iter()
            .filter_map(Entry::from_bytes)
            .filter(|entry| entry.owner == owner && entry.view == view)
            .collect();

        Self {
            owner,
            view,
            next: entries.last().map_or(0, |last| last.number + 1),
            entries,
        }
    }

    /// Appends `record`, and returns the log record that the caller must save.
    pub(crate) fn append(&mut self, record: JournalRecord) -> Record {
        let entry = Entry {
            owner: self.owner,
            view: self.view,
            number: self.next,
            place: record.place,
            bytes: record.bytes,
        };
        self.next += 1;

        let saved = entry.to_record();
        self.entries.push(entry);
        saved
    }

    /// Drops the entries up to `height`, after that height's certificate has been saved.
    pub(crate) fn settle(&mut self, height: Height) {
        self.entries.retain(|entry| entry.place > height.0);
    }

    /// Returns the contents of the retained entries, in order.
    pub(crate) fn contents(&self) -> Vec<Bytes> {
        self.entries
            .iter()
            .map(|entry| entry.bytes.clone())
            .collect()
    }

    /// Returns the retained entries as log records, so that they can be saved again.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        self.entries.iter().map(Entry::to_record)
    }
}

/// The component that writes a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// The group engine, with which all members agree that a block is final.
    Group = 0,
    /// The finality gate, which is the part of the replica that runs the group engine.
    Gate = 1,
    /// The leaderless committee's engine.
    Committee = 2,
}

/// A journal entry, which is stored in a [`Record::Engine`]. `place` is the height at which the
/// entry may be dropped.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    /// The part of the replica that wrote the record.
    pub owner: Owner,
    /// The view in which it was written.
    pub view: ViewId,
    pub(crate) number: u64,
    pub(crate) place: u64,
    /// The contents, which only the owner interprets.
    pub bytes: Bytes,
}

impl Entry {
    /// Decodes an entry, or returns `None` if `bytes` is not one.
    pub fn from_bytes(bytes: &Bytes) -> Option<Self> {
        let mut rest = bytes.slice_ref(bytes.strip_prefix(MAGIC)?);
        let owners = [Owner::Group, Owner::Gate, Owner::Committee];

        Some(Self {
            owner: *owners.get(usize::from(rest.try_get_u8().ok()?))?,
            view: ViewId(rest.try_get_u64_le().ok()?),
            number: rest.try_get_u64_le().ok()?,
            place: rest.try_get_u64_le().ok()?,
            bytes: rest,
        })
    }

    fn to_record(&self) -> Record {
        let numbers = [self.view.0, self.number, self.place].map(u64::to_le_bytes);
        let owner = [self.owner as u8];
        let parts = [MAGIC, &owner, numbers.as_flattened(), &self.bytes];
        Record::Engine(self.place, parts.concat().into())
    }
}
