//! Collects the faults and notes of a verification.
//!
//! At most [`FAULTS_MAX`] faults are kept, and the rest are only counted.

use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_storage::Position;

use super::FAULTS_MAX;

/// The maximum number of notes. There are only about a dozen kinds.
const TABLE_NOTES_MAX: usize = 64;

/// Says at which block a finding is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// The block at this height.
    Height(Height),
    /// The next block after this position in the log.
    At(Position),
    /// The block that refers to this batch, or else the next block after its position.
    Batch(Digest, Position),
    /// The last valid block.
    Tip,
}

/// A fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    /// The path of the file, relative to the data directory.
    pub(super) file: String,
    pub(super) place: Place,
    pub(super) what: String,
}

/// The faults and notes so far.
#[derive(Debug, Default)]
pub(super) struct Findings {
    list: Vec<Finding>,
    beyond: u64,
    notes: Vec<String>,
}

impl Findings {
    /// Adds a fault in `file`.
    pub(super) fn add(&mut self, file: impl Into<String>, place: Place, what: impl Into<String>) {
        if self.list.len() >= FAULTS_MAX {
            self.beyond += 1;
            return;
        }

        self.list.push(Finding {
            file: file.into(),
            place,
            what: what.into(),
        });
    }

    /// Adds a fault in the log record at `position`.
    pub(super) fn at(&mut self, position: Position, height: Height, what: impl std::fmt::Display) {
        let what = format!("record at byte {}: {what}", position.offset);
        self.add(log_file(position.file), Place::Height(height), what);
    }

    /// Adds a note that is not a fault, unless there are too many.
    pub(super) fn note(&mut self, note: impl Into<String>) {
        if self.notes.len() < TABLE_NOTES_MAX {
            self.notes.push(note.into());
        }
    }

    /// Discards the faults found so far. The caller uses this before it adds one fault that is the
    /// cause of all the discarded faults.
    pub(super) fn clear(&mut self) {
        self.list.clear();
        self.beyond = 0;
    }

    /// Returns the faults.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Finding> {
        self.list.iter_mut()
    }

    /// Returns the faults and the notes. A final note gives the number of omitted faults.
    pub(super) fn into_parts(mut self) -> (Vec<Finding>, Vec<String>) {
        if self.beyond > 0 {
            self.notes.push(format!("{} more faults", self.beyond));
        }
        (self.list, self.notes)
    }
}

/// Returns the path of a log file, relative to the data directory.
pub(super) fn log_file(number: u64) -> String {
    format!("log/{number:08}.log")
}
