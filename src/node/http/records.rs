//! Serves paginated queries of the `records` application from certified states.
//!
//! A page is decoded from its own proof, so the two always agree. If more pages follow, the state
//! is held in memory for a while (see `held_states`), even after newer states are certified.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use consortium_api::{self as api, RecordsQuery, Refusal};
use consortium_application::QueryError;
use consortium_application::records::{self, Query, check_answer};
use consortium_blocks::proof::Proof;
use consortium_blocks::time;
use consortium_committee::Height;

use super::host::not_found;
use super::values::{certified, provable, unanswered};
use crate::handle::{Handle, Parts};
use crate::held_states::{HELD_FOR, State};
use crate::store::proofs;

/// Returns the state at `height`, or the newest certified state if `height` is `None`.
fn choose(parts: &Parts, height: Option<Height>) -> Result<State, Refusal> {
    if let Some(state) = height.and_then(|it| parts.held_states.get(it)) {
        return Ok(state);
    }
    let (certified, root) = provable(parts)?;
    let newest = certified.header.height;
    if let Some(height) = height.filter(|height| *height != newest) {
        return Err(Refusal::Pruned {
            what: format!("the state of height {height}"),
            lowest: format!(
                "the state of height {newest} (query it with at={height} for the earlier \
                     values)"
            ),
        });
    }
    let reader = parts.latest.get().sealed(&root);
    let reader = reader.ok_or_else(|| unanswered(QueryError::Root { root }))?;
    Ok(State { certified, reader })
}

/// Releases the state at `height` after it expires, even if no further request arrives.
async fn let_go(parts: Weak<Parts>, height: Height) {
    loop {
        tokio::time::sleep(HELD_FOR).await;
        let is_held = |parts: Arc<Parts>| parts.held_states.get(height).is_some();
        if !parts.upgrade().is_some_and(is_held) {
            return;
        }
    }
}

/// Returns the page of records that the query requests.
pub(crate) async fn page(handle: &Handle, asked: RecordsQuery) -> Result<api::Records, Refusal> {
    let application = &handle.genesis().parameters.application;
    if application != records::PLUGIN.name {
        let reason = format!(
            "this ledger runs the application {application}, but only the records application has \
             lists and history"
        );
        return Err(Refusal::Invalid { reason });
    }
    let query = Query::from_parameters(asked.name, asked.parameters).map_err(unanswered)?;
    let (wanted, is_certified) = (asked.state, asked.is_certified);
    let look = move |parts: &Parts| {
        let state = choose(parts, wanted)?;
        let height = state.certified.header.height;
        if let Some(named) = query.height().filter(|named| *named > height.0) {
            let reason =
                format!("height {named} is above this member's newest certified height, {height}");
            return Err(Refusal::Invalid { reason });
        }
        let (page, has_next) = read(parts, &state, &query, is_certified)?;
        Ok((page, has_next && parts.held_states.hold(state)))
    };
    let (page, is_newly_held) = certified(handle, look).await?;
    if is_newly_held {
        tokio::spawn(let_go(Arc::downgrade(&handle.parts), page.height));
    }
    Ok(page)
}

/// Reads one page from a state. Also returns whether another page follows.
fn read(
    parts: &Parts,
    State { certified, reader }: &State,
    query: &Query,
    is_certified: bool,
) -> Result<(api::Records, bool), Refusal> {
    let failed = |reason: String| Refusal::Failed { reason };
    let request = query.to_bytes().map_err(|why| failed(why.to_string()))?;
    let proof = Bytes::from(reader.query(&request).map_err(unanswered)?);
    let header = &certified.header;
    let checked = check_answer(&header.state.unwrap_or_default(), &proof);
    let (_, answer) = checked.map_err(|why| failed(why.to_string()))?;
    let proof = is_certified.then(|| proofs::state(&parts.index, certified, &[], proof.to_vec()));
    let page = api::Records {
        height: header.height,
        time: time::write(header.timestamp_us),
        sequence: header.receipts.size,
        page: answer.to_json(query),
        proof: proof.transpose().map_err(not_found)?.map(Proof::State),
    };
    Ok((page, answer.next.is_some()))
}
