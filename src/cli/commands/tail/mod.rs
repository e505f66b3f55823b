//! The `tail` command, which prints executed transactions in ledger order.
//!
//! Without `--follow`, it stops at the point that the ledger had reached when the command started.
//! `client::Tail` verifies the events and switches members if one fails.

mod changes;
mod events;

use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::{Args, ValueEnum};
use tokio::time::timeout;

use self::events::EventPrinter;
use crate::api::{Chosen, Event, EventFilter, Whose};
use crate::blocks::{Chance, Genesis};
use crate::cli::shared::entry_reader::ReadAs;
use crate::cli::shared::operation_words::Explainer;
use crate::cli::shared::reads::archive::Archive;
use crate::cli::shared::reads::proved;
use crate::cli::shared::reads::reach::{Reach, last_known_reach, reach};
use crate::cli::shared::reads::source::{ArchiveOption, ReadSource};
use crate::cli::shared::signers::note_unknown_signers;
use crate::cli::shared::{entry_advice, error_probability};
use crate::cli::shell::failure::{ErrorName, Failure};
use crate::cli::shell::options::Common;
use crate::cli::shell::output::{Output, say};
use crate::cli::shell::spreadsheet::Separator;
use crate::cli::shell::target::Targets;
use crate::cli::shell::values::{self, key_of};
use crate::client::feed::Position;
use crate::client::{AskError, Shown, Tail};
use crate::crypto::Digest;
use crate::tables::{Part, row_events};
use consortium_records::{TABLES, Who};

/// The number of transactions to print without `--from` and `--follow`.
const LAST: usize = 10;
/// `tail` searches backwards for transactions that match the filter. If it finds too few, it
/// multiplies the searched range by this factor.
const FURTHER: u64 = 8;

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
    /// Keep waiting for new transactions.
    #[arg(long, conflicts_with = "archive")]
    follow: bool,
    /// Print what there is, even without a quorum, or from an archive with a gap.
    #[arg(long)]
    partial: bool,
    /// Show only transactions on keys that start with this prefix.
    #[arg(long)]
    prefix: Option<String>,
    /// Read the prefix as hexadecimal.
    #[arg(long, requires = "prefix")]
    hex: bool,
    /// Show only transactions signed by MEMBER (including its clients), MEMBER/CLIENT or a key.
    #[arg(long, value_name = "WHO")]
    signer: Option<Whose>,
    /// Show only agreements from or for MEMBER or MEMBER/CLIENT, and answers to any agreement.
    #[arg(long, value_name = "WHO", value_parser = values::party)]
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
    source: ArchiveOption,
    #[command(flatten)]
    reader: ReadAs,
    /// Character between the cells of -o csv. Use semicolon where decimals have a comma.
    #[arg(long, value_enum, default_value_t)]
    separator: Separator,
}

impl TailArgs {
    pub(crate) fn sequence(&self) -> Option<u64> {
        self.from.map(|position| position.sequence())
    }

    /// Returns the range of available events. Its end must be current if the output begins or ends
    /// there.
    async fn reach(&self, targets: &Targets) -> Result<Reach, Failure> {
        let needs_no_end = self.from.is_some() && (self.follow || self.proof.is_some());
        if self.partial || needs_no_end {
            return last_known_reach(targets).await;
        }
        reach(targets).await
    }

    /// Returns the printer for the format that the options select.
    fn printer(&self, output: Output, ledger: LedgerFacts<'_>) -> Result<EventPrinter, Failure> {
        let explainer = Explainer::new(ledger.application, ledger.genesis);
        match self.format {
            Some(Form::Cloudevents) => Ok(EventPrinter::Cloud(output, ledger.chain, ledger.chance)),
            None if output.is_csv() => EventPrinter::csv(output, self.separator, explainer),
            None => Ok(EventPrinter::Lines(output, explainer)),
        }
    }
}

/// What the output formats need to know about the ledger.
#[derive(Clone, Copy)]
struct LedgerFacts<'a> {
    chain: Digest,
    chance: Option<Chance>,
    application: &'a str,
    genesis: Option<&'a Genesis>,
}

