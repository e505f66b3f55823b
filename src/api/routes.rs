//! The routes, as one table that the router and the document's test both read.
//!
//! Source: `src/api/openapi.json`. In: a host and limits. Out: a router. Holds: every path of the
//! table is served, and nothing else is; what is not served is answered in the same JSON.
//! Elsewhere: the handlers (`submit`, `reads`, `events`), sockets (`server`).

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::HeaderValue;
use axum::http::header::CACHE_CONTROL;
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use tokio::sync::watch;

use super::extract::GROUP_FRAME_BYTES;
use super::host::Host;
use super::slots::Slots;
use super::{checkpoints, events, forgettable, overlay, page, proofs, reads, records, submit};
use crate::blocks::WithChance;

/// What the door takes at most, of everything that a client can grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The most connections at once. When all are in use, a new one replaces a connection of the
    /// address that has the most. If its own address already has a fair share, it gets a 503.
    pub connections_max: usize,
    /// The most event streams at once. They are shared between addresses like connections, and a
    /// stream beyond the caller's share gets a 429.
    pub readers_max: usize,
    /// From the first byte of a request to the last of its header; also between requests, where
    /// less than a quarter of the connections is free.
    pub header_read: Duration,
    /// From the end of the header to the last byte of the body.
    pub body_read: Duration,
    /// Without one byte taken by a client that is owed some; then the connection falls.
    pub write_stall: Duration,
    /// For the host's answer to a read.
    pub read: Duration,
    /// For a submission, unless the caller says.
    pub wait: Duration,
    /// For a submission, at most.
    pub wait_max: Duration,
    /// For a reader of events to take one piece; then it is told to resume.
    pub reader_slow: Duration,
    /// Between two signs of life on an idle event stream.
    pub keep_alive: Duration,
    /// For open requests to finish at shutdown.
    pub drain: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 256,
            readers_max: 32,
            header_read: Duration::from_secs(5),
            body_read: Duration::from_secs(5),
            write_stall: Duration::from_secs(15),
            read: Duration::from_secs(10),
            wait: Duration::from_secs(30),
            wait_max: Duration::from_secs(120),
            reader_slow: Duration::from_secs(10),
            keep_alive: Duration::from_secs(10),
            drain: Duration::from_secs(5),
        }
    }
}

/// What every handler holds.
#[derive(Clone)]
pub(super) struct Door {
    pub(super) host: Arc<dyn Host>,
    pub(super) limits: Arc<Limits>,
    /// Bytes of a request's body, at most.
    pub(super) body_bytes_max: usize,
    /// One slot for each event stream.
    pub(super) readers: Arc<Slots>,
    /// Turns true, or loses its sender, when the door closes.
    pub(super) closing: watch::Receiver<bool>,
}

impl Door {
    pub(super) fn new(host: Arc<dyn Host>, limits: Limits, closing: watch::Receiver<bool>) -> Self {
        let group = host.about().bounds.group_bytes_max();
        Self {
            host,
            limits: Arc::new(limits),
            body_bytes_max: group + GROUP_FRAME_BYTES,
            readers: Slots::new(limits.readers_max),
            closing,
        }
    }

    /// `answer`, with the chance that it is not final where there is one.
    pub(super) fn with_chance<T>(&self, answer: T) -> WithChance<T> {
        WithChance::new(answer, self.host.chance())
    }
}

/// Ready once the door closes, or whoever closes it is gone.
pub(super) async fn closed(closing: &mut watch::Receiver<bool>) {
    while !*closing.borrow_and_update() {
        if closing.changed().await.is_err() {
            return;
        }
    }
}

/// One path with its method.
pub(super) struct Route {
    pub(super) path: &'static str,
    handler: fn() -> MethodRouter<Door>,
}

/// Every route.
pub(super) const ROUTES: &[Route] = &[
    route("/v1/transactions", || post(submit::submit)),
    route("/v1/status", || get(reads::status)),
    route("/v1/blocks/{height}", || get(reads::block)),
    route("/v1/transactions/{client}/{sequence}", || {
        get(reads::transaction)
    }),
    route("/v1/kv", || get(reads::value_of_query)),
    route("/v1/kv/{key}", || get(reads::value_of_path)),
    route("/v1/proofs", || get(proofs::proofs)),
    route("/v1/record", || {
        get(|door, ask| records::read("record", door, ask))
    }),
    route("/v1/list", || {
        get(|door, ask| records::read("list", door, ask))
    }),
    route("/v1/history", || {
        get(|door, ask| records::read("history", door, ask))
    }),
    route("/v1/diff", || {
        get(|door, ask| records::read("diff", door, ask))
    }),
    route("/v1/spaces", || {
        get(|door, ask| records::read("spaces", door, ask))
    }),
    route("/v1/forgettable", || {
        get(forgettable::get).put(forgettable::put)
    }),
    route("/v1/events", || get(events::events)),
    route("/v1/receipts", || get(super::receipts::receipts)),
    route("/v1/membership", || get(reads::membership)),
    route("/v1/signers", || get(super::signers::signers)),
    route("/v1/overlay", || get(overlay::status)),
    route("/v1/overlay/events", || {
        get(overlay::events).post(overlay::send)
    }),
    route("/v1/views", || get(reads::views)),
    route("/v1/checkpoints", || get(checkpoints::checkpoints)),
    route("/v1/checkpoints/{height}", || get(checkpoints::checkpoint)),
    route("/v1/faults", || get(reads::faults)),
    route("/v1/genesis", || get(page::genesis)),
    route("/", || get(page::index)),
    route("/page/{file}", || get(page::file)),
    route("/v1/openapi.json", || get(reads::openapi)),
    route("/livez", || get(reads::live)),
    route("/readyz", || get(reads::ready)),
    route("/metrics", || get(reads::metrics)),
];

const fn route(path: &'static str, handler: fn() -> MethodRouter<Door>) -> Route {
    Route { path, handler }
}

/// Tells the host how a request was answered.
async fn count(State(door): State<Door>, request: Request, next: Next) -> Response {
    let response = next.run(request).await;
    door.host.answered(response.status().as_u16());
    response
}

/// An answer is about this moment: no cache between here and the caller may give it again.
pub(super) async fn uncached(mut response: Response) -> Response {
    let headers = response.headers_mut();
    let control = headers.entry(CACHE_CONTROL);
    control.or_insert(HeaderValue::from_static("no-store"));
    response
}

/// The router over `door`.
pub(super) fn router(door: Door) -> Router {
    ROUTES
        .iter()
        .fold(Router::new(), |router, route| {
            // A key is the whole rest of the path, slashes included.
            let path = route.path.replace("{key}", "{*key}");
            router.route(&path, (route.handler)())
        })
        .fallback(reads::unknown_path)
        .method_not_allowed_fallback(reads::unknown_method)
        // The handler that reads a body bounds it by the genesis document.
        .layer(DefaultBodyLimit::disable())
        .layer(map_response(uncached))
        .layer(from_fn_with_state(door.clone(), count))
        .with_state(door)
}
