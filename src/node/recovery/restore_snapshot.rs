//! Tables out of a snapshot: what a member starts from whose log does not reach back to genesis.
//!
//! In: a certified snapshot in the snapshot store. Out: tables that stand at its height, the ledger
//! and the application there.
//! Holds: the tables say where they stand once everything else is in them, so a start that is cut
//! off begins again; the state is the one that the checkpoint names.
//! Elsewhere: what the log has above it (`recovery`).

use std::collections::BTreeMap;

use super::predecessor_state::PredecessorState;
use super::{Opening, Start};
use crate::application::Application;
use crate::blocks::codec;
use crate::committee::Height;
use crate::consortium::Ledger;
use crate::consortium::ledger::RestoreError;
use crate::consortium::snapshot::Content;
use crate::node::store::index::{self, Kept};
use crate::node::store::receipt_tiles;
use crate::node::store::result_rows::result_rows;
use crate::node::store::snapshot_store::{Held, SnapshotStore, UnreadableError};
use crate::node::store::state_runs::StateRuns;
use crate::node::store::table_writer::{Files, STANDING, Standing, thin_out};
use crate::storage::{Batch, Position, Range, TableError, Tables};

/// What filters of the log call this module, wherever it stands.
const LOG_TARGET: &str = "consortium::node::rebase";

/// Rows that are committed together, and bytes.
const ROWS_AT_ONCE: usize = 8192;
const BYTES_AT_ONCE: usize = 16 << 20;
/// What one of the application's entries takes in memory beside its bytes.
const ENTRY_BYTES: usize = 128;

/// Why a snapshot makes no tables.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreSnapshotError {
    /// The tables failed.
    #[error(transparent)]
    Tables(#[from] TableError),
    /// The snapshot cannot be read.
    #[error(transparent)]
    Snapshot(#[from] UnreadableError),
    /// It makes no ledger.
    #[error(transparent)]
    Ledger(#[from] RestoreError),
    /// The start was ended meanwhile; the tables say that they are empty, or are as they were.
    #[error("ended before it was restored")]
    Ended,
}

/// Fills `tables` from the snapshot `held`; whatever they held is gone.
///
/// Errors: [`RestoreSnapshotError`]; the tables are as they were, or say that they are empty.
pub(crate) fn restore_snapshot(
    opening: &Opening<'_>,
    tables: &dyn Tables,
    snapshot_store: &SnapshotStore,
    held: &Held,
) -> Result<Start, RestoreSnapshotError> {
    let (height, bytes) = (held.taken.height, held.taken.bytes);
    tracing::info!(target: LOG_TARGET, %height, bytes, "starting from a snapshot");
    opening.progress.log_replay(height, bytes);
    let mut application = opening.application();
    let chain = opening.genesis.chain();
    let go_on = |bytes| {
        opening.progress.restored(bytes);
        !opening.progress.is_ended()
    };
    let content = snapshot_store.restore(held, &chain, &mut *application, &go_on);
    waited_for(opening)?;
    let content = content?;
    let (ledger, _) = ledger(opening, content.clone())?;
    let tip = ledger.tip();
    if let Some(root) = tip.state {
        application.retain(tip.height.0, &root);
    }
    clear_tables(tables)?;
    fill(opening, tables, &content, &*application)?;
    Ok(Start {
        ledger,
        application,
        is_fresh: false,
        saved: Position { file: 0, offset: 0 },
        files: Files {
            base: base_of(&content),
            pruned: base_of(&content),
            ..Files::default()
        },
    })
}

/// Errors: [`RestoreSnapshotError::Ended`].
fn waited_for(opening: &Opening<'_>) -> Result<(), RestoreSnapshotError> {
    match opening.progress.is_ended() {
        true => Err(RestoreSnapshotError::Ended),
        false => Ok(()),
    }
}

/// See [`Standing::base`].
fn base_of(content: &Content) -> (Height, u64) {
    let tip = &content.parts.tip;
    (tip.height, tip.receipts.size)
}

/// The ledger that a snapshot's part makes.
fn ledger(opening: &Opening<'_>, content: Content) -> Result<(Ledger, Height), RestoreError> {
    let Content {
        parts,
        register,
        memory,
    } = content;
    let height = parts.tip.height;
    let ledger = Ledger::restore(opening.genesis, parts, Some(register), memory)?;
    let ledger = match opening.carried.map(PredecessorState::names) {
        Some(names) => ledger.inheriting(names),
        None => ledger,
    };
    Ok((ledger, height))
}

/// Deletes every row. After a crash in between, the tables count as empty.
pub(super) fn clear_tables(tables: &dyn Tables) -> Result<(), TableError> {
    let mut first = Batch::new();
    first.delete(index::META, STANDING);
    tables.commit(first)?;
    tables.flush()?;
    // Nothing says any more where the tables stand: whatever a kill leaves goes at the next start.
    let all = super::TABLES.map(|table| (table, Range::all()));
    thin_out(tables, all)?;
    let mut rest = Batch::new();
    for table in crate::node::recovery::TABLES {
        rest.delete_range(table, Range::all());
    }
    tables.commit(rest)
}

fn fill(
    opening: &Opening<'_>,
    tables: &dyn Tables,
    content: &Content,
    application: &dyn Application,
) -> Result<(), RestoreSnapshotError> {
    let mut runs = StateRuns::open(tables)?;
    let (mut entries, mut bytes) = (Vec::new(), 0);
    let mut batch = Batch::new();
    for (key, value) in application.entries() {
        bytes += key.len() + value.len() + ENTRY_BYTES;
        entries.push((key, Some(value)));
        if bytes >= BYTES_AT_ONCE {
            runs.add(std::mem::take(&mut entries), &mut batch);
            tables.commit(std::mem::take(&mut batch))?;
            bytes = 0;
            waited_for(opening)?;
        }
    }
    runs.add(entries, &mut batch);
    let span = u64::from(opening.genesis.parameters.expiry_blocks_max);
    let mut results: BTreeMap<Height, Vec<Kept>> = BTreeMap::new();
    for ((client, client_sequence), executed) in &content.memory {
        // Where a start looks for it as long as it is remembered, though it was repeated since.
        let at = executed.height.max(executed.expiry.minus(span));
        results.entry(at).or_default().push(Kept {
            client: *client,
            client_sequence: *client_sequence,
            executed: executed.clone(),
            place: None,
        });
    }
    for (height, kept) in &results {
        for (key, row) in result_rows(*height, kept) {
            bytes += row.len();
            batch.put(index::RESULTS, key, row);
        }
        if batch.len() >= ROWS_AT_ONCE || bytes >= BYTES_AT_ONCE {
            tables.commit(std::mem::take(&mut batch))?;
            bytes = 0;
            waited_for(opening)?;
        }
    }
    for (key, row) in content.register.to_table_rows() {
        batch.put(index::META, key, row);
    }
    for (level, index, node) in content.parts.frontier.placed() {
        batch.put(
            receipt_tiles::TILES,
            receipt_tiles::pin_key(level, index),
            node.0,
        );
    }
    let standing = Standing {
        parts: content.parts.clone(),
        saved: (0, 0),
        open: Vec::new(),
        needed: Vec::new(),
        base: base_of(content),
        settled: 0,
        pruned: base_of(content),
    };
    batch.put(index::META, STANDING, codec::encode(&standing));
    tables.commit(batch)?;
    Ok(tables.flush()?)
}
