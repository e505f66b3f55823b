//! The verbs for shared tables: `share`, `apply` and `row`.
//!
//! Source: `docs/use/postgres.md`. In: words. Out: a call of the verb's file.
//! Holds: `row` needs no database, and is there in every build.
//! Elsewhere: the two that do (`database`), what `status` shows of them (`standing`).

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

/// Verbs about the tables that members share.
#[derive(Debug, Subcommand)]
pub(crate) enum TablesVerb {
    /// Shares tables of a PostgreSQL: everybody sees every row, and none can be taken back.
    #[cfg(feature = "postgres")]
    #[command(
        after_help = "Example:  consortium share postgres:///erp --tables invoice,shipment --dir \
                      ledger/alice"
    )]
    Share(database::ShareArgs),
    /// Keeps copies of the tables that others share in a PostgreSQL, a schema for each member.
    #[cfg(feature = "postgres")]
    #[command(after_help = "Example:  consortium apply postgres:///erp --history --dir ledger/bob")]
    Apply(database::ApplyArgs),
    /// Prints a row of a shared table, proved; exit 1 where it is absent.
    #[command(after_help = "Example:  consortium row alice.invoice 17 --proof row.proof")]
    Row(RowArgs),
}

/// `row`.
#[derive(Debug, Args)]
pub(crate) struct RowArgs {
    /// MEMBER.TABLE.
    table: String,
    /// The value of each column of its key, as psql prints it.
    #[arg(required = true, allow_negative_numbers = true)]
    key: Vec<String>,
    /// The row as it was then; a time is UTC unless it has an offset.
    #[arg(long, value_name = "HEIGHT|TIME")]
    at: Option<Moment>,
    /// Writes the offline proof there; of absence too.
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
}

pub(crate) fn run(common: &Common, verb: &TablesVerb) -> Result<ExitCode, Failure> {
    match verb {
        #[cfg(feature = "postgres")]
        TablesVerb::Share(args) => database::on_one_thread(database::share(common, args)),
        #[cfg(feature = "postgres")]
        TablesVerb::Apply(args) => database::on_one_thread(database::apply(common, args)),
        TablesVerb::Row(args) => on_runtime(row(common, args)),
    }
}

async fn row(common: &Common, args: &RowArgs) -> Result<ExitCode, Failure> {
    let unnamed = || {
        Failure::usage(
            "the table name lacks the member that shares it",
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
