//! The `tail` command, which prints executed transactions in ledger order.
//!
//! Without `--follow`, it stops at the point that the ledger had reached when the command started.
//! `client::Tail` verifies the events and switches members if one fails.

use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::{Args, ValueEnum};
use consortium_api::{Chosen, CloudEvent, Event, EventFilter, Whose};
use consortium_blocks::Chance;
use consortium_blocks::proof::Proof;
use consortium_crypto::Digest;
use consortium_engine_client::Neighbours;
use consortium_engine_client::{AskError, Shown, Tail};
use serde::Serialize;
use serde_json::Value;
use tokio::time::timeout;

use crate::shared::error_probability;
use crate::shared::neighbours::NeighboursOption;
use crate::shared::operation_words::Explainer;
use crate::shared::outcome::{describe_ordered, is_upgrade_consent};
use crate::shared::reads::archive::{Archive, ArchiveOption};
use crate::shared::reads::proved;
use crate::shared::reads::reach::{Reach, last_known_reach, reach};
use crate::shared::signers::note_unknown_signers;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, say, short};
use crate::shell::target::Targets;
use crate::shell::values::key_of;

/// The number of transactions to print without `--from` and `--follow`.
const LAST: usize = 10;
/// `tail` searches backwards for transactions that match the filter. If it finds too few, it
/// multiplies the searched range by this factor.
const FURTHER: u64 = 8;

/// The options of `tail`.
#[derive(Debug, Args)]
pub struct TailArgs {
    /// Start at this sequence number [default: the last ten, or with --follow the next one].
    #[arg(long, value_name = "SEQUENCE")]
    from: Option<u64>,
    #[command(flatten)]
    selection: Selection,
    /// Print events in this format instead of the one that --output selects.
    #[arg(long, value_enum)]
    format: Option<Form>,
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
}

/// The options that select transactions.
#[derive(Debug, Args)]
pub struct Selection {
    /// Keep waiting for new transactions.
    #[arg(long, conflicts_with = "archive")]
    pub follow: bool,
    /// Print what there is, even without a quorum or some values, or from an archive with a gap.
    #[arg(long)]
    pub partial: bool,
    /// Show only transactions on keys that start with this prefix.
    #[arg(long)]
    prefix: Option<String>,
    /// Read the prefix as hexadecimal.
    #[arg(long, requires = "prefix")]
    hex: bool,
    /// Show only transactions signed by MEMBER (including its clients), MEMBER/CLIENT or a key.
    #[arg(long, value_name = "WHO")]
    pub signer: Option<Whose>,
}

impl Selection {
    /// Returns the bytes of `--prefix`.
    pub fn prefix(&self) -> Result<Bytes, Failure> {
        key_of(self.prefix.as_deref().unwrap_or_default(), self.hex)
    }
}

/// The options of `tail` that decide which events are read.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The first sequence number to print.
    pub from: Option<u64>,
    /// The options that select transactions.
    pub selection: &'a Selection,
    /// The format that replaces that of `--output`.
    pub format: Option<Form>,
    /// The file for the proof of the first transaction.
    pub proof: Option<&'a Path>,
    /// Whether that file may show other transactions.
    pub neighbours: Neighbours,
    /// The archive to read instead of the members.
    pub archive: Option<&'a str>,
}

impl Request<'_> {
    /// Returns the range of available events. Its end must be current if the output begins or ends
    /// there.
    pub async fn reach(self, targets: &Targets) -> Result<Reach, Failure> {
        let needs_no_end = self.from.is_some() && (self.selection.follow || self.proof.is_some());
        if self.selection.partial || needs_no_end {
            return last_known_reach(targets).await;
        }
        reach(targets).await
    }
}

/// Prints the events. The provided methods print each of them as it is.
pub trait Printer {
    /// Prepares the output. `targets` are the members, unless an archive is read.
    async fn start(&mut self, _targets: Option<&Targets>) -> Result<(), Failure> {
        Ok(())
    }

    /// Returns `event` as the user is to see it, or `None` to leave it out.
    async fn open(&self, event: Event) -> Result<Option<Event>, Failure> {
        Ok(Some(event))
    }

    /// Prints an event that [`Printer::open`] has returned.
    async fn print(&mut self, style: &Style, event: &Event) -> Result<(), Failure> {
        style.print(event, None)
    }
}

