//! Reads and formats the accounts' use of the shared resources.

pub(crate) mod share_effects;

use consortium_api::{Usage, Wait};
use consortium_business_procedures::ledger::empty_operation;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::target::Targets;
use consortium_client::Client;

/// The units of sizes, with the power of two that each stands for, largest first.
pub(crate) const UNITS: [(&str, u32); 4] = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];

pub(crate) async fn read(targets: &Targets) -> Result<Usage, Failure> {
    let usage = targets.first(async |api, limit| api.usage(limit).await);
    Ok(usage.await?)
}

/// Makes the ledger produce blocks until no removal is left, and returns the usage after that.
pub(crate) async fn finish(targets: &Targets, client: &Client) -> Result<Usage, Failure> {
    let since = client
        .submit(empty_operation(), Wait::Durable)
        .await?
        .height;
    loop {
        // A member that lags may not know of the removal yet.
        let usage = read(targets).await?;
        if usage.removals == 0 && usage.height >= since {
            return Ok(usage);
        }
        client.submit(empty_operation(), Wait::Durable).await?;
    }
}

pub(crate) fn amount(amount: u64, is_bytes: bool) -> String {
    let unit = UNITS.iter().find(|(_, power)| amount >> power > 0);
    match unit {
        Some((unit, power)) if is_bytes => {
            format!("{:.1} {unit}", amount as f64 / (1_u64 << power) as f64)
        }
        _ => amount.to_string(),
    }
}
