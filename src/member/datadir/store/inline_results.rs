//! Finds long transaction results in a database that an earlier release wrote.
//!
//! Earlier releases stored each result in full among the rows of its block, so a block of reads can
//! take tens of megabytes. A client that resubmits transactions can ask for up to 256 results, from
//! any blocks and in any order. We therefore scan each block once and note which row contains which
//! result. A lookup then decodes only that row.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_replica::Outcome;
use consortium_storage::{Direction, Range, Tables};

use super::index::{IndexError, RESULT_ROWS_AT_ONCE, RESULTS};
use super::long_results::is_long;
use super::result_rows::decode_results;

/// The cache of row locations is cleared when it has more entries than this, which take a few
/// megabytes.
const RESULTS_MAX: usize = 32_768;

/// Maps a result's digest to the key of a database row that contains the result.
type RowKeys = HashMap<Digest, Vec<u8>>;

/// The locations of the long results in the blocks that have been scanned.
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
    let mut range = Range::prefix(&height.0.to_be_bytes());
    loop {
        let rows = tables.scan(RESULTS, &range, Direction::Forward, RESULT_ROWS_AT_ONCE)?;
        for (key, row) in &rows {
            for result in decode_results(row)? {
                if is_long(&result.executed.outcome) {
                    keys.insert(result.executed.outcome_digest, key.clone());
                }
            }
        }

        let Some((last, _)) = rows.get(RESULT_ROWS_AT_ONCE - 1) else {
            return Ok(keys);
        };
        range.from = [last, &[0][..]].concat();
    }
}
