//! The table of routes, from which both the router and `/openapi.json` are built.

use std::sync::{Arc, LazyLock};

use axum::extract::{Path, State};
use axum::http::Method;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};

use super::app::App;
use super::call::Call;
use super::guard::protect;
use super::openapi::{Route, describe};
use super::parameters::{Parameter, in_path, optional};
use super::replies::Metrics;
use super::{agreements, imports, lists, records, sign_in, sign_out, writes};
use crate::problem::{Code, Problem};
use crate::{api, page};

const NEXT: Parameter = optional(
    "next",
    "The fragment, without `#`, to which the browser returns.",
);
const SESSION: Parameter = in_path("id", "The session's id.");

pub(crate) fn router(app: Arc<App>) -> Router {
    // Only browsers and the provider call these, so the description leaves them out.
    let mut router = Router::new()
        .route("/", get(entry_page))
        .route("/page/{*name}", get(page_file))
        .route("/notation.json", get(lists::notation))
        .route(sign_in::CALLBACK, get(sign_in::finish))
        .route("/sign-out/back-channel", post(sign_out::end_for_provider));

    for route in all() {
        router = route.add_to(router);
    }
    router
        .route("/openapi.json", get(async || Json(openapi())))
        .fallback(async || no_route())
        .layer(from_fn_with_state(Arc::clone(&app), protect))
        .with_state(app)
}

/// Returns the OpenAPI description of the desk's API.
pub fn openapi() -> &'static serde_json::Value {
    static DESCRIPTION: LazyLock<serde_json::Value> = LazyLock::new(|| describe(all()));
    &DESCRIPTION
}

fn all() -> impl Iterator<Item = Route> {
    let tables = [
        callers(),
        records::routes(),
        lists::routes(),
        writes::routes(),
        imports::routes(),
        agreements::routes(),
    ];
    tables.into_iter().flatten()
}

fn callers() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/health", health)
            .named("getStatus", "Check the desk's health")
            .public(),
        Route::new(Method::GET, "/metrics", metrics)
            .named("getMetrics", "Get the metrics for Prometheus")
            .explained("Any token or session may read them."),
        Route::new(Method::GET, "/sign-in", sign_in::begin)
            .named("signIn", "Go to the company's OpenID Connect provider")
            .explained(
                "The provider sends the browser to `/sign-in/callback`, which redirects to \
                 `/#NEXT`, or to `/#sign-in-failed=REASON` with the reason `expired`, `provider` \
                 or `no_rights`. A browser that comes from another site is sent to the desk's \
                 page instead. The provider itself can end sessions by posting an OpenID Connect \
                 logout token to `/sign-out/back-channel`.",
            )
            .parameters(&[NEXT])
            .public(),
        Route::new(Method::POST, "/v1/session", sign_in::use_link)
            .named("useLink", "Sign in with a one-time link")
            .explained(
                "The operator's link has the form `/#sign-in=CODE`. The response sets the \
                 session's cookie.",
            )
            .body::<Json<api::Link>>()
            .public(),
        Route::new(Method::DELETE, "/v1/session", sign_out::end_current)
            .named("signOut", "End the session"),
        Route::new(Method::GET, "/v1/sessions", sign_out::list)
            .named("listSessions", "List the caller's sessions"),
        Route::new(Method::DELETE, "/v1/sessions/{id}", sign_out::end_other)
            .named("endSession", "End one of the caller's sessions")
            .explained("The caller must have signed in within the last five minutes.")
            .parameters(&[SESSION]),
        Route::new(Method::GET, "/v1/me", sign_in::me)
            .named("getMe", "Get the caller's name and the state of the desk"),
    ]
}

pub(super) fn no_route() -> Problem {
    Code::NotFound.because("there is no such route. /openapi.json lists them")
}

async fn entry_page() -> Response {
    let headers = [
        (CONTENT_TYPE, "text/html; charset=utf-8"),
        (CONTENT_SECURITY_POLICY, page::POLICY),
    ];
    (headers, page::ENTRY).into_response()
}

async fn page_file(Path(name): Path<String>) -> Result<Response, Problem> {
    let file = page::file(&name).ok_or_else(no_route)?;
    Ok(([(CONTENT_TYPE, file.media_type)], file.text).into_response())
}

async fn health(State(app): State<Arc<App>>) -> api::Status {
    let mut failures = app.health.checks(&app.desk);
    failures.retain(|check| check.failure.is_some());
    api::Status {
        company: app.desk.company.clone(),
        has_provider: app.provider.is_some(),
        is_healthy: failures.is_empty(),
        problems: failures.iter().map(|check| check.name.into()).collect(),
    }
}

async fn metrics(call: Call) -> Metrics {
    Metrics(call.app.health.metrics(&call.desk))
}
