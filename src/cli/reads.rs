//! `get`, `block` and `tail`: what the ledger holds.
//!
//! Source: `docs/reference/command-line.md`. In: a key, a height, a sequence.
//! Out: values, blocks, transactions. Holds: `--certified` prints only what the genesis document
//! leads to; one member's word alone never settles that a key is absent.
//! Elsewhere: proofs, who is asked, and streams that go on at another member (`client`).

use std::cmp::Reverse;
use std::process::ExitCode;
use std::time::Duration;

use tokio::time::timeout;

use super::args::{BlockArgs, Common, GetArgs, TailArgs};
use super::chance;
use super::failure::Failure;
use super::output::{Output, pairs, say, short, table};
use super::records;
use super::submit::shown;
use super::target::{OTHER_LEDGER, QUICK, Targets};
use crate::api::{Block, Encoding, Event, Value};
use crate::blocks::WithChance;
use crate::client::{Api, AskError};

/// Transactions that `tail` shows without `--from` and `--follow`.
const LAST: u64 = 10;

pub(crate) async fn get(common: &Common, args: &GetArgs) -> Result<ExitCode, Failure> {
    if let Some(at) = args.at {
        return records::get_at(common, args, at).await;
    }
    let targets = Targets::find(common)?;
    let key = &records::key_of(&args.key, args.hex)?;
    let value = match args.certified || args.proof.is_some() {
        false => present(&targets, key).await?,
        true => certified(&targets, key, args).await?,
    };
    let value = super::forgettable::reveal(&targets, key, value).await?;
    let output = Output::new(common);
    if output.is_json() {
        let chance = chance::present(&targets).await;
        output.document(&WithChance::new(&value, chance), |_| String::new())?;
    } else if let Some(text) = &value.value {
        output.value(&value.encoding.read(text).unwrap_or_default())?;
    }
    if value.value.is_some() {
        return Ok(ExitCode::SUCCESS);
    }
    let how = if value.certified {
        "proved absent"
    } else {
        "absent"
    };
    let what = format!("'{}' is {how} at height {}", args.key, value.height);
    Err(Failure::refused(
        what,
        "put it: consortium submit put KEY VALUE",
    ))
}

/// The value as members have it now. One that lags does not know of every key: where the first has
/// none, what the others say counts as well.
async fn present(targets: &Targets, key: &[u8]) -> Result<Value, Failure> {
    let read = async |api: Api, limit| api.value(key, false, limit).await;
    let value = targets.first(read).await?;
    if value.value.is_some() {
        return Ok(value);
    }
    let answers = targets.every(read).await.into_iter().flatten().collect();
    let newest = targets.newest(answers, |value: &Value| value.height);
    Ok(newest.unwrap_or(value))
}

async fn certified(targets: &Targets, key: &[u8], args: &GetArgs) -> Result<Value, Failure> {
    let found = targets.certified(key).await?;
    if let Some(path) = &args.proof {
        chance::write_proof(path, &found.proof, targets)?;
    }
    let written = found.value.map(|bytes| Encoding::write(&bytes));
    let (value, encoding) = written.unzip();
    Ok(Value {
        key: args.key.clone(),
        value,
        encoding: encoding.unwrap_or_default(),
        height: found.height,
        state_root: Some(found.state_root),
        certified: true,
        proof: None,
    })
}

