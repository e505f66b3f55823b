//! Recovers a member's state from its data directory at startup.
//!
//! `host::recovery` makes the decisions. This module gives it the local database, the snapshots and
//! the log, and brings the database up to date.

pub(super) mod log_scan;
pub(super) mod remove_damaged_tables;
mod replay;
pub(super) mod restore_snapshot;
mod tables;

use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::sync::Arc;

use consortium_application::{Application, RestoreError, newest_rules};
use consortium_blocks::Genesis;
use consortium_committee::{Certificate, Height, View};
use consortium_crypto::SecretKey;
use consortium_datadir::error::{NodeError, ReplayError, unsupported};
use consortium_datadir::predecessor_state::PredecessorState;
use consortium_datadir::store::evictor::Evictor;
use consortium_datadir::store::id_file;
use consortium_datadir::store::index::{Index, IndexError};
use consortium_datadir::store::page_store::{CacheOptions, PageStore, with_small_cache};
use consortium_datadir::store::snapshot_store::SnapshotStore;
use consortium_datadir::store::table_writer::{Files, TableWriter};
use consortium_host::recovery::{self, Database, LogScan, Replay, Storage};
use consortium_host::snapshots::UnreadableError;
use consortium_replica::ledger::IdFile;
use consortium_replica::log_records::Name;
use consortium_replica::{Ledger, Restored};
use consortium_storage::{
    Log, PageFile, Position, Recovered as LogFound, Store, TableError, Tables, damaged_tables,
};

use self::log_scan::{discard_up_to, read_log};
use self::restore_snapshot::{RestoreSnapshotError, clear_tables, restore_snapshot};
use super::sync::bootstrap;
use crate::status::progress::Progress;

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
    /// The cache of a paged application.
    pub(crate) cache: CacheOptions,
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
    /// Returns the error for a state that is intact, but that the application has refused with
    /// `error`. Another copy would be the same, so nothing must be deleted or fetched again.
    fn undecodable(&self, error: &RestoreError) -> NodeError {
        let name = self.genesis.parameters.application_name();
        let reason = format!("this build of '{name}' does not suit the ledger's state: {error}");
        NodeError::Program { reason }
    }

    fn id_file(&self) -> Arc<dyn IdFile> {
        id_file::temporary(self.store.dir())
    }

    fn page_store(&self, pages: PageFile) -> Arc<PageStore> {
        Arc::new(PageStore::with_cache(pages, self.cache.clone()))
    }

    /// Creates an empty application. A paged application gets the database's page file, `pages`.
    /// Any other gets a temporary file, or runs without one if that cannot be created, for example
    /// on a full disk.
    fn application(&self, pages: Option<&PageFile>) -> Box<dyn Application> {
        let mut application = (self.make)();
        if let Some((paged, pages)) = application.paged().zip(pages) {
            paged.use_pages(self.page_store(pages.clone()));
            return application;
        }

        match PageFile::temporary(self.store.dir()) {
            Ok(scratch) => application.use_store(self.page_store(scratch)),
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
    pub(crate) evictor: Evictor,
    pub(crate) index: Arc<Index>,
    pub(crate) log: Log,
    /// Whether the log was empty.
    pub(crate) is_new: bool,
}

/// The state from which the log is replayed.
pub(crate) struct Start {
    pub(crate) ledger: Ledger,
    pub(crate) application: Box<dyn Application>,
    /// The page file of the database, if the application is paged.
    pub(crate) pages: Option<PageFile>,
    pub(crate) saved: Position,
    pub(crate) files: Files,
    /// Whether the local database is empty.
    pub(crate) is_fresh: bool,
}

/// The data directory during recovery.
struct Opened<'a> {
    opening: &'a Opening<'a>,
    tables: Arc<dyn Tables>,
    snapshot_store: Arc<SnapshotStore>,
    start: Start,
    log: Option<Log>,
    /// The state in which the log was found when it was first opened.
    found: Option<LogFound>,
}

