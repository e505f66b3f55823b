//! The table of routes, and the middleware that every request passes through.
//!
//! The same router is used during and after the member's startup. It is built from a table of
//! routes, which a test compares with `openapi.json` to keep the two consistent. A row of the table
//! cannot be written without the [`Need`] that is checked before its handler runs, or without
//! saying what it [`Reads`] of the ledger's state.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::HeaderValue;
use axum::http::header::CACHE_CONTROL;
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post, put};
use axum::{Extension, Router};

use super::access::Need::{
    self, Credential, Monitor, MonitorForDetails, Nothing, Read, SomeKeys, SomeKeysOrWrite, Submit,
    Write,
};
use super::access::{Pass, Peer, Rejection};
use super::freshness::Reads::{self, Newest, NoState, OnlyNewest, Past};
use super::slots::{Authenticated, Caller};
use super::state::{AppState, Member, Phase};
use super::{
    directory, dry_run, events, forgettable, freshness, overlay, page, proofs, reads, status,
    submit,
};
use crate::Problem;

/// A path, the handler for one of its methods, what a caller needs to reach that handler, and what
/// the handler reads.
pub(super) struct Route {
    pub(super) path: &'static str,
    need: Need,
    pub(super) reads: Reads,
    handler: fn() -> MethodRouter<Arc<AppState>>,
}

#[rustfmt::skip]
pub(super) const ROUTES: &[Route] = &[
    route("/v1/transactions", Write, NoState, || post(submit::submit)),
    route("/v1/dry-run", Write, Newest, || post(dry_run::dry_run)),
    route("/v1/dry-runs", Write, Newest, || post(dry_run::dry_runs)),
    route("/v1/status", Credential, NoState, || get(status::status)),
    route("/v1/health", Monitor, NoState, || get(status::health)),
    route("/v1/blocks/{height}", Credential, Past, || get(reads::block)),
    route(
        "/v1/transactions/{client}/{sequence}", SomeKeysOrWrite, Past, || get(reads::transaction),
    ),
    route("/v1/kv", SomeKeys, Newest, || get(reads::value_of_query)),
    route("/v1/kv/{key}", SomeKeys, Newest, || get(reads::value_of_path)),
    route("/v1/proofs", SomeKeys, Newest, || get(proofs::keys)),
    route("/v1/queries", Read, Newest, || get(proofs::queries)),
    route("/v1/record", SomeKeys, Newest, || records("record")),
    route("/v1/list", SomeKeys, Newest, || records("list")),
    route("/v1/history", SomeKeys, Newest, || records("history")),
    route("/v1/histories", SomeKeys, Newest, || records("histories")),
    route("/v1/diff", SomeKeys, Newest, || records("diff")),
    route("/v1/spaces", SomeKeysOrWrite, Newest, || records("spaces")),
    route("/v1/rules", SomeKeys, Newest, || records("rules")),
    route("/v1/provenance", SomeKeys, Newest, || records("provenance")),
    route("/v1/confidential", SomeKeys, Newest, || records("confidential")),
    route("/v1/reading-keys", SomeKeys, Newest, || records("reading-keys")),
    route("/v1/signatures", SomeKeys, Newest, || records("signatures")),
    route("/v1/agreement", SomeKeys, Newest, || records("agreement")),
    route("/v1/agreement-terms", SomeKeys, Newest, || records("agreement-terms")),
    route("/v1/agreements", SomeKeys, Newest, || records("agreements")),
    route("/v1/closings", Read, Newest, || records("closings")),
    route("/v1/closing-requests", Read, Newest, || records("closing-requests")),
    route("/v1/erasures", Read, Newest, || records("erasures")),
    route("/v1/book", Read, Newest, || records("book")),
    // An old state could still have a value that has been erased.
    route("/v1/forgettable", SomeKeys, OnlyNewest, || get(forgettable::get)),
    route("/v1/forgettable", Write, NoState, || put(forgettable::put)),
    route("/v1/forgettable", Write, NoState, || post(forgettable::post)),
    route("/v1/events", SomeKeys, NoState, || get(events::events)),
    route("/v1/receipts", SomeKeys, Past, || get(proofs::receipts)),
    // Ballots and the evidence of faults can contain operations.
    route("/v1/membership", Read, Newest, || get(reads::membership)),
    route("/v1/ballots", Read, Newest, || get(reads::ballots)),
    route("/v1/faults", Read, NoState, || get(reads::faults)),
    route("/v1/signers", Credential, Newest, || get(reads::signers)),
    route("/v1/former-keys/{client}", Credential, Newest, || get(reads::former_keys)),
    route("/v1/used-ids", Write, Newest, || post(reads::used_ids)),
    route("/v1/identity", Nothing, NoState, || get(directory::identity)),
    route("/v1/access", Credential, NoState, || get(directory::list)),
    // A member that lags could accept a serial number that its peers have already replaced.
    route("/v1/access", Submit, OnlyNewest, || post(directory::grant)),
    route("/v1/upgrade", Credential, Newest, || get(reads::upgrade)),
    route("/v1/usage", Monitor, Newest, || get(reads::usage)),
    route("/v1/replication", Monitor, NoState, || get(reads::replication)),
    route("/v1/jobs", Credential, NoState, || post(super::jobs::report)),
    route("/v1/overlay", Monitor, NoState, || get(overlay::status)),
    route("/v1/overlay/events", Read, NoState, || get(overlay::events)),
    route("/v1/overlay/events", Submit, NoState, || post(overlay::send)),
    route("/v1/views", Credential, NoState, || get(reads::views)),
    route("/v1/checkpoints", Monitor, NoState, || get(reads::checkpoints)),
    route("/v1/checkpoints/{height}", Monitor, NoState, || get(reads::checkpoint)),
    route("/v1/genesis", Credential, NoState, || get(page::genesis)),
    route("/", Nothing, NoState, || get(page::index)),
    route("/page/{file}", Nothing, NoState, || get(page::file)),
    route("/v1/openapi.json", Credential, NoState, || get(page::openapi)),
    route("/livez", Nothing, NoState, || get(status::live)),
    route("/readyz", MonitorForDetails, NoState, || get(status::ready)),
    route("/metrics", Monitor, NoState, || get(status::metrics)),
];

