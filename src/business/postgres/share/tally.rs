//! Finds the differences between a table and its rows on the ledger while both keep changing.
//!
//! A comparison has three inputs: a listing of the ledger, the chunks of a scan of the table, and
//! the changes that the stream delivers from the start of the comparison. The caller passes in the
//! whole listing before the first chunk, and each chunk only after the stream has delivered every
//! transaction that the chunk reflects. A row that the stream has written is already correct, and
//! the chunk, which may be older, is ignored for that row. Every other row has not changed since
//! the start, so any chunk has its current value. This is the watermark method of "DBLog: A
//! Watermark Based Change-Data-Capture Framework" (Andreakis and Papapanagiotou, 2020).
//!
//! The tally holds the key and a digest of each listed row, which is less than every member holds
//! for it. If the stream carries all updates, the tally does not remember rows that it has seen
//! only in a scanned chunk, so a first copy needs no memory for each row. Such a row cannot change
//! or move without being streamed, and the first scan therefore finds it exactly once.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::rows::Digest;

/// What to do with a scanned row.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Correct,
    Missing,
    Changed,
    /// The row on the ledger is correct except for the values at these places.
    Incomplete(Vec<usize>),
}

#[derive(Debug)]
enum State {
    /// The ledger has this digest, or a value that must be replaced, and no chunk has had the row.
    Listed(Option<Digest>),
    Correct,
    /// The stream has written the row, but omitted its long values at the places `holes`.
    Incomplete {
        holes: Vec<usize>,
        /// The WAL position at which the row got this key. A chunk that was read earlier can have
        /// another row under it.
        moved_at: u64,
        /// The last pass during which the stream wrote the row.
        written_in: u32,
    },
}

/// The state of one comparison.
#[derive(Default)]
pub(super) struct Tally {
    /// The number of scans of the table that have finished.
    pass: u32,
    rows: HashMap<String, State>,
    /// For a table without a key: the listed rows that no chunk has had, by digest.
    unmatched: HashMap<Option<Digest>, Vec<String>>,
    /// For a table without a key: the number of streamed rows that no chunk has had, by their
    /// digest and the [offset](Self::offset) of their transaction.
    inserted: BTreeMap<(Digest, i32), usize>,
    inserted_keys: HashSet<String>,
    /// A transaction ID above those of all transactions that had ended when the comparison started.
    first_xid: u32,
    /// Whether the stream carries the table's updates and deletions.
    streams_updates: bool,
    /// Whether a row has been scanned without being remembered.
    has_omitted_rows: bool,
}

impl Tally {
    pub(super) fn new(first_xid: u32, streams_updates: bool) -> Self {
        Self {
            first_xid,
            streams_updates,
            ..Self::default()
        }
    }

    /// Returns the number of keys that the tally holds, not counting listed rows without a key.
    pub(super) fn keys_count(&self) -> usize {
        self.rows.len() + self.inserted_keys.len()
    }

    pub(super) fn listed(&mut self, key: String, digest: Option<Digest>) {
        self.rows.entry(key).or_insert(State::Listed(digest));
    }

    /// Records that the stream has written or deleted the whole row `key`.
    pub(super) fn streamed(&mut self, key: &str) {
        self.rows.insert(key.into(), State::Correct);
    }

    /// Records that the stream has written the row `key`, and that its values at `holes` were taken
    /// from the ledger's row `old_key`, if there was one. `is_found` says whether the ledger had
    /// that row, and `lsn` is the position of the commit.
    pub(super) fn streamed_in_part(
        &mut self,
        old_key: Option<&str>,
        is_found: bool,
        key: &str,
        holes: &[usize],
        lsn: u64,
    ) {
        let mut holes = holes.to_vec();
        let mut moved_at = 0;
        match old_key.and_then(|old_key| self.rows.get(old_key)) {
            Some(State::Correct) => holes.clear(),
            // The listing is complete and lacks the row, so a chunk has put it on the ledger.
            None if is_found && self.has_omitted_rows => holes.clear(),
            Some(State::Incomplete {
                holes: before,
                moved_at: from,
                ..
            }) => {
                holes.retain(|place| before.contains(place));
                moved_at = *from;
            }
            Some(State::Listed(_)) | None => {}
        }

        if old_key != Some(key) {
            moved_at = lsn;
        }

        let state = if holes.is_empty() {
            State::Correct
        } else {
            State::Incomplete {
                holes,
                moved_at,
                written_in: self.pass,
            }
        };
        self.rows.insert(key.into(), state);
    }

