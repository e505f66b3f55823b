//! The changes of one table that wait in memory for the next commit.
//!
//! The table and its history are written in separate savepoints, so that an object of the
//! application that makes one of them fail affects neither the other nor anything else.

use std::mem;

use bytes::Bytes;

use super::displaced::Written;
use super::private::Afterwards;
use super::row::{FORGOTTEN, Row};
use super::table::{Erased, Table};
use crate::Halt;
use crate::apply::fault::{Fault, Trouble};
use crate::apply::history::TIME;

/// A change of one table that has not been written yet.
pub(super) enum Action {
    Write {
        row: Box<Row>,
        in_table: bool,
        in_history: bool,
    },
    Forget {
        stored_key: Bytes,
        in_table: bool,
    },
    /// Removes the erasable fields of a record, because one of its parts has been erased.
    Withhold {
        stored_key: Bytes,
    },
    /// Discards the versions from before the space was created, as the ledger does.
    ClearHistory,
    /// Deletes the rows from this block on, which a reload has taken from another space.
    DeleteSince {
        height: u64,
        time_us: u64,
    },
}

/// What could not be written.
#[derive(Default)]
pub(super) struct Outcome {
    /// Why the table must be paused.
    pub(super) fault: Option<Fault>,
    /// See [`Written::left_out`].
    pub(super) left_out: Option<String>,
    pub(super) has_missed_history: bool,
}

impl Action {
    fn is_for_table(&self) -> bool {
        match self {
            Self::Write { in_table, .. } | Self::Forget { in_table, .. } => *in_table,
            Self::ClearHistory => false,
            Self::Withhold { .. } | Self::DeleteSince { .. } => true,
        }
    }

    fn is_for_history(&self) -> bool {
        match self {
            Self::Write { in_history, .. } => *in_history,
            Self::Forget { .. } | Self::Withhold { .. } | Self::ClearHistory => true,
            Self::DeleteSince { .. } => false,
        }
    }

    fn row(&self) -> Option<&Row> {
        match self {
            Self::Write { row, .. } => Some(row),
            Self::Forget { .. }
            | Self::Withhold { .. }
            | Self::ClearHistory
            | Self::DeleteSince { .. } => None,
        }
    }

    fn forgotten(&self) -> Option<&[u8]> {
        match self {
            Self::Forget { stored_key, .. } | Self::Withhold { stored_key } => Some(stored_key),
            Self::Write { .. } | Self::ClearHistory | Self::DeleteSince { .. } => None,
        }
    }
}

/// Writes `actions` in order. If that fails, it still tries to write the erasures among them.
pub(super) async fn write_actions(table: Table<'_>, actions: &[Action]) -> Result<Outcome, Halt> {
    let mut outcome = Outcome::default();

    let mut changes = Vec::from_iter(actions.iter().filter(|action| action.is_for_table()));
    if !changes.is_empty() {
        match table.isolate(write_table(table, &changes)).await? {
            Ok(left_out) => outcome.left_out = left_out,
            Err(fault) => {
                outcome.fault = Some(fault);
                changes.retain(|action| action.row().is_none());
                // If this fails too, the reload that ends the pause erases the values.
                let _erased = table.isolate(write_table(table, &changes)).await?;
            }
        }
    }

    let mut changes = Vec::from_iter(actions.iter().filter(|action| action.is_for_history()));
    if !changes.is_empty() {
        let written = table.isolate(write_history(table, &changes)).await?;
        if written.is_err() {
            outcome.has_missed_history = true;
            changes.retain(|action| action.row().is_none());
            let erased = table.isolate(write_history(table, &changes)).await?;
            outcome.fault = outcome.fault.or(erased.err());
        }
    }

    let rows = Vec::from_iter(actions.iter().filter_map(Action::row));
    table.want(&rows).await.map_err(Trouble::into_halt)?;
    Ok(outcome)
}

/// Splits `actions` into runs of one kind, each of which needs only one statement.
fn runs<'a, 'b>(actions: &'a [&'b Action]) -> impl Iterator<Item = &'a [&'b Action]> {
    actions.chunk_by(|a, b| mem::discriminant(*a) == mem::discriminant(*b))
}

async fn write_table(table: Table<'_>, actions: &[&Action]) -> Result<Option<String>, Trouble> {
    let mut left_out = None;
    for run in runs(actions) {
        match run[0] {
            Action::Write { .. } => {
                let rows = Vec::from_iter(run.iter().filter_map(|action| action.row()));
                let mut written = Written::default();
                table.write(&rows, false, &mut written).await?;
                left_out = left_out.or(table.finish(written).await?);
            }
            Action::Forget { .. } => {
                let keys = Vec::from_iter(run.iter().filter_map(|action| action.forgotten()));
                table.erase(Erased::Keys(&keys), FORGOTTEN).await?;
            }
            Action::Withhold { .. } => {
                let keys = Vec::from_iter(run.iter().filter_map(|action| action.forgotten()));
                table.withhold(Some(&keys), Afterwards::FetchAgain).await?;
            }
            // The first of a run has the earliest block. An inherited row can have any height.
            Action::DeleteSince { height, time_us } => {
                let name = table.qualified();
                let condition = format!("(time, height) >= ({TIME} {time_us}, {height})");
                table.delete_where(&name, &condition, &[]).await?;
            }
            Action::ClearHistory => {}
        }
    }

    // A table whose columns wait for a change is incomplete until that change has reviewed them.
    if table.space.columns_fault.is_none() {
        table.review_checks().await?;
    }
    Ok(left_out)
}

async fn write_history(table: Table<'_>, actions: &[&Action]) -> Result<(), Trouble> {
    for run in runs(actions) {
        match run[0] {
            Action::Write { .. } => {
                let rows = Vec::from_iter(run.iter().filter_map(|action| action.row()));
                table.record(&rows).await?;
            }
            Action::Forget { .. } => {
                let keys = Vec::from_iter(run.iter().filter_map(|action| action.forgotten()));
                table.erase_history(Erased::Keys(&keys), FORGOTTEN).await?;
            }
            Action::Withhold { .. } => {
                let keys = Vec::from_iter(run.iter().filter_map(|action| action.forgotten()));
                table
                    .withhold_history(Some(&keys), Afterwards::FetchAgain)
                    .await?;
            }
            Action::ClearHistory => table.clear_history().await?,
            Action::DeleteSince { .. } => {}
        }
    }
    Ok(())
}
