//! Answers concurrent queries from one state, under one attestation.
//!
//! Signing and verifying the attestations of a current read costs more than a small proof does. A
//! write needs several such proofs, and so do the writes beside it, so they share a request to
//! `GET /v1/queries`. If that request fails, each query is read alone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_engine_client::unstable::{
    Answers, Attested, Batcher, PATH_BYTES_MAX, ProofReader, Prover, Request, State,
    is_about_route, malformed,
};
use consortium_records::Query;
use futures_util::future::join_all;
use futures_util::{FutureExt, TryFutureExt};

use crate::{AskError, Members, Page, Proved, TrustRoot};

/// The time after which the queries of a batch are read alone instead.
const BATCH_LIMIT: Duration = Duration::from_secs(2);
/// The longest query that is shared, so that eight of them fit into a URL in hex.
const QUERY_BYTES_MAX: usize = PATH_BYTES_MAX / 8 / 2 - 1;

/// The queries that the calls of one client are waiting for, each with its encoding.
#[derive(Clone)]
pub(crate) struct SharedQueries(Arc<Batcher<(Query, Bytes), Result<Page, AskError>>>);

/// One page for each query of a request, all from the same state.
struct Pages(Vec<Page>);

impl Proved for Pages {
    fn proof(&self) -> &Proof {
        &self.0[0].proof
    }
}

impl SharedQueries {
    pub(crate) fn new() -> Self {
        Self(Batcher::new())
    }

    /// Like [`Members::query_since`]. All callers must pass the same members and root of trust.
    pub(crate) async fn query_since(
        &self,
        members: &Members,
        known: Height,
        query: Query,
        rules: &TrustRoot,
    ) -> Result<Page, AskError> {
        let alone = members.query_since(known, query.clone(), rules).boxed();
        let encoded = match query.to_bytes() {
            Ok(encoded) if encoded.len() <= QUERY_BYTES_MAX && rules.is_checked() => encoded,
            Ok(_) | Err(_) => return alone.await,
        };

        let members = members.clone();
        let rules = rules.clone();
        let together = move |queries| read_together(members, rules, queries).boxed();
        let question = (query, encoded.into());
        self.0.ask(question, Box::new(together), alone).await
    }
}

#[crate::compiled_once]
async fn read_together(
    members: Members,
    rules: TrustRoot,
    queries: Vec<(Query, Bytes)>,
) -> Answers<Result<Page, AskError>> {
    let limit = BATCH_LIMIT.min(members.limit() / 4);
    let reader = &ProofReader::new(&members.with_limit(limit), &rules);
    let lacks_route = &AtomicBool::new(false);

    let mut distinct = queries.clone();
    distinct.sort_by(|(_, one), (_, other)| one.cmp(other));
    distinct.dedup();

    // Long queries, such as those for the parts of records, need several URLs.
    let longest = distinct.iter().map(|(_, encoded)| encoded.len()).max();
    let queries_per_url = PATH_BYTES_MAX / 2 / (longest.unwrap_or(0) + 1);
    let mut reads = Vec::new();
    for asked in distinct.chunks(queries_per_url) {
        let prove = move |request| {
            prove_pages(&reader.prover, request, asked).inspect_err(move |error| {
                lacks_route.fetch_or(is_about_route(error), Ordering::Relaxed);
            })
        };
        reads.push(reader.read(State::Newest(Height(0)), prove).boxed());
    }

    let mut pages = Vec::new();
    for Pages(proved) in join_all(reads).await.into_iter().flatten() {
        pages.extend(proved);
    }
    let mut each = Vec::new();
    for (query, _) in &queries {
        let page = pages.iter().find(|page| page.query == *query);
        each.push(page.cloned().map(Ok));
    }
    Answers {
        each,
        lacks_route: lacks_route.load(Ordering::Relaxed),
    }
}

/// Requests the first page of each of `queries` from one member, and verifies them.
async fn prove_pages(
    prover: &Prover,
    request: Request,
    queries: &[(Query, Bytes)],
) -> Result<Attested<Pages>, AskError> {
    let encoded = Vec::from_iter(queries.iter().map(|(_, bytes)| const_hex::encode(bytes)));
    let path = format!("/v1/queries?queries={}", encoded.join(","));
    let unsupported = || async { Err(malformed("the member cannot attest")) }.boxed();
    let found = prover.state_proofs(request, &path, unsupported).await?;

    found.try_map(|proofs| {
        // The proof of a query has the empty key.
        let keys = vec![Bytes::new(); queries.len()];
        let mut pages = Vec::new();
        for proof in proofs.each(&keys) {
            pages.push(Page::of(Proof::State(proof), &prover.rules).map_err(malformed)?);
        }

        let asked = queries.iter().map(|(query, _)| query);
        if !pages.iter().map(|page| &page.query).eq(asked) {
            return Err(malformed("its proofs do not match the request"));
        }
        Ok(Pages(pages))
    })
}
