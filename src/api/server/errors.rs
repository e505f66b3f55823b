//! The errors that the server itself reports, and their conversion to HTTP responses.

use axum::Json;
use axum::http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use super::access::{Rejection, is_rejection};
use crate::{Problem, ProblemCode};

/// The advice for a submission whose outcome is unknown.
const ASK_OR_SEND_AGAIN: &str = "Check GET /v1/transactions/{client}/{sequence}, or resend the \
    same signed bytes to any member, which cannot execute them twice. For a JSON operation, resend \
    it with the same id to the same member.";

impl Problem {
    pub(super) fn unknown_path(path: &str) -> Self {
        let path: String = path.chars().take(80).collect();
        let help = "GET /v1/openapi.json lists every path.";
        Self::new(
            404,
            ProblemCode::UnknownPath,
            format!("unknown path {path}"),
            help,
        )
    }

    pub(super) fn unknown_method(method: &str, path: &str) -> Self {
        let method: String = method.chars().take(16).collect();
        let path: String = path.chars().take(80).collect();
        let help = "Use one of the methods in the Allow header.";
        let message = format!("the method {method} is not allowed for {path}");
        Self::new(405, ProblemCode::UnknownMethod, message, help)
    }

    pub(super) fn slow_body(limit_ms: u128) -> Self {
        let message = format!("the body did not arrive within {limit_ms} ms");
        let help = "The request had no effect. Send it again.";
        Self::new(408, ProblemCode::SlowBody, message, help)
    }

    pub(super) fn too_large(limit: usize) -> Self {
        let message =
            format!("the body has more than {limit} bytes, which is the limit for this request");
        let help = "Nothing was submitted. Send fewer or smaller transactions in one request.";
        Self::new(413, ProblemCode::TooLarge, message, help)
    }

    pub(super) fn media_type() -> Self {
        let help = "Send signed transactions as application/octet-stream. With a sign-as token, or \
                    in `consortium dev`, you can also send an operation as application/json.";
        Self::new(
            415,
            ProblemCode::MediaType,
            "unsupported content type",
            help,
        )
    }

    pub(super) fn not_allowed(message: &str) -> Self {
        let help = "Use `consortium submit` or a client library, which signs the transaction with \
                    your own key and sends it as application/octet-stream.";
        Self::new(403, ProblemCode::NotAllowed, message, help)
    }

    pub(super) fn timed_out(limit_ms: u128) -> Self {
        let message = format!("no answer within {limit_ms} ms");
        let help = "Try again, or ask another member.";
        Self::new(504, ProblemCode::TimedOut, message, help)
    }

    pub(super) fn wait_timed_out(limit_ms: u128) -> Self {
        let message =
            format!("the submission timed out after {limit_ms} ms, but it may still commit");
        Self::new(504, ProblemCode::TimedOut, message, ASK_OR_SEND_AGAIN)
    }

    pub(super) fn wait_closing() -> Self {
        let message = "this member is shutting down; the submission may still commit";
        Self::new(503, ProblemCode::Closing, message, ASK_OR_SEND_AGAIN).retry_after(1_000)
    }

    pub(super) fn too_many_connections(limit: usize) -> Self {
        let message = format!("all {limit} connections of this member are in use");
        let help = "Try again later, keep connections open for several requests, or ask another \
                    member.";
        let problem = Self::new(503, ProblemCode::TooManyConnections, message, help);
        problem.retry_after(1_000)
    }

    pub(super) fn too_many_large_responses() -> Self {
        let message = "this member is already sending too many large responses";
        let help = "Try again later, request a smaller page, or ask another member.";
        Self::new(503, ProblemCode::TooManyConnections, message, help).retry_after(1_000)
    }

    pub(super) fn too_many_readers(limit: usize) -> Self {
        let message = format!("all {limit} event streams of this member are in use");
        let help = "Try again later or ask another member, and resume with ?from=SEQUENCE.";
        Self::new(429, ProblemCode::TooManyReaders, message, help).retry_after(5_000)
    }

    pub(super) fn closing() -> Self {
        let help = "Connect to another member, or to this one later. Resume with Last-Event-ID, or \
                    set ?from= to the next sequence that you need.";
        Self::new(
            503,
            ProblemCode::Closing,
            "this member is shutting down",
            help,
        )
        .retry_after(1_000)
    }

    /// Replaces the generic advice with advice that fits the route.
    pub(super) fn with_help(mut self, help: &'static str) -> Self {
        self.help = help.into();
        self
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        respond(&self, &self)
    }
}

/// Builds a response with the status and retry delay of `problem`. `body` contains the problem's
/// fields and may add others.
pub(super) fn respond<T: Serialize>(problem: &Problem, body: &T) -> Response {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = (status, Json(body)).into_response();

    if let Some(ms) = problem.retry_after_ms {
        // The header is in whole seconds, and zero would make clients retry in a tight loop.
        let seconds = HeaderValue::from(ms.div_ceil(1_000).max(1));
        response.headers_mut().insert(RETRY_AFTER, seconds);
    }

    if is_rejection(problem) {
        let rejection = Rejection(problem.message.clone());
        response.extensions_mut().insert(rejection);
        if problem.code == ProblemCode::Unauthenticated {
            let scheme = HeaderValue::from_static("Bearer");
            response.headers_mut().insert(WWW_AUTHENTICATE, scheme);
        }
    }

    response
}