    /// Judges a row of a chunk that was read after the WAL position `read_at`. The caller must make
    /// the ledger's row correct.
    pub(super) fn scanned(
        &mut self,
        key: &str,
        digest: impl FnOnce() -> Digest,
        read_at: u64,
    ) -> Verdict {
        let Some(state) = self.rows.get_mut(key) else {
            if !self.streams_updates {
                self.streamed(key);
            } else if self.pass > 0 {
                return Verdict::Correct;
            } else {
                self.has_omitted_rows = true;
            }
            return Verdict::Missing;
        };

        let verdict = match state {
            State::Incomplete { moved_at, .. } if *moved_at >= read_at => {
                return Verdict::Correct;
            }
            State::Incomplete { holes, .. } => Verdict::Incomplete(std::mem::take(holes)),
            State::Listed(listed) if *listed != Some(digest()) => Verdict::Changed,
            State::Listed(_) | State::Correct => Verdict::Correct,
        };
        *state = State::Correct;
        verdict
    }

    /// Ends a scan, and returns whether another one is needed.
    ///
    /// An update can move a row from a page that the scan has not reached to one that it has
    /// passed. That matters if the stream omitted some of the row's values, or if the stream does
    /// not carry updates. In the second case, a row counts as deleted only after two scans.
    pub(super) fn end_pass(&mut self) -> bool {
        let pass = self.pass;
        self.pass += 1;
        self.rows.values().any(|state| match state {
            State::Incomplete { written_in, .. } => *written_in == pass,
            State::Listed(_) => !self.streams_updates && pass == 0,
            State::Correct => false,
        })
    }

    /// Returns the keys of the ledger's rows that no chunk has had.
    pub(super) fn leftovers(&mut self) -> Vec<String> {
        let mut keys: Vec<String> = self.unmatched.drain().flat_map(|(_, keys)| keys).collect();
        for (key, state) in &mut self.rows {
            if !matches!(state, State::Correct) {
                *state = State::Listed(None);
                keys.push(key.clone());
            }
        }

        keys.sort_unstable();
        keys
    }

    /// Returns whether the stream has written `key` since it was found to be a leftover.
    pub(super) fn is_streamed(&self, key: &str) -> bool {
        !matches!(self.rows.get(key), Some(State::Listed(_)) | None)
    }

    pub(super) fn listed_without_key(&mut self, key: String, digest: Option<Digest>) {
        if !self.inserted_keys.contains(&key) {
            self.unmatched.entry(digest).or_default().push(key);
        }
    }

    /// Records that the transaction `xid` has inserted a row into a table without a key.
    pub(super) fn streamed_without_key(&mut self, key: String, digest: Digest, xid: u32) {
        *self.inserted.entry((digest, self.offset(xid))).or_default() += 1;
        self.inserted_keys.insert(key);
    }

    /// Judges a row of a table without a key, which the transaction `xmin` wrote before
    /// `next_xid` was assigned.
    ///
    /// Equal rows can only be counted. A row that was inserted during the comparison may or may not
    /// be scanned, so it must not be mistaken for an equal older row that the ledger lacks.
    pub(super) fn scanned_without_key(
        &mut self,
        digest: Digest,
        xmin: u32,
        next_xid: u32,
    ) -> Verdict {
        // A frozen row keeps its ID, which seems to lie in the future once the IDs have wrapped.
        let offset = match self.offset(xmin) {
            offset if offset < self.offset(next_xid) => offset,
            _ => i32::MIN,
        };

        // The stream names only top-level transactions, whose subtransactions have later IDs.
        let mut candidates = self.inserted.range((digest, i32::MIN)..=(digest, offset));
        let writer = candidates.next_back().map(|((_, writer), _)| *writer);
        let is_streamed = writer.is_some_and(|writer| writer == offset || offset >= 0);
        let listed = self.unmatched.get_mut(&Some(digest));
        let is_listed = !is_streamed && listed.and_then(Vec::pop).is_some();

        if !is_listed && let Some(writer) = writer {
            let count = self.inserted.remove(&(digest, writer)).unwrap_or_default();
            if count > 1 {
                self.inserted.insert((digest, writer), count - 1);
            }
        }

        let is_found = is_listed || writer.is_some();
        if is_found {
            Verdict::Correct
        } else {
            Verdict::Missing
        }
    }