impl Storage for Opened<'_> {
    type Position = Position;
    type Error = NodeError;

    fn database(&self) -> Database<Position> {
        Database {
            height: (!self.start.is_fresh).then(|| self.start.ledger.height()),
            saved: self.start.saved,
        }
    }

    fn clear_database(&mut self) -> Result<(), NodeError> {
        tracing::info!("rebuilding the local database from the whole log, because prune = false");
        Ok(clear_tables(&*self.tables)?)
    }

    fn newest_snapshot(&self) -> Option<Height> {
        Some(self.snapshot_store.newest()?.taken.height)
    }

    /// If no snapshot is readable, this fails and arranges for the next start to fetch one from
    /// other members.
    fn restore_snapshot(&mut self, above: Height) -> Result<(), NodeError> {
        let mut failure = RestoreSnapshotError::Ended;
        let catalog = self.snapshot_store.catalog();
        for snapshot in catalog.certified().filter(|one| one.taken.height > above) {
            let tables = &*self.tables;
            let pages = self.start.pages.clone();
            match restore_snapshot(self.opening, tables, pages, &self.snapshot_store, snapshot) {
                Ok(start) => {
                    let previous = std::mem::replace(&mut self.start, start);
                    self.start.files.open = previous.files.open;
                    return Ok(());
                }
                Err(RestoreSnapshotError::Ended) => return Err(NodeError::Ended),
                Err(RestoreSnapshotError::Snapshot(UnreadableError::Unsupported(why))) => {
                    return Err(unsupported(why));
                }
                Err(RestoreSnapshotError::Snapshot(UnreadableError::Application(
                    error @ RestoreError::Machine(_),
                ))) => return Err(self.opening.undecodable(&error)),
                Err(error) => {
                    let height = snapshot.taken.height;
                    tracing::error!(%height, %error, "a snapshot cannot be read");
                    failure = error;
                }
            }
        }

        Err(restore_failed(self.opening.store.dir(), above, failure))
    }

    fn view_changes(&self, above: Height, upto: Height) -> Result<Vec<Certificate>, NodeError> {
        let mut certificates = Vec::new();
        let steps = self.snapshot_store.steps().into_iter();
        for (height, _) in steps.filter(|(at, _)| (above.next()..=upto).contains(at)) {
            self.opening.progress.ensure_running()?;
            certificates.extend(
                self.snapshot_store
                    .step(height)?
                    .map(|step| step.certificate),
            );
        }
        Ok(certificates)
    }

    fn read_log(&mut self, scan: &mut LogScan<Position>) -> Result<bool, NodeError> {
        self.log = None; // The log cannot be open twice.
        let (log, found) = read_log(self.opening, &self.start, scan)?;
        self.log = Some(log);
        Ok(self.found.get_or_insert(found).first_file <= 1)
    }
}

/// Opens the local database and the log, and replays the log up to its last block.
pub(crate) fn recover(
    opening: &Opening<'_>,
    secret: &dyn Fn(&View) -> Option<SecretKey>,
) -> Result<Recovered, NodeError> {
    let is_noted = || damaged_tables(&opening.store.tables_dir());
    // An application panics if it cannot read one of its pages.
    match panic::catch_unwind(AssertUnwindSafe(|| recover_as_opened(opening, secret))) {
        // The replay found damaged rows or pages that were not read when the database was opened.
        // The damage is now recorded, so a second attempt rebuilds the database.
        Ok(Err(NodeError::Replay(_))) | Err(_) if is_noted() => recover_as_opened(opening, secret),
        Ok(found) => found,
        Err(panicked) => panic::resume_unwind(panicked),
    }
}

