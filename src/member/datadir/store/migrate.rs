//! Reads and converts the superseded layouts of the local database.
//!
//! A database is never rewritten as a whole, so a member may still hold any of these:
//!
//! - The application's entries as single rows of the table `state`. The next merge turns them into
//!   a sorted run.
//! - Rows of results in the general encoding. They are read as they are, until they are pruned.
//! - Long results in full among the rows of their block. They are found through [`InlineResults`].
//!
//! The entries of a paged application need no code here. If they are not an image in the current
//! layout, startup loads them as it would any other, and `saved_state` saves a whole image.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use consortium_blocks::codec;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_replica::Outcome;
use consortium_storage::{Direction, Range, Row, TableError, Tables};

use super::index::{IndexError, RESULT_ROWS_AT_ONCE, RESULTS, STATE, StoredResult, damaged};
use super::long_results::is_long;
use super::pages::pages;
use super::result_rows::{decode_results, encode, expiry};

/// The cache of row locations is cleared when it has more entries than this, which take a few
/// megabytes.
const RESULTS_MAX: usize = 32_768;

/// The number of rows that one scan reads from [`STATE`], the table of the old database format.
const OLD_ROWS_TOGETHER: usize = 16;
/// Rows in the old database format may be long, so converting them pauses after this many bytes.
const OLD_BYTES_AT_ONCE: usize = 4 << 20;

/// Maps a result's digest to the key of a database row that contains the result.
type RowKeys = HashMap<Digest, Vec<u8>>;

/// The locations of the long results that are stored in full among the rows of their block.
///
/// Such a block can take tens of megabytes, and a client that resubmits transactions can ask for
/// up to 256 results, from any blocks and in any order. We therefore scan each block once and note
/// which row contains which result. A lookup then decodes only that row.
#[derive(Default)]
pub struct InlineResults(Mutex<HashMap<Height, RowKeys>>);

impl InlineResults {
    /// Returns the result with this digest, if a row of the block at `height` contains all of it.
    pub fn load(
        &self,
        tables: &dyn Tables,
        height: Height,
        digest: &Digest,
    ) -> Result<Option<Outcome>, IndexError> {
        let Some(key) = self.row_key(tables, height, digest)? else {
            return Ok(None);
        };

        // The block may have been pruned since it was scanned.
        let Some(row) = tables.get(RESULTS, &key)? else {
            return Ok(None);
        };

        let mut all = decode_results(&row)?
            .into_iter()
            .map(|result| result.executed);
        let whole =
            all.find(|executed| executed.outcome_digest == *digest && is_long(&executed.outcome));
        Ok(whole.map(|executed| executed.outcome))
    }

    fn row_key(
        &self,
        tables: &dyn Tables,
        height: Height,
        digest: &Digest,
    ) -> Result<Option<Vec<u8>>, IndexError> {
        // The lock is held during a scan, so that only one runs at a time.
        let mut blocks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(keys) = blocks.get(&height) {
            return Ok(keys.get(digest).cloned());
        }

        let keys = scan(tables, height)?;
        let key = keys.get(digest).cloned();
        if !keys.is_empty() {
            let cached: usize = blocks.values().map(HashMap::len).sum();
            if cached + keys.len() > RESULTS_MAX {
                blocks.clear();
            }
            blocks.insert(height, keys);
        }

        Ok(key)
    }
}

fn scan(tables: &dyn Tables, height: Height) -> Result<RowKeys, IndexError> {
    let mut keys = RowKeys::new();
    let range = Range::prefix(&height.0.to_be_bytes());
    for page in pages(tables, RESULTS, range, RESULT_ROWS_AT_ONCE) {
        for (key, row) in page? {
            for result in decode_results(&row)? {
                if is_long(&result.executed.outcome) {
                    keys.insert(result.executed.outcome_digest, key.clone());
                }
            }
        }
    }

    Ok(keys)
}

/// Returns whether the rows of the block at `height` contain a long result in full.
pub fn has_inline_results(tables: &dyn Tables, height: Height) -> Result<bool, IndexError> {
    Ok(!scan(tables, height)?.is_empty())
}

/// Decodes a row of results in the old format.
pub(super) fn decode_old_results(row: &[u8]) -> Result<Vec<StoredResult>, IndexError> {
    let decoded = codec::decode(row, codec::ENCODED_BYTES_MAX);
    decoded.map_err(|error| damaged("a row of results".into(), error))
}

/// Converts a row of results to the current format. An unreadable row is left unchanged.
pub fn renew_results(key: &[u8], row: &mut Vec<u8>) {
    if let Some(height) = key.first_chunk()
        && expiry(row).is_none()
        && let Ok(kept) = decode_results(row)
    {
        *row = encode(Height(u64::from_be_bytes(*height)), &kept);
    }
}

/// Passes rows of [`STATE`] to `take`, starting at the key `from`, until it has read about `most`
/// rows or 4 MiB. Returns the key at which to continue, or `None` at the end.
pub(crate) fn old_rows(
    tables: &dyn Tables,
    from: &[u8],
    most: usize,
    mut take: impl FnMut(Row),
) -> Result<Option<Vec<u8>>, TableError> {
    let mut range = Range::starting_at(from);
    let mut count = 0;
    let mut bytes = 0;
    while count < most && bytes < OLD_BYTES_AT_ONCE {
        let rows = tables.scan(STATE, &range, Direction::Forward, OLD_ROWS_TOGETHER)?;
        let Some((last, _)) = rows.last() else {
            return Ok(None);
        };
        range.from = [last, &[0][..]].concat();

        count += rows.len();
        let lengths = rows.iter().map(|(key, value)| key.len() + value.len());
        bytes += lengths.sum::<usize>();
        rows.into_iter().for_each(&mut take);
    }

    Ok(Some(range.from))
}
