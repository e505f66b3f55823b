//! `POST /v1/transactions`: submits transactions and waits for their results.
//!
//! The body is normally a binary list of transactions under one client signature (a group), which
//! is passed on without being copied. A development member also accepts one operation as JSON and
//! signs it with its own client key.

use std::time::Duration;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::http::header::ORIGIN;
use axum::response::{IntoResponse, Response};
use consortium_blocks::json;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::data::{Answers, Operation, Settled, Submitted, Wait};
use super::extract::{Ask, Media, read_body, read_group};
use super::host::Answer;
use super::problem::{Problem, respond};
use super::proved::ProvedAnswers;
use super::routes::{Door, closed};

/// The maximum length of an operation's idempotency key.
const ID_BYTES_MAX: usize = 128;

/// The stage to wait for, and the timeout.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SubmitQuery {
    #[serde(default)]
    wait: Wait,
    timeout_ms: Option<u64>,
}

/// The response when every transaction was rejected. It contains the first error, followed by one
/// entry for each transaction.
#[derive(Serialize)]
struct AllRefused<'a> {
    #[serde(flatten)]
    problem: &'a Problem,
    transactions: &'a [Settled],
}

pub(super) async fn submit(
    State(door): State<Door>,
    Ask(query): Ask<SubmitQuery>,
    request: Request,
) -> Result<Response, Problem> {
    let limit = wait_limit(&door, query.timeout_ms)?;
    let (parts, body) = request.into_parts();
    let media = Media::of(&parts.headers)?;
    if media == Media::Json {
        may_sign(&door, &parts.headers)?;
    }
    let limits = &door.limits;
    let body = read_body(&parts.headers, body, door.body_bytes_max, limits.body_read).await?;
    match media {
        Media::Octets => {
            let group = read_group(&body)?;
            let deferred = wait(&door, limit, door.host.submit_deferred(group, query.wait)).await?;
            if deferred.results.len() > 1 {
                return Ok(deferred.stream(door.host.chance()));
            }
            Ok(list(&door, &deferred.load().await?))
        }
        Media::Json => {
            let operation: Operation = json::parse(&body)
                .map_err(|why| Problem::malformed(format!("not an operation: {why}")))?;
            check_id(&operation)?;
            let answer = door.host.submit_operation(operation, query.wait);
            let submitted = one(wait(&door, limit, answer).await?)?;
            Ok(Json(door.with_chance(submitted)).into_response())
        }
    }
}

fn wait_limit(door: &Door, timeout_ms: Option<u64>) -> Result<Duration, Problem> {
    let limits = &door.limits;
    let limit = timeout_ms.map_or(limits.wait, Duration::from_millis);
    if limit.is_zero() || limit > limits.wait_max {
        let most = limits.wait_max.as_millis();
        let message = format!("timeout_ms must be between 1 and {most}");
        return Err(Problem::malformed(message));
    }
    Ok(limit)
}

/// Checks that the member may sign an operation for this request.
fn may_sign(door: &Door, headers: &HeaderMap) -> Result<(), Problem> {
    if !door.host.about().signs_operations {
        let message =
            "this member does not sign operations for its callers, so the client must sign them";
        return Err(Problem::not_allowed(message));
    }
    // Reject requests from browsers. Otherwise any web page could make a visitor's local member
    // sign transactions with its key.
    if headers.contains_key(ORIGIN) {
        let message = "this member does not sign operations that come from a web page";
        return Err(Problem::not_allowed(message));
    }
    Ok(())
}

fn check_id(operation: &Operation) -> Result<(), Problem> {
    let bytes = operation.id.as_ref().map_or(0, String::len);
    if bytes > ID_BYTES_MAX {
        let message = format!("the id has {bytes} bytes, at most {ID_BYTES_MAX} are allowed");
        return Err(Problem::new(422, "invalid", message, "Use a shorter id."));
    }
    Ok(())
}

/// Awaits the result of a submission, and fails if the time runs out or the server shuts down.
async fn wait<T>(door: &Door, limit: Duration, answer: Answer<'_, T>) -> Result<T, Problem> {
    let mut closing = door.closing.clone();
    let leaving = async {
        closed(&mut closing).await;
        // The server is shutting down. Give the submission half of the grace period to finish, and
        // keep the other half for sending an error.
        sleep(door.limits.drain / 2).await;
    };
    tokio::select! {
        answers = timeout(limit, answer) => match answers {
            Ok(answers) => Ok(answers?),
            Err(_) => Err(Problem::wait_timed_out(limit.as_millis())),
        },
        () = leaving => Err(Problem::wait_closing()),
    }
}

/// Builds the response to a list of submitted transactions. The status is 200 unless every
/// transaction was rejected, in which case it is the status of the first rejection.
fn list(door: &Door, answers: &ProvedAnswers) -> Response {
    let is_done = |settled: &Settled| matches!(settled, Settled::Done(_));
    let transactions = answers.transactions.as_slice();
    match transactions.first() {
        Some(Settled::Refused(refused)) if !transactions.iter().any(is_done) => {
            let problem = &refused.error;
            let all = AllRefused {
                problem,
                transactions,
            };
            respond(problem, &all)
        }
        Some(_) | None => Json(door.with_chance(answers)).into_response(),
    }
}

/// Extracts the result of the only transaction in `answers`, and attaches the certificate to it.
fn one(mut answers: Answers) -> Result<Submitted, Problem> {
    match answers.transactions.pop() {
        Some(Settled::Done(mut submitted)) => {
            if submitted.certificate.is_none() {
                submitted.certificate = answers.certificate;
            }
            Ok(*submitted)
        }
        Some(Settled::Refused(refused)) => Err(refused.error),
        None => {
            let help = "Check the member's log output.";
            Err(Problem::new(
                500,
                "failed",
                "the submission returned no result",
                help,
            ))
        }
    }
}