/// A standard event format.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Form {
    /// CloudEvents 1.0 as JSON, one per line.
    Cloudevents,
}

pub(crate) async fn tail(common: &Common, args: &TailArgs) -> Result<(), Failure> {
    let prefix = key_of(args.prefix.as_deref().unwrap_or_default(), args.hex)?;
    if args.changes {
        return of_changes(common, args, prefix).await;
    }
    if args.from != args.sequence().map(Position::from) {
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
        reader = Some(args.reader.of_events(common, source, &prefix)?);
    }

    // The members must not see a hidden name, so the rest of the prefix is compared here.
    let mut filter = EventFilter::new(prefix.clone(), args.signer.clone());
    filter.party = args.party.as_ref().map(ToString::to_string);
    if let Some(reader) = &reader {
        filter.prefix = reader.public_prefix(&prefix).await?;
    }
    let unfiltered = if filter.prefix == prefix {
        &[]
    } else {
        &prefix[..]
    };
    let decrypt = async |event| match &reader {
        Some(reader) => reader.event(event, unfiltered).await,
        None => Ok(Some(event)),
    };

    if let Some(url) = &args.source.archive {
        // With a filter, the last matches can be anywhere in the archive.
        let takes_all = filter.prefix.is_empty() && args.signer.is_none() && args.party.is_none();
        let archive = Archive::before(common, url, |reader| {
            let last = match reader.claimed_transactions() {
                Some(end) if takes_all => end.saturating_sub(LAST as u64),
                _ => 0,
            };
            args.sequence().unwrap_or(last)
        })?;
        return of_archive(common, args, archive, &filter, decrypt).await;
    }

    let targets = Targets::find(common)?;
    if let Some(Whose::Name(name)) = &args.signer {
        note_unknown_signers(&targets, std::slice::from_ref(name)).await;
    }

    let output = Output::new(common);
    let Reach { chain, kept } = match (args.reach(&targets).await, args.sequence(), args.format) {
        // No member responded. With `--from` and `--follow`, the command can still wait for a
        // member to start. The exception is `--format`, whose output needs the chain id.
        (Err(_), Some(from), None) if args.follow => Reach {
            chain: Digest::ZERO,
            kept: 0..from.saturating_add(1),
        },
        (reached, ..) => reached?,
    };

    let chance = match args.format {
        Some(Form::Cloudevents) => error_probability::current(&targets).await,
        None => None,
    };
    let rules = if args.rows {
        Some(targets.rules().await?)
    } else {
        None
    };
    let ledger = LedgerFacts {
        chain,
        chance,
        application: targets.application(),
        genesis: targets.genesis.as_ref(),
    };
    let mut printer = args.printer(output, ledger)?;

    let mut print = async |event: Event| match &rules {
        None => match decrypt(event).await? {
            Some(event) => printer.print(&event),
            None => Ok(()),
        },
        Some(rules) => {
            let parts = Part::of_event(&event, |_| true).unwrap_or_else(|why| {
                say(format!(
                    "note: skipping transaction {}: {why}",
                    event.sequence
                ));
                Default::default()
            });

            let rows = row_events((&event, &parts), &filter.prefix, (targets.asks(), rules)).await;
            let rows = rows.map_err(|error| proved::failure(&targets, &error))?;
            rows.iter()
                .try_for_each(|row| output.lines(&row.to_string()))
        }
    };

    if let (Some(path), Some(from)) = (&args.proof, args.sequence()) {
        return print(prove_first(&targets, &filter, from..kept.end, path).await?).await;
    }

    if let Some(from) = args.sequence().filter(|from| *from >= kept.end) {
        say(beyond(from, kept.end, args.follow));
    }
    let sequences = match (args.sequence(), args.follow) {
        (from, true) => from.unwrap_or(kept.end)..u64::MAX,
        (Some(from), false) => from..kept.end,
        (None, false) => {
            for event in last(&targets, &filter, kept).await? {
                print(event).await?;
            }
            return Ok(());
        }
    };

    let events = open(&targets, &filter, sequences.start)?;
    read(&targets, events, sequences.end, print).await?;
    Ok(())
}

