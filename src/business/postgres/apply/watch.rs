//! Measures how far the replicated tables lag behind the ledger.
//!
//! The ledger records how much data each member has shared in total, and this module compares that
//! with how much has been applied here. It runs concurrently with the writer, so the lag is still
//! reported while the database is unavailable.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use consortium_health::{Reading, Task};
use consortium_records::{Query, Range, TABLES};
use consortium_tables::{Counters, Position, split_owner};
use tokio::time::sleep;

use super::Plan;
use super::state::SourceState;
use crate::Halt;
use crate::compare::State;
use crate::lag::{LOOK_EVERY, Lag, age};

/// The progress that the writer has committed.
#[derive(Debug, Default)]
pub(super) struct Applied {
    totals: BTreeMap<String, Counters>,
    /// Every change that is still waiting to be applied was shared after this time.
    since: Option<SystemTime>,
}

impl Applied {
    pub(super) fn note(&mut self, sources: &BTreeMap<String, SourceState>) {
        let totals =
            |(owner, source): (&String, &SourceState)| (owner.clone(), source.position.totals);
        self.totals = sources.iter().map(totals).collect();
    }

    /// Returns the members and audiences that have shared tables.
    pub(super) fn owners(&self) -> Vec<String> {
        self.totals.keys().cloned().collect()
    }

    /// Records the block time of the event that is being applied.
    pub(super) fn works_on(&mut self, time_us: u64) {
        self.since = SystemTime::UNIX_EPOCH.checked_add(Duration::from_micros(time_us));
    }

    fn behind(&mut self, shared: &[(String, Position)]) -> Lag {
        let mut lag = Lag::default();
        for (owner, Position { totals, .. }) in shared {
            let here = self.totals.get(owner).copied().unwrap_or_default();
            let rows = totals.rows.saturating_sub(here.rows);
            let bytes = totals.bytes.saturating_sub(here.bytes);
            lag.rows = lag.rows.saturating_add(rows);
            lag.bytes = lag.bytes.saturating_add(bytes);
        }

        match self.since {
            Some(since) if lag.rows > 0 => lag.seconds = age(since),
            _ => self.since = Some(SystemTime::now()),
        }
        lag
    }
}

/// Reports the lag periodically.
pub(super) async fn watch(plan: &Plan<'_>, applied: &RefCell<Applied>) -> ! {
    loop {
        sleep(LOOK_EVERY).await;
        // Ignore errors, because the applying task already reports an unavailable ledger.
        if let Ok((mut shared, end)) = positions_and_end(plan, 0).await {
            let owners = applied.borrow().owners();
            shared.extend(audience_positions(plan, &owners, 0).await);
            plan.report.record(Task::Copy, Reading::Source(end));
            plan.report.lag(applied.borrow_mut().behind(&shared));
        }
    }
}

/// Returns the positions of the audiences among `owners`, as far as they can be read.
pub(super) async fn audience_positions(
    plan: &Plan<'_>,
    owners: &[String],
    height: u64,
) -> Vec<(String, Position)> {
    let mut found = Vec::new();
    for owner in owners {
        if split_owner(owner).is_some() && !plan.is_excepted(owner) {
            let position = plan.position(owner, State::Since(height)).await;
            let position = position.ok().flatten();
            found.extend(position.map(|position| (owner.clone(), position)));
        }
    }
    found
}

/// Returns each member's replication position, which says how much of its database is on the
/// ledger. Members that `--except` excludes are skipped. The positions are read from a state at or
/// above `height`.
pub(super) async fn positions(
    plan: &Plan<'_>,
    height: u64,
) -> Result<Vec<(String, Position)>, Halt> {
    Ok(positions_and_end(plan, height).await?.0)
}

/// Also returns the certified number of events on the ledger.
async fn positions_and_end(
    plan: &Plan<'_>,
    height: u64,
) -> Result<(Vec<(String, Position)>, u64), Halt> {
    let mut end = 0;
    let mut next = Some(Query::Spaces(Range::of(TABLES)));
    let mut found = Vec::new();
    while let Some(query) = next {
        let page = plan.ledger.page(&query, State::Since(height)).await?;
        end = page.sequence;
        let answer = page.answer;
        next = query.after(&answer);

        for space in answer.spaces {
            let prefix = String::from_utf8_lossy(&space.prefix);
            let owner = prefix.trim_start_matches(TABLES).trim_end_matches('/');
            if !plan.excepted.contains(owner) {
                let position = plan.position(owner, State::Since(height)).await?;
                found.extend(position.map(|position| (owner.to_owned(), position)));
            }
        }
    }
    Ok((found, end))
}
