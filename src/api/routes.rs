//! The table of routes, the server's limits, and the state that all handlers share.
//!
//! The router is built from the same table that a test compares with `openapi.json`, so the served
//! and the documented routes cannot drift apart.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::HeaderValue;
use axum::http::header::CACHE_CONTROL;
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use consortium_blocks::WithChance;
use tokio::sync::watch;

use super::extract::GROUP_FRAME_BYTES;
use super::host::Host;
use super::slots::Slots;
use super::{checkpoints, events, forgettable, overlay, page, proofs, reads, records, submit};

/// Limits on the connections and the time that clients can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of open connections. At the limit, the server makes room for a new
    /// connection by closing one from the IP address that has the most. If the new client's IP
    /// address already has its fair share of connections, the server responds with 503 instead.
    pub connections_max: usize,
    /// The maximum number of open event streams. They are shared fairly between IP addresses. At
    /// the limit, an address that already has its share gets a 429.
    pub readers_max: usize,
    /// The time allowed from the first byte of a request to the end of its header. When more than
    /// three quarters of the connection slots are in use, idle connections are also closed after
    /// this time.
    pub header_read: Duration,
    /// The time allowed from the end of the header to the end of the body.
    pub body_read: Duration,
    /// If a client reads no bytes of a pending response for this long, its connection is closed.
    pub write_stall: Duration,
    /// How long the member may take to respond to a read.
    pub read: Duration,
    /// How long a submission waits if the request has no `timeout_ms`.
    pub wait: Duration,
    /// The largest `timeout_ms` that a submission may request.
    pub wait_max: Duration,
    /// How long a client may take to accept one chunk of an event stream. After that, the stream
    /// ends and the client must resume it.
    pub reader_slow: Duration,
    /// The interval between keep-alive comments on an idle event stream.
    pub keep_alive: Duration,
    /// How long open requests may take to finish during shutdown.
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

/// The server state that every handler receives.
#[derive(Clone)]
pub(super) struct Door {
    pub(super) host: Arc<dyn Host>,
    pub(super) limits: Arc<Limits>,
    /// The maximum size of a submission's body.
    pub(super) body_bytes_max: usize,
    /// One slot for each event stream.
    pub(super) readers: Arc<Slots>,
    /// Signals that the server is shutting down: the value becomes true, or the sender is dropped.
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

    /// Adds the error probability to a response, if the ledger's finality is probabilistic.
    pub(super) fn with_chance<T>(&self, answer: T) -> WithChance<T> {
        WithChance::new(answer, self.host.chance())
    }
}

/// Completes when the server begins to shut down or the sender is dropped.
pub(super) async fn closed(closing: &mut watch::Receiver<bool>) {
    while !*closing.borrow_and_update() {
        if closing.changed().await.is_err() {
            return;
        }
    }
}

/// A path and its handlers.
pub(super) struct Route {
    pub(super) path: &'static str,
    handler: fn() -> MethodRouter<Door>,
}

/// All routes of a running member.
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

/// Middleware that reports the HTTP status of each response to the member's metrics.
async fn count(State(door): State<Door>, request: Request, next: Next) -> Response {
    let response = next.run(request).await;
    door.host.answered(response.status().as_u16());
    response
}

/// Forbids caching, because a response describes the member's state at one moment.
pub(super) async fn uncached(mut response: Response) -> Response {
    let headers = response.headers_mut();
    let control = headers.entry(CACHE_CONTROL);
    control.or_insert(HeaderValue::from_static("no-store"));
    response
}

/// Builds the router of a running member.
pub(super) fn router(door: Door) -> Router {
    ROUTES
        .iter()
        .fold(Router::new(), |router, route| {
            // A key may contain slashes, so it matches the whole rest of the path.
            let path = route.path.replace("{key}", "{*key}");
            router.route(&path, (route.handler)())
        })
        .fallback(reads::unknown_path)
        .method_not_allowed_fallback(reads::unknown_method)
        // Each handler that reads a body enforces its own limit.
        .layer(DefaultBodyLimit::disable())
        .layer(map_response(uncached))
        .layer(from_fn_with_state(door.clone(), count))
        .with_state(door)
}
