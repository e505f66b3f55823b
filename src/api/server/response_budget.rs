//! Bounds the memory of large responses that clients have not read yet.
//!
//! A request of a few bytes can ask for a block or a list of several megabytes, and the response
//! stays in memory until the client has read it. Large responses therefore share one memory budget,
//! and a response that does not fit is replaced by an error. The budget applies only to read
//! requests, because a client can safely repeat those.
//!
//! Half of the budget is reserved for callers that have no large response in progress, so one
//! caller that reads slowly cannot lock other callers out.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::body::{Body, HttpBody, to_bytes};
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use futures_util::stream;

use super::lock;
use super::slots::Caller;
use crate::Problem;

/// The maximum total size of the large responses that clients have not read yet.
const BUDGET_BYTES: u64 = 64 << 20;
/// A caller that is already receiving a large response gets another one only if the large responses
/// of all callers together stay within this size. The rest of the memory budget is reserved for the
/// other callers.
const SHARED_BYTES: u64 = BUDGET_BYTES / 2;
/// Responses up to this size do not count against the memory budget. The connection limit already
/// bounds their total size.
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// The size of the pieces that are handed to the connection, which may copy them.
const PIECE_BYTES: usize = 64 << 10;

/// The memory budget for one server's large responses. It maps each caller to the size of its
/// unsent responses, and omits callers that have none.
#[derive(Clone, Debug, Default)]
pub(super) struct ResponseBudget(Arc<Mutex<BTreeMap<Caller, u64>>>);

/// One response's part of the budget, which is released when it is dropped.
struct Reservation {
    budget: ResponseBudget,
    caller: Caller,
    bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut reserved = lock(&self.budget.0);
        let own = reserved.entry(self.caller).or_default();
        *own -= self.bytes;
        if *own == 0 {
            reserved.remove(&self.caller);
        }
    }
}

impl ResponseBudget {
    fn reserve(&self, caller: Caller, size: u64) -> Option<Reservation> {
        // Count at most half of the budget for one response, however large it is. A response that
        // exceeds the budget can then still be sent, and it leaves the other half for other
        // callers.
        let bytes = size.min(SHARED_BYTES);

        let mut reserved = lock(&self.0);
        let limit = if reserved.contains_key(&caller) {
            SHARED_BYTES
        } else {
            BUDGET_BYTES
        };
        if reserved.values().sum::<u64>() + bytes > limit {
            return None;
        }

        *reserved.entry(caller).or_default() += bytes;
        Some(Reservation {
            budget: self.clone(),
            caller,
            bytes,
        })
    }

    /// Counts `response` against the budget until it has been sent to `caller`.
    pub(super) async fn charge(
        &self,
        caller: Caller,
        response: Response,
    ) -> Result<Response, Problem> {
        let size = match response.body().size_hint().exact() {
            Some(size) if size > SMALL_BYTES_MAX => size,
            Some(_) | None => return Ok(response),
        };
        let reservation = self.reserve(caller, size);
        let reservation = reservation.ok_or_else(Problem::too_many_large_responses)?;

        let (mut parts, body) = response.into_parts();
        let bytes = to_bytes(body, usize::MAX).await;
        let mut rest = bytes.expect("a body of known size should already be in memory");
        parts.headers.insert(CONTENT_LENGTH, size.into());

        let pieces = std::iter::from_fn(move || {
            let _held_by_the_body = &reservation;
            let piece = rest.split_to(rest.len().min(PIECE_BYTES));
            (!piece.is_empty()).then_some(Ok::<_, !>(piece))
        });
        let body = Body::from_stream(stream::iter(pieces));
        Ok(Response::from_parts(parts, body))
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use bytes::Bytes;

    use super::*;

    fn caller(number: u8) -> Caller {
        IpAddr::from([192, 0, 2, number]).into()
    }

    #[tokio::test]
    async fn unread_large_responses_exhaust_a_callers_share_but_small_ones_still_pass() {
        let (budget, large) = (ResponseBudget::default(), Bytes::from(vec![7; 1 << 20]));
        let respond = |bytes: Bytes| budget.charge(caller(0), Response::new(bytes.into()));
        let mut unread = Vec::new();
        while let Ok(response) = respond(large.clone()).await {
            unread.push(response);
        }
        assert_eq!(unread.len() * large.len(), SHARED_BYTES as usize);
        assert!(respond(large.slice(..1000)).await.is_ok());
        let read = to_bytes(unread.remove(0).into_body(), usize::MAX).await;
        assert!(read.expect("a body") == large);
        assert!(respond(large).await.is_ok());
    }

    #[test]
    fn one_caller_leaves_room_for_others_and_the_total_stays_bounded() {
        for (size, expected) in [(4 << 20, 8), (24 << 20, 1), (100 << 20, 1)] {
            let budget = ResponseBudget::default();
            let first = Vec::from_iter(std::iter::from_fn(|| budget.reserve(caller(0), size)));
            let others = (1..100).filter_map(|number| budget.reserve(caller(number), size));
            let others = Vec::from_iter(others);
            assert_eq!((first.len(), others.len()), (expected, expected), "{size}");
            drop((first, others));
            assert!(lock(&budget.0).is_empty());
        }
    }
}
