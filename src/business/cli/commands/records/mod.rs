//! The commands of the `records` application and their options. See `docs/use/records.md`.

mod close;
mod forget;
mod quota;
mod read;
mod readers;
mod space;
mod space_rules;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use consortium_cli::shared::neighbours::NeighboursOption;
use consortium_cli::shared::reads::archive::ArchiveOption;
use consortium_cli::shared::reads::partial::Partial;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::values::key_of;
use consortium_records::{LIMIT_MAX, Moment, Query, Range};
use consortium_sheets::Locale;

use self::forget::ForgetArgs;
use self::space::SpaceCommand;
use crate::shared::entry_reader::ReadAs;
use crate::shared::figures::TotalsOptions;
use crate::shared::reads::source::ReadSource;
use crate::shared::spreadsheet::Separator;

#[derive(Debug, Subcommand)]
pub(crate) enum RecordsCommand {
    /// Manage spaces, which are key prefixes with an owner, writers and rules.
    #[command(subcommand, after_help = space::HELP)]
    Space(SpaceCommand),
    /// List the keys that start with a prefix, with their values.
    #[command(after_help = "Example:  consortium list invoices/ --at 2026-12-31 --certified")]
    List(ListArgs),
    /// Show the versions of a key or prefix with their times and signers, newest first.
    #[command(after_help = "Examples:
  consortium history invoices/17 --proof history.proof
  consortium history --prefix packs/B7/ --proof batch.proof")]
    History(HistoryArgs),
    /// Show the keys that changed between two block heights or times.
    #[command(after_help = "Example:  consortium diff 2026-12-01 2027-01-01 --prefix invoices/")]
    Diff(DiffArgs),
    /// Erase all values of a forgettable key (owner only), or its erasable fields.
    #[command(after_help = "Example:  consortium forget people/17 --as alice")]
    Forget(ForgetArgs),
    /// Show each member's use of the shared resources, or propose shares and removals.
    #[command(after_help = quota::HELP)]
    Quota {
        #[command(subcommand)]
        command: Option<quota::QuotaCommand>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// The prefix to list [default: all keys].
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Start at this key.
    #[arg(long, value_name = "KEY")]
    from: Option<String>,
    /// List the records as of this block height or time (UTC unless it has an offset).
    #[arg(long, value_name = "HEIGHT|TIME")]
    at: Option<Moment>,
    /// Show forgettable values instead of their digests. 'forget' cannot erase the output.
    #[arg(long)]
    reveal: bool,
    #[command(flatten)]
    figures: TotalsOptions,
    #[command(flatten)]
    how: Reading,
    #[command(flatten)]
    reader: ReadAs,
}

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// The key whose versions to show.
    #[arg(required_unless_present = "prefix")]
    key: Option<String>,
    /// Show all keys that start with this prefix. With --proof, one file proves all pages.
    #[arg(long, conflicts_with_all = ["key", "from"])]
    prefix: Option<String>,
    /// Start at this version and continue with older ones.
    #[arg(long, value_name = "VERSION", conflicts_with = "at")]
    from: Option<u64>,
    /// Show only the versions up to this block height or time.
    #[arg(long, value_name = "HEIGHT|TIME")]
    at: Option<Moment>,
    /// Show forgettable values instead of their digests. 'forget' cannot erase the output.
    #[arg(long)]
    reveal: bool,
    #[command(flatten)]
    how: Reading,
    #[command(flatten)]
    reader: ReadAs,
}

#[derive(Debug, Args)]
pub(crate) struct DiffArgs {
    /// The earlier block height or time.
    #[arg(value_name = "FROM")]
    since: Moment,
    /// The later block height or time [default: now].
    #[arg(value_name = "TO")]
    until: Option<Moment>,
    /// Show only keys that start with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Start at this key.
    #[arg(long, value_name = "KEY")]
    from: Option<String>,
    #[command(flatten)]
    how: Reading,
    #[command(flatten)]
    reader: ReadAs,
}

impl RecordsCommand {
    /// Returns the address of the archive to which the command writes, if there is one.
    pub(crate) fn written_archive(&self) -> Option<&str> {
        let Self::Space(SpaceCommand::Close(args)) = self else {
            return None;
        };
        args.written_archive()
    }
}

/// The options that all paginated reads share.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Reading {
    /// Print at most N items [default: all].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Fail if no genesis file is available. Results are always verified when there is one.
    #[arg(long)]
    certified: bool,
    /// Print only the first page (up to 1,000 items) and write its proof to FILE.
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
    #[command(flatten)]
    neighbours: NeighboursOption,
    /// Read keys and prefixes as hexadecimal.
    #[arg(long)]
    hex: bool,
    #[command(flatten)]
    source: ArchiveOption,
    /// Character between the cells of -o csv. Use semicolon where decimals have a comma.
    #[arg(long, value_enum, default_value_t)]
    separator: Separator,
    /// Write -o csv for a spreadsheet in this locale, such as de-DE. Overrides --separator.
    #[arg(long)]
    locale: Option<Locale>,
    /// With -o csv, give each field of the JSON values its own column.
    #[arg(long)]
    fields: bool,
    #[command(flatten)]
    partial: Partial,
}

impl Reading {
    fn locale(&self) -> Locale {
        self.locale.unwrap_or(self.separator.into())
    }

    /// Returns the members or the archive that these options select for the keys under `prefix`.
    async fn source(&self, common: &Common, prefix: &[u8]) -> Result<ReadSource, Failure> {
        let is_certified = self.certified || self.proof.is_some();
        ReadSource::of_keys(common, &self.source, is_certified, prefix).await
    }

    /// Returns how many items to request after `count` have been received.
    fn page_limit(&self, count: usize) -> u16 {
        let left = self.limit.map(|limit| limit.saturating_sub(count as u64));
        left.map_or(LIMIT_MAX, |left| left.min(LIMIT_MAX.into()) as u16)
    }

    fn range(&self, prefix: &str, from: Option<&str>) -> Result<Range, Failure> {
        Ok(Range {
            prefix: key_of(prefix, self.hex)?,
            from: key_of(from.unwrap_or_default(), self.hex)?,
            limit: self.page_limit(0),
        })
    }
}

pub(crate) async fn run(common: &Common, command: &RecordsCommand) -> Result<(), Failure> {
    match command {
        RecordsCommand::Forget(args) => forget::forget(common, args).await,
        RecordsCommand::Quota { command } => quota::run(common, command.as_ref()).await,
        RecordsCommand::Space(command) => space::run(common, command).await,
        RecordsCommand::List(args) if args.figures.totals => {
            Box::pin(read::totals(common, args)).await
        }
        RecordsCommand::List(args) => {
            let query = Query::List(args.how.range(&args.prefix, args.from.as_deref())?, args.at);
            read::print(common, query, &args.how, &args.reader, args.reveal).await
        }
        RecordsCommand::History(args) => match &args.key {
            Some(key) => read::history(common, key_of(key, args.how.hex)?, args).await,
            None => read::histories(common, args).await,
        },
        RecordsCommand::Diff(args) => {
            let range = args.how.range(&args.prefix, args.from.as_deref())?;
            let query = Query::Diff(range, args.since, args.until);
            read::print(common, query, &args.how, &args.reader, false).await
        }
    }
}
