//! Recovers a member's state from its data directory at startup.
//!
//! The local database or a snapshot provides a recent state, and the blocks above it are replayed
//! from the log. The log is the source of truth: the votes and locks in it are restored even if the
//! database and the snapshots have been lost.

pub(super) mod application_entries;
mod beginning;
pub(super) mod log_scan;
pub(super) mod remove_damaged_tables;
mod replay;
pub(super) mod restore_snapshot;
mod tables;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::Application;
use consortium_blocks::Genesis;
use consortium_committee::{Height, View};
use consortium_crypto::{Digest, SecretKey};
use consortium_replica::log_records::Name;
use consortium_replica::{Ledger, Restored};
use consortium_storage::{
    Log, Options, Position, Reading, Recovered as LogFound, Store, TableError, Tables,
    damaged_tables,
};

use self::beginning::{Beginning, beginning};
use self::log_scan::{LogScan, reaches_back};
use self::replay::Replay;
use self::restore_snapshot::{RestoreSnapshotError, clear_tables, restore_snapshot};
pub use self::tables::{TABLES, remembered};
use super::error::{NodeError, ReplayError};
use super::predecessor_state::PredecessorState;
use super::progress::Progress;
use super::store::index::{Index, IndexError};
use super::store::snapshot_store::SnapshotStore;
use super::store::table_writer::{Files, TableWriter};
use super::sync::state_sync;
use crate::store::scratch::Scratch;

/// The inputs of recovery.
pub(crate) struct Opening<'a> {
    /// The data directory.
    pub(crate) store: &'a Store,
    /// The genesis file.
    pub(crate) genesis: &'a Genesis,
    /// View 0, as the genesis file defines it.
    pub(crate) view: &'a View,
    /// The storage engine of the local database, and its cache size in bytes.
    pub(crate) tables: (&'a str, u64),
    /// The maximum size of a log file, in bytes.
    pub(crate) log_file_bytes: u32,
    /// Whether the settings ask for all blocks to be kept.
    pub(crate) keeps_history: bool,
    /// Creates an empty application.
    pub(crate) make: fn() -> Box<dyn Application>,
    /// The inherited initial state, if this ledger continues an earlier one.
    pub(crate) carried: Option<&'a PredecessorState>,
    /// Receives progress reports, and can cancel the recovery.
    pub(crate) progress: &'a Progress,
}

impl Opening<'_> {
    /// Creates an empty application with a scratch file. If the file cannot be created, for example
    /// on a full disk, the application runs without it.
    fn application(&self) -> Box<dyn Application> {
        let mut application = (self.make)();
        match Scratch::new(self.store.dir()) {
            Ok(scratch) => application.use_store(Arc::new(scratch)),
            Err(error) => {
                tracing::warn!(%error, "cannot create the scratch file, so the application will \
                    keep everything in memory")
            }
        }
        application
    }
}

/// The result of recovery.
pub(crate) struct Recovered {
    pub(crate) restored: Restored,
    pub(crate) application: Box<dyn Application>,
    pub(crate) table_writer: TableWriter,
    pub(crate) index: Arc<Index>,
    pub(crate) log: Log,
    /// Whether the log was empty.
    pub(crate) is_new: bool,
}

/// The state from which the log is replayed.
pub(crate) struct Start {
    pub(crate) ledger: Ledger,
    pub(crate) application: Box<dyn Application>,
    pub(crate) saved: Position,
    pub(crate) files: Files,
    /// Whether the local database is empty.
    pub(crate) is_fresh: bool,
}

impl Start {
    /// Returns the height of the local database, or `None` if it is empty.
    fn tables(&self) -> Option<Height> {
        (!self.is_fresh).then(|| self.ledger.height())
    }
}

/// Opens the local database and the log, and replays the log up to its last block.
pub(crate) fn recover(
    opening: &Opening<'_>,
    secret: &dyn Fn(&View) -> Option<SecretKey>,
) -> Result<Recovered, NodeError> {
    let is_noted = || damaged_tables(&opening.store.tables_dir());
    match recover_as_opened(opening, secret) {
        // The replay found damaged rows that were not read when the database was opened. The damage
        // is now recorded, so a second attempt rebuilds the database.
        Err(NodeError::Replay(_)) if is_noted() => recover_as_opened(opening, secret),
        found => found,
    }
}

