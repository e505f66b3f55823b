//! Serves paginated queries of the `records` application from certified states.
//!
//! A page is decoded from its own proof, so the two always agree. If more pages follow, the state
//! is held in memory for a while (see `held_states`), even after newer states are certified.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use consortium_api::{self as api, RecordsQuery, Refusal, Scopes};
use consortium_application::{QueryError, Service};
use consortium_blocks::proof::Proof;
use consortium_blocks::time;
use consortium_committee::Height;
use consortium_datadir::store::proofs;
use consortium_records::{Agreement, Answer, LIMIT_MAX, Next, Query, Range, catalog, check_answer};

use super::closed::{self, Dropped};
use super::values::{certified, provable, unanswered};
use crate::handle::held_states::{HELD_FOR, State};
use crate::handle::{Handle, Parts};

/// The size of the proofs after which a batch of queries is refused, so that it causes little more
/// work than one large query.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Returns the state at `height`, or the newest certified state if `height` is `None`.
fn choose(parts: &Parts, height: Option<Height>) -> Result<State, Refusal> {
    if let Some(state) = height.and_then(|height| parts.held_states.get(height)) {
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

fn require_queries(handle: &Handle) -> Result<(), Refusal> {
    if handle.parts.application.offers(Service::Queries) {
        return Ok(());
    }

    let application = handle.genesis().parameters.application_name();
    let reason = format!(
        "this ledger runs the application {application}, but only the records application has \
         lists and history"
    );
    Err(Refusal::Invalid { reason })
}

/// Proves the first page of each of `queries`, which must not be empty, in the newest state.
pub(super) async fn proofs_of(
    handle: &Handle,
    queries: Vec<Query>,
) -> Result<api::StateProofs, Refusal> {
    require_queries(handle)?;
    let prove_all = move |parts: &Parts| {
        let state = choose(parts, None)?;
        let mut maps: Vec<Bytes> = Vec::new();
        for query in &queries {
            if maps.iter().map(Bytes::len).sum::<usize>() > BATCH_BYTES_MAX {
                let reason = "the proofs are too large for one response, so ask for fewer".into();
                return Err(Refusal::Invalid { reason });
            }
            maps.push(prove(parts, &state, query)?);
        }

        let first = proofs::state(&state.certified, &[], maps.remove(0).into());
        Ok(api::StateProofs::new(first, maps))
    };
    certified(handle, prove_all).await
}

/// Returns the page of records that the query requests.
pub(crate) async fn page(handle: &Handle, asked: RecordsQuery) -> Result<api::Records, Refusal> {
    require_queries(handle)?;

    if asked.name == "book" {
        let book = move |parts: &Parts| closed::book(parts, &choose(parts, asked.state)?, &asked);
        return certified(handle, book).await;
    }

    let query = Query::from_parameters(asked.name, asked.parameters).map_err(unanswered)?;
    let wanted = asked.state;
    let is_certified = asked.is_certified;
    let scopes = asked.scopes;
    let look = move |parts: &Parts| {
        let state = choose(parts, wanted)?;
        let height = state.certified.header.height;
        if let Some(named) = query.height().filter(|named| *named > height.0) {
            let reason =
                format!("height {named} is above this member's newest certified height, {height}");
            return Err(Refusal::Invalid { reason });
        }

        let (page, has_next) = read(parts, &state, &query, is_certified, scopes.as_deref())?;
        Ok((page, has_next && parts.held_states.hold(state)))
    };

    let (page, is_newly_held) = certified(handle, look).await?;
    if is_newly_held {
        tokio::spawn(let_go(Arc::downgrade(&handle.parts), page.height));
    }
    Ok(page)
}

fn prove(parts: &Parts, state: &State, query: &Query) -> Result<Bytes, Refusal> {
    let request = query.to_bytes().map_err(failed)?;
    Ok(Bytes::from(
        match Dropped::of_query(&*state.reader, query) {
            Some(dropped) => dropped.prove(parts, query)?,
            None => state.reader.query(&request).map_err(unanswered)?,
        },
    ))
}

/// Runs `query`, and returns its answer with its proof.
fn run(parts: &Parts, state: &State, query: &Query) -> Result<(Answer, Bytes), Refusal> {
    let proof = prove(parts, state, query)?;
    let checked = check_answer(&state.certified.header.state.unwrap_or_default(), &proof);
    let (_, answer) = checked.map_err(failed)?;
    Ok((answer, proof))
}

/// Returns the first page of `query` in the newest certified state, for the member's own use.
pub(super) fn newest_answer(parts: &Parts, query: &Query) -> Option<Answer> {
    if !parts.application.offers(Service::Queries) {
        return None;
    }
    let state = choose(parts, None).ok()?;
    let (answer, _) = run(parts, &state, query).ok()?;
    Some(answer)
}

fn failed(why: impl ToString) -> Refusal {
    let reason = why.to_string();
    Refusal::Failed { reason }
}

/// Returns up to `limit` results of a `query` for spaces or agreements that `scopes` may see. It
/// reads past the hidden ones, so that the start of the next page does not name one of them. Even
/// the id of an agreement would let the caller test guesses of its terms.
fn visible(
    parts: &Parts,
    state: &State,
    query: &Query,
    limit: u16,
    scopes: &Scopes,
) -> Result<Answer, Refusal> {
    let mut page = Answer::default();
    let limit = usize::from(limit);
    let mut next = Some(query.clone().limited(LIMIT_MAX));
    while let Some(query) = next {
        let (mut answer, _) = run(parts, state, &query)?;
        next = query.after(&answer);

        for space in answer
            .spaces
            .into_iter()
            .filter(|space| scopes.sees_space(space))
        {
            if page.spaces.len() == limit {
                page.next = Some(Next::Key(space.prefix));
                return Ok(page);
            }
            page.spaces.push(space);
        }

        // Agreements can be large, so a page takes them from only one proof, whose size is bounded.
        let is_full = !page.agreements.is_empty();
        answer
            .agreements
            .retain(|agreement| is_visible(state, agreement, scopes));
        for agreement in answer.agreements {
            if let Query::Agreements { member, .. } = &query
                && (is_full || page.agreements.len() == limit)
            {
                page.next = Some(Next::Key(agreement.position_in_list(member)));
                return Ok(page);
            }
            page.agreements.push(agreement);
        }
    }

    Ok(page)
}

/// Returns whether `scopes` may read the keys of `agreement`, which a placeholder does not name.
fn is_visible(state: &State, agreement: &Agreement, scopes: &Scopes) -> bool {
    if !agreement.lacks_update() {
        return scopes.sees_agreement(agreement);
    }
    scopes.sees_agreement(&catalog::with_update(&*state.reader, agreement.clone()))
}

/// Reads one page from a state, for a caller with `scopes` if it may not read everything. Also
/// returns whether another page follows.
fn read(
    parts: &Parts,
    state: &State,
    query: &Query,
    is_certified: bool,
    scopes: Option<&Scopes>,
) -> Result<(api::Records, bool), Refusal> {
    let (mut answer, proof) = match (query, scopes) {
        (Query::Spaces(Range { limit, .. }) | Query::Agreements { limit, .. }, Some(scopes)) => {
            (visible(parts, state, query, *limit, scopes)?, Bytes::new())
        }
        _ => run(parts, state, query)?,
    };
    if let Some(scopes) = scopes {
        answer
            .agreements
            .retain(|agreement| is_visible(state, agreement, scopes));
    }

    let certified = &state.certified;
    let header = &certified.header;
    let proof = is_certified.then(|| proofs::state(certified, &[], proof.to_vec()));
    let page = api::Records {
        height: header.height,
        time: time::write(header.timestamp_us),
        sequence: header.receipts.size,
        page: answer.to_json(query),
        proof: proof.map(Proof::State),
    };
    Ok((page, answer.next.is_some()))
}