fn recover_as_opened(
    opening: &Opening<'_>,
    secret: &dyn Fn(&View) -> Option<SecretKey>,
) -> Result<Recovered, NodeError> {
    let should_continue = || !opening.progress.is_ended();
    let snapshot_store = Arc::new(SnapshotStore::open(opening.store.dir(), &should_continue)?);
    let (tables, start) = tables::open(opening)?;
    let mut opened = Opened {
        opening,
        tables,
        snapshot_store,
        start,
        log: None,
        found: None,
    };

    let mut scan = recovery::prepare(&mut opened, opening.keeps_history)?;
    let snapshot = opened.newest_snapshot();
    let (log, found) = opened
        .log
        .zip(opened.found)
        .expect("the log must have been read");

    let mut start = opened.start;
    if let Some(carried) = opening.carried
        && start.is_fresh
    {
        inherit(carried, &mut start, opening)?;
    }

    // Record the number of the first log file on disk, so that a later start notices if that file
    // goes missing. Earlier files are not needed, because their needed records have been copied to
    // later files.
    start.files.settled = start.files.settled.max(found.first_file);

    let base = start.ledger.height();
    let index = Index::new(
        opened.tables,
        log.reader(),
        opening.log_file_bytes,
        opened.snapshot_store,
    );
    let index = Arc::new(index);
    if start.files.base.height == base {
        discard_up_to(base, &mut scan, &index, opening.progress, &mut start.files)?;
    }

    let mut table_writer = index_records(opening, &index, &start, scan.unindexed())?;
    if let Some((paged, pages)) = start.application.paged().zip(start.pages) {
        table_writer.use_pages(paged, pages)?;
    }

    let open = start.files.open.into_keys().collect();
    let ledger = start.ledger.supporting(newest_rules(&*start.application));
    let mut replay = Replay::new(&*index, opening.view, ledger, scan, open, snapshot);
    let mut application = start.application;
    replay::run(
        &mut replay,
        base,
        &mut *application,
        &index,
        &mut table_writer,
        opening.progress,
    )?;

    Ok(Recovered {
        restored: replay.finish(secret).map_err(replay::describe)?,
        application,
        table_writer,
        evictor: opening.cache.evictor.clone(),
        index,
        log,
        is_new: found.is_new,
    })
}

/// Loads a successor's initial state into the empty application of `start`.
fn inherit(
    carried: &PredecessorState,
    start: &mut Start,
    opening: &Opening<'_>,
) -> Result<(), NodeError> {
    let bytes = carried.bytes();
    let progress = opening.progress;
    tracing::info!(bytes, "loading the inherited state");
    progress.log_replay(Height(0), bytes);

    let store = start.pages.clone().map(|pages| opening.page_store(pages));
    // The pages that are loaded last are no likelier to be needed than others, so do not let them
    // fill the cache.
    if let Some((paged, store)) = start.application.paged().zip(store.clone()) {
        paged.use_pages(with_small_cache(store));
    }

    let filled = carried.fill(&mut *start.application, &|bytes| {
        progress.restored(bytes);
        !progress.is_ended()
    });
    if let Some((paged, store)) = start.application.paged().zip(store) {
        paged.use_pages(store);
    }

    progress.ensure_running()?;
    Ok(filled?)
}

/// Converts the failure to restore a snapshot into a startup error. If the snapshot is damaged,
/// also marks the data directory so that the next start fetches the snapshot again. The directory
/// is not marked if the restore was cancelled or the disk was full.
fn restore_failed(data: &Path, local: Height, why: RestoreSnapshotError) -> NodeError {
    let is_whole = match &why {
        RestoreSnapshotError::Ended => true,
        RestoreSnapshotError::Tables(failed) => !matches!(failed, TableError::Damaged { .. }),
        RestoreSnapshotError::Snapshot(_) | RestoreSnapshotError::Ledger(_) => false,
    };
    if is_whole {
        return why.into();
    }

    match bootstrap::want(data, local) {
        Ok(()) => NodeError::Snapshot {
            reason: format!("{why}; the next start fetches it again"),
        },
        Err(unnoted) => unnoted.into(),
    }
}

