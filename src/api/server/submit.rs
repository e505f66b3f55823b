//! `POST /v1/transactions`: submits transactions and waits for their results.
//!
//! The body is normally a binary list of transactions under one client signature (a group), which
//! is passed on without being copied, or several signed transactions (a [bundle]). The body may
//! also be one operation as JSON. The member signs it as the client that the caller's credential
//! names, or, in development, with its own client key.

use std::time::Duration;

use axum::Extension;
use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, ORIGIN};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse, Response};
use consortium_blocks::{SignedGroup, json};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::access::{Need, Pass};
use super::bundle;
use super::errors::respond;
use super::extract::{Ask, Media, read_body};
use super::host::Answer;
use super::rejected::respond_with_result;
use super::signed_body::{self, GROUP_FRAME_BYTES};
use super::state::{AppState, Limits, Member};
use crate::{Answers, Operation, Problem, ProblemCode, Settled, Submitted, Wait};

/// The maximum length of an operation's idempotency key.
const ID_BYTES_MAX: usize = 128;

/// The response header that suggests how many transactions to sign together.
const GROUP_SIZE: &str = "consortium-group-size";

/// The usual sizes in a response of one transaction, and of the certificate and the proof. They
/// only serve to allocate the response's buffer once.
const JSON_BYTES: usize = 400;
const PROOF_JSON_BYTES: usize = 6 << 10;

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
    member: Member,
    Extension(pass): Extension<Pass>,
    Ask(query): Ask<SubmitQuery>,
    request: Request,
) -> Result<Response, Problem> {
    let Member { host, state } = &member;
    let limit = wait_limit(&state.limits, query.timeout_ms)?;
    let media = Media::of(request.headers())?;
    match media {
        Media::Octets => pass.require(Need::Submit)?,
        Media::Json => may_sign(&member, &pass, request.headers())?,
    }

    let bytes_max = host.about().bounds.group_bytes_max() + GROUP_FRAME_BYTES;
    let body = read_body(state, &pass, request, bytes_max).await?;

    match media {
        Media::Octets => {
            let groups = signed_body::read_groups(&body).map_err(Problem::malformed)?;
            let sequences = signed_body::sequences(&groups, &host.about().bounds)
                .map_err(Problem::malformed)?;
            admit(&member, &pass, &groups)?;

            let client = groups[0].client;
            let answer = match <[SignedGroup; 1]>::try_from(groups) {
                Ok([group]) => host.submit(group, query.wait),
                Err(groups) => {
                    let numbered = sequences.into_iter().zip(groups).collect();
                    bundle::submit(&member, numbered, query.wait)
                }
            };
            let deferred = wait(state, limit, answer).await;
            let deferred = deferred.map_err(|problem| {
                if problem.code == ProblemCode::NotListed {
                    host.not_listed(&client)
                } else {
                    problem
                }
            })?;

            pass.remember(&deferred.answers.transactions);
            let bytes_each = body.len() / deferred.answers.transactions.len().max(1);
            let mut response = if deferred.results.len() > 1 {
                deferred.stream(host.chance())
            } else {
                list(&member, &deferred.load().await?)
            };

            if let Some(size) = host.suggested_group_size(bytes_each) {
                response.headers_mut().insert(GROUP_SIZE, size.into());
            }
            Ok(response)
        }
        Media::Json => {
            let operation: Operation = json::parse(&body)
                .map_err(|why| Problem::malformed(format!("not an operation: {why}")))?;
            check_id(&operation)?;

            // The status depends on the result, which is unknown while the write is only ordered.
            let stage = query.wait.max(Wait::Executed);
            let answer = if let Some((name, key)) = pass.signer()? {
                let group = host.sign_as(name, key, &operation)?;
                let group = group.ok_or_else(|| Problem::unregistered_signer(name))?;
                admit(&member, &pass, std::slice::from_ref(&group))?;
                host.submit_as(key, group, operation.id, stage)
            } else {
                let what = "received an operation to sign with the member's client key";
                state.switch.gate.log_write(&pass, what);
                host.submit_operation(operation, stage)
            };

            let answers = wait(state, limit, answer).await?;
            pass.remember(&answers.transactions);
            Ok(respond_with_result(&member, one(answers)?))
        }
    }
}

