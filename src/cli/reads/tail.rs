//! The `tail` command, which prints executed transactions in ledger order.
//!
//! Without `--follow`, it stops at the point that the ledger had reached when the command started.
//! `client::Tail` verifies the events and switches members if one fails.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::Range;

use clap::{Args, ValueEnum};
use tokio::time::timeout;

use super::super::args::Common;
use super::super::error_probability;
use super::super::failure::Failure;
use super::super::outcome::describe_ordered;
use super::super::output::{Output, say, short};
use super::super::records::key_of;
use super::super::signing::note_unknown_signers;
use super::super::target::{QUICK, Targets};
use super::proved;
use crate::api::{Chosen, CloudEvent, DetailedEvent, EventFilter, Whose};
use crate::application::records::TABLES;
use crate::client::{AskError, Rules, Tail};
use crate::crypto::Digest;
use crate::tables::{Part, row_events};

/// The number of transactions to print without `--from` and `--follow`.
const LAST: usize = 10;
/// `tail` searches backwards for transactions that match the filter. If it finds too few, it
/// multiplies the searched range by this factor.
const FURTHER: u64 = 8;

#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    /// Start at this sequence number [default: the last ten, or with --follow the next one].
    #[arg(long, value_name = "SEQUENCE")]
    from: Option<u64>,
    /// Keep waiting for new transactions.
    #[arg(long)]
    follow: bool,
    /// Show only transactions on keys that start with this prefix.
    #[arg(long)]
    prefix: Option<String>,
    /// Read the prefix as hexadecimal.
    #[arg(long, requires = "prefix")]
    hex: bool,
    /// Show only transactions signed by MEMBER (including its clients), MEMBER/CLIENT or a key.
    #[arg(long, value_name = "WHO")]
    signer: Option<Whose>,
    /// Print events in this format instead of the one that --output selects.
    #[arg(long, value_enum)]
    format: Option<Form>,
    /// Print one event per changed row of a shared table, with its old and new values.
    #[arg(long, requires = "format")]
    rows: bool,
}

/// A standard event format.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Form {
    /// CloudEvents 1.0 as JSON, one per line.
    Cloudevents,
}

/// The chain id and the range of available events.
struct Reach {
    chain: Digest,
    /// The sequence numbers that members retain.
    kept: Range<u64>,
}

pub(crate) async fn tail(common: &Common, args: &TailArgs) -> Result<(), Failure> {
    let prefix = key_of(args.prefix.as_deref().unwrap_or_default(), args.hex)?;
    let prefix = if args.rows && prefix.is_empty() {
        TABLES.into()
    } else {
        prefix
    };
    let filter = EventFilter::new(prefix, args.signer.clone());
    let targets = Targets::find(common)?;
    if let Some(Whose::Name(name)) = &args.signer {
        note_unknown_signers(&targets, std::slice::from_ref(name)).await;
    }
    let output = Output::new(common);
    let Reach { chain, kept } = match (reach(&targets).await, args.from, args.format) {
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
    let print = async |event: DetailedEvent| match (args.format, &rules) {
        (None, _) => output.line(&event, row),
        (Some(Form::Cloudevents), Some(rules)) => {
            let parts = Part::of_event(&event, |_| true).unwrap_or_else(|why| {
                say(format!(
                    "note: skipping transaction {}: {why}",
                    event.event.sequence
                ));
                Default::default()
            });
            let rows = row_events((&event, &parts), &filter.prefix, (targets.asks(), rules)).await;
            let rows = rows.map_err(|error| proved::failure(&targets, &error))?;
            rows.iter()
                .try_for_each(|row| output.lines(&row.to_string()))
        }
        (Some(Form::Cloudevents), None) => {
            let json = serde_json::to_string(&CloudEvent::new(&chain, &event, chance));
            output.lines(&json.expect("an event should serialize to JSON"))
        }
    };
    if let Some(from) = args.from.filter(|from| *from >= kept.end) {
        say(beyond(from, kept.end, args.follow));
    }
    let sequences = match (args.from, args.follow) {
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

/// Returns the chain id and the range of available events. It queries all members, so that a single
/// one that lies or lags cannot decide the range.
async fn reach(targets: &Targets) -> Result<Reach, Failure> {
    let answers = targets.every(async |api, _| api.status(QUICK).await);
    let statuses = targets.responses(answers.await)?;
    let members = targets.asks();
    let end = members.newest(&statuses, |it| it.tip.sequence);
    let first = members.newest(&statuses, |it| Reverse(it.retained.first_sequence));
    let chain = members.newest(&statuses, |it| it.member.chain);
    Ok(Reach {
        chain: chain.map_or(Digest::ZERO, |it| it.member.chain),
        kept: first.map_or(0, |it| it.retained.first_sequence)..end.map_or(0, |it| it.tip.sequence),
    })
}

/// Returns the last [`LAST`] matching events in the sequence range `kept`, reading no event twice.
async fn last(
    targets: &Targets,
    filter: &EventFilter,
    kept: Range<u64>,
) -> Result<VecDeque<DetailedEvent>, Failure> {
    let (mut found, mut end, mut count) = (VecDeque::new(), kept.end, LAST as u64);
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
        (found, end, count) = (earlier, from, count.saturating_mul(FURTHER));
    }
    Ok(found)
}

/// Returns the stream of events that match `filter`. It is verified if there is a genesis file.
fn open(targets: &Targets, filter: &EventFilter, from: u64) -> Result<Tail, Failure> {
    let events = targets.asks().events(from).only(filter.clone());
    Ok(match &targets.genesis {
        Some(genesis) => events.verified(&Rules::of(genesis)?),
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
    mut take: impl AsyncFnMut(DetailedEvent) -> Result<(), Failure>,
) -> Result<(), Failure> {
    while events.position() < end {
        let step = match end {
            u64::MAX => events.step().await,
            _ => match timeout(targets.limit, events.step()).await {
                Ok(step) => step,
                Err(_) => Err(events.trouble().cloned().unwrap_or(AskError::Silent)),
            },
        };
        if let Chosen::Event(event) = step.map_err(|error| proved::failure(targets, &error))? {
            take(*event).await?;
        }
    }
    Ok(())
}

fn row(detailed: &DetailedEvent) -> String {
    let (event, signer) = (&detailed.event, detailed.signer.clone());
    let [operation, result] = describe_ordered(&event.operation, Some(&event.result));
    format!(
        "{}  {}/{}  {}  {}  {operation}  {result}",
        event.sequence,
        event.height,
        event.index,
        detailed.time.as_deref().unwrap_or("-"),
        signer.unwrap_or_else(|| short(event.client)),
    )
}
