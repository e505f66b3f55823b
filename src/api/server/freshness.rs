//! Makes every read of the ledger's state current, or fails it with `not_current`.
//!
//! Each row of the route table says what its handler [`Reads`]. The middleware here has a quorum
//! confirm the member's state before the handler runs, so that no handler has to remember it. A
//! caller that can use an old answer adds `stale=true`, and gets another status and another body.
//!
//! Invariants:
//! - Without a quorum, a route that reads the state gives neither 200 nor 404, unless its caller
//!   counts attestations or has named a past state. Tested by
//!   `every_route_that_reads_the_state_needs_a_quorum_or_a_request_for_an_old_answer`.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{Query, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;

use super::extract::switch;
use super::state::{AppState, Member};
use crate::{Problem, Refusal};

/// The part of the ledger that a route's response describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reads {
    /// It describes the member itself, or is the result of a write, so it needs no quorum.
    NoState,
    /// It describes the newest state.
    Newest,
    /// Like `Newest`, but an old state could do harm, so the caller cannot ask for one.
    OnlyNewest,
    /// It is an item of the history, which never changes. Only its absence can be out of date.
    Past,
}

/// The parameters that decide which state a request reads. A handler that does not support one of
/// them rejects the request.
#[derive(Deserialize)]
struct Parameters {
    #[serde(default, deserialize_with = "switch")]
    stale: bool,
    #[serde(default, deserialize_with = "switch")]
    current: bool,
    nonce: Option<String>,
    state: Option<String>,
    at: Option<String>,
}

/// When a quorum must confirm the member's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plan {
    /// Before the handler runs.
    Confirm,
    /// Only if the handler responds with one of these statuses, which it may do merely because the
    /// member lacks blocks. The handler then runs again.
    ConfirmAfter(&'static [StatusCode]),
    /// Never, because the caller counts the attestations itself.
    LeaveToCaller,
    /// Never, because the caller accepts an old answer.
    MarkStale,
}

/// The statuses of a query that names a height which the member has not reached.
const UNKNOWN_HEIGHT: &[StatusCode] = &[
    StatusCode::NOT_FOUND,
    StatusCode::GONE,
    StatusCode::UNPROCESSABLE_ENTITY,
];

fn plan(reads: Reads, asked: &Parameters) -> Result<Plan, Problem> {
    if asked.stale {
        if asked.current {
            return Err(Problem::malformed("stale=true contradicts current=true"));
        }
        if reads == Reads::OnlyNewest {
            return Err(Problem::malformed("this route does not allow stale=true"));
        }
        return Ok(Plan::MarkStale);
    }

    // A date can lie after the member's newest block, so only a height names a past state.
    let is_at_height = |at: &String| at.parse::<u64>().is_ok();
    let is_pinned = asked.state.is_some() || asked.at.as_ref().is_some_and(is_at_height);
    Ok(match reads {
        Reads::Past => Plan::ConfirmAfter(&[StatusCode::NOT_FOUND]),
        Reads::Newest if asked.current && asked.nonce.is_some() => Plan::LeaveToCaller,
        Reads::Newest if is_pinned && !asked.current => Plan::ConfirmAfter(UNKNOWN_HEIGHT),
        Reads::Newest | Reads::OnlyNewest | Reads::NoState => Plan::Confirm,
    })
}

/// Runs the handler of a route that `reads` the ledger on a state that is current enough.
pub(super) async fn require(
    State((state, reads)): State<(Arc<AppState>, Reads)>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if reads == Reads::NoState {
        return Ok(next.run(request).await);
    }

    let member = state.member()?;
    let asked = Query::try_from_uri(request.uri());
    let Query(asked) = asked.map_err(|why| Problem::malformed(why.body_text()))?;
    *request.uri_mut() = without_stale(request.uri())?;

    match plan(reads, &asked)? {
        Plan::Confirm => {
            member.confirm().await?;
            Ok(next.run(request).await)
        }
        Plan::ConfirmAfter(doubtful) => run_until_sure(&member, doubtful, request, next).await,
        Plan::LeaveToCaller => Ok(next.run(request).await),
        Plan::MarkStale => mark_stale(next.run(request).await).await,
    }
}

/// Runs the handler, and again on a confirmed state if its first status is `doubtful`. Such routes
/// take no body.
async fn run_until_sure(
    member: &Member,
    doubtful: &[StatusCode],
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    let first = Request::from_parts(head.clone(), Body::empty());
    let response = next.clone().run(first).await;
    if !doubtful.contains(&response.status()) {
        return Ok(response);
    }

    member.confirm().await?;
    Ok(next.run(Request::from_parts(head, Body::empty())).await)
}

/// Removes the parameter `stale`, which the handlers do not know.
fn without_stale(uri: &Uri) -> Result<Uri, Problem> {
    let is_stale = |pair: &str| pair.split('=').next() == Some("stale");
    let pairs = uri.query().unwrap_or_default().split('&');
    if !pairs.clone().any(is_stale) {
        return Ok(uri.clone());
    }

    let others: Vec<&str> = pairs.filter(|pair| !is_stale(pair)).collect();
    let shorter = format!("{}?{}", uri.path(), others.join("&")).parse();
    shorter.map_err(|_| Problem::malformed("the query is not valid"))
}

/// Turns an answer, or the statement that there is none, into status 203 with the body
/// `{"stale": BODY}`. A program that expects a current answer can read neither.
async fn mark_stale(response: Response) -> Result<Response, Problem> {
    if !matches!(response.status(), StatusCode::OK | StatusCode::NOT_FOUND) {
        return Ok(response);
    }

    // The handler has built the whole body in memory, so it needs no limit here.
    let body = to_bytes(response.into_body(), usize::MAX).await;
    let body = body.map_err(|error| Refusal::Failed {
        reason: error.to_string(),
    })?;

    let status = StatusCode::NON_AUTHORITATIVE_INFORMATION;
    let wrapped = [br#"{"stale":"#.as_slice(), &body, b"}"].concat();
    Ok((status, [(CONTENT_TYPE, "application/json")], wrapped).into_response())
}
