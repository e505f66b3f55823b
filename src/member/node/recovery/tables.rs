//! Opens the local database at startup, and loads the ledger and the application from it.
//!
//! A database that is damaged or does not match its own header is replaced by an empty one, because
//! the log and the snapshots can rebuild it.

use std::path::Path;
use std::sync::Arc;

use consortium_api::BootstrapStage;
use consortium_application::RestoreError;
use consortium_blocks::codec;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::error::NodeError;
use consortium_datadir::store::application_entries::ApplicationEntries;
use consortium_datadir::store::saved_state::{is_paged, reopen};
use consortium_datadir::store::table_writer::{Files, STANDING, Standing, affirm};
use consortium_datadir::store::{TABLES, ids, index, remembered};
use consortium_membership::register::{CONTINUED_KEYS, FURTHER_KEYS, ROW_KEYS, Register};
use consortium_replica::Ledger;
use consortium_storage::{
    PageFile, Position, TableError, TableOptions, Tables, open_tables, pages_need_verification,
};

use self::Unloadable::{Damaged, Failed, Refused};
use super::remove_damaged_tables::make_way;
use super::{Opening, Start};

/// The reason why the state in a database cannot be loaded.
enum Unloadable {
    /// The database must be rebuilt, for this reason.
    Damaged(String),
    /// The application cannot decode what it has saved, which a rebuild would not change.
    Refused(RestoreError),
    /// A read or a write has failed.
    Failed(TableError),
}

impl From<TableError> for Unloadable {
    fn from(error: TableError) -> Self {
        Failed(error)
    }
}

fn damaged(why: impl ToString) -> Unloadable {
    Damaged(why.to_string())
}

/// Opens the database and loads its state. A damaged database is replaced by an empty one.
pub(super) fn open(opening: &Opening<'_>) -> Result<(Arc<dyn Tables>, Start), NodeError> {
    opening.progress.enter(BootstrapStage::Open);
    let dir = opening.store.tables_dir();
    let verifies = pages_need_verification(&dir);
    // Closing the tables writes to the directory, so a failure closes them before it is removed.
    let found = open_engine(opening, &dir)
        .map_err(Failed)
        .and_then(|tables| {
            let start = load(opening, &*tables, open_pages(opening)?, verifies)?;
            Ok((tables, start))
        });

    // A cancelled read also fails, and must not be mistaken for damage.
    opening.progress.ensure_running()?;
    let why = match found {
        Ok(opened) => return Ok(opened),
        Err(Refused(error)) => return Err(opening.undecodable(&error)),
        Err(Damaged(why)) => why,
        Err(Failed(TableError::Damaged { place, what })) => format!("{place}: {what}"),
        Err(Failed(other)) => return Err(other.into()),
    };

    make_way(&dir, &why)?;
    let tables = open_engine(opening, &dir)?;
    Ok((tables, fresh(opening, open_pages(opening)?)))
}

/// Opens the page file of the database, if the application needs one.
fn open_pages(opening: &Opening<'_>) -> Result<Option<PageFile>, TableError> {
    let is_paged = (opening.make)().paged().is_some();
    let open = || PageFile::open(&opening.store.tables_dir());
    is_paged.then(open).transpose()
}

fn open_engine(opening: &Opening<'_>, dir: &Path) -> Result<Arc<dyn Tables>, TableError> {
    let (engine, cache_bytes) = opening.tables;
    let options = TableOptions {
        tables: TABLES.map(str::to_owned).to_vec(),
        cache_bytes,
    };
    Ok(Arc::from(open_tables(dir, engine, &options)?))
}

/// Returns the state at genesis, without the entries that a successor inherits. Those are loaded
/// later, unless a snapshot replaces them.
pub(super) fn fresh(opening: &Opening<'_>, pages: Option<PageFile>) -> Start {
    let application = opening.application(pages.as_ref());
    let mut ledger = Ledger::genesis(opening.genesis).with_id_file(opening.id_file());
    if let Some(carried) = opening.carried {
        ledger = carried.pass_to(ledger);
    }
    Start {
        ledger,
        application,
        pages,
        is_fresh: true,
        saved: Position { file: 0, offset: 0 },
        files: Files {
            expiry: Some(Height(0)),
            ..Files::default()
        },
    }
}

