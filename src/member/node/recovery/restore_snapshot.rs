//! Restores the ledger, the application and the local database from a certified snapshot.
//!
//! This is how a member starts if its log does not reach back to genesis. The restored state is
//! checked against the checkpoint. The database's metadata is deleted first and written last, so an
//! interrupted restore leaves a database that counts as empty, and is simply repeated.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_application::Application;
use consortium_blocks::codec;
use consortium_committee::Height;
use consortium_datadir::error::{NodeError, damaged};
use consortium_datadir::store::audit_notes::AUDIT_NOTES;
use consortium_datadir::store::index::{self, StoredResult};
use consortium_datadir::store::result_rows::result_rows;
use consortium_datadir::store::saved_state::save_whole;
use consortium_datadir::store::snapshot_store::SnapshotStore;
use consortium_datadir::store::state_runs::StateRuns;
use consortium_datadir::store::table_writer::{Boundary, Files, STANDING, Standing, thin_out};
use consortium_datadir::store::{ids, receipt_tiles};
use consortium_host::snapshots::{StoredSnapshot, UnreadableError};
use consortium_replica::Ledger;
use consortium_replica::ledger::{IdScope, RestoreError};
use consortium_replica::snapshot::Content;
use consortium_storage::{Batch, PageFile, Position, Range, TableError, Tables};

use super::{Opening, Start};

/// The maximum number of rows in one database commit.
const ROWS_AT_ONCE: usize = 8192;
/// The maximum size of one database commit, in bytes.
const BYTES_AT_ONCE: usize = 16 << 20;
/// The number of chunks of ids in one database commit. Each has up to 32 KiB.
const ID_CHUNKS_AT_ONCE: usize = 512;
/// The memory overhead of one application entry.
const ENTRY_BYTES: usize = 128;

