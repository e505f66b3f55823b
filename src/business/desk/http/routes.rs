//! The table of routes, from which both the router and `/openapi.json` are built.

use std::sync::{Arc, LazyLock};

use axum::http::Method;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};
use axum::{Json, Router};

use super::app::App;
use super::guard::protect;
use super::openapi::{Route, describe};
use super::parameters::{
    ACTION, AFTER, AGREEMENT, DIGEST, DOCUMENT_NAME, EXISTING, FILE_NAME, FROM, FUTURE_KEY,
    IDEMPOTENCY_KEY, INDEX, KEY, LAYOUT, LOCALE, NEXT, OFFSET_CHANGES, ONLY_SPACE, SESSION, SHA256,
    SKIP_LIKE, SPACE, UTC_OFFSET, VERSION, WAIT_S, WITH_NEIGHBOURS,
};
use super::replies::Attachment;
use super::{closings, email, handlers, lists, sign_in, sign_out};
use crate::api;

pub(crate) fn router(app: Arc<App>) -> Router {
    // Only browsers and the provider call these, so the description leaves them out.
    let mut router = Router::new()
        .route("/", get(handlers::entry_page))
        .route("/page/{*name}", get(handlers::page_file))
        .route(sign_in::CALLBACK, get(sign_in::finish))
        .route("/sign-out/back-channel", post(sign_out::end_for_provider));

    for route in all() {
        router = route.add_to(router);
    }
    router
        .route("/openapi.json", get(async || Json(openapi())))
        .fallback(async || handlers::no_route())
        .layer(from_fn_with_state(Arc::clone(&app), protect))
        .with_state(app)
}

/// Returns the OpenAPI description of the desk's API.
pub fn openapi() -> &'static serde_json::Value {
    static DESCRIPTION: LazyLock<serde_json::Value> = LazyLock::new(|| describe(all()));
    &DESCRIPTION
}

fn all() -> impl Iterator<Item = Route> {
    [
        callers(),
        records(),
        lists::routes(),
        writes(),
        agreements(),
    ]
    .into_iter()
    .flatten()
    .chain(closings::routes())
}

fn callers() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/health", handlers::health)
            .named("getStatus", "Check the desk's health")
            .public(),
        Route::new(Method::GET, "/metrics", handlers::metrics)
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
        Route::new(Method::GET, "/v1/me/email", email::get)
            .named("getEmail", "Get the caller's settings for email"),
        Route::new(Method::PUT, "/v1/me/email", email::set)
            .named("setEmail", "Start, change or stop the caller's email")
            .body::<Json<api::EmailChoice>>(),
    ]
}

fn records() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/rulebook", handlers::rulebook).named(
            "getRulebook",
            "Get the spaces, their fields and the caller's rights",
        ),
        Route::new(Method::GET, "/v1/spaces/{space}/record", handlers::record)
            .named("getRecord", "Read the current version of a record")
            .explained("A missing record has the state `absent`.")
            .parameters(&[SPACE, KEY]),
        Route::new(Method::GET, "/v1/spaces/{space}/history", handlers::history)
            .named("getHistory", "List up to 100 versions of a record")
            .parameters(&[SPACE, KEY, FROM]),
        Route::new(Method::GET, "/v1/spaces/{space}/proof", handlers::proof)
            .named(
                "getProof",
                "Download a record's proof for `consortium verify`",
            )
            .explained(
                "The file contains the plain value. A proof can also name other keys, so a caller \
                 who may not read `*` gets a proof of only the public value, or none if that is \
                 missing, confidential or forgettable. A proof that could reveal a hidden field \
                 is refused.",
            )
            .parameters(&[SPACE, KEY, WITH_NEIGHBOURS]),
        Route::new(Method::GET, "/v1/genesis", handlers::genesis).named(
            "getGenesis",
            "Download the genesis file, against which proofs verify",
        ),
        Route::new(
            Method::GET,
            "/v1/spaces/{space}/document",
            handlers::document,
        )
        .named("getDocument", "Download a record's document")
        .explained("The response is always an attachment that a browser cannot run.")
        .parameters(&[SPACE, KEY, SHA256, DOCUMENT_NAME, VERSION]),
        Route::new(Method::GET, "/v1/changes", handlers::changes)
            .named(
                "getChanges",
                "Wait for changes in the spaces that the caller may read",
            )
            .parameters(&[AFTER, ONLY_SPACE, WAIT_S]),
    ]
}

