//! Parses the path, query and body of a request, and reports errors as a [`Problem`].
//!
//! A body is never buffered beyond its limit. If `Content-Length` already exceeds the limit, the
//! request is rejected without reading the body.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use axum::extract::{FromRequestParts, Path, Query, Request};
use axum::http::HeaderMap;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::request::Parts;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use tokio::time::{Instant, timeout_at};

use super::access::Pass;
use super::state::AppState;
use crate::Problem;

/// Extracts the query parameters.
pub(super) struct Ask<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Ask<T> {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        // Reject invalid UTF-8 here. Without this check, the query parser would replace the invalid
        // bytes with U+FFFD, and the member would look up a different key than the client asked
        // for.
        let raw = parts.uri.query().unwrap_or_default();
        let decoded = percent_encoding::percent_decode_str(raw).decode_utf8();
        if decoded.is_err() {
            let message = "the query is not UTF-8; write a binary key in hex and add encoding=hex";
            return Err(Problem::malformed(message));
        }

        let query = Query::try_from_uri(&parts.uri);
        let Query(query) = query.map_err(|why| Problem::malformed(why.body_text()))?;
        Ok(Self(query))
    }
}

/// The query string of a route that takes no parameters.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoQuery {}

/// Extracts the path parameters.
pub(super) struct Named<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Named<T> {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::from_request_parts(parts, state).await;
        let Path(path) = path.map_err(|why| Problem::malformed(why.body_text()))?;
        Ok(Self(path))
    }
}

/// Parses a boolean query parameter: `?name`, `?name=true` or `?name=false`.
pub(super) fn switch<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    match String::deserialize(deserializer)?.as_str() {
        "" | "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(D::Error::custom("expected true or false")),
    }
}

/// The default of a boolean query parameter that is true unless the request says otherwise.
pub(super) fn on() -> bool {
    true
}

/// The content type of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Media {
    /// `application/octet-stream`, used for transactions that the client has signed.
    Octets,
    /// `application/json`, used for an operation that the member signs.
    Json,
}

impl Media {
    pub(super) fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        let text = headers
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok());
        let name = text.and_then(|text| text.split(';').next()).unwrap_or("");

        let name = name.trim();
        if name.eq_ignore_ascii_case("application/octet-stream") {
            Ok(Self::Octets)
        } else if name.eq_ignore_ascii_case("application/json") {
            Ok(Self::Json)
        } else {
            Err(Problem::media_type())
        }
    }
}

/// Parses `text`, which is the value of the parameter `name`.
pub(super) fn parameter<T: FromStr<Err: Display>>(name: &str, text: &str) -> Result<T, Problem> {
    T::from_str(text).map_err(|why| Problem::malformed(format!("{name}: {why}")))
}

/// Reads the body of a write, and then checks the caller's credential again, because it may have
/// been revoked while the body was arriving.
pub(super) async fn read_body(
    state: &AppState,
    pass: &Pass,
    request: Request,
    bytes_max: usize,
) -> Result<Bytes, Problem> {
    let body = receive(request, bytes_max, state.limits.body_read).await?;
    state.switch.gate.confirm(pass)?;
    Ok(body)
}

/// Reads a body of at most `bytes_max` bytes within the time `limit`. A body that arrives in one
/// chunk is not copied.
async fn receive(request: Request, bytes_max: usize, limit: Duration) -> Result<Bytes, Problem> {
    let length = request
        .headers()
        .get(CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok());
    let declared: Option<usize> = length.and_then(|text| text.parse().ok());
    if declared.is_some_and(|declared| declared > bytes_max) {
        return Err(Problem::too_large(bytes_max));
    }

    let deadline = Instant::now() + limit;
    let mut pieces = request.into_body().into_data_stream();
    let mut first = Bytes::new();
    let mut whole = BytesMut::new();
    loop {
        let piece = timeout_at(deadline, pieces.next()).await;
        let piece = match piece.map_err(|_| Problem::slow_body(limit.as_millis()))? {
            None => break,
            Some(Ok(piece)) => piece,
            Some(Err(_)) => return Err(Problem::malformed("the body ended early")),
        };
        if first.len() + whole.len() + piece.len() > bytes_max {
            return Err(Problem::too_large(bytes_max));
        }

        if first.is_empty() && whole.is_empty() {
            first = piece;
            if declared == Some(first.len()) {
                break;
            }
            continue;
        }

        if whole.is_empty() {
            whole.reserve(declared.unwrap_or(first.len() + piece.len()));
            whole.extend_from_slice(&std::mem::take(&mut first));
        }
        whole.extend_from_slice(&piece);
    }

    if whole.is_empty() {
        return Ok(first);
    }
    Ok(whole.freeze())
}
