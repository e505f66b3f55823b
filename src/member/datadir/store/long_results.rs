//! Stores each long result once, however many transactions returned it.
//!
//! An ordered read is a few bytes long, but its result is the whole value. The rows of a block
//! (`result_rows`) therefore contain only what the ledger remembers of a result: its first
//! [`OUTCOME_BYTES_MAX`] bytes and its digest. Longer results are kept in a table of their own,
//! with at least two rows for each:
//!
//! ```text
//! 'h' digest     the last height that returned it (u64, big-endian), which decides its pruning
//! 'v' digest     its code (u16, little-endian) and its bytes, as far as they fit into a row
//! 'v' digest n   the next bytes, where n (u32, big-endian) counts from 1
//! ```
//!
//! The height has its own row so that returning a result again does not rewrite its bytes. Rows
//! of old blocks may contain whole results, which `migrate` finds.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_replica::{Applied, Executed, OUTCOME_BYTES_MAX, Outcome, Verdict};
use consortium_storage::{Batch, Range, TableError, Tables, VALUE_BYTES_MAX};

use super::index::LONG_RESULTS;
use super::pages::pages;

const HEIGHT: u8 = b'h';
const VALUE: u8 = b'v';
/// Results are committed in batches of about this size, because a commit copies them in memory.
const COMMIT_BYTES: usize = 4 << 20;
/// The number of rows that pruning reads at once. Each of these rows gives the last height at which
/// one result was returned.
const ROWS_AT_ONCE: usize = 1024;

/// A long transaction result, and the height of the last block in which a transaction returned it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LongResult {
    pub(crate) outcome: Outcome,
    pub(crate) height: Height,
}

/// Long results by their digest.
pub(crate) type LongResults = BTreeMap<Digest, LongResult>;

/// Returns the distinct long results of a block.
pub fn of_block(applied: &Applied) -> LongResults {
    let mut found = LongResults::new();
    for answer in &applied.answers {
        if let Verdict::Executed(executed) = &answer.verdict
            && is_long(&executed.outcome)
        {
            let outcome = executed.outcome.clone();
            let height = executed.height;
            found.insert(executed.outcome_digest, LongResult { outcome, height });
        }
    }

    found
}

/// Returns whether `outcome` is longer than the prefix that the ledger keeps for answering
/// duplicate submissions.
pub fn is_long(outcome: &Outcome) -> bool {
    outcome.bytes.len() > OUTCOME_BYTES_MAX
}

/// Returns whether this record of an executed transaction has only the start of the result.
pub fn is_truncated(executed: &Executed) -> bool {
    let outcome = &executed.outcome;
    outcome.bytes.len() == OUTCOME_BYTES_MAX && outcome.digest() != executed.outcome_digest
}

/// Commits `results`. This must precede the commit of the rows that refer to them.
pub(crate) fn store(tables: &dyn Tables, results: &LongResults) -> Result<(), TableError> {
    let mut batch = Batch::new();
    let mut batch_bytes = 0;
    for (digest, LongResult { outcome, height }) in results {
        let stored = last_height(tables, digest)?;
        if stored.is_none() {
            let whole = [&outcome.code.to_le_bytes()[..], &outcome.bytes].concat();
            batch_bytes += whole.len();
            for (number, piece) in (0..).zip(whole.chunks(VALUE_BYTES_MAX)) {
                batch.put(LONG_RESULTS, piece_key(digest, number), piece.to_vec());
            }
        }
        if stored < Some(*height) {
            batch.put(LONG_RESULTS, key(HEIGHT, digest), height.0.to_be_bytes());
        }

        if batch_bytes >= COMMIT_BYTES {
            tables.commit(std::mem::replace(&mut batch, Batch::new()))?;
            batch_bytes = 0;
        }
    }

    if batch.is_empty() {
        return Ok(());
    }
    tables.commit(batch)
}

/// Returns the stored result with this digest.
pub fn load(tables: &dyn Tables, digest: &Digest) -> Result<Option<Outcome>, TableError> {
    let mut whole = Vec::new();
    for number in 0.. {
        let piece = tables.get(LONG_RESULTS, &piece_key(digest, number))?;
        let piece = piece.unwrap_or_default();
        whole.extend_from_slice(&piece);
        if piece.len() < VALUE_BYTES_MAX {
            break;
        }
    }

    let Some(code) = whole.first_chunk().copied().map(u16::from_le_bytes) else {
        return Ok(None);
    };
    let bytes = Bytes::from(whole).slice(size_of::<u16>()..);
    Ok(Some(Outcome { code, bytes }))
}