struct Lines;

impl Printer for Lines {}

/// The output format, with what it needs to know about the ledger.
pub struct Style {
    output: Output,
    format: Option<Form>,
    chain: Digest,
    chance: Option<Chance>,
    /// Explains the operations of the ledger's application.
    pub explainer: Explainer,
}

impl Style {
    /// Prints `event` on one line. `agreement` is what it did to an agreement, for JSON output.
    pub fn print(&self, event: &Event, agreement: Option<Value>) -> Result<(), Failure> {
        if let Some(Form::Cloudevents) = self.format {
            let json = serde_json::to_string(&CloudEvent::new(&self.chain, event, self.chance));
            return self
                .output
                .lines(&json.expect("an event should serialize to JSON"));
        }

        let json = Line {
            event,
            agreement,
            rejected: is_rejected(event),
        };
        self.output.line(&json, |_| line(event, &self.explainer))
    }

    /// Refuses a proof that would show keys which `filter` has not asked for.
    fn check_prefix(
        &self,
        proof: &Proof,
        filter: &EventFilter,
        neighbours: Neighbours,
    ) -> Result<(), Failure> {
        let keys_of = |operation: &[u8]| self.explainer.filter_keys(operation);
        Ok(neighbours.check_prefix(proof, &filter.prefix, keys_of)?)
    }
}

/// An event as a line of JSON.
#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    event: &'a Event,
    /// The event's effect on an agreement, for scripts that cannot decode the operation's hex.
    #[serde(skip_serializing_if = "Option::is_none")]
    agreement: Option<Value>,
    /// Whether the operation had no effect, although it is in a block.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    rejected: bool,
}

/// Returns whether `event` has failed. A consent to an upgrade has an error code by design.
pub fn is_rejected(event: &Event) -> bool {
    event.result.code != 0 && !is_upgrade_consent(&event.operation)
}

fn line(event: &Event, explainer: &Explainer) -> String {
    let signer = event.signer.clone();
    let operation = explainer.decoded(event.operation.clone());
    let [operation, result] = describe_ordered(&operation, Some(&event.result));

    // The mark comes before the operation, whose value could otherwise push it out of sight.
    let mark = if is_rejected(event) { "rejected  " } else { "" };

    format!(
        "{}  {}/{}  {}  {}  {mark}{operation}  {result}",
        event.sequence,
        event.height,
        event.index,
        event.time.as_deref().unwrap_or("-"),
        signer.unwrap_or_else(|| short(event.client)),
    )
}

/// A standard event format.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Form {
    /// CloudEvents 1.0 as JSON, one per line.
    Cloudevents,
}

pub(crate) async fn run(common: &Common, args: &TailArgs) -> Result<(), Failure> {
    let filter = EventFilter::new(args.selection.prefix()?, args.selection.signer.clone());
    let request = Request {
        from: args.from,
        selection: &args.selection,
        format: args.format,
        proof: args.proof.as_deref(),
        neighbours: args.neighbours.choice(),
        archive: args.source.archive.as_deref(),
    };
    tail(common, request, &filter, &mut Lines).await
}