fn recover_as_opened(
    opening: &Opening<'_>,
    secret: &dyn Fn(&View) -> Option<SecretKey>,
) -> Result<Recovered, NodeError> {
    let go_on = || !opening.progress.is_ended();
    let snapshot_store = Arc::new(SnapshotStore::open(opening.store.dir(), &go_on)?);
    let snapshot = snapshot_store.newest().map(|held| held.taken.height);
    let (tables, mut start) = tables::open(opening)?;
    let needs_snapshot = beginning(start.tables(), snapshot, None) == Beginning::Snapshot;
    if needs_snapshot && !opening.keeps_history {
        start = from_snapshot(opening, &*tables, &snapshot_store, Height(0))?;
    }
    let mut scan = LogScan::new(opening, &start, &snapshot_store)?;
    let (mut log, found) = read_log(opening, &start, &mut scan)?;
    if needs_snapshot && opening.keeps_history {
        // Prefer replaying the log, because a database that is restored from a snapshot has no rows
        // for the blocks before that snapshot.
        if found.first_file <= 1 && scan.has_every_block() && snapshot <= Some(scan.top) {
            tracing::info!(
                "rebuilding the local database from the whole log, because prune = false"
            );
            clear_tables(&*tables)?; // An interrupted restore may have left rows.
        } else {
            drop(log);
            start = from_snapshot(opening, &*tables, &snapshot_store, Height(0))?;
            scan = LogScan::new(opening, &start, &snapshot_store)?;
            (log, _) = read_log(opening, &start, &mut scan)?;
        }
    }
    let tables_height = Some(start.ledger.height());
    if beginning(tables_height, snapshot, Some(scan.top)) == Beginning::Snapshot {
        let open = std::mem::take(&mut start.files.open);
        start = from_snapshot(opening, &*tables, &snapshot_store, scan.top)?;
        start.files.open = open;
        let steps = (&*snapshot_store, opening.progress);
        scan.feed(steps, scan.top, start.ledger.height())?;
    }
    // Record the number of the first log file on disk, so that a later start notices if that file
    // goes missing. Earlier files are not needed, because their needed records have been copied to
    // later files.
    start.files.settled = start.files.settled.max(found.first_file);
    let base = start.ledger.height();
    let index = Index::new(
        tables,
        (log.reader(), opening.log_file_bytes),
        snapshot_store,
    );
    let index = Arc::new(index);
    let names = if start.files.base.0 == base {
        scan.above(base, (&index, opening.progress), &mut start.files)?
    } else {
        std::mem::take(&mut scan.names)
    };
    let names = opened_again(&start, names);
    let (table_writer, open) = keep(opening, &index, &start, names)?;
    let mut replay = Replay {
        opening,
        index: Arc::clone(&index),
        table_writer,
        ledger: start.ledger,
        application: start.application,
        open,
        // Use the newest snapshot's height only if the log reaches that height. A newer snapshot
        // may have been unreadable, in which case we did not restore it.
        base: { snapshot }
            .filter(|height| *height <= scan.top)
            .map_or(base, |height| height.max(base)),
    };
    replay.run(scan.top.max(base))?;
    let (restored, application, table_writer) = replay.restored(scan.log_replay, secret)?;
    Ok(Recovered {
        restored,
        application,
        table_writer,
        index,
        log,
        is_new: found.is_new,
    })
}

/// Opens the log and passes its records to `scan`. Fails if a file is missing or unreadable, or
/// belongs to another chain.
fn read_log(
    opening: &Opening<'_>,
    start: &Start,
    scan: &mut LogScan,
) -> Result<(Log, LogFound), NodeError> {
    let options = Options {
        file_bytes: opening.log_file_bytes,
        ..Options::default()
    };
    let reading = Reading {
        file: start.files.settled,
        go_on: &|| !opening.progress.is_ended(),
    };
    let place = (&*opening.store.log_dir(), opening.store.id());
    let (log, found) = Log::open_from(reading, place, options, |record| scan.visit(record))?;
    scan.check(opening, found.end)?;
    if !start.is_fresh {
        reaches_back(&start.files, found.first_file)?;
    }
    Ok((log, found))
}