/// Prints the feed of changes under `prefix`.
async fn of_changes(common: &Common, args: &TailArgs, prefix: Bytes) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let genesis = targets.need_genesis()?;

    let (from, end) = match (args.from, args.follow) {
        // If no quorum responds, the command still waits for one.
        (Some(from), true) => (from, reach(&targets).await.ok().map(|reach| reach.kept.end)),
        (from, _) => {
            let kept = args.reach(&targets).await?.kept;
            if from.is_none() && !args.follow && kept.start > 0 {
                say(format!(
                    "note: the first {} transactions are pruned",
                    kept.start
                ));
            }
            let start = if args.follow { kept.end } else { kept.start };
            (from.unwrap_or(start.into()), Some(kept.end))
        }
    };

    let secret = args.reader.secret_for_changes(common, genesis, &prefix)?;
    let mut entries = targets.asks().entries(targets.trust()?);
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

    let end = if args.follow { None } else { end };
    changes::print(&targets, follower, end, Output::new(common), args.separator).await
}

/// Prints the events of an archive while it executes the archive's blocks.
async fn of_archive(
    common: &Common,
    args: &TailArgs,
    mut archive: Archive,
    filter: &EventFilter,
    decrypt: impl AsyncFn(Event) -> Result<Option<Event>, Failure>,
) -> Result<(), Failure> {
    let ledger = LedgerFacts {
        chain: archive.genesis.chain(),
        chance: archive.chance(),
        application: archive.genesis.parameters.application_name(),
        genesis: Some(&archive.genesis),
    };
    let mut printer = args.printer(Output::new(common), ledger)?;

    let from = args.sequence().unwrap_or(0);
    let mut last = VecDeque::new();
    let is_terminal = io::stdout().is_terminal();
    let mut has_matched = false;
    let mut expected = from;
    while archive.advance()? {
        if archive.executed() <= from {
            continue;
        }
        if let EventPrinter::Cloud(.., chance) = &mut printer {
            *chance = archive.chance();
        }

        let transactions = archive.transactions()?;
        let first = transactions.first().map(|first| first.receipt.sequence);
        let first = first.unwrap_or(archive.executed());
        if first > expected && args.from.is_some() && !args.partial {
            return Err(Failure::refused(
                ErrorName::Incomplete,
                format!(
                    "the archive lacks the transactions {expected} to {}",
                    first - 1
                ),
                format!("use another archive, continue with --from {first}, or add --partial"),
            ));
        }
        expected = archive.executed();

        for transaction in transactions
            .iter()
            .filter(|transaction| transaction.receipt.sequence >= from)
        {
            let Some(event) = archive.event(transaction, filter) else {
                continue;
            };
            has_matched = true;
            let Some(event) = decrypt(event).await? else {
                continue;
            };

            if args.sequence().is_none() {
                last.push_back(event);
                last.drain(..last.len().saturating_sub(LAST));
                continue;
            }
            if is_terminal {
                archive.hide_progress();
            }
            if let Some(path) = &args.proof {
                let proof = archive.prove(transaction)?;
                error_probability::write_proof_of(path, &proof, Some(&archive.genesis))?;
                return printer.print(&event);
            }
            printer.print(&event)?;
        }
    }

    archive.hide_progress();
    archive.note_end();
    if let Some(Whose::Name(name)) = &args.signer
        && !has_matched
    {
        say(format!("note: nothing matches the signer {name}"));
    }

    if args.proof.is_some() {
        return Err(nothing_to_prove(from));
    }
    if args.sequence().is_some() && from >= archive.executed() {
        say(format!(
            "note: the archive has only {} transactions",
            archive.executed()
        ));
    }

    last.iter().try_for_each(|event| printer.print(event))
}