/// Finds the batches that are not in any block yet and must be indexed again, because restoring a
/// snapshot has deleted their database rows.
fn opened_again(start: &Start) -> Vec<(Name, Position)> {
    let open = start.files.open.iter();
    let open = open.filter(|(_, position)| **position > start.saved);
    let mut open: Vec<_> = open
        .map(|(digest, position)| (Name::Batch(*digest), *position))
        .collect();
    open.sort_by_key(|(_, position)| *position);
    open
}

/// Creates the database writer, and adds the scanned log records to it and to the index.
fn index_records(
    opening: &Opening<'_>,
    index: &Arc<Index>,
    start: &Start,
    records: &[(Name, Position)],
) -> Result<TableWriter, ReplayError> {
    let span = opening.genesis.parameters.expiry_blocks_max.into();
    let table_writer = TableWriter::new(
        Arc::clone(index),
        span,
        start.ledger.parts().clone(),
        start.saved,
        start.files.clone(),
    );
    let mut table_writer = table_writer.map_err(IndexError::from)?;

    if start.is_fresh {
        table_writer.inherit_ids(start.ledger.id_chunks());
    }
    if opening.carried.is_some() && start.is_fresh && start.pages.is_none() {
        let entries = start.application.entries();
        let changes = entries.map(|(key, value)| (key, Some(value)));
        table_writer.changed(Height(0), Vec::from_iter(changes));
    }

    for &(name, position) in opened_again(start).iter().chain(records) {
        index.saved(name, position);
        table_writer.saved(name, position);
    }
    Ok(table_writer)
}

#[cfg(test)]
mod tests {
    use consortium_application::kv;
    use consortium_crypto::Digest;
    use consortium_datadir::keys;
    use consortium_datadir::testing::World;

    use super::tables::{fresh, open};
    use super::*;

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
            cache: CacheOptions::default(),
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
            cache: CacheOptions::default(),
            log_file_bytes: 32 << 10,
            keeps_history: false,
            make: || Box::new(kv::Kv::new()),
            carried: None,
            progress: &Progress::default(),
        };
        let at = |file, offset| Position { file, offset };
        let batch = |n| Digest([n; 32]);
        let mut start = fresh(&opening, None);
        start.files.open = [(batch(1), at(2, 50)), (batch(2), at(1, 900))].into();
        let found = opened_again(&start);
        let batches = [
            (Name::Batch(batch(2)), at(1, 900)),
            (Name::Batch(batch(1)), at(2, 50)),
        ];
        assert_eq!(found, batches);
        // Tables that went on have their rows.
        start.saved = at(2, 60);
        assert_eq!(opened_again(&start), []);
    }

    #[test]
    fn a_snapshot_that_makes_no_tables_is_fetched_again_unless_nobody_waited_for_it() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let (data, local) = (folder.path(), Height(7));
        let ended = restore_failed(data, local, RestoreSnapshotError::Ended);
        assert!(matches!(ended, NodeError::Ended), "{ended}");
        assert_eq!(bootstrap::wanted(data).expect("it can be read"), None);
        let full = TableError::Engine {
            engine: "redb",
            act: "commit",
            what: "no space left".into(),
        };
        let told = restore_failed(data, local, full.into()).to_string();
        assert!(told.contains("no space left"), "{told}");
        assert_eq!(bootstrap::wanted(data).expect("it can be read"), None);
        let damaged = TableError::Damaged {
            place: "tables".into(),
            what: "it is cut off".into(),
        };
        let told = restore_failed(data, local, damaged.into()).to_string();
        for said in ["it is cut off", "the next start fetches it again"] {
            assert!(told.contains(said), "'{said}' is not in: {told}");
        }
        let wanted = bootstrap::wanted(data).expect("it can be read");
        assert_eq!(wanted, Some(local));
    }
}
