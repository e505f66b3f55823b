//! Measures how far a delivery is behind the ledger.
//!
//! A silent stream can mean an idle ledger or a broken connection. The members are therefore asked
//! separately how many transactions they have executed.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use consortium_client::{Members, Rules, other_ledger};
use tokio::time::{Instant, sleep};

use crate::{DeliveryStatus, Lag, Plan};

const MEASURE_EVERY: Duration = Duration::from_secs(2);

/// The sender's progress.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The sequence number of the first transaction that has not been passed.
    pub(crate) sequence: u64,
    /// The block time of the event that is being sent.
    pub(crate) event_time_us: Option<u64>,
    pub(crate) blocked_since: Option<Instant>,
    pub(crate) problem: Option<String>,
}

impl Progress {
    pub(crate) fn at(sequence: u64) -> Self {
        Self {
            sequence,
            ..Self::default()
        }
    }
}

/// Returns the number of transactions that the ledger has executed. A minority of members that lie
/// or lag cannot change the result. Returns `None` if no member of this ledger responds.
async fn executed(members: &Members, rules: &Rules) -> Option<u64> {
    let answers = members.ask_most(|api, limit| async move {
        let status = api.status(limit).await?;
        if status.member.chain == *rules.chain() {
            Ok(status.tip.sequence)
        } else {
            Err(other_ledger())
        }
    });
    members.newest(answers.await.into_iter().flatten(), |sequence| *sequence)
}

pub(crate) async fn watch(plan: &Plan<'_>, progress: &RefCell<Progress>) -> Infallible {
    // The ledger had `goal` transactions at `goal_at`. Until the delivery has passed them, it lags
    // by at least the time since then.
    let mut goal = 0;
    let mut goal_at = Instant::now();

    loop {
        let end = executed(plan.members, plan.rules).await;
        let standing = {
            let progress = progress.borrow();
            let lag = end.map(|end| {
                let transactions = end.saturating_sub(progress.sequence);
                if progress.sequence >= goal || transactions == 0 {
                    goal = end;
                    goal_at = Instant::now();
                }

                let event_age = match progress.event_time_us {
                    Some(time_us) if transactions > 0 => age_of(time_us),
                    Some(_) | None => Duration::ZERO,
                };
                let age = goal_at.elapsed().max(event_age);
                Lag { age, transactions }
            });

            DeliveryStatus {
                lag,
                blocked_for: progress
                    .blocked_since
                    .map_or(Duration::ZERO, |since| since.elapsed()),
                problem: progress.problem.clone(),
            }
        };

        plan.report.standing(&standing);
        sleep(MEASURE_EVERY).await;
    }
}

fn age_of(time_us: u64) -> Duration {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.saturating_sub(Duration::from_micros(time_us))
}