pub(crate) async fn block(common: &Common, args: &BlockArgs) -> Result<ExitCode, Failure> {
    let targets = Targets::find(common)?;
    let block = targets
        .first(async |api, limit| whole_block(&api, args.height, limit).await)
        .await?;
    let chance = chance::present(&targets).await;
    Output::new(common).document(&WithChance::new(&block, chance), |_| {
        chance::below(block_table(&block), chance)
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn whole_block(api: &Api, height: u64, limit: Duration) -> Result<Block, AskError> {
    let mut block = api.block(height, 0, limit).await?;
    loop {
        let have = u32::try_from(block.transactions.len()).unwrap_or(u32::MAX);
        if have >= block.transactions_count {
            return Ok(block);
        }
        let page = api.block(height, have, limit).await?;
        if page.transactions.is_empty() {
            return Err(AskError::Malformed("an empty page of a block".into()));
        }
        block.transactions.extend(page.transactions);
    }
}

fn block_table(block: &Block) -> String {
    let header = &block.header;
    let kind = serde_json::to_value(block.kind).unwrap_or_default();
    let signers: Vec<String> = block.signers.iter().map(short).collect();
    let head = pairs(&[
        ("height", header.height.to_string()),
        ("kind", kind.as_str().unwrap_or_default().to_owned()),
        ("digest", block.digest.to_string()),
        ("previous", header.previous.to_string()),
        ("view", header.view.to_string()),
        ("body", header.body.to_string()),
        (
            "receipts",
            format!("{} {}", header.receipts.size, header.receipts.root),
        ),
        (
            "state",
            header
                .state
                .map_or_else(|| "-".into(), |root| root.to_string()),
        ),
        ("timestamp_us", header.timestamp_us.to_string()),
        ("signers", signers.join(" ")),
        ("transactions", block.transactions_count.to_string()),
    ]);
    let rows: Vec<Vec<String>> = block
        .transactions
        .iter()
        .map(|transaction| {
            vec![
                short(transaction.client),
                transaction.sequence.to_string(),
                transaction.operation.to_string(),
                transaction
                    .result
                    .as_ref()
                    .map_or_else(|| "-".into(), shown),
            ]
        })
        .collect();
    if rows.is_empty() {
        return head;
    }
    let heads = ["client", "sequence", "operation", "result"];
    format!("{head}\n\n{}", table(&heads, &rows))
}

pub(crate) async fn tail(common: &Common, args: &TailArgs) -> Result<ExitCode, Failure> {
    let targets = Targets::find(common)?;
    let output = Output::new(common);
    let (end, lowest) = match (args.follow, args.from) {
        // Who follows from a place needs nobody to answer yet.
        (true, Some(from)) => match reach(&targets).await {
            Err(failure) if failure.what.contains(OTHER_LEDGER) => return Err(failure),
            reached => reached.unwrap_or((from.saturating_add(1), 0)),
        },
        (true, None) | (false, _) => reach(&targets).await?,
    };
    if let Some(from) = args.from.filter(|from| *from >= end) {
        say(beyond(from, end, args.follow));
    }
    let from = match args.from {
        Some(from) => from,
        None if args.follow => end,
        None => end.saturating_sub(LAST).max(lowest),
    };
    let end = if args.follow { u64::MAX } else { end };
    let print = |event: Event| output.line(&event, event_row);
    follow(&targets, from, end, print).await?;
    Ok(ExitCode::SUCCESS)
}

/// What is said where the first transaction that is asked for does not exist yet.
fn beyond(from: u64, end: u64, follows: bool) -> String {
    let what = match follows {
        true => "this waits for it",
        false => "--follow waits for it",
    };
    format!("note: the ledger has {end} transactions, and sequence {from} is still to come: {what}")
}

/// How many transactions the ledger has executed, and the first of them that is kept. No one member
/// that lies or lags decides it.
async fn reach(targets: &Targets) -> Result<(u64, u64), Failure> {
    let answers = targets.every(async |api, _| api.status(QUICK).await);
    let heard = targets.heard(answers.await)?;
    let ends = heard.iter().map(|status| status.tip.sequence).collect();
    let firsts = heard.iter().map(|status| status.retained.first_sequence);
    let end = targets.newest(ends, |end| *end).unwrap_or_default();
    let first = targets.newest(firsts.collect(), |first| Reverse(*first));
    Ok((end, first.unwrap_or_default()))
}

/// Gives every event from `from` to below `end` to `take`, from whichever member has them.
///
/// Without an end it goes on for ever, through restarts of members. Errors: for as long as the
/// timeout there is no event that should be there, or no member to be reached.
pub(crate) async fn follow(
    targets: &Targets,
    from: u64,
    end: u64,
    mut take: impl FnMut(Event) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut events = targets.events(from);
    while events.position() < end {
        let event = match end {
            u64::MAX => events.next().await,
            _ => match timeout(targets.limit, events.next()).await {
                Ok(event) => event,
                Err(_) => Err(events.trouble().cloned().unwrap_or(AskError::Silent)),
            },
        };
        take(event.map_err(|error| targets.in_vain(&error))?)?;
    }
    Ok(())
}

fn event_row(event: &Event) -> String {
    format!(
        "{}  {}/{}  {}  {}  {}",
        event.sequence,
        event.height,
        event.index,
        short(event.client),
        event.operation,
        shown(&event.result),
    )
}
