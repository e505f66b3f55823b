//! The commands for shared tables. `share` and `apply` need the feature `postgres`, but `row` does
//! not.

#[cfg(feature = "postgres")]
mod database;
#[cfg(feature = "postgres")]
mod report;
pub(super) mod standing;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::args::{Common, GetArgs};
use super::failure::Failure;
use super::next_step::{next, on_ledger};
use super::reads::Lookup;
use super::{on_runtime, reads};
use crate::application::records::Moment;
use crate::tables::{Place, join_key};

#[derive(Debug, Subcommand)]
pub(crate) enum TablesCommand {
    /// Publish PostgreSQL tables and their changes on the ledger.
    ///
    /// Every member can read every shared row, and a shared row cannot be taken back.
    #[cfg(feature = "postgres")]
    #[command(
        after_help = "Example:  consortium share postgres:///erp --tables invoice,shipment --dir \
                      ledger/alice"
    )]
    Share(database::ShareArgs),
    /// Keep copies of the other members' shared tables in PostgreSQL.
    #[cfg(feature = "postgres")]
    #[command(after_help = "Example:  consortium apply postgres:///erp --history --dir ledger/bob")]
    Apply(database::ApplyArgs),
    /// Print one verified row of a shared table.
    #[command(after_help = "Example:  consortium row alice.invoice 17 --proof row.proof")]
    Row(RowArgs),
}

#[derive(Debug, Args)]
pub(crate) struct RowArgs {
    /// The table, as MEMBER.TABLE.
    table: String,
    /// The value of each primary key column, as psql prints it.
    #[arg(required = true, allow_negative_numbers = true)]
    key: Vec<String>,
    /// Read the row as of this block height or time (UTC unless it has an offset).
    #[arg(long, value_name = "HEIGHT|TIME")]
    at: Option<Moment>,
    /// Write a proof of the row, or of its absence, to FILE.
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
}

pub(crate) fn run(common: &Common, command: &TablesCommand) -> Result<ExitCode, Failure> {
    match command {
        #[cfg(feature = "postgres")]
        TablesCommand::Share(args) => database::on_one_thread(database::share(common, args)),
        #[cfg(feature = "postgres")]
        TablesCommand::Apply(args) => database::on_one_thread(database::apply(common, args)),
        TablesCommand::Row(args) => on_runtime(row(common, args)),
    }
}

async fn row(common: &Common, args: &RowArgs) -> Result<ExitCode, Failure> {
    let unnamed = || {
        Failure::usage(
            "the table name must start with the name of the member that shares the table",
            "write it as MEMBER.TABLE",
        )
    };
    let (owner, table) = args.table.rsplit_once('.').ok_or_else(unnamed)?;
    let key = join_key(args.key.iter().map(String::as_str));
    let get = GetArgs {
        key: Place::Row(table, &key).key(owner),
        hex: false,
        at: args.at,
        certified: true,
        proof: args.proof.clone(),
    };
    let Lookup::Absent(absent) = reads::look_up(common, &get).await? else {
        return Ok(ExitCode::SUCCESS);
    };
    let rows = Place::Row(table, "").key(owner);
    let rows = shlex::try_quote(&rows).unwrap_or_default();
    let next = next![
        "list the rows of the table with ",
        on_ledger(format!("list {rows}"))
    ];
    Err(Failure::refused(absent.what, next))
}
