//! Compares the table of long results with the results that a replay produces.

use std::collections::BTreeMap;

use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::store::index::{LONG_RESULTS, StoredResult, kept, kept_whole};
use consortium_datadir::store::long_results;
use consortium_datadir::store::migrate::has_inline_results;
use consortium_datadir::store::pages::pages;
use consortium_replica::Applied;
use consortium_storage::{Range, TableError, Tables};

use super::row_differences::Difference;

/// The number of rows that are read at once. Each can be as long as a value.
const ROWS_AT_ONCE: usize = 32;

/// The long transaction results that the table must contain. Each has the height of the last block
/// in which a transaction returned it.
#[derive(Default)]
pub(super) struct Expected(BTreeMap<Digest, Height>);

impl Expected {
    /// Notes the long results of a block, and returns what the block's own rows must contain.
    pub(super) fn note(&mut self, tables: &dyn Tables, applied: &Applied) -> Vec<StoredResult> {
        let height = applied.block.header.height;
        let long = long_results::of_block(applied);

        // Ignore a read error here, because it is reported later, when the rows are compared.
        if !long.is_empty() && has_inline_results(tables, height).unwrap_or(false) {
            return kept_whole(applied);
        }

        self.0
            .extend(long.into_keys().map(|digest| (digest, height)));
        kept(applied)
    }

    /// Reports missing, wrong and superfluous long results. Each result is stored with the last
    /// block in which a transaction returned it. If the replay skipped that block, the result is
    /// only checked against its digest.
    pub(super) fn compare(
        &self,
        tables: &dyn Tables,
        was_replayed: impl Fn(Height) -> bool,
        found: &mut Vec<Difference>,
    ) -> Result<(), TableError> {
        let mut report = |key: &[u8], what| {
            found.push(Difference::row(LONG_RESULTS, key.to_vec(), what));
        };

        for (digest, height) in &self.0 {
            if long_results::last_height(tables, digest)? < Some(*height) {
                report(
                    &digest.0,
                    "a result is missing or would be pruned too early",
                );
            }
        }

        for page in pages(tables, LONG_RESULTS, Range::all(), ROWS_AT_ONCE) {
            for (key, _) in page? {
                let Some(digest) = long_results::digest_in(&key) else {
                    report(&key, "the row's key is not a valid key for a stored result");
                    continue;
                };

                let is_intact = long_results::load(tables, &digest)?
                    .is_some_and(|outcome| outcome.digest() == digest);
                let is_expected = long_results::last_height(tables, &digest)?
                    .is_some_and(|last| !was_replayed(last) || self.0.get(&digest) == Some(&last));
                if !is_intact {
                    report(&key, "the result is missing or does not match its digest");
                } else if !is_expected {
                    report(
                        &key,
                        "replaying the log does not produce this result at the height stored with \
                         it",
                    );
                }
            }
        }
        Ok(())
    }
}