/// Loads the state from the database. Its pages are compared with their checksums if `verifies` is
/// set.
fn load(
    opening: &Opening<'_>,
    tables: &dyn Tables,
    pages: Option<PageFile>,
    verifies: bool,
) -> Result<Start, Unloadable> {
    let reclaim = || pages.iter().try_for_each(|pages| pages.reclaim(verifies));
    let is_paged = is_paged(tables)?;
    if !is_paged {
        reclaim()?; // Nothing refers to the pages that an earlier process may have left.
    }

    let Some(row) = tables.get(index::META, STANDING)? else {
        return Ok(fresh(opening, pages));
    };
    let standing: Standing = codec::decode(&row, codec::ENCODED_BYTES_MAX).map_err(damaged)?;

    let saved = standing.saved();
    let tip = standing.parts.tip.clone();
    let open = standing
        .open
        .iter()
        .map(|&(digest, (file, offset))| (digest, Position { file, offset }));
    let open = open.collect();

    let should_continue = || !opening.progress.is_ended();
    let parameters = &opening.genesis.parameters;
    let (entries, expiry) =
        remembered(tables, tip.height, parameters, &should_continue)?.map_err(Damaged)?;
    let register = register(tables, &opening.genesis.chain())?;

    let mut ledger =
        Ledger::restore(opening.genesis, standing.parts, register, entries).map_err(damaged)?;
    if let Some(carried) = opening.carried {
        ledger = carried.pass_to_stored(ledger);
    }
    let ledger =
        ids::load(tables, ledger, opening.id_file(), &should_continue)?.map_err(Damaged)?;

    let mut application = opening.application(pages.as_ref());
    let loaded = if is_paged {
        reopen(&mut *application, tables, tip.height, &should_continue).map(|()| 0)
    } else {
        let mut rows = ApplicationEntries::new(tables, &should_continue)?;
        let loaded = application.load(&mut rows, tip.height.0);
        loaded.map(|()| rows.read_bytes())
    };
    let state_bytes = match loaded {
        Ok(state_bytes) => state_bytes,
        Err(error @ RestoreError::Machine(_)) => return Err(Refused(error)),
        Err(error) => return Err(damaged(error)),
    };

    let is_same = tip
        .state
        .is_none_or(|root| application.retain(tip.height.0, &root));
    if !is_same {
        return Err(damaged(
            "the stored state does not match the state root in its header",
        ));
    }

    if verifies && let Some(paged) = application.paged() {
        paged.claim_pages().map_err(damaged)?;
    }

    if is_paged {
        // The pages of earlier commits may be reused only once a power loss cannot undo this one.
        affirm(tables)?;
        reclaim()?;
    }

    Ok(Start {
        ledger,
        application,
        pages,
        saved,
        files: Files {
            open,
            needed: standing.needed.into_iter().collect(),
            base: standing.base,
            settled: standing.settled,
            pruned: standing.pruned,
            expiry: Some(expiry),
            state_bytes,
        },
        is_fresh: false,
    })
}

/// Loads the membership register, or returns `None` if it has not changed since genesis.
fn register(tables: &dyn Tables, chain: &Digest) -> Result<Option<Register>, Unloadable> {
    let mut rows: [Vec<u8>; ROW_KEYS.len()] = Default::default();
    let mut found = 0;
    for (row, key) in rows.iter_mut().zip(ROW_KEYS) {
        if let Some(value) = tables.get(index::META, key)? {
            *row = value.to_vec();
            found += 1;
        }
    }
    if found == 0 {
        return Ok(None);
    }

    for key in CONTINUED_KEYS.into_iter().chain(FURTHER_KEYS) {
        let piece = tables.get(index::META, key)?;
        rows[1].extend_from_slice(&piece.unwrap_or_default());
    }

    // A missing row is passed on as empty bytes. Decoding then fails, so a partly stored membership
    // list is detected as damage.
    let register = Register::from_rows(chain, rows.each_ref().map(Vec::as_slice));
    register.map(Some).map_err(damaged)
}
