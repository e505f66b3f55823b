//! Detects when a member offers a ledger state that is older than our replicated tables.
//!
//! A member that is cut off or dishonest can give a valid proof for an old state. Loading that
//! state would rewind our tables, and drop the tables that were shared later.
//!
//! An older state cannot always be rejected, however, because a stored position may be wrong, and
//! even lie beyond the end of the ledger. `--check` and `--again` must still work in that case.

use std::time::Duration;

use consortium_client::Page;
use consortium_records::Query;
use tokio::time::{Instant, sleep};

use super::Plan;
use crate::Halt;
use crate::compare::State;

/// The interval between retries of a query whose response came from an outdated ledger state.
/// Retries stop after `CAUGHT_UP_WITHIN`. They help because a member sends events slightly before
/// it can prove the resulting state.
const AGAIN: Duration = Duration::from_millis(50);
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(2);

/// Runs `query` on a state that includes all events with sequence numbers below `next`. If
/// `may_be_older` is set, an older state is accepted too.
pub(super) async fn page(
    plan: &Plan<'_>,
    query: &Query,
    next: u64,
    may_be_older: bool,
) -> Result<Page, Halt> {
    let start = Instant::now();
    let mut page = plan.ledger.page(query, State::Since(0)).await?;
    while page.sequence < next && start.elapsed() < CAUGHT_UP_WITHIN {
        sleep(AGAIN).await;
        page = plan.ledger.page(query, State::Since(0)).await?;
    }

    let height = page.height;
    if page.sequence < next {
        let older = format!(
            "the newest state that the members can prove (block {height}) is older than the \
             copies in this database"
        );
        if !may_be_older {
            return Err(Halt::passing(older));
        }
        plan.report.note(&older);
    }
    Ok(page)
}
