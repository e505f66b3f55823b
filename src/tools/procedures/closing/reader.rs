//! Reads closings, spaces and erasures from the members, with proofs.

use std::time::Duration;

use bytes::Bytes;
use consortium_application::records::{Closing, LIMIT_MAX, Query, Range, Space};
use consortium_client::{Page, other_ledger};
use consortium_committee::Height;
use tokio::time::{Instant, sleep};

use super::{AccessError, Event};
use crate::ledger::Ledger;
use crate::procedure::Reporter;

/// How long to wait for the certificate of a block that the members have executed.
const CERTIFIED_WITHIN: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(10);

/// Returns a closing that overlaps `prefix`, and the height of the state that was read.
pub(super) async fn closing(
    ledger: &Ledger,
    prefix: &Bytes,
    report: Reporter<'_, Event>,
) -> Result<(Option<Closing>, Height), AccessError> {
    let query = Query::Closings(Range::of(prefix.clone())).limited(1);
    let mut page = first_page(ledger, query, report).await?;
    Ok((page.answer.closings.pop(), page.height))
}

/// Returns the space that contains `prefix`.
pub(super) async fn space(
    ledger: &Ledger,
    prefix: &Bytes,
    report: Reporter<'_, Event>,
) -> Result<Option<Space>, AccessError> {
    let page = first_page(ledger, Query::Spaces(Range::of(prefix.clone())), report).await?;
    let mut spaces = page.answer.spaces.into_iter();
    Ok(spaces.find(|space| prefix.starts_with(&space.prefix)))
}

/// Returns the first page of `query`. It waits briefly for a state that includes everything that
/// the members have executed.
pub(super) async fn first_page(
    ledger: &Ledger,
    query: Query,
    report: Reporter<'_, Event>,
) -> Result<Page, AccessError> {
    query.to_bytes().map_err(AccessError::Query)?;
    let trust = ledger.trust()?;
    let executed = executed(ledger).await?;

    let deadline = Instant::now() + CERTIFIED_WITHIN;
    loop {
        let page = ledger.asks().query(query.clone(), trust).await?;
        if page.sequence < executed && Instant::now() < deadline {
            sleep(RETRY).await;
            continue;
        }

        if let Some(age) = page.stale_for {
            let height = page.height;
            report(Event::Stale { height, age });
        }
        return Ok(page);
    }
}

pub(super) async fn each_page(
    ledger: &Ledger,
    query: Query,
    report: Reporter<'_, Event>,
    mut visit: impl FnMut(&Page),
) -> Result<(), AccessError> {
    let mut next = Some(first_page(ledger, query.limited(LIMIT_MAX), report).await?);
    while let Some(page) = next {
        visit(&page);
        next = ledger.asks().next_page(&page, ledger.trust()?).await?;
    }
    Ok(())
}

/// Returns a number of transactions that at least one correct member has executed.
async fn executed(ledger: &Ledger) -> Result<u64, AccessError> {
    let chain = ledger.need_genesis()?.chain();
    let answers = ledger.asks().ask_most(|api, limit| async move {
        let status = api.status(limit).await?;
        if status.member.chain != chain {
            return Err(other_ledger());
        }
        Ok(status.tip.sequence)
    });

    let counts = ledger.responses(answers.await)?;
    let newest = ledger.asks().newest(counts, |count| *count);
    Ok(newest.unwrap_or_default())
}