/// Restores the newest certified snapshot that is readable and is above our own height `local`. If
/// there is no such snapshot, fails and arranges for the next start to fetch one from other
/// members.
fn from_snapshot(
    opening: &Opening<'_>,
    tables: &dyn Tables,
    snapshot_store: &SnapshotStore,
    local: Height,
) -> Result<Start, NodeError> {
    let mut failure = RestoreSnapshotError::Ended;
    let certified = snapshot_store.certified().into_iter();
    for held in certified.filter(|held| held.taken.height > local) {
        match restore_snapshot(opening, tables, snapshot_store, &held) {
            Ok(start) => return Ok(start),
            Err(RestoreSnapshotError::Ended) => return Err(NodeError::Ended),
            Err(error) => {
                let height = held.taken.height;
                tracing::error!(%height, %error, "a snapshot cannot be read");
                failure = error;
            }
        }
    }
    Err(anew(opening.store.dir(), local, failure))
}

/// Converts the failure to restore a snapshot into a startup error. If the snapshot is damaged,
/// also marks the data directory so that the next start fetches the snapshot again. The directory
/// is not marked if the restore was cancelled or the disk was full.
fn anew(data: &Path, local: Height, why: RestoreSnapshotError) -> NodeError {
    let is_whole = match &why {
        RestoreSnapshotError::Ended => true,
        RestoreSnapshotError::Tables(failed) => !matches!(failed, TableError::Damaged { .. }),
        RestoreSnapshotError::Snapshot(_) | RestoreSnapshotError::Ledger(_) => false,
    };
    if is_whole {
        return why.into();
    }
    match state_sync::want(data, local) {
        Ok(()) => NodeError::Snapshot {
            reason: format!("{why}; the next start fetches it again"),
        },
        Err(unnoted) => unnoted.into(),
    }
}

/// Finds the batches that are not in any block yet, and prepends their log records to `names`.
/// These batches must be indexed again, because restoring a snapshot has deleted their database
/// rows.
fn opened_again(start: &Start, names: Vec<(Name, Position)>) -> Vec<(Name, Position)> {
    let open = start.files.open.iter();
    let open = open.filter(|(_, position)| **position > start.saved);
    let mut open: Vec<_> = open
        .map(|(digest, position)| (Name::Batch(*digest), *position))
        .collect();
    open.sort_by_key(|(_, position)| *position);
    open.extend(names);
    open
}

/// Creates the table writer for `start`, and adds the scanned records to it and to the index. Also
/// returns the batches that are not in any block yet.
fn keep(
    opening: &Opening<'_>,
    index: &Arc<Index>,
    start: &Start,
    names: Vec<(Name, Position)>,
) -> Result<(TableWriter, BTreeMap<Digest, Position>), ReplayError> {
    let mut open = start.files.open.clone();
    let span = opening.genesis.parameters.expiry_blocks_max.into();
    let table_writer = TableWriter::new(
        Arc::clone(index),
        span,
        start.ledger.parts().clone(),
        start.saved,
        start.files.clone(),
    );
    let mut table_writer = table_writer.map_err(IndexError::from)?;
    if let Some(carried) = opening.carried.filter(|_| start.is_fresh) {
        let put = |(key, value): &(Bytes, Bytes)| (key.clone(), Some(value.clone()));
        table_writer.changed(Height(0), carried.entries().iter().map(put).collect());
    }
    for (name, position) in names {
        index.saved(name, position);
        table_writer.saved(name, position);
        if let Name::Batch(digest) = name {
            open.insert(digest, position);
        }
    }
    Ok((table_writer, open))
}

#[cfg(test)]
mod tests {
    use consortium_application::kv;

