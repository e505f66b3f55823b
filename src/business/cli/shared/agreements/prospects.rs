//! Says why an open agreement cannot execute, and withdraws the proposals of former keys.

use consortium_business_procedures::ledger::Scan;
use consortium_business_procedures::prospects::Prospects;
use consortium_business_procedures::{agreements, survey};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_records::Agreement;

use crate::shared::confidential::repair::note_withdrawal;

/// Returns why the open `agreement` cannot execute, if it cannot.
pub(crate) async fn obstacle(
    targets: &Targets,
    agreement: &Agreement,
) -> Result<Option<String>, Failure> {
    let space_of = async |key| survey::containing(&Scan::start(targets).await?, key).await;
    // The names are read after the agreement, so they count as at least as new.
    let names = targets.signers().await?;
    let read_at = names.height;
    let mut prospects = Prospects::new(names);
    prospects.read_limits(targets).await;
    let obstacle = prospects.obstacle(agreement, read_at, space_of).await?;
    Ok(obstacle.as_deref().map(terminal::line))
}

/// Withdraws the open proposals of `old`, a former key of the member with `identity`.
pub(crate) async fn withdraw_orphans(
    targets: &Targets,
    identity: &SecretKey,
    old: &PublicKey,
) -> Result<(), Failure> {
    Ok(agreements::withdraw_orphans(targets, identity, old, note_withdrawal).await?)
}
