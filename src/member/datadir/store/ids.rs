//! Stores the ledger's tables of ids in the table `meta`, with one row for each chunk.

use std::sync::Arc;

use consortium_replica::Ledger;
use consortium_replica::ledger::{IdChange, IdChunk, IdFile, IdScope};
use consortium_storage::{Batch, Range, Row, TableError, Tables};

use super::application_entries::UNREAD;
use super::index::META;
use super::pages::pages;

/// The number of rows that are read at once. Each has up to 32 KiB.
const ROWS_AT_ONCE: usize = 128;

/// Returns the start of a table's keys. They sort after all other keys in `meta`.
fn prefix(scope: IdScope) -> &'static [u8] {
    match scope {
        IdScope::Agreed => b"used ids, agreed ",
        IdScope::Local => b"used ids, local ",
    }
}

/// Returns the key of a chunk's row.
pub fn key(scope: IdScope, number: u64) -> Vec<u8> {
    [prefix(scope), &number.to_be_bytes()].concat()
}

/// Returns the rows of one table of ids, in pages. The caller must stop at an error.
pub fn rows(
    tables: &dyn Tables,
    scope: IdScope,
) -> impl Iterator<Item = Result<Vec<Row>, TableError>> {
    pages(tables, META, Range::prefix(prefix(scope)), ROWS_AT_ONCE)
}

/// Adds the net effect of `changes` to `batch`. Most of them replace the same last chunk.
pub(crate) fn put(batch: &mut Batch, mut changes: Vec<IdChange>) {
    // The sort is stable and `dedup_by_key` keeps the first of equal items, so reversing the list
    // keeps the newest change of each chunk.
    changes.reverse();
    changes.sort_by_key(|change| (change.scope, change.number));
    changes.dedup_by_key(|change| (change.scope, change.number));

    for change in changes {
        let key = key(change.scope, change.number);
        match change.chunk {
            Some(chunk) => batch.put(META, key, chunk.to_bytes()),
            None => batch.delete(META, key),
        }
    }
}

/// Gives `ledger` its stored ids, and `file` for their records. The inner error says why the
/// database is unusable. Stops if `should_continue` returns false.
pub fn load(
    tables: &dyn Tables,
    mut ledger: Ledger,
    file: Arc<dyn IdFile>,
    should_continue: &dyn Fn() -> bool,
) -> Result<Result<Ledger, String>, TableError> {
    for scope in [IdScope::Agreed, IdScope::Local] {
        let mut chunks = Vec::new();
        for page in rows(tables, scope) {
            if !should_continue() {
                return Ok(Err(UNREAD.into()));
            }

            for (_, row) in page? {
                let Some(mut chunk) = IdChunk::from_bytes(&row) else {
                    return Ok(Err("a stored chunk of ids is malformed".into()));
                };
                chunk.move_to(&*file);
                chunks.push(Arc::new(chunk));
            }
        }

        ledger = match ledger.with_ids(scope, chunks) {
            Ok(ledger) => ledger,
            Err(error) => return Ok(Err(error.to_string())),
        };
    }

    Ok(Ok(ledger.with_id_file(file)))
}
