//! Decides what to do with a row, given what its key holds.

use super::Existing;

/// How a key's newest version relates to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Same,
    Other,
    /// This version or an earlier one was erased.
    Forgotten,
    /// The row differs, and comes from an export without private fields that the importer can read.
    Fuller,
}

/// The action that the import takes for a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Write it, if the key still has this version. A key that was never written has version 0.
    Write { version: u64 },
    /// The key already has the row's value.
    Unchanged,
    /// The key has another value that must stay, or its value was forgotten.
    Keep,
    /// The key has another value, and the user has not said what to do.
    Conflict,
    /// The key has another value, which is newer than the export that the row comes from.
    Outdated,
    /// Writing the row would delete the private fields that were hidden in its export.
    Partial,
    /// The row cannot be written, and the [`Decision`](super::Decision) says why.
    Refused,
}

impl Plan {
    /// These are stored in the spool as the highest numbers, which no version reaches.
    const WITHOUT_VERSION: [Self; 6] = [
        Self::Unchanged,
        Self::Keep,
        Self::Conflict,
        Self::Outdated,
        Self::Partial,
        Self::Refused,
    ];

    /// Returns the plan for a row whose key has `version`. If the row comes from an export,
    /// `exported` is the version that the key had then.
    pub(super) fn of(
        found: Found,
        version: u64,
        exported: Option<u64>,
        existing: Existing,
    ) -> Self {
        let is_newer = exported.is_some_and(|exported| version > exported);
        match (found, existing) {
            (Found::Same, _) => Self::Unchanged,
            // An old file must not bring back what somebody has had erased.
            (Found::Forgotten, _) | (Found::Other | Found::Fuller, Existing::Keep) => Self::Keep,
            (Found::Fuller, _) => Self::Partial,
            (Found::Other, _) if is_newer => Self::Outdated,
            (Found::Other, Existing::Replace | Existing::Update) => Self::Write { version },
            (Found::Other, Existing::Stop) => Self::Conflict,
        }
    }

    /// Returns the version on which the row is written, if it is written.
    pub fn version(self) -> Option<u64> {
        let Self::Write { version } = self else {
            return None;
        };
        Some(version)
    }

    pub(super) fn to_mark(self) -> u64 {
        if let Some(version) = self.version() {
            return version;
        }
        let others = Self::WITHOUT_VERSION.iter();
        u64::MAX - others.take_while(|plan| **plan != self).count() as u64
    }

    pub(super) fn from_mark(mark: u64) -> Self {
        let mut others = Self::WITHOUT_VERSION.into_iter();
        let found = others.find(|plan| plan.to_mark() == mark);
        found.unwrap_or(Self::Write { version: mark })
    }
}