/// Returns the height of the last block in which a transaction returned the result with this
/// digest.
pub fn last_height(tables: &dyn Tables, digest: &Digest) -> Result<Option<Height>, TableError> {
    let row = tables.get(LONG_RESULTS, &key(HEIGHT, digest))?;
    Ok(row.and_then(|row| height_in(&row)))
}

/// Deletes the results that no transaction has returned at or above `height`.
pub(crate) fn prune(tables: &dyn Tables, height: Height) -> Result<(), TableError> {
    for page in pages(tables, LONG_RESULTS, Range::prefix(&[HEIGHT]), ROWS_AT_ONCE) {
        let mut batch = Batch::new();
        for (key, row) in page? {
            if height_in(&row) < Some(height) {
                let pieces = [&[VALUE], &key[1..]].concat();
                batch.delete_range(LONG_RESULTS, Range::prefix(&pieces));
                batch.delete(LONG_RESULTS, key);
            }
        }

        if !batch.is_empty() {
            tables.commit(batch)?;
        }
    }

    Ok(())
}

/// Returns the digest in the key of a row, or `None` if the key is malformed.
pub fn digest_in(key: &[u8]) -> Option<Digest> {
    let (kind, rest) = key.split_first()?;
    let (digest, number) = rest.split_first_chunk()?;
    let is_piece = *kind == VALUE && number.len() == size_of::<u32>();
    let is_valid = is_piece || (matches!(*kind, HEIGHT | VALUE) && number.is_empty());
    is_valid.then_some(Digest(*digest))
}

fn piece_key(digest: &Digest, number: u32) -> Vec<u8> {
    let mut key = key(VALUE, digest);
    if number > 0 {
        key.extend(number.to_be_bytes());
    }
    key
}

fn key(kind: u8, digest: &Digest) -> Vec<u8> {
    [&[kind], &digest.0[..]].concat()
}

fn height_in(row: &[u8]) -> Option<Height> {
    Some(Height(u64::from_be_bytes(row.try_into().ok()?)))
}

#[cfg(test)]
mod tests {

    use consortium_storage::Direction;

    use super::*;
    use crate::testing::open_redb;

    #[test]
    fn a_result_that_exceeds_a_row_is_stored_and_pruned_whole() {
        let dir = tempfile::tempdir().expect("a directory");
        let tables = open_redb(dir.path());
        let row_bytes = VALUE_BYTES_MAX - size_of::<u16>();
        for (bytes, pieces) in [(row_bytes, 1), (row_bytes + 1, 2), (2 * VALUE_BYTES_MAX, 3)] {
            let bytes = (0..bytes).map(|index| (index % 251) as u8).collect();
            let outcome = Outcome { code: 7, bytes };
            let digest = outcome.digest();
            let height = Height(1);
            store(&*tables, &[(digest, LongResult { outcome, height })].into()).expect("stored");
            let loaded = load(&*tables, &digest).expect("readable");
            assert_eq!(loaded.map(|outcome| outcome.digest()), Some(digest));

            let scan = || tables.scan(LONG_RESULTS, &Range::all(), Direction::Forward, 10);
            let rows = scan().expect("readable");
            assert_eq!(rows.len(), 1 + pieces);
            assert!(rows.iter().all(|(key, _)| digest_in(key) == Some(digest)));
            prune(&*tables, Height(2)).expect("pruned");
            assert!(scan().expect("readable").is_empty());
        }
    }

    #[test]
    fn a_result_is_stored_once_and_pruned_after_the_last_block_that_returned_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let tables = open_redb(dir.path());
        let [once, again] = [1, 2].map(|byte| Outcome {
            code: byte.into(),
            bytes: vec![byte; 1000].into(),
        });
        // The lower height comes last, as it does when blocks are replayed after a crash.
        for (outcome, height) in [(&once, 3), (&again, 3), (&again, 9), (&again, 4)] {
            let (outcome, height) = (outcome.clone(), Height(height));
            let results = [(outcome.digest(), LongResult { outcome, height })].into();
            store(&*tables, &results).expect("stored");
        }
        for (below, expected) in [(3, vec![&once, &again]), (9, vec![&again]), (10, vec![])] {
            prune(&*tables, Height(below)).expect("pruned");
            let load = |outcome: &Outcome| load(&*tables, &outcome.digest()).expect("readable");
            let left: Vec<Outcome> = [&once, &again].into_iter().filter_map(load).collect();
            assert_eq!(Vec::from_iter(&left), expected, "below {below}");
            let rows = tables.scan(LONG_RESULTS, &Range::all(), Direction::Forward, 10);
            assert_eq!(rows.expect("readable").len(), 2 * left.len());
        }
    }
}
