//! The list of the local database's tables, and the transactions that it remembers at startup.

use consortium_blocks::Parameters;
use consortium_committee::Height;
use consortium_replica::ledger::Memory;
use consortium_storage::{Range, TableError, Tables};

use super::application_entries::UNREAD;
use super::pages::pages;
use super::result_rows::{decode_results, expiry};
use super::table_writer::remembered_from;
use super::{index, receipt_tiles};

/// The names of all tables.
pub const TABLES: [&str; 10] = [
    index::META,
    index::BLOCKS,
    index::CERTIFICATES,
    index::BATCHES,
    index::RESULTS,
    index::SEQUENCES,
    index::STATE,
    receipt_tiles::TILES,
    index::RUNS,
    index::LONG_RESULTS,
];

/// Loads the executed transactions that have not expired at height `tip`. Also returns the highest
/// expiry among them. Stops if `should_continue` returns false.
pub fn remembered(
    tables: &dyn Tables,
    tip: Height,
    parameters: &Parameters,
    should_continue: &dyn Fn() -> bool,
) -> Result<Result<(Memory, Height), String>, TableError> {
    let span = u64::from(parameters.expiry_blocks_max);
    let from = remembered_from(tables, tip, span)?;
    let range = Range::starting_at(&from.0.to_be_bytes());
    let mut entries = Memory::default();
    let mut until = Height(0);

    for page in pages(tables, index::RESULTS, range, index::RESULT_ROWS_AT_ONCE) {
        if !should_continue() {
            return Ok(Err(UNREAD.into()));
        }

        for (_, row) in page? {
            // Most rows contain only expired transactions, so skip them without decoding.
            if expiry(&row).is_some_and(|expiry| expiry < tip) {
                continue;
            }

            let kept = match decode_results(&row) {
                Ok(kept) => kept,
                Err(error) => return Ok(Err(error.to_string())),
            };
            for result in kept
                .into_iter()
                .filter(|result| result.executed.expiry >= tip)
            {
                until = until.max(result.executed.expiry);
                entries.put(&(result.client, result.client_sequence), &result.executed);
            }
        }
    }

    Ok(Ok((entries, until)))
}
