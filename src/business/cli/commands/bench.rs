//! Prepares a ledger for `bench --transfers`.

use consortium_admin::Cluster;
use consortium_business_procedures::rulebook::{Approval, Depth, Outcome, Plan, Records};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::target::Targets;
use consortium_procedures::home::Home;
use consortium_procedures::votes;
use consortium_workloads::PAYMENTS_RULEBOOK;

use crate::shared::explain::Explained;

/// Has the members of a new ledger approve the rulebook of `--transfers`.
pub(crate) async fn adopt_payments_rulebook(
    targets: &Targets,
    cluster: &Cluster,
) -> Result<(), Failure> {
    let records = Records::open(targets).await.explained()?;
    let plan = Plan::of_text(&records, PAYMENTS_RULEBOOK, None, Depth::Quick)
        .await
        .explained()?;

    // The rulebook has no private fields, so nothing is stored there.
    let home = Home::from_environment(None);
    let mut proposal = None;
    for member in cluster.all() {
        let identity = votes::identity(&member.dir)?;
        let approval = Approval::new(&records, &home, identity, &plan, proposal).explained()?;

        let mut ignore = |event: !| match event {};
        match consortium_procedures::run(approval, &mut ignore)
            .await
            .explained()?
        {
            Outcome::Waiting { id, .. } | Outcome::Deferred { id, .. } => proposal = Some(id),
            Outcome::InEffect { .. } => break,
        }
    }
    Ok(())
}
