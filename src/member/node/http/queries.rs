//! Serves the application's paginated queries from certified states.
//!
//! The [`Queries`](crate::services::Queries) of the application read each page. If more pages
//! follow, the state is held in memory for a while (see `held_states`), even after newer states are
//! certified.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use consortium_api::{self as api, RecordsQuery, Refusal};
use consortium_application::Service;
use consortium_blocks::proof::Proof;
use consortium_blocks::time;
use consortium_committee::Height;
use consortium_datadir::store::proofs;

use super::values::certified;
use crate::handle::held_states::HELD_FOR;
use crate::handle::services::{Member, Services};
use crate::handle::{Handle, Parts};

/// The size of the proofs after which a batch of queries is refused, so that it causes little more
/// work than one large query.
const BATCH_BYTES_MAX: usize = 1 << 20;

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

/// Returns the services, if the application has queries.
fn require_queries(parts: &Parts) -> Result<(&dyn Services, Member<'_>), Refusal> {
    if parts.application.offers(Service::Queries)
        && let Some(services) = parts.services()
    {
        return Ok(services);
    }

    let application = parts.who.genesis.parameters.application_name();
    let reason = format!(
        "this ledger runs the application {application}, but only the records application has \
         lists and history"
    );
    Err(Refusal::Invalid { reason })
}

/// Proves the first page of each of `queries`, which must not be empty, in the newest state.
pub(super) async fn proofs_of(
    handle: &Handle,
    queries: Vec<Bytes>,
) -> Result<api::StateProofs, Refusal> {
    let prove_all = move |parts: &Parts| {
        let (services, member) = require_queries(parts)?;
        let state = member.certified_state(None)?;
        let mut maps: Vec<Bytes> = Vec::new();
        for query in &queries {
            if maps.iter().map(Bytes::len).sum::<usize>() > BATCH_BYTES_MAX {
                let reason = "the proofs are too large for one response, so ask for fewer".into();
                return Err(Refusal::Invalid { reason });
            }
            maps.push(services.prove(member, &state, query)?);
        }

        let first = proofs::state(&state.certified, &[], maps.remove(0).into());
        Ok(api::StateProofs::new(first, maps))
    };
    certified(handle, prove_all).await
}

/// Returns the page that the query requests.
pub(crate) async fn page(handle: &Handle, asked: RecordsQuery) -> Result<api::Records, Refusal> {
    let look = move |parts: &Parts| {
        let (services, member) = require_queries(parts)?;
        let page = services.page(member, &asked)?;

        let certified = &page.state.certified;
        let header = &certified.header;
        let proof = page.proof.map(|map| proofs::state(certified, &[], map));
        let records = api::Records {
            height: header.height,
            time: time::write(header.timestamp_us),
            sequence: header.receipts.size,
            page: page.items,
            proof: proof.map(Proof::State),
        };
        Ok((records, page.has_next && parts.held_states.hold(page.state)))
    };

    let (page, is_newly_held) = certified(handle, look).await?;
    if is_newly_held {
        tokio::spawn(let_go(Arc::downgrade(&handle.parts), page.height));
    }
    Ok(page)
}
