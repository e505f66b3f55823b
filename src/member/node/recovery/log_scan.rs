//! Scans the log at startup for everything that the local database does not contain.
//!
//! The database records the log file at which the scan starts. Earlier files can be skipped,
//! because the records that are still needed were copied from them to newer files. Those records
//! are our votes, proposals, decisions, faults, and the certificates that establish the current
//! view.
//!
//! The scan skips blocks and batches that the database has already indexed. If any other record
//! cannot be decoded, the start fails.

use consortium_committee::Height;
use consortium_datadir::error::{NodeError, ReplayError, Unusable};
use consortium_datadir::store::index::Index;
use consortium_datadir::store::table_writer::Files;
use consortium_host::recovery::LogScan;
use consortium_replica::Record;
use consortium_replica::log_records::{self, Name};
use consortium_storage::{
    Log, LogError, Options, Position, Reading, Record as LogRecord, Recovered as LogFound,
};

use super::{Opening, Start};
use crate::status::progress::Progress;

/// Opens the log and passes its records to the scanner `scan`. Fails if a file is missing or
/// unreadable, or belongs to another chain.
pub(super) fn read_log(
    opening: &Opening<'_>,
    start: &Start,
    scan: &mut LogScan<Position>,
) -> Result<(Log, LogFound), NodeError> {
    let options = Options {
        file_bytes: opening.log_file_bytes,
        ..Options::default()
    };
    let reading = Reading {
        file: start.files.settled,
        go_on: &|| !opening.progress.is_ended(),
    };
    let dir = opening.store.log_dir();

    let mut scanned = Ok(());
    let (log, found) = Log::open(&dir, opening.store.id(), options, reading, |record| {
        if scanned.is_ok() && scan.needs(record.position, log_records::is_indexed(record.kind)) {
            scanned = decode(opening, &record).map(|decoded| scan.take(&decoded, record.position));
        }
    })?;

    if start.saved >= found.end {
        // The database is ahead of the log. It only ever includes log records that were durable, so
        // the log must have lost records.
        let dir = opening.store.dir().into();
        return Err(Unusable::Wiped { dir }.into());
    }
    scanned?;
    if !start.is_fresh {
        reaches_back(&start.files, found.first_file)?;
    }

    Ok((log, found))
}

fn decode(opening: &Opening<'_>, record: &LogRecord<'_>) -> Result<Record, NodeError> {
    let decoded = log_records::decode(record.kind, record.payload);
    let decoded = decoded.map_err(|error| ReplayError::Record {
        reason: format!("the record at {}: {error}", record.position),
    })?;

    let expected = *opening.view.chain();
    if let Record::Block(block) = &decoded
        && block.header.chain != expected
    {
        return Err(Unusable::OtherChain {
            dir: opening.store.dir().into(),
            found: block.header.chain,
            expected,
        }
        .into());
    }

    Ok(decoded)
}

/// Drops the scanned records that are not needed after restoring the snapshot at height `base`. The
/// log files with the dropped blocks stay marked as needed until they are pruned, because a member
/// may be configured to keep all blocks.
pub(super) fn discard_up_to(
    base: Height,
    scan: &mut LogScan<Position>,
    index: &Index,
    progress: &Progress,
    files: &mut Files,
) -> Result<(), NodeError> {
    for (name, position) in scan.unindexed() {
        if let Name::Block(height) = name
            && *height <= base
        {
            let needed = files.needed.entry(position.file).or_default();
            *needed = (*needed).max(*height);
        }
    }

    let finished = scan.discard_up_to(base, |position| -> Result<Record, NodeError> {
        progress.ensure_running()?;
        Ok(index.record(position).map_err(ReplayError::from)?)
    })?;
    files.open.retain(|digest, _| !finished.contains(digest));
    Ok(())
}

/// Checks that every log file that startup needs still exists. `first` is the lowest file number on
/// disk. Pruning never deletes a needed file, so a missing file means lost data. If the member
/// started anyway, it would forget votes that it has cast.
fn reaches_back(files: &Files, first: u64) -> Result<(), LogError> {
    // A database that was just restored from a snapshot does not yet record which log file startup
    // must read first.
    let is_unnamed = files.settled == 0 && files.base.height > Height(0);
    let file = files.settled.max(1);
    if first > file && !is_unnamed {
        Err(LogError::Missing { file })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;

    use consortium_crypto::{Digest, Domain};
    use consortium_datadir::store::table_writer::Boundary;
    use consortium_datadir::testing::World;
    use consortium_host::recovery::Database;
    use consortium_replica::Ledger;

    use super::*;
    use crate::tests::empty_block;

    #[test]
    fn a_batch_that_a_block_above_the_snapshot_names_again_counts_still() {
        let world = World::new();
        let mut ledger = Ledger::genesis(&world.genesis);
        let batches = [&b"once"[..], b"twice"];
        let [once, twice] = batches.map(|bytes| Digest::of(Domain::Batch, bytes));
        let blocks = [&[once, twice][..], &[twice]]
            .map(|named| Record::Block(empty_block(&mut ledger, named).block));
        let (index, positions) = world.indexed(&blocks);
        let saved = Position { file: 0, offset: 0 };
        let start = Position { file: 0, offset: 1 };
        let height = None;
        let mut scan = LogScan::new(Database { height, saved });
        for bytes in batches {
            scan.take(&Record::Batch(Bytes::from_static(bytes)), start);
        }
        for (block, position) in blocks.iter().zip(&positions) {
            scan.take(block, *position);
        }
        let mut files = Files {
            open: BTreeMap::from([(once, start), (twice, start)]),
            ..Files::default()
        };
        discard_up_to(
            Height(1),
            &mut scan,
            &index,
            &Progress::default(),
            &mut files,
        )
        .expect("the blocks can be read");
        let expected = [
            (Name::Batch(twice), start),
            (Name::Block(Height(2)), positions[1]),
        ];
        assert_eq!(scan.unindexed(), expected);
        assert_eq!(files.open, BTreeMap::from([(twice, start)]));
        // A member that keeps its blocks has that of the block below still.
        let below = BTreeMap::from([(positions[0].file, Height(1))]);
        assert_eq!(files.needed, below);
    }

    #[test]
    fn the_first_log_file_that_is_missing_is_named_but_for_those_that_were_pruned() {
        for (settled, base, first, missing) in [
            (5, 0, 1, None),
            (5, 0, 5, None),
            (5, 0, 6, Some(5)),
            (5, 9, 6, Some(5)),
            (0, 0, 1, None),
            (0, 0, 2, Some(1)),
            (0, 9, 7, None),
        ] {
            let files = Files {
                settled,
                base: Boundary {
                    height: Height(base),
                    receipts: 0,
                },
                ..Files::default()
            };
            let found = reaches_back(&files, first).err();
            let said = missing.map(|file| LogError::Missing { file }.to_string());
            let found = found.map(|error| error.to_string());
            assert_eq!(found, said, "{settled} {base} {first}");
        }
    }
}
