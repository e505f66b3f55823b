//! The `tail` command for a ledger with records, which also prints changes, rows and CSV.

mod changes;
mod events;

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;
use consortium_api::EventFilter;
use consortium_business_procedures::ledger::Clients;
use consortium_cli::commands::tail::{self, Form, Request, Selection};
use consortium_cli::shared::neighbours::NeighboursOption;
use consortium_cli::shared::reads::archive::ArchiveOption;
use consortium_cli::shared::reads::reach::reach;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::target::Targets;
use consortium_client::feed::Position;
use consortium_records::{TABLES, Who};

use self::events::{EventPrinter, Layout};
use crate::shared::entry_advice;
use crate::shared::entry_reader::ReadAs;
use crate::shared::parties::party;
use crate::shared::reads::source::ReadSource;
use crate::shared::spreadsheet::Separator;

#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    /// Start at this sequence number [default: the last ten, or with --follow the next one].
    #[arg(long, value_name = "SEQUENCE")]
    from: Option<Position>,
    /// Print only what has really changed, one key on each line. --from then also takes the
    /// position of a change, and without --follow it defaults to the oldest retained one.
    #[arg(long, conflicts_with_all = ["signer", "party", "format", "proof", "archive"])]
    changes: bool,
    /// With --changes, show forgettable values instead of their digests. 'forget' cannot erase the
    /// output.
    #[arg(long, requires = "changes")]
    reveal: bool,
    #[command(flatten)]
    selection: Selection,
    /// Show only agreements from or for MEMBER or MEMBER/CLIENT, and answers to any agreement.
    #[arg(long, value_name = "WHO", value_parser = party)]
    party: Option<Who>,
    /// Print events in this format instead of the one that --output selects.
    #[arg(long, value_enum)]
    format: Option<Form>,
    /// Print one event per changed row of a shared table, with its old and new values.
    #[arg(long, requires = "format", conflicts_with = "archive")]
    rows: bool,
    /// Print only the first matching transaction, and write its proof to FILE.
    #[arg(
        long,
        value_name = "FILE",
        requires = "from",
        conflicts_with = "follow"
    )]
    proof: Option<PathBuf>,
    #[command(flatten)]
    neighbours: NeighboursOption,
    #[command(flatten)]
    source: ArchiveOption,
    #[command(flatten)]
    reader: ReadAs,
    /// Character between the cells of -o csv. Use semicolon where decimals have a comma.
    #[arg(long, value_enum, default_value_t)]
    separator: Separator,
}

impl TailArgs {
    fn request(&self) -> Request<'_> {
        Request {
            from: self.from.map(|position| position.sequence()),
            selection: &self.selection,
            format: self.format,
            proof: self.proof.as_deref(),
            neighbours: self.neighbours.choice(),
            archive: self.source.archive.as_deref(),
        }
    }
}

pub(crate) async fn run(common: &Common, args: &TailArgs) -> Result<(), Failure> {
    let prefix = args.selection.prefix()?;
    if args.changes {
        return of_changes(common, args, prefix).await;
    }
    if args.from != args.request().from.map(Position::from) {
        let what = "--from is the position of a change";
        return Err(Failure::usage(
            ErrorName::InvalidValue,
            what,
            "add --changes",
        ));
    }

    let prefix = if args.rows && prefix.is_empty() {
        TABLES.into()
    } else {
        prefix
    };

    let mut source = None;
    let mut reader = None;
    if args.reader.concerns(&prefix) {
        let source = source.insert(ReadSource::find(common, &args.source, false).await?);
        let secret = args.reader.load(common, source.genesis(), &prefix)?;
        reader = Some(args.reader.with_key(source, secret));
    }

    // The members must not see a hidden name, so the rest of the prefix is compared here.
    let mut filter = EventFilter::new(prefix.clone(), args.selection.signer.clone());
    filter.party = args.party.as_ref().map(ToString::to_string);
    if let Some(reader) = &reader {
        filter.prefix = reader.public_prefix(&prefix).await?;
    }
    let unfiltered = if filter.prefix == prefix {
        &[]
    } else {
        &prefix[..]
    };

    let mut printer = EventPrinter {
        args,
        output: Output::new(common),
        prefix: &filter.prefix,
        reader: reader.as_ref(),
        unfiltered,
        layout: Layout::Lines,
    };
    tail::tail(common, args.request(), &filter, &mut printer).await
}

/// Prints the feed of changes under `prefix`.
async fn of_changes(common: &Common, args: &TailArgs, prefix: Bytes) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let genesis = targets.need_genesis()?;

    let (from, end) = match (args.from, args.selection.follow) {
        // If no quorum responds, the command still waits for one.
        (Some(from), true) => (from, reach(&targets).await.ok().map(|reach| reach.kept.end)),
        (from, _) => {
            let kept = args.request().reach(&targets).await?.kept;
            if from.is_none() && !args.selection.follow && kept.start > 0 {
                say(format!(
                    "note: the first {} transactions are pruned",
                    kept.start
                ));
            }
            let start = if args.selection.follow {
                kept.end
            } else {
                kept.start
            };
            (from.unwrap_or(start.into()), Some(kept.end))
        }
    };

    let secret = args.reader.load(common, Some(genesis), &prefix)?;
    let mut entries = targets.records_asks().entries(targets.trust()?);
    if let Some(secret) = secret {
        entries = entries.read_as(secret);
    }

    let follower = entries.follow(prefix, from);
    let mut follower =
        follower.map_err(|error| entry_advice::of_entries(error, Some(&targets), None))?;
    if args.reveal {
        follower = follower.reveal();
    }

    if let Some(end) = end.filter(|end| from.sequence() > *end) {
        return Err(Failure::usage(
            ErrorName::OutOfRange,
            format!(
                "the ledger has only {end} transactions, so --from would skip its next changes"
            ),
            format!("check that position, or use --from {end} to start at the next change"),
        ));
    }

    let end = if args.selection.follow { None } else { end };
    changes::print(&targets, follower, end, Output::new(common), args).await
}
