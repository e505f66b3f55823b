//! The `block` command, which prints a block with its transactions.

use clap::Args;
use consortium_api::{Block, BlockTransaction};
use consortium_engine_client::Api;
use consortium_procedures::ledger::Progress;

use crate::shared::error_probability;
use crate::shared::outcome::describe_ordered;
use crate::shared::reads::proved;
use crate::shell::failure::Failure;
use crate::shell::options::Common;
use crate::shell::output::{or_dash, pairs, say, short, table};
use crate::shell::target::Targets;

#[derive(Debug, Args)]
pub(crate) struct BlockArgs {
    /// The height of the block. The genesis block is 0.
    pub(crate) height: u64,
}

pub(crate) async fn block(common: &Common, args: &BlockArgs) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let block = if targets.genesis.is_some() {
        let block = targets
            .asks()
            .verified_block(args.height, targets.trust()?)
            .await;
        match block {
            Ok(checked) => {
                if !checked.is_verified {
                    say(
                        "note: this block is not fully verified: proofs cover only its header \
                         and its executed transactions. Too few other members confirmed the \
                         block's remaining contents",
                    );
                }
                checked.block
            }
            Err(error) => {
                // First check whether the members serve a different ledger, because that error
                // would be more helpful than a failed verification.
                Progress::ask(&targets).await?;
                return Err(proved::failure(&targets, &error));
            }
        }
    } else {
        let ask = async |api: Api, limit| api.whole_block(args.height, limit).await;
        targets.first(ask).await?
    };

    let chance = error_probability::current(&targets).await;
    error_probability::print(common, &block, chance, || block_table(&block))
}

fn block_table(block: &Block) -> String {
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
        ("state", or_dash(header.state)),
        ("timestamp_us", header.timestamp_us.to_string()),
        ("signers", signers.join(" ")),
        ("transactions", block.transactions_count.to_string()),
    ]);

    let row = |transaction: &BlockTransaction| {
        let [operation, result] =
            describe_ordered(&transaction.operation, transaction.result.as_ref());
        vec![
            short(transaction.client),
            or_dash(transaction.signer.as_ref()),
            transaction.sequence.to_string(),
            operation,
            result,
        ]
    };
    let rows: Vec<Vec<String>> = block.transactions.iter().map(row).collect();

    if rows.is_empty() {
        return head;
    }
    let heads = ["client", "signer", "sequence", "operation", "result"];
    format!("{head}\n\n{}", table(&heads, &rows))
}