/// Checks that the caller may learn the result of every transaction in `groups`, counts them
/// towards its rate limit, and logs them. It does not matter who signed them, because the caller
/// gets the results even if it only repeats what somebody else has submitted.
fn admit(member: &Member, pass: &Pass, groups: &[SignedGroup]) -> Result<(), Problem> {
    if !pass.has_credential() {
        return Ok(());
    }
    let about = member.host.about();
    let mut transactions = Vec::new();
    for group in groups {
        let more = group.transactions(&about.bounds);
        transactions.extend(more.map_err(Problem::malformed)?);
    }

    if let Some(scopes) = pass.limited() {
        let operations = transactions
            .iter()
            .map(|transaction| &transaction.operation[..]);
        let checked = match member.scoped_application() {
            Some((application, state)) => scopes.check_submission(application, &*state, operations),
            None => Err("the scope read, because this application's results may reveal any key"),
        };
        if let Err(needed) = checked {
            pass.require_that(false, needed)?;
        }

        for group in groups {
            pass.remember_group(&about.chain, group);
        }
    }

    pass.charge(transactions.len())?;
    let sequences = transactions.iter().map(|transaction| transaction.sequence);
    let gate = &member.state.switch.gate;
    gate.log_transactions(pass, groups[0].client, sequences);
    Ok(())
}

fn wait_limit(limits: &Limits, timeout_ms: Option<u64>) -> Result<Duration, Problem> {
    let limit = timeout_ms.map_or(limits.wait, Duration::from_millis);
    if limit.is_zero() || limit > limits.wait_max {
        let most = limits.wait_max.as_millis();
        let message = format!("timeout_ms must be between 1 and {most}");
        return Err(Problem::malformed(message));
    }
    Ok(limit)
}

/// Checks that the member may sign an operation for this request.
fn may_sign(member: &Member, pass: &Pass, headers: &HeaderMap) -> Result<(), Problem> {
    if pass.signer()?.is_none() && !member.host.about().signs_operations {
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
        return Err(Problem::new(
            422,
            ProblemCode::Invalid,
            message,
            "Use a shorter id.",
        ));
    }
    Ok(())
}

/// Awaits the result of a submission, and fails if the time runs out or the server shuts down.
async fn wait<T>(state: &AppState, limit: Duration, answer: Answer<'_, T>) -> Result<T, Problem> {
    let closing = async {
        state.closed().await;
        // The server is shutting down. Give the submission half of the grace period to finish, and
        // keep the other half for sending an error.
        sleep(state.limits.drain / 2).await;
    };

    tokio::select! {
        answers = timeout(limit, answer) => match answers {
            Ok(answers) => Ok(answers?),
            Err(_) => Err(Problem::wait_timed_out(limit.as_millis())),
        },
        () = closing => Err(Problem::wait_closing()),
    }
}

/// Builds the response to a list of submitted transactions. The status is 200 unless the member
/// has refused every transaction, in which case it is the status of the first refusal. The list
/// can mix successes and rejections by the ledger, and its signer checks each result's proof.
fn list(member: &Member, answers: &Answers) -> Response {
    let is_done = |settled: &Settled| matches!(settled, Settled::Done(_));
    let transactions = answers.transactions.as_slice();
    if let Some(Settled::Refused(refused)) = transactions.first()
        && !transactions.iter().any(is_done)
    {
        let problem = &refused.error;
        let all = AllRefused {
            problem,
            transactions,
        };
        return respond(problem, &all);
    }

    let mut body = Vec::with_capacity(PROOF_JSON_BYTES + transactions.len() * JSON_BYTES);
    let written = serde_json::to_writer(&mut body, &member.with_chance(answers));
    written.expect("a response should serialize to JSON");

    let media = HeaderValue::from_static("application/json");
    ([(CONTENT_TYPE, media)], body).into_response()
}

/// Extracts the result of the only transaction in a response, and attaches the certificate.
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
            let message = "the submission returned no result";
            Err(Problem::new(500, ProblemCode::Failed, message, help))
        }
    }
}
