//! Opens and edits the tables of a member that is not running.

use std::path::Path;

use consortium_storage::{Batch, TableOptions, Tables, open_tables};

use crate::store::TABLES;

/// Opens or creates a database with all of a member's tables in `dir`.
pub fn open_redb(dir: &Path) -> Box<dyn Tables> {
    let options = TableOptions {
        tables: TABLES.map(str::to_owned).to_vec(),
        cache_bytes: 1 << 20,
    };
    open_tables(dir, "redb", &options).expect("nobody has the tables open")
}

/// Commits the batch that `edit` fills to the tables of the member in `dir`. This goes through the
/// storage engine, so that every checksum stays valid.
pub fn edit_tables(dir: &Path, edit: impl FnOnce(&dyn Tables, &mut Batch)) {
    let tables = open_redb(&dir.join("data/tables"));
    let mut batch = Batch::new();
    edit(&*tables, &mut batch);
    tables.commit(batch).expect("committed");
    tables.flush().expect("flushed");
}
