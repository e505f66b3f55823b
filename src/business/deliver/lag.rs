//! Measures how far a delivery is behind the ledger.
//!
//! A silent stream can mean an idle ledger or a broken connection. The members are therefore asked
//! separately how many transactions they have executed.

use std::cell::RefCell;
use std::time::{Duration, SystemTime};

use consortium_client::{Members, TrustRoot, other_ledger};
use consortium_health::{Reading, Task};
use tokio::time::{Instant, sleep};

use crate::{DeliveryStatus, Plan};

const MEASURE_EVERY: Duration = Duration::from_secs(2);
/// A member that restarts can cause this many failed reads in a row, which need no operator.
const READ_FAILURES_TOLERATED: u32 = 3;
/// A failed read counts for this long, because an idle ledger gives no sign that reads work again.
const READ_FAILURE_LASTS: Duration = Duration::from_secs(10);

/// The progress of the source and the sender.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The sequence number of the first transaction that has not been passed.
    pub(crate) sequence: u64,
    /// The block time of the event that is being sent.
    pub(crate) event_time_us: Option<u64>,
    pub(crate) blocked_since: Option<Instant>,
    pub(crate) problem: Option<String>,
    /// Why the source waits for the operator.
    pub(crate) source_problem: Option<&'static str>,
    /// The warning about records that were delivered as unreadable.
    pub(crate) unreadable: Option<String>,
    /// The number of the source's failures in a row, and the time of the last one.
    pub(crate) read_failures: Option<(u32, Instant)>,
}

impl Progress {
    pub(crate) fn at(sequence: u64) -> Self {
        Self {
            sequence,
            ..Self::default()
        }
    }

    pub(crate) fn add_read_failure(&mut self) {
        let count = self.recent_read_failures().saturating_add(1);
        self.read_failures = Some((count, Instant::now()));
    }

    fn recent_read_failures(&self) -> u32 {
        match self.read_failures {
            Some((count, last)) if last.elapsed() < READ_FAILURE_LASTS => count,
            Some(_) | None => 0,
        }
    }

    /// Returns the sender's problem, or else the source's, whose error could quote a URL.
    fn current_problem(&self) -> Option<String> {
        if self.problem.is_none() && self.recent_read_failures() > READ_FAILURES_TOLERATED {
            return Some("the ledger cannot be read, and the job's log output says why".into());
        }

        let problem = self.problem.as_deref().or(self.source_problem);
        problem.or(self.unreadable.as_deref()).map(str::to_owned)
    }
}

/// Returns the number of transactions that the ledger has executed. A minority of members that lie
/// or lag cannot change the result. Returns `None` if no member of this ledger responds.
async fn executed(members: &Members, trust: &TrustRoot) -> Option<u64> {
    let answers = members.ask_most(|api, limit| async move {
        let status = api.status(limit).await?;
        if status.member.chain == *trust.chain() {
            Ok(status.tip.sequence)
        } else {
            Err(other_ledger())
        }
    });
    members.newest(answers.await.into_iter().flatten(), |sequence| *sequence)
}

pub(crate) async fn watch(plan: &Plan<'_>, progress: &RefCell<Progress>) -> ! {
    loop {
        let end = executed(plan.members, plan.trust).await;
        let standing = {
            let progress = progress.borrow();
            if let Some(end) = end {
                plan.health.record(Task::Copy, Reading::Source(end));
            }
            let age = progress.event_time_us.map(age_of);
            plan.health.record(Task::Copy, Reading::Oldest(age));

            DeliveryStatus {
                lag_transactions: end.map(|end| end.saturating_sub(progress.sequence)),
                blocked_for: progress
                    .blocked_since
                    .map_or(Duration::ZERO, |since| since.elapsed()),
                problem: progress.current_problem(),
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
