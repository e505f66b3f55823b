//! What engines that live for one view have saved, until a block certificate covers it.
//!
//! Source: `docs/reference/formats.md`. In: records of an engine. Out: records of the log, and the
//! same back. Holds: each has a number, so it stands once and in its order however often it was
//! saved again. Elsewhere: reading the log (`log_replay`), running the engine (`hosted`).

use bytes::{Buf, Bytes};

use super::contract::Record;
use crate::committee::{Height, ViewId};
use crate::consensus::JournalRecord;

/// Tells an entry from the record of an engine that knows no views.
const MAGIC: &[u8] = b"consort/journal";

/// The journal of one owner in one view.
#[derive(Debug)]
pub(crate) struct Journal {
    owner: Owner,
    view: ViewId,
    next: u64,
    entries: Vec<Entry>,
}

impl Journal {
    /// Takes what is its own out of what the log gave back.
    pub(crate) fn new(owner: Owner, view: ViewId, restored: &[Bytes]) -> Self {
        let entries = restored.iter().filter_map(Entry::from_bytes);
        let entries = entries.filter(|entry| (entry.owner, entry.view) == (owner, view));
        let entries: Vec<Entry> = entries.collect();
        Self {
            owner,
            view,
            next: entries.last().map_or(0, |last| last.number + 1),
            entries,
        }
    }

    /// Keeps `record`, and gives what to save.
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

    /// The certificate of `height` was saved: records up to that place are dropped.
    pub(crate) fn settle(&mut self, height: Height) {
        self.entries.retain(|entry| entry.place > height.0);
    }

    /// What was appended and is kept, in order.
    pub(crate) fn contents(&self) -> Vec<Bytes> {
        self.entries.iter().map(|one| one.bytes.clone()).collect()
    }

    /// The same, to be saved again.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        self.entries.iter().map(Entry::to_record)
    }
}

/// Whose journal it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    /// The group engine's.
    Group = 0,
    /// That of its host.
    Gate = 1,
    /// That of the engine which orders inside the committee.
    Committee = 2,
}

/// One record, as it stands in [`Record::Engine`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) owner: Owner,
    pub(crate) view: ViewId,
    pub(crate) number: u64,
    pub(crate) place: u64,
    pub(crate) bytes: Bytes,
}

impl Entry {
    /// None for any other bytes.
    pub(crate) fn from_bytes(bytes: &Bytes) -> Option<Self> {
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
