//! The table of routes, and the middleware that every request passes through.
//!
//! The same router is used during and after the member's startup. It is built from a table of
//! routes, which a test compares with `openapi.json` to keep the two consistent.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::http::header::CACHE_CONTROL;
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};

use super::slots::Caller;
use super::state::{AppState, Member, Phase};
use super::{events, forgettable, overlay, page, proofs, reads, status, submit};
use crate::Problem;

/// A path and its handlers.
pub(super) struct Route {
    pub(super) path: &'static str,
    handler: fn() -> MethodRouter<Arc<AppState>>,
}

pub(super) const ROUTES: &[Route] = &[
    route("/v1/transactions", || post(submit::submit)),
    route("/v1/status", || get(status::status)),
    route("/v1/blocks/{height}", || get(reads::block)),
    route("/v1/transactions/{client}/{sequence}", || {
        get(reads::transaction)
    }),
    route("/v1/kv", || get(reads::value_of_query)),
    route("/v1/kv/{key}", || get(reads::value_of_path)),
    route("/v1/proofs", || get(proofs::keys)),
    route("/v1/record", || records("record")),
    route("/v1/list", || records("list")),
    route("/v1/history", || records("history")),
    route("/v1/diff", || records("diff")),
    route("/v1/spaces", || records("spaces")),
    route("/v1/forgettable", || {
        get(forgettable::get).put(forgettable::put)
    }),
    route("/v1/events", || get(events::events)),
    route("/v1/receipts", || get(proofs::receipts)),
    route("/v1/membership", || get(reads::membership)),
    route("/v1/signers", || get(reads::signers)),
    route("/v1/overlay", || get(overlay::status)),
    route("/v1/overlay/events", || {
        get(overlay::events).post(overlay::send)
    }),
    route("/v1/views", || get(reads::views)),
    route("/v1/checkpoints", || get(reads::checkpoints)),
    route("/v1/checkpoints/{height}", || get(reads::checkpoint)),
    route("/v1/faults", || get(reads::faults)),
    route("/v1/genesis", || get(page::genesis)),
    route("/", || get(page::index)),
    route("/page/{file}", || get(page::file)),
    route("/v1/openapi.json", || get(page::openapi)),
    route("/livez", || get(status::live)),
    route("/readyz", || get(status::ready)),
    route("/metrics", || get(status::metrics)),
];

const fn route(path: &'static str, handler: fn() -> MethodRouter<Arc<AppState>>) -> Route {
    Route { path, handler }
}

fn records(name: &'static str) -> MethodRouter<Arc<AppState>> {
    get(move |member, parameters| proofs::records(name, member, parameters))
}

async fn unknown_path(_: Member, request: Request) -> Problem {
    Problem::unknown_path(request.uri().path())
}

async fn unknown_method(_: Member, request: Request) -> Problem {
    Problem::unknown_method(request.method().as_str(), request.uri().path())
}

/// Rejects requests that another site's web page makes through a browser. Also counts each
/// response's status code in the metrics, and limits the memory that large responses use.
async fn guard(
    State(state): State<Arc<AppState>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let allowed_hosts = &state.switch.allowed_hosts;
    allowed_hosts.check(request.method(), request.headers())?;
    let is_read = request.method().is_safe();
    let response = next.run(request).await;
    if let Phase::Running(host) = state.switch.phase() {
        host.answered(response.status().as_u16());
    }
    if is_read {
        state.budget.charge(caller, response).await
    } else {
        Ok(response)
    }
}

/// Forbids caching, because a response describes the member's state at one moment.
async fn uncached(mut response: Response) -> Response {
    let headers = response.headers_mut();
    let control = headers.entry(CACHE_CONTROL);
    control.or_insert(HeaderValue::from_static("no-store"));
    response
}

/// Builds the router. Each request must have its [`Caller`] as an extension.
pub(super) fn router(state: Arc<AppState>) -> Router {
    ROUTES
        .iter()
        .fold(Router::new(), |router, route| {
            // A key may contain slashes, so it matches the whole rest of the path.
            let path = route.path.replace("{key}", "{*key}");
            router.route(&path, (route.handler)())
        })
        .fallback(unknown_path)
        .method_not_allowed_fallback(unknown_method)
        .layer(from_fn_with_state(Arc::clone(&state), guard))
        .layer(map_response(uncached))
        .with_state(state)
}
