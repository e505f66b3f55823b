//! The changes of one table that wait in memory for the next commit.

use std::mem;

use bytes::Bytes;

use super::row::{FORGOTTEN, Row};
use super::table::{Erased, Table, retry};
use crate::Halt;

/// A change of one table that has not been written yet.
pub(super) enum Action {
    Write {
        row: Row,
        in_table: bool,
        in_history: bool,
    },
    Forget {
        stored_key: Bytes,
        in_table: bool,
    },
    /// Discards the versions from before the space was created, as the ledger does.
    ClearHistory,
    /// Deletes the rows from this height on, which a reload has taken from another space.
    DeleteSince(u64),
}

/// Writes `actions` in order, with one statement for each run of writes or erasures.
pub(super) async fn write_actions(table: Table<'_>, actions: &[Action]) -> Result<(), Halt> {
    for run in actions.chunk_by(|a, b| mem::discriminant(a) == mem::discriminant(b)) {
        let mut rows = Vec::new();
        let mut current = Vec::new();
        let mut versions = Vec::new();
        let mut forgotten = Vec::new();
        let mut forgotten_in_table = Vec::new();
        for action in run {
            match action {
                Action::Write {
                    row,
                    in_table,
                    in_history,
                } => {
                    rows.push(row);
                    current.extend(in_table.then_some(row));
                    versions.extend(in_history.then_some(row));
                }
                Action::Forget {
                    stored_key,
                    in_table,
                } => {
                    forgotten.push(&stored_key[..]);
                    forgotten_in_table.extend(in_table.then_some(&stored_key[..]));
                }
                Action::ClearHistory => {
                    let space = table.literal();
                    let clear = format!("DELETE FROM ledger.history WHERE space = {space}");
                    table.client.batch_execute(&clear).await?;
                }
                Action::DeleteSince(height) => {
                    let name = table.qualified();
                    let delete = format!("DELETE FROM {name} WHERE height >= {height}");
                    table.client.batch_execute(&delete).await.map_err(retry)?;
                }
            }
        }

        table.write(&current, false).await?;
        table.record(&versions, false).await?;
        table.want(&rows).await?;
        if !forgotten.is_empty() {
            let in_table = Erased::Keys(&forgotten_in_table);
            let all = Erased::Keys(&forgotten);
            table.erase(in_table, FORGOTTEN).await?;
            table.erase_history(all, FORGOTTEN).await?;
        }
    }
    Ok(())
}
