//! Checks closed tables for corruption without modifying them.

use std::fs;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

use super::super::verify::Problem;
use super::page_file::PAGE_FILE;
use super::{TableError, TableOptions, failed, marker, open_tables, seal};

const CACHE_BYTES: u64 = 64 << 20;

/// The result of verifying tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TablesReport {
    /// The engine that created the tables, or `None` if there are no tables.
    pub engine: Option<String>,
    /// Whether the tables were closed cleanly. If so, every byte was compared with the checksums
    /// recorded at shutdown. If not, the files were copied and every row in the copy was checked,
    /// but unused space was not checked.
    pub is_sealed: bool,
    /// All problems that were found.
    pub problems: Vec<Problem>,
}

/// Verifies the tables in `dir`, which must not be open in any process.
///
/// Tables that were not closed cleanly are copied to the directory `scratch`, because opening them
/// modifies them. That directory must be empty or absent, and is removed after use.
///
/// # Errors
///
/// Fails only if `dir` cannot be read or `scratch` cannot be written.
pub fn verify_tables(dir: &Path, scratch: &Path) -> Result<TablesReport, TableError> {
    let mut report = TablesReport::default();
    if !dir.is_dir() {
        return Ok(report);
    }

    let marked = match marker::read(dir) {
        Ok(marked) => marked,
        Err(TableError::Damaged { what, .. }) => {
            report.problems.push(problem(marker::MARKER_FILE, 0, what));
            return Ok(report);
        }
        Err(other) => return Err(other),
    };
    let Some(engine) = marked else {
        return Ok(report);
    };
    report.engine = Some(engine.clone());

    match seal::compare(dir).map_err(failed("seal", "compare"))? {
        Some(differences) => {
            report.is_sealed = true;
            for (file, offset, what) in differences {
                report.problems.push(problem(&file, offset, what));
            }
        }
        None => {
            copy_tables(dir, scratch).map_err(failed("copy", "copy the tables"))?;
            if let Some(what) = check_copy(scratch, &engine) {
                report.problems.push(problem(&engine, 0, what));
            }
            fs::remove_dir_all(scratch).map_err(failed("copy", "remove the copy"))?;
        }
    }

    Ok(report)
}

fn problem(file: &str, offset: u64, what: String) -> Problem {
    Problem {
        file: file.into(),
        offset,
        what,
        is_tail: false,
    }
}

/// Opens the copy and checks every row. Returns the error message if that fails.
fn check_copy(dir: &Path, engine: &str) -> Option<String> {
    let options = TableOptions {
        tables: Vec::new(),
        cache_bytes: CACHE_BYTES,
    };
    let check = || open_tables(dir, engine, &options)?.check();

    // An engine may panic on a corrupt file. Report that as damage.
    match panic::catch_unwind(AssertUnwindSafe(check)) {
        Ok(Ok(_rows)) => None,
        Ok(Err(error)) => Some(error.to_string()),
        Err(_) => Some(format!(
            "engine '{engine}' panicked while reading the database"
        )),
    }
}

/// Copies the tables without the page file, which can be large and is read in place, and without
/// the seal that lists that file.
pub fn copy_tables(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        if entry.path().is_dir() {
            copy_tables(&entry.path(), &to.join(name))?;
        } else if name != PAGE_FILE && name != seal::SEAL_FILE {
            fs::copy(entry.path(), to.join(name))?;
        }
    }

    Ok(())
}
