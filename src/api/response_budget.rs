//! Bounds the memory of large responses that clients have not read yet.
//!
//! A request of a few bytes can ask for a block or a list of several megabytes, and the response
//! stays in memory until the client has read it. Large responses therefore share one budget. Only
//! reads are subject to it, because a read that is rejected can simply be repeated.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, HttpBody, to_bytes};
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use futures_util::stream;
use tokio::sync::Semaphore;

use super::problem::Problem;

/// The most bytes that all large responses hold together.
const BUDGET_BYTES: u32 = 64 << 20;
/// Responses up to this size are not counted. The number of connections bounds their memory.
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// The size of the pieces that are handed to the connection, which may copy them.
const PIECE_BYTES: usize = 64 << 10;

/// The budget of one server.
#[derive(Clone, Debug)]
pub(super) struct ResponseBudget(Arc<Semaphore>);

impl ResponseBudget {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(BUDGET_BYTES as usize)))
    }

    /// Counts `response` against the budget until it has been sent.
    pub(super) async fn charge(&self, response: Response) -> Result<Response, Problem> {
        let size = response.body().size_hint().exact();
        let Some(size) = size.filter(|size| *size > SMALL_BYTES_MAX) else {
            return Ok(response);
        };
        let charge = u32::try_from(size).unwrap_or(u32::MAX).min(BUDGET_BYTES);
        let permit = Arc::clone(&self.0).try_acquire_many_owned(charge);
        let permit = permit.map_err(|_| Problem::too_many_large_responses())?;
        let (mut parts, body) = response.into_parts();
        let bytes = to_bytes(body, usize::MAX).await;
        let mut rest = bytes.expect("a body of known size is in memory");
        parts.headers.insert(CONTENT_LENGTH, size.into());
        let pieces = std::iter::from_fn(move || {
            let _held_by_the_body = &permit;
            let piece = rest.split_to(rest.len().min(PIECE_BYTES));
            (!piece.is_empty()).then_some(Ok::<_, Infallible>(piece))
        });
        let body = Body::from_stream(stream::iter(pieces));
        Ok(Response::from_parts(parts, body))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[tokio::test]
    async fn unread_large_responses_exhaust_the_budget_but_small_ones_still_pass() {
        let (budget, large) = (ResponseBudget::new(), Bytes::from(vec![7; 1 << 20]));
        let respond = |bytes: Bytes| budget.charge(Response::new(bytes.into()));
        let mut unread = Vec::new();
        while let Ok(response) = respond(large.clone()).await {
            unread.push(response);
        }
        assert_eq!(unread.len() * large.len(), BUDGET_BYTES as usize);
        assert!(respond(large.slice(..1000)).await.is_ok());
        let read = to_bytes(unread.remove(0).into_body(), usize::MAX).await;
        assert!(read.expect("a body") == large);
        assert!(respond(large).await.is_ok());
    }
}
