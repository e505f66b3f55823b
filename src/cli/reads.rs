//! `get`, `block` and `tail`: what the ledger holds.
//!
//! Source: `docs/reference/command-line.md`. In: a key, a height, a sequence.
//! Out: values, blocks, transactions. Holds: `--certified` prints only what the genesis document
//! leads to; one member's word alone never settles that a key is absent.
//! Elsewhere: proofs, who is asked, and streams that go on at another member (`client`).

mod tail;

use std::process::ExitCode;
use std::time::Duration;

pub(crate) use self::tail::{TailArgs, follow, tail};
use super::args::{BlockArgs, Common, GetArgs};
use super::chance;
use super::failure::Failure;
use super::outcome::{Kind, describe};
use super::output::{Output, pairs, short, table};
use super::records;

use super::target::Targets;
use crate::api::{DetailedBlock, DetailedTransaction, Encoding, Value};
use crate::blocks::WithChance;
use crate::client::{Api, AskError};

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

async fn whole_block(api: &Api, height: u64, limit: Duration) -> Result<DetailedBlock, AskError> {
    let mut block = api.detailed_block(height, 0, limit).await?;
    loop {
        let have = u32::try_from(block.transactions.len()).unwrap_or(u32::MAX);
        if have >= block.transactions_count {
            return Ok(block);
        }
        let page = api.detailed_block(height, have, limit).await?;
        if page.transactions.is_empty() {
            return Err(AskError::Malformed("an empty page of a block".into()));
        }
        block.transactions.extend(page.transactions);
    }
}

fn block_table(block: &DetailedBlock) -> String {
    let header = &block.header;
    let kind = serde_json::to_value(block.kind).unwrap_or_default();
    let signers: Vec<String> = block.signers.iter().map(short).collect();
    let head = pairs(&[
        ("height", header.height.to_string()),
        ("time", block.time.clone()),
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
        .map(
            |DetailedTransaction {
                 transaction,
                 signer,
             }| {
                let kind = Kind::of_json(&transaction.operation);
                let result = transaction.result.as_ref();
                vec![
                    short(transaction.client),
                    signer.as_deref().unwrap_or("-").to_owned(),
                    transaction.sequence.to_string(),
                    transaction.operation.to_string(),
                    result.map_or_else(|| "-".into(), |result| describe(kind, result)),
                ]
            },
        )
        .collect();
    if rows.is_empty() {
        return head;
    }
    let heads = ["client", "signer", "sequence", "operation", "result"];
    format!("{head}\n\n{}", table(&heads, &rows))
}
