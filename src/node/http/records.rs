//! Serves paginated queries of the `records` application from certified states.
//!
//! All pages of one query should come from the same state. If more pages follow, the state is
//! therefore held in memory for a while, even after newer states are certified.
//!
//! Invariants:
//! - A page is decoded from its own proof, so the two always agree.
//! - At most [`HELD_MAX`] states are held, and each expires [`HELD_FOR`] after its last use.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_api::{self as api, RecordsQuery, Refusal};
use consortium_application::records::{self, Query, check_answer};
use consortium_application::{QueryError, Reader};
use consortium_blocks::proof::Proof;
use consortium_blocks::time;
use consortium_committee::Height;

use super::host::not_found;
use super::values::{certified, provable, unanswered};
use crate::handle::{Handle, Parts};
use crate::status::Certified;
use crate::store::proofs;

/// The maximum number of old states that are kept for paginated queries. An old state costs memory,
/// because it keeps the old version of every entry that has changed since. At the limit, a new
/// query's state is not kept, so that new readers cannot evict the states that others are still
/// reading.
const HELD_MAX: usize = 8;
/// How long a state is held after a page was last read from it.
const HELD_FOR: Duration = Duration::from_secs(30);
/// The longest time for which a state is held, so that a reader cannot retain it indefinitely.
const HELD_MOST: Duration = Duration::from_secs(600);

/// The states for which a reader may still request another page, by height.
#[derive(Default)]
pub(crate) struct HeldStates(Mutex<BTreeMap<Height, Held>>);

/// A state that is kept for a paginated query, with the times at which its first and its latest
/// page were read.
struct Held {
    state: State,
    first: Instant,
    newest: Instant,
}

#[derive(Clone)]
struct State {
    certified: Certified,
    reader: Arc<dyn Reader>,
}

impl HeldStates {
    /// Drops the expired states and returns the remaining states.
    fn held(&self) -> MutexGuard<'_, BTreeMap<Height, Held>> {
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        held.retain(|_, it| it.newest.elapsed() < HELD_FOR && it.first.elapsed() < HELD_MOST);
        held
    }

    /// Returns the state at `height`, or the newest certified state if `height` is `None`.
    fn choose(&self, parts: &Parts, height: Option<Height>) -> Result<State, Refusal> {
        if let Some(state) = height.and_then(|it| Some(self.held().get(&it)?.state.clone())) {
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

    /// Holds `state` or extends its lifetime. Returns whether it was newly added.
    fn hold(&self, state: State) -> bool {
        let (mut held, height) = (self.held(), state.certified.header.height);
        let (first, newest) = (Instant::now(), Instant::now());
        if let Some(known) = held.get_mut(&height) {
            known.newest = newest;
            return false;
        }
        held.len() < HELD_MAX
            && held
                .insert(
                    height,
                    Held {
                        state,
                        first,
                        newest,
                    },
                )
                .is_none()
    }
}

/// Releases the state at `height` after it expires, even if no further request arrives.
async fn let_go(parts: Weak<Parts>, height: Height) {
    loop {
        tokio::time::sleep(HELD_FOR).await;
        let is_held = |parts: Arc<Parts>| parts.held_states.held().contains_key(&height);
        if !parts.upgrade().is_some_and(is_held) {
            return;
        }
    }
}

/// Returns the page that `asked` requests.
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
        let state = parts.held_states.choose(parts, wanted)?;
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