/// Passes the events that `request` selects, and that match `filter`, to `printer`.
pub async fn tail(
    common: &Common,
    request: Request<'_>,
    filter: &EventFilter,
    printer: &mut impl Printer,
) -> Result<(), Failure> {
    if let Some(url) = request.archive {
        // With a filter, the last matches can be anywhere in the archive.
        let takes_all = filter.prefix.is_empty()
            && request.selection.signer.is_none()
            && filter.party.is_none();
        let archive = Archive::before(common, url, |reader| {
            let last = match reader.claimed_transactions() {
                Some(end) if takes_all => end.saturating_sub(LAST as u64),
                _ => 0,
            };
            request.from.unwrap_or(last)
        })?;
        return of_archive(common, request, archive, filter, printer).await;
    }

    let targets = Targets::find(common)?;
    if let Some(Whose::Name(name)) = &request.selection.signer {
        note_unknown_signers(&targets, std::slice::from_ref(name)).await;
    }

    let output = Output::new(common);
    let Reach { chain, kept } = match (request.reach(&targets).await, request.from, request.format)
    {
        // No member responded. With `--from` and `--follow`, the command can still wait for a
        // member to start. The exception is `--format`, whose output needs the chain id.
        (Err(_), Some(from), None) if request.selection.follow => Reach {
            chain: Digest::ZERO,
            kept: 0..from.saturating_add(1),
        },
        (reached, ..) => reached?,
    };

    let chance = match request.format {
        Some(Form::Cloudevents) => error_probability::current(&targets).await,
        None => None,
    };
    let style = Style {
        output,
        format: request.format,
        chain,
        chance,
        explainer: Explainer::new(targets.application(), targets.genesis.as_ref()),
    };
    printer.start(Some(&targets)).await?;
    let mut print = async |event| match printer.open(event).await? {
        Some(event) => printer.print(&style, &event).await,
        None => Ok(()),
    };

    if let (Some(path), Some(from)) = (request.proof, request.from) {
        let (event, proof) = prove_first(&targets, filter, from..kept.end).await?;
        style.check_prefix(&proof, filter, request.neighbours)?;
        error_probability::write_proof(path, &proof, request.neighbours, &targets).await?;
        return print(event).await;
    }

    if let Some(from) = request.from.filter(|from| *from >= kept.end) {
        say(beyond(from, kept.end, request.selection.follow));
    }
    let sequences = match (request.from, request.selection.follow) {
        (from, true) => from.unwrap_or(kept.end)..u64::MAX,
        (Some(from), false) => from..kept.end,
        (None, false) => {
            for event in last(&targets, filter, kept).await? {
                print(event).await?;
            }
            return Ok(());
        }
    };

    let events = open(&targets, filter, sequences.start)?;
    read(&targets, events, sequences.end, print).await?;
    Ok(())
}

/// Prints the events of an archive while it executes the archive's blocks.
async fn of_archive(
    common: &Common,
    request: Request<'_>,
    mut archive: Archive,
    filter: &EventFilter,
    printer: &mut impl Printer,
) -> Result<(), Failure> {
    let genesis = &archive.genesis;
    let mut style = Style {
        output: Output::new(common),
        format: request.format,
        chain: genesis.chain(),
        chance: archive.chance(),
        explainer: Explainer::new(genesis.parameters.application_name(), Some(genesis)),
    };
    printer.start(None).await?;

    let from = request.from.unwrap_or(0);
    let mut last = VecDeque::new();
    let is_terminal = io::stdout().is_terminal();
    let mut has_matched = false;
    let mut expected = from;
    while archive.advance()? {
        if archive.executed() <= from {
            continue;
        }
        if request.format.is_some() {
            style.chance = archive.chance();
        }

        let transactions = archive.transactions()?;
        let first = transactions.first().map(|first| first.receipt.sequence);
        let first = first.unwrap_or(archive.executed());
        if first > expected && request.from.is_some() && !request.selection.partial {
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
            let Some(event) = printer.open(event).await? else {
                continue;
            };

            if request.from.is_none() {
                last.push_back(event);
                last.drain(..last.len().saturating_sub(LAST));
                continue;
            }
            if is_terminal {
                archive.hide_progress();
            }
            if let Some(path) = request.proof {
                let proof = archive.prove(transaction)?;
                style.check_prefix(&proof, filter, request.neighbours)?;
                let genesis = Some(&archive.genesis);
                error_probability::write_proof_of(path, &proof, request.neighbours, genesis)?;
                return printer.print(&style, &event).await;
            }
            printer.print(&style, &event).await?;
        }
    }

    archive.hide_progress();
    archive.note_end();
    if let Some(Whose::Name(name)) = &request.selection.signer
        && !has_matched
    {
        say(format!("note: nothing matches the signer {name}"));
    }

    if request.proof.is_some() {
        return Err(nothing_to_prove(from));
    }
    if request.from.is_some() && from >= archive.executed() {
        say(format!(
            "note: the archive has only {} transactions",
            archive.executed()
        ));
    }

    for event in &last {
        printer.print(&style, event).await?;
    }
    Ok(())
}

/// Returns the first matching event among `sequences`, and its proof.
async fn prove_first(
    targets: &Targets,
    filter: &EventFilter,
    sequences: Range<u64>,
) -> Result<(Event, Proof), Failure> {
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
        let next =
            "members prove a transaction only until it expires. After that, add --archive URL";
        targets.request_failed(&error).with_next(next)
    })?;
    Ok((event, proof))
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