fn writes() -> Vec<Route> {
    vec![
        Route::new(
            Method::POST,
            "/v1/spaces/{space}/documents",
            handlers::upload,
        )
        .named("uploadDocument", "Encrypt and store a file of up to 64 MiB")
        .explained("Put the result into a field of a write or an agreement.")
        .parameters(&[SPACE, FILE_NAME, FUTURE_KEY])
        .body::<Attachment>(),
        Route::new(
            Method::POST,
            "/v1/spaces/{space}/import-layouts",
            handlers::import_layout,
        )
        .named("proposeLayout", "Propose how a spreadsheet is read")
        .parameters(&[SPACE, LAYOUT, SKIP_LIKE])
        .body::<Attachment>(),
        Route::new(
            Method::POST,
            "/v1/spaces/{space}/import-previews",
            handlers::import,
        )
        .named(
            "previewImport",
            "Show what importing a spreadsheet would do",
        )
        .explained("The file is CSV, XLSX or ODS, with at most 8 MiB and 10,000 rows.")
        .parameters(&[
            SPACE,
            FILE_NAME,
            EXISTING,
            LOCALE,
            UTC_OFFSET,
            OFFSET_CHANGES,
            LAYOUT,
        ])
        .body::<Attachment>(),
        Route::new(Method::POST, "/v1/spaces/{space}/imports", handlers::import)
            .named("importRows", "Import a spreadsheet")
            .explained(
                "Rows are written in batches, each on the condition of its version, so no row is \
                 written twice. After an interruption, preview the file again to import the rest.",
            )
            .parameters(&[
                SPACE,
                FILE_NAME,
                EXISTING,
                LOCALE,
                DIGEST,
                UTC_OFFSET,
                OFFSET_CHANGES,
                LAYOUT,
            ])
            .body::<Attachment>(),
        Route::new(Method::POST, "/v1/dry-runs", handlers::dry_run)
            .named("tryWrite", "Try changes without signing them")
            .explained(
                "A broken rule or a changed record is not an error here, but the `problem` of the \
                 result.",
            )
            .body::<Json<api::Write>>(),
        Route::new(
            Method::POST,
            "/v1/spaces/{space}/actions/{action}/dry-runs",
            handlers::try_action,
        )
        .named("tryAction", "Try an action, and get its computed figures")
        .explained("If the action is not open, the response is 409 `changed`.")
        .parameters(&[SPACE, ACTION])
        .body::<Json<api::ActionRequest>>(),
        Route::new(
            Method::POST,
            "/v1/spaces/{space}/actions/{action}",
            handlers::perform,
        )
        .named("performAction", "Perform an action on a record")
        .explained("If it needs a partner or a colleague, it becomes an agreement or a draft.")
        .parameters(&[SPACE, ACTION, IDEMPOTENCY_KEY])
        .body::<Json<api::ActionRequest>>(),
        Route::new(Method::POST, "/v1/writes", handlers::write)
            .named("write", "Sign and write changes")
            .explained(
                "If two people must approve the changes, the response is 422 `needs_approval`. \
                 Send them to `/v1/proposals` instead, with an empty list of parties.",
            )
            .parameters(&[IDEMPOTENCY_KEY])
            .body::<Json<api::Write>>(),
    ]
}

fn agreements() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/proposals", handlers::propose)
            .named("propose", "Propose changes to partners")
            .explained(
                "Proposing an agreement signs it for the company. If the caller may not approve \
                 it, or one of its spaces needs two approvers, it becomes a draft that waits for a \
                 colleague.",
            )
            .parameters(&[IDEMPOTENCY_KEY])
            .body::<Json<api::Proposal>>(),
        Route::new(Method::GET, "/v1/inbox", handlers::inbox)
            .named("getInbox", "List what waits for the caller"),
        Route::new(Method::GET, "/v1/agreements/{id}", handlers::agreement)
            .named("getAgreement", "Read an agreement's terms")
            .parameters(&[AGREEMENT]),
        Route::new(
            Method::GET,
            "/v1/agreements/{id}/documents/{index}",
            handlers::proposed_document,
        )
        .named(
            "getAgreementDocument",
            "Download a document of an agreement",
        )
        .explained("The response is always an attachment that a browser cannot run.")
        .parameters(&[AGREEMENT, INDEX]),
        Route::new(Method::POST, "/v1/agreements/{id}/accept", handlers::accept)
            .named("accept", "Approve an agreement")
            .explained(
                "The desk signs once enough different people have approved the same digest. \
                 Repeating the request is harmless.",
            )
            .parameters(&[AGREEMENT])
            .body::<Json<api::Decision>>(),
        Route::new(Method::POST, "/v1/agreements/{id}/reject", handlers::reject)
            .named("reject", "Reject or withdraw an agreement")
            .explained(
                "This needs the right to approve, or for a draft the right to write. Repeating \
                 the request is harmless.",
            )
            .parameters(&[AGREEMENT])
            .body::<Json<api::Decision>>(),
    ]
}