const fn route(
    path: &'static str,
    need: Need,
    reads: Reads,
    handler: fn() -> MethodRouter<Arc<AppState>>,
) -> Route {
    Route {
        path,
        need,
        reads,
        handler,
    }
}

fn records(name: &'static str) -> MethodRouter<Arc<AppState>> {
    get(move |member, caller, pass, query| proofs::records(name, member, caller, pass, query))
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
    Extension(peer): Extension<Arc<Peer>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let allowed_hosts = &state.switch.allowed_hosts;
    let gate = &state.switch.gate;
    if let Err(problem) = allowed_hosts.check(request.method(), request.headers()) {
        let pass = gate.identify(request.headers(), &peer).ok();
        gate.log_rejection(pass.as_ref(), peer.address, "a request", &problem.message);
        return Err(problem);
    }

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

/// Runs the handler only if the caller's credential meets `need`, and gives the handler the
/// caller's `Pass`. Logs a rejection, whether it happens here or in the handler. The log names the
/// route and not the URL, in which a caller may have put a secret.
async fn permit(
    State((state, route, need)): State<(Arc<AppState>, &'static str, Need)>,
    Extension(peer): Extension<Arc<Peer>>,
    Extension(authenticated): Extension<Authenticated>,
    mut request: Request,
    next: Next,
) -> Response {
    if need == Nothing || (need == MonitorForDetails && request.uri().query().is_none()) {
        return next.run(request).await;
    }

    let gate = &state.switch.gate;
    let is_read = request.method().is_safe();
    let identified = gate.identify(request.headers(), &peer);
    authenticated.set(identified.as_ref().is_ok_and(Pass::is_authenticated));
    authenticated.set_company(identified.as_ref().ok().and_then(Pass::company));

    let (pass, response) = match identified {
        Err(problem) => (None, problem.into_response()),
        Ok(pass) => {
            let response = match pass.check(need) {
                Ok(()) => {
                    request.extensions_mut().insert(pass.clone());
                    next.run(request).await
                }
                Err(problem) if route == "/v1/events" => events::refuse(request.headers(), problem),
                Err(problem) => problem.into_response(),
            };
            (Some(pass), response)
        }
    };

    if let Some(Rejection(why)) = response.extensions().get() {
        let what = format!("a {} {route}", if is_read { "read of" } else { "write to" });
        gate.log_rejection(pass.as_ref(), peer.address, &what, why);
    }
    response
}

/// Forbids caching, because a response describes the member's state at one moment.
async fn uncached(mut response: Response) -> Response {
    let headers = response.headers_mut();
    let control = headers.entry(CACHE_CONTROL);
    control.or_insert(HeaderValue::from_static("no-store"));
    response
}

/// Builds the router. Each request must have its [`Caller`], [`Peer`] and [`Authenticated`] as
/// extensions.
pub(super) fn router(state: Arc<AppState>) -> Router {
    let permit = |route, need| from_fn_with_state((Arc::clone(&state), route, need), permit);

    let mut router = Router::new();
    for route in ROUTES {
        // A key may contain slashes, so it matches the whole rest of the path.
        let path = route.path.replace("{key}", "{*key}");
        // The last layer runs first, so a caller without the right credential causes no round.
        let require = from_fn_with_state((Arc::clone(&state), route.reads), freshness::require);
        let handler = (route.handler)()
            .route_layer(require)
            .route_layer(permit(route.path, route.need));
        router = router.route(&path, handler);
    }

    router
        .fallback(unknown_path.layer(permit("an unknown path", Credential)))
        .method_not_allowed_fallback(unknown_method.layer(permit("an unknown route", Credential)))
        .layer(from_fn_with_state(Arc::clone(&state), guard))
        .layer(map_response(uncached))
        .with_state(state)
}
