//! Finds the ledger format to use for the members of `--program` or `--baseline`.
//!
//! The previous release cannot read the newest format, and no command prints the formats that it
//! supports. It is therefore asked to create a ledger, which has the newest format that it knows.

use std::path::Path;
use std::process::{Command, Stdio};

use consortium_bench::TempDir;
use consortium_datadir::member_dir::read_genesis;

use crate::shell::failure::{ErrorName, Failure};

/// Returns the format of the ledgers that `program` creates.
pub(super) fn ledger_format(program: &Path) -> Result<u8, Failure> {
    let next = "give the path of a `consortium` executable";
    if !program.is_file() {
        let what = format!("the program '{}' does not exist", program.display());
        return Err(Failure::usage(ErrorName::FileNotFound, what, next));
    }

    let dir = TempDir::create("format")?;
    let created = Command::new(program)
        .args(["init", "--members", "1", "--dir"])
        .arg(dir.path())
        .stdin(Stdio::null())
        .output();

    let genesis = dir.path().join("genesis.json");
    let why = match created {
        Ok(_) if genesis.is_file() => return Ok(read_genesis(&genesis)?.version),
        Ok(output) => match String::from_utf8_lossy(&output.stderr).trim() {
            "" => format!("`init` wrote no genesis file ({})", output.status),
            message => message.to_owned(),
        },
        Err(error) => error.to_string(),
    };
    let what = format!("'{}' cannot create a ledger: {why}", program.display());
    Err(Failure::usage(ErrorName::ExperimentFailed, what, next))
}
