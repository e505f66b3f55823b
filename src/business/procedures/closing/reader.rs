//! Reads closings, requests, spaces and erasures from the members.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use consortium_client::Page;
use consortium_client::confidential::{Names, is_private};
use consortium_committee::Height;
use consortium_records::{Closing, ClosingRequest, LIMIT_MAX, Phase, Query, Range, Space};
use consortium_rulebook::Rulebook;

use super::AccessError;
use crate::ledger::{Clients, Ledger, Progress};

/// Returns a closing that overlaps `prefix`, and the height of the state that was read.
pub(super) async fn closing(
    ledger: &Ledger,
    prefix: &Bytes,
) -> Result<(Option<Closing>, Height), AccessError> {
    let query = Query::Closings(Range::of(prefix.clone())).limited(1);
    let mut page = first_page(ledger, query).await?;
    Ok((page.answer.closings.pop(), page.height))
}

/// Returns whether the members prove that they have begun to drop the records under `prefix`.
pub(crate) async fn is_dropped(ledger: &Ledger, prefix: &Bytes) -> bool {
    let found = closing(ledger, prefix).await;
    matches!(found, Ok((Some(closing), _)) if closing.phase >= Phase::Dropping)
}

/// Returns an unexpired request that overlaps `prefix`, and the height of the state that was read.
pub(super) async fn request(
    ledger: &Ledger,
    prefix: &Bytes,
) -> Result<(Option<ClosingRequest>, Height), AccessError> {
    let query = Query::ClosingRequests(Range::of(prefix.clone()));
    let page = first_page(ledger, query).await?;

    // A quiet ledger has no block that would remove an expired request, so our clock counts too.
    let clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let now = clock.max(Duration::from_micros(page.time_us));
    let mut requests = page.answer.closing_requests.into_iter();
    let request = requests.find(|request| now < Duration::from_micros(request.expires_us));
    Ok((request, page.height))
}

pub(crate) async fn rulebook(ledger: &Ledger) -> Result<Option<Arc<Rulebook>>, AccessError> {
    let rulebook = ledger
        .records_asks()
        .entries(ledger.trust()?)
        .rulebook()
        .await;
    rulebook.map_err(|error| AccessError::Rulebook(Box::new(error)))
}

/// Returns whether `prefix` ends within a name that `space` hides. No stored key begins with it.
pub(super) async fn is_hidden_name(
    ledger: &Ledger,
    space: &Space,
    prefix: &Bytes,
) -> Result<bool, AccessError> {
    if *prefix == space.prefix || !is_private(prefix) {
        return Ok(false);
    }

    let query = Query::Confidential {
        key: space.prefix.clone(),
        reader: None,
        from: 0,
        limit: 1,
    };
    let found = first_page(ledger, query).await?.answer.confidential;
    Ok(found.is_some_and(|space| space.names == Names::Hidden))
}

/// Returns the space that contains `prefix`.
pub(super) async fn space(ledger: &Ledger, prefix: &Bytes) -> Result<Option<Space>, AccessError> {
    let page = first_page(ledger, Query::Spaces(Range::of(prefix.clone()))).await?;
    let mut spaces = page.answer.spaces.into_iter();
    Ok(spaces.find(|space| prefix.starts_with(&space.prefix)))
}

/// Returns the first page of `query`. It waits briefly for a state that includes everything that
/// the members have executed.
pub(super) async fn first_page(ledger: &Ledger, query: Query) -> Result<Page, AccessError> {
    query.to_bytes().map_err(AccessError::Query)?;
    let trust = ledger.trust()?;
    let progress = Progress::ask(ledger).await?;

    let members = ledger.records_asks();
    Ok(progress
        .read(|| members.query(query.clone(), trust))
        .await?)
}

pub(crate) async fn each_page(
    ledger: &Ledger,
    query: Query,
    mut visit: impl FnMut(&Page),
) -> Result<(), AccessError> {
    let mut next = Some(first_page(ledger, query.limited(LIMIT_MAX)).await?);
    while let Some(page) = next {
        visit(&page);
        next = ledger
            .records_asks()
            .next_page(&page, ledger.trust()?)
            .await?;
    }
    Ok(())
}