/// The reason why a snapshot could not be restored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreSnapshotError {
    /// The local database failed.
    #[error(transparent)]
    Tables(#[from] TableError),
    /// The snapshot cannot be read.
    #[error(transparent)]
    Snapshot(#[from] UnreadableError),
    /// The snapshot does not describe a valid ledger.
    #[error(transparent)]
    Ledger(#[from] RestoreError),
    /// The start was cancelled.
    #[error("the restore was cancelled")]
    Ended,
}

impl From<RestoreSnapshotError> for NodeError {
    fn from(error: RestoreSnapshotError) -> Self {
        match error {
            RestoreSnapshotError::Ended => NodeError::Ended,
            RestoreSnapshotError::Tables(error) => NodeError::Tables(error),
            RestoreSnapshotError::Snapshot(_) | RestoreSnapshotError::Ledger(_) => damaged(&error),
        }
    }
}

/// Replaces the contents of the local database with a stored snapshot. After an error, the database
/// is either unchanged or counts as empty.
pub(crate) fn restore_snapshot(
    opening: &Opening<'_>,
    tables: &dyn Tables,
    pages: Option<PageFile>,
    snapshot_store: &SnapshotStore,
    held: &StoredSnapshot,
) -> Result<Start, RestoreSnapshotError> {
    let height = held.taken.height;
    let bytes = held.taken.bytes;
    tracing::info!(%height, bytes, "starting from a snapshot");
    opening.progress.log_replay(height, bytes);

    let mut application = opening.application(pages.as_ref());
    let chain = opening.genesis.chain();
    let should_continue = |bytes| {
        opening.progress.restored(bytes);
        !opening.progress.is_ended()
    };
    let id_file = opening.id_file();
    let content = snapshot_store.restore(
        held,
        &chain,
        &mut *application,
        Arc::clone(&id_file),
        &should_continue,
    );
    waited_for(opening)?;
    let content = content?;

    let ledger = ledger(opening, content.clone())?.with_id_file(id_file);
    let tip = ledger.tip();
    if let Some(root) = tip.state {
        application.retain(tip.height.0, &root);
    }

    clear_tables(tables)?;
    let mut runs = StateRuns::open(tables)?;
    match application.paged().zip(pages.as_ref()) {
        Some((paged, pages)) => drop(save_whole(paged, pages, &mut runs, tables)?),
        None => put_entries(opening, tables, &mut runs, &*application)?,
    }
    fill(opening, tables, &content)?;

    Ok(Start {
        ledger,
        application,
        pages,
        is_fresh: false,
        saved: Position { file: 0, offset: 0 },
        files: Files {
            base: base_of(&content),
            pruned: base_of(&content),
            ..Files::default()
        },
    })
}

/// Fails if the start has been cancelled.
fn waited_for(opening: &Opening<'_>) -> Result<(), RestoreSnapshotError> {
    if opening.progress.is_ended() {
        Err(RestoreSnapshotError::Ended)
    } else {
        Ok(())
    }
}

/// See [`Standing::base`].
fn base_of(content: &Content) -> Boundary {
    let tip = &content.parts.tip;
    Boundary {
        height: tip.height,
        receipts: tip.receipts.size,
    }
}

/// Builds the ledger from its part of a snapshot.
fn ledger(opening: &Opening<'_>, content: Content) -> Result<Ledger, RestoreError> {
    let Content {
        parts,
        register,
        memory,
        ids,
    } = content;

    let ledger = Ledger::restore(opening.genesis, parts, Some(register), memory)?;
    let ledger = ledger.with_ids(IdScope::Agreed, ids)?;
    Ok(match opening.carried {
        Some(carried) => ledger.inheriting(carried.names()),
        None => ledger,
    })
}

/// Deletes every row except the notes on the audit trail, which a snapshot cannot replace. If this
/// is interrupted, the database counts as empty.
pub(super) fn clear_tables(tables: &dyn Tables) -> Result<(), TableError> {
    let notes = tables.get(index::META, AUDIT_NOTES).ok().flatten();

    let mut first = Batch::new();
    first.delete(index::META, STANDING);
    tables.commit(first)?;
    tables.flush()?;

    // The metadata is gone, so the next start deletes any rows that a crash leaves here.
    let all = consortium_datadir::store::TABLES.map(|table| (table, Range::all()));
    thin_out(tables, all)?;

    let mut rest = Batch::new();
    for table in consortium_datadir::store::TABLES {
        rest.delete_range(table, Range::all());
    }
    if let Some(notes) = notes {
        rest.put(index::META, AUDIT_NOTES, notes);
    }
    tables.commit(rest)
}

fn put_entries(
    opening: &Opening<'_>,
    tables: &dyn Tables,
    runs: &mut StateRuns,
    application: &dyn Application,
) -> Result<(), RestoreSnapshotError> {
    let mut entries = Vec::new();
    let mut bytes = 0;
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
    Ok(tables.commit(batch)?)
}

/// Writes the ledger's part of a snapshot, and finally the metadata.
fn fill(
    opening: &Opening<'_>,
    tables: &dyn Tables,
    content: &Content,
) -> Result<(), RestoreSnapshotError> {
    let mut batch = Batch::new();
    let mut bytes = 0;
    let span = u64::from(opening.genesis.parameters.expiry_blocks_max);
    let mut results: BTreeMap<Height, Vec<StoredResult>> = BTreeMap::new();

    let mut write = |results: BTreeMap<Height, Vec<StoredResult>>| {
        for (height, kept) in results {
            for (key, row) in result_rows(height, &kept) {
                bytes += row.len();
                batch.put(index::RESULTS, key, row);
            }
            if batch.len() >= ROWS_AT_ONCE || bytes >= BYTES_AT_ONCE {
                tables.commit(std::mem::take(&mut batch))?;
                bytes = 0;
                waited_for(opening)?;
            }
        }
        Ok::<_, RestoreSnapshotError>(())
    };

    for ((client, client_sequence), executed) in content.memory.iter() {
        // Heights ascend, so the lower ones are complete and need not stay in memory.
        if results
            .keys()
            .next()
            .is_some_and(|first| *first < executed.height)
        {
            let later = results.split_off(&executed.height);
            write(std::mem::replace(&mut results, later))?;
        }

        // Choose the height under which this result is stored. Startup reads only the results of
        // the last `span` blocks (a transaction's maximum lifetime), but a transaction that was
        // resubmitted with a later expiry may stay valid for longer. The result is therefore stored
        // at most `span` blocks before that expiry.
        let at = executed.height.max(executed.expiry.minus(span));
        results.entry(at).or_default().push(index::unplaced_result(
            client,
            client_sequence,
            executed,
        ));
    }
    write(results)?;

    for chunks in content.ids.chunks(ID_CHUNKS_AT_ONCE) {
        for chunk in chunks {
            let key = ids::key(IdScope::Agreed, chunk.number());
            batch.put(index::META, key, chunk.to_bytes());
        }
        tables.commit(std::mem::take(&mut batch))?;
        waited_for(opening)?;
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