    use super::tables::{fresh, open};
    use super::*;
    use crate::keys;
    use crate::testing::World;

    #[test]
    fn a_start_that_is_ended_loses_nothing_and_the_next_one_is_whole() {
        let world = World::new();
        world.write(&world.story(20));
        let data = world.member().join("data");
        let bound = keys::consensus(&world.member()).expect("its key").store;
        let store = Store::open(&data, bound).expect("nobody has it open");
        let view = world.genesis.view().expect("one founder makes a view");
        let (ended, goes_on) = (Progress::default(), Progress::default());
        ended.end();
        let opening = |progress| Opening {
            store: &store,
            genesis: &world.genesis,
            view: &view,
            tables: ("redb", 1 << 20),
            log_file_bytes: 32 << 10,
            keeps_history: false,
            make: || Box::new(kv::Kv::new()),
            carried: None,
            progress,
        };
        let none = |_: &View| None;
        let found = recover(&opening(&ended), &none).err();
        assert!(matches!(found, Some(NodeError::Ended)), "{found:?}");
        // Also where packs were read: tables of which only a part was are not damaged ones.
        let found = open(&opening(&ended)).err();
        assert!(matches!(found, Some(NodeError::Ended)), "{found:?}");
        let (_, start) = open(&opening(&goes_on)).expect("they are whole");
        assert_eq!((start.is_fresh, start.ledger.height()), (false, Height(20)));
        drop(start);
        let recovered = recover(&opening(&goes_on), &none).expect("it is whole");
        assert_eq!(recovered.restored.ledger.height(), Height(20));
    }

    #[test]
    fn open_batches_are_found_again_where_tables_were_filled_anew() {
        let world = World::new();
        let data = world.member().join("data");
        let bound = keys::consensus(&world.member()).expect("its key").store;
        let opening = Opening {
            store: &Store::open(&data, bound).expect("nobody has it open"),
            genesis: &world.genesis,
            view: &world.genesis.view().expect("one founder makes a view"),
            tables: ("redb", 1 << 20),
            log_file_bytes: 32 << 10,
            keeps_history: false,
            make: || Box::new(kv::Kv::new()),
            carried: None,
            progress: &Progress::default(),
        };
        let at = |file, offset| Position { file, offset };
        let batch = |n| Digest([n; 32]);
        let mut start = fresh(&opening);
        start.files.open = [(batch(1), at(2, 50)), (batch(2), at(1, 900))].into();
        let newer = || vec![(Name::Block(Height(9)), at(2, 70))];
        let found = opened_again(&start, newer());
        let batches = [
            (Name::Batch(batch(2)), at(1, 900)),
            (Name::Batch(batch(1)), at(2, 50)),
        ];
        assert_eq!(found, [&batches[..], &newer()].concat());
        // Tables that went on have their rows.
        start.saved = at(2, 60);
        assert_eq!(opened_again(&start, newer()), newer());
    }

    #[test]
    fn a_snapshot_that_makes_no_tables_is_fetched_again_unless_nobody_waited_for_it() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let (data, local) = (folder.path(), Height(7));
        let ended = anew(data, local, RestoreSnapshotError::Ended);
        assert!(matches!(ended, NodeError::Ended), "{ended}");
        assert_eq!(state_sync::wanted(data).expect("it can be read"), None);
        let full = TableError::Engine {
            engine: "redb",
            act: "commit",
            what: "no space left".into(),
        };
        let told = anew(data, local, full.into()).to_string();
        assert!(told.contains("no space left"), "{told}");
        assert_eq!(state_sync::wanted(data).expect("it can be read"), None);
        let damaged = TableError::Damaged {
            place: "tables".into(),
            what: "it is cut off".into(),
        };
        let told = anew(data, local, damaged.into()).to_string();
        for said in ["it is cut off", "the next start fetches it again"] {
            assert!(told.contains(said), "'{said}' is not in: {told}");
        }
        let wanted = state_sync::wanted(data).expect("it can be read");
        assert_eq!(wanted, Some(local));
    }
}