/// Returns the first matching event among `sequences`, and writes its proof to `path`.
async fn prove_first(
    targets: &Targets,
    filter: &EventFilter,
    sequences: Range<u64>,
    path: &Path,
) -> Result<Event, Failure> {
    let trust = targets.trust()?;
    let mut events = open(targets, filter, sequences.start)?;
    let event = next_event(targets, &mut events, sequences.end).await?;
    let event = event.ok_or_else(|| nothing_to_prove(sequences.start))?;

    let name = (event.client, event.client_sequence);
    let is_asked =
        |shown| matches!(shown, Shown::Transaction(receipt) if receipt.sequence == event.sequence);
    let proof = targets
        .asks()
        .transaction_proof(name, trust, is_asked)
        .await;
    let proof = proof.map_err(|error| {
        let failure = targets.request_failed(&error);
        let next =
            "members prove a transaction only until it expires. After that, add --archive URL";
        Failure::new(failure.exit, *failure.name, failure.what, next)
    })?;

    error_probability::write_proof(path, &proof, targets).await?;
    Ok(event)
}

fn nothing_to_prove(from: u64) -> Failure {
    Failure::refused(
        ErrorName::NoProof,
        format!("no transaction from sequence number {from} on matches, so there is none to prove"),
        "repeat the command without --proof and with a lower --from to find its sequence number",
    )
}

/// Returns the note for a `--from` that is beyond the last transaction.
fn beyond(from: u64, end: u64, follows: bool) -> String {
    let what = if follows {
        "Waiting for it"
    } else {
        "Add --follow to wait for it"
    };
    format!(
        "note: the ledger has {end} transactions, so the transaction with sequence number {from} \
         does not exist yet. {what}"
    )
}

/// Returns the last [`LAST`] matching events in the sequence range `kept`, reading no event twice.
async fn last(
    targets: &Targets,
    filter: &EventFilter,
    kept: Range<u64>,
) -> Result<VecDeque<Event>, Failure> {
    let mut found = VecDeque::new();
    let mut end = kept.end;
    let mut count = LAST as u64;
    while found.len() < LAST && end > kept.start {
        let from = end.saturating_sub(count).max(kept.start);
        let mut earlier = VecDeque::new();
        read(targets, open(targets, filter, from)?, end, async |event| {
            earlier.push_back(event);
            if earlier.len() + found.len() > LAST {
                earlier.pop_front();
            }
            Ok(())
        })
        .await?;

        earlier.append(&mut found);
        found = earlier;
        end = from;
        count = count.saturating_mul(FURTHER);
    }

    Ok(found)
}

/// Returns the stream of events that match `filter`. It is verified if there is a genesis file.
fn open(targets: &Targets, filter: &EventFilter, from: u64) -> Result<Tail, Failure> {
    let events = targets.asks().events(from).only(filter.clone());
    Ok(match &targets.genesis {
        Some(_) => events.verified(targets.trust()?),
        None => events,
    })
}

/// Passes each event with a sequence number below `end` to the `take` callback.
///
/// If `end` is `u64::MAX`, the function runs indefinitely, even while members restart. It fails if
/// the timeout passes while all members are unreachable, or while an expected event is missing.
async fn read(
    targets: &Targets,
    mut events: Tail,
    end: u64,
    mut take: impl AsyncFnMut(Event) -> Result<(), Failure>,
) -> Result<(), Failure> {
    while let Some(event) = next_event(targets, &mut events, end).await? {
        take(event).await?;
    }
    Ok(())
}

/// Returns the next event with a sequence number below `end`. It waits and fails like [`read`].
async fn next_event(
    targets: &Targets,
    events: &mut Tail,
    end: u64,
) -> Result<Option<Event>, Failure> {
    while events.position() < end {
        let step = match end {
            u64::MAX => events.step().await,
            _ => match timeout(targets.limit, events.step()).await {
                Ok(step) => step,
                Err(_) => Err(events.trouble().cloned().unwrap_or(AskError::Silent)),
            },
        };

        if let Chosen::Event(event) = step.map_err(|error| proved::failure(targets, &error))? {
            return Ok(Some(*event));
        }
    }
    Ok(None)
}
