//! The commands for shared tables. `share` and `apply` need the feature `postgres`, but `row` does
//! not.

#[cfg(feature = "postgres")]
mod audience;
mod audience_row;
#[cfg(feature = "postgres")]
mod database;
mod large_row;
#[cfg(feature = "postgres")]
mod report;
mod row;

use std::process::ExitCode;

use clap::Subcommand;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::runtime::on_runtime;

#[derive(Debug, Subcommand)]
pub(crate) enum TablesCommand {
    /// Publish PostgreSQL tables and their changes on the ledger.
    ///
    /// Every member can read every shared row, unless --for encrypts the rows for some readers. A
    /// shared row cannot be taken back.
    #[cfg(feature = "postgres")]
    #[command(
        after_help = "Example:  consortium share postgres:///erp --tables invoice,shipment --dir \
                      ledger/alice"
    )]
    Share(database::ShareArgs),
    /// Keep shared tables and spaces in PostgreSQL, and send writes from there.
    #[cfg(feature = "postgres")]
    #[command(after_help = "Example:  consortium apply postgres:///erp --history --dir ledger/bob")]
    Apply(database::ApplyArgs),
    /// Print one verified row of a shared table.
    #[command(after_help = "Example:  consortium row alice.invoice 17 --proof row.proof")]
    Row(row::RowArgs),
}

pub(crate) fn run(common: &Common, command: &TablesCommand) -> Result<ExitCode, Failure> {
    match command {
        #[cfg(feature = "postgres")]
        TablesCommand::Share(args) => database::on_one_thread(database::share(common, args)),
        #[cfg(feature = "postgres")]
        TablesCommand::Apply(args) => database::on_one_thread(database::apply(common, args)),
        TablesCommand::Row(args) => on_runtime(row::row(common, args)),
    }
}
