//! Finds the ledger format to use for the members of `--program` or `--baseline`.
//!
//! An earlier release cannot read the newest format, and no command prints the formats that it
//! supports. It is therefore asked to create a ledger, which has the newest format that it knows.

use std::path::Path;
use std::process::{Command, Stdio};

use consortium_bench::TempDir;

use crate::cli::failure::Failure;
use crate::node::member_dir::read_genesis;

/// Returns the format of the ledgers that `program` creates.
pub(super) fn ledger_format(program: &Path) -> Result<u8, Failure> {
    let dir = TempDir::create("format")?;
    let created = Command::new(program)
        .args(["init", "--members", "1", "--dir"])
        .arg(dir.path())
        .stdin(Stdio::null())
        .output();
    let why = match created {
        Ok(output) if output.status.success() => {
            return Ok(read_genesis(&dir.path().join("genesis.json"))?.version);
        }
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::usage(
        format!("'{}' cannot create a ledger: {why}", program.display()),
        "give the path of a `consortium` executable",
    ))
}