    /// Returns the distance of `xid` from the start of the comparison, which is negative if it is
    /// older.
    fn offset(&self, xid: u32) -> i32 {
        xid.wrapping_sub(self.first_xid).cast_signed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Digest = [1; 16];
    const NEW: Digest = [2; 16];

    #[test]
    fn a_row_that_the_stream_wrote_is_neither_overwritten_nor_deleted() {
        let mut tally = Tally::new(0, true);
        tally.streamed("streamed");
        for key in ["streamed", "equal", "changed", "gone", "returns"] {
            tally.listed(key.into(), Some(OLD));
        }
        assert_eq!(tally.scanned("streamed", || NEW, 5), Verdict::Correct);
        assert_eq!(tally.scanned("equal", || OLD, 5), Verdict::Correct);
        assert_eq!(tally.scanned("changed", || NEW, 5), Verdict::Changed);
        assert_eq!(tally.scanned("new", || NEW, 5), Verdict::Missing);
        assert!(!tally.end_pass());
        assert_eq!(tally.leftovers(), ["gone", "returns"]);
        tally.streamed("returns");
        assert!(tally.is_streamed("returns") && !tally.is_streamed("gone"));
    }

    #[test]
    fn only_the_values_that_every_update_omitted_are_taken_from_a_chunk() {
        let mut tally = Tally::new(0, true);
        tally.streamed_in_part(Some("a"), true, "a", &[1, 2], 7);
        tally.streamed_in_part(Some("a"), true, "a", &[2, 3], 7);
        assert_eq!(tally.scanned("a", || OLD, 5), Verdict::Incomplete(vec![2]));
        tally.streamed_in_part(Some("b"), true, "moved", &[1], 7);
        assert_eq!(tally.scanned("moved", || OLD, 5), Verdict::Correct);
        assert!(tally.end_pass());
        assert_eq!(
            tally.scanned("moved", || OLD, 8),
            Verdict::Incomplete(vec![1])
        );
        assert!(!tally.end_pass());
        assert!(tally.leftovers().is_empty());
    }

    #[test]
    fn a_first_copy_remembers_scanned_rows_only_if_updates_are_not_streamed() {
        for (streams_updates, remembered) in [(true, 0), (false, 2)] {
            let mut tally = Tally::new(0, streams_updates);
            for key in ["a", "b"] {
                assert_eq!(tally.scanned(key, || OLD, 5), Verdict::Missing);
            }
            assert_eq!(tally.keys_count(), remembered);
            tally.streamed_in_part(Some("a"), true, "a", &[1], 7);
            tally.streamed_in_part(Some("unread"), false, "unread", &[1], 7);
            assert!(tally.end_pass());
            let verdicts = ["a", "b", "unread"].map(|key| tally.scanned(key, || OLD, 8));
            let incomplete = Verdict::Incomplete(vec![1]);
            assert_eq!(verdicts, [Verdict::Correct, Verdict::Correct, incomplete]);
            assert!(!tally.end_pass() && tally.leftovers().is_empty());
        }
    }

    #[test]
    fn equal_rows_without_a_key_are_counted_across_the_wraparound_of_transaction_ids() {
        let mut tally = Tally::new(u32::MAX, true);
        tally.streamed_without_key("7".into(), OLD, 4);
        tally.streamed_without_key("8".into(), OLD, 5);
        for (key, digest) in [("1", OLD), ("2", NEW), ("7", OLD)] {
            tally.listed_without_key(key.into(), Some(digest));
        }
        let verdicts =
            [4, u32::MAX - 9, u32::MAX - 8].map(|it| tally.scanned_without_key(OLD, it, 9));
        assert_eq!(
            verdicts,
            [Verdict::Correct, Verdict::Correct, Verdict::Missing]
        );
        assert_eq!(tally.leftovers(), ["2"]);
    }

    #[test]
    fn a_streamed_row_without_a_key_is_not_mistaken_for_an_equal_older_row() {
        // The comparison starts at transaction 100, and the chunk is read before 120.
        for (streamed_by, xmin, want) in [
            (90, 90, Verdict::Correct),
            (90, 110, Verdict::Correct),
            (105, 106, Verdict::Correct),
            (90, 80, Verdict::Missing),
            (110, 105, Verdict::Missing),
            (105, 1 << 30, Verdict::Missing),
        ] {
            let mut tally = Tally::new(100, true);
            tally.streamed_without_key("7".into(), OLD, streamed_by);
            let verdict = tally.scanned_without_key(OLD, xmin, 120);
            assert_eq!(verdict, want, "{streamed_by} and {xmin}");
            assert_eq!(tally.scanned_without_key(OLD, 50, 120), Verdict::Missing);
        }
    }
}
