//! Checks after a measurement that every acknowledged transaction executed exactly once.
//!
//! If the ledger has grown by exactly the number of transactions whose execution was proved to the
//! clients, none can be missing or repeated. Otherwise, for example after a timeout or if the
//! ledger has other users, the events are read back and counted.

use std::collections::BTreeMap;
use std::time::Duration;

use consortium_api::{Chosen, Status};
use consortium_engine_client::{Api, AskError, ClientError, Members};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::BenchError;
use crate::clients::Acknowledged;

/// The timeout of a status request.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for acknowledged transactions to appear in the event stream.
const READ_BACK: Duration = Duration::from_secs(10);

/// The numbers of acknowledged transactions that executed never or more than once.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Findings {
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    /// The transactions for which neither is known, because their blocks have been pruned.
    pub(crate) unchecked: u64,
}

/// Returns the status of the member that has executed the most transactions.
pub(crate) async fn newest_status(apis: &[Api]) -> Result<Status, BenchError> {
    let statuses = join_all(apis.iter().map(|api| api.status(STATUS_TIMEOUT))).await;
    if let Some(newest) = statuses
        .iter()
        .flatten()
        .max_by_key(|status| status.tip.sequence)
    {
        return Ok(newest.clone());
    }

    let error = AskError::of_all(statuses.into_iter().filter_map(Result::err));
    let is_denied = error.is_access_denied();
    if let AskError::Problem(problem) = error
        && is_denied
    {
        return Err(ClientError::Refused { problem }.into());
    }

    Err(BenchError::NoMember)
}

/// Checks the transactions in `committed`. The ledger had executed `first` transactions before the
/// clients started, and has proved the execution of `proved` more to them.
pub(crate) async fn audit(
    apis: &[Api],
    first: u64,
    proved: u64,
    committed: &[Acknowledged],
    limit: Duration,
) -> Result<Findings, BenchError> {
    let status = newest_status(apis).await?;
    if status.tip.sequence == first + proved && proved >= committed.len() as u64 {
        return Ok(Findings::default());
    }

    // After checkpoints, the oldest blocks may have been pruned.
    let retained = status.retained;
    let is_pruned = |transaction: &&Acknowledged| transaction.height < retained.first_block;
    let unchecked = committed.iter().filter(is_pruned).count() as u64;
    let mut counts: BTreeMap<_, u64> = committed
        .iter()
        .filter(|transaction| !is_pruned(transaction))
        .map(|transaction| ((transaction.client, transaction.sequence), 0))
        .collect();

    let deadline = Instant::now() + READ_BACK;
    let members = Members::new(apis.iter().cloned(), limit);
    let mut events = members.events(first.max(retained.first_sequence));
    loop {
        let end = newest_status(apis).await?.tip.sequence;
        while events.position() < end {
            let step = match timeout(limit, events.step()).await {
                Ok(step) => step,
                Err(_) => Err(events.trouble().cloned().unwrap_or(AskError::Silent)),
            };
            if let Chosen::Event(chosen) = step.map_err(BenchError::ReadBack)? {
                let id = (chosen.client, chosen.client_sequence);
                counts.entry(id).and_modify(|count| *count += 1);
            }
        }

        if counts.values().all(|count| *count > 0) || Instant::now() > deadline {
            return Ok(Findings {
                lost: counts.values().filter(|count| **count == 0).count() as u64,
                duplicated: counts.values().filter(|count| **count > 1).count() as u64,
                unchecked,
            });
        }

        sleep(Duration::from_millis(100)).await;
    }
}
