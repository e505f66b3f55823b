//! The routes of the inbox, its agreements and closings, and the email about it.

use axum::Json;
use axum::body::Body;
use axum::http::Method;
use consortium_crypto::Digest;

use super::app::read_json;
use super::call::Call;
use super::openapi::Route;
use super::parameters::{Parameter, in_path};
use super::records::download;
use super::replies::{Answer, Attachment};
use super::routes::no_route;
use crate::api;
use crate::problem::{Code, Problem};

const AGREEMENT: Parameter = in_path("id", "The agreement's id.");
const CLOSING: Parameter = in_path("id", "The closing's id in the inbox.");
const INDEX: Parameter = in_path("index", "The document's number.").of::<u64>();

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/inbox", inbox)
            .named("getInbox", "List what waits for the caller"),
        Route::new(Method::GET, "/v1/agreements/{id}", agreement)
            .named("getAgreement", "Read an agreement's terms")
            .parameters(&[AGREEMENT]),
        Route::new(
            Method::GET,
            "/v1/agreements/{id}/documents/{index}",
            proposed_document,
        )
        .named(
            "getAgreementDocument",
            "Download a document of an agreement",
        )
        .explained("The response is always an attachment that a browser cannot run.")
        .parameters(&[AGREEMENT, INDEX]),
        Route::new(Method::POST, "/v1/agreements/{id}/accept", accept)
            .named("accept", "Approve an agreement")
            .explained(
                "The desk signs once enough different people have approved the same digest. \
                 Repeating the request is harmless.",
            )
            .parameters(&[AGREEMENT])
            .body::<Json<api::Decision>>(),
        Route::new(Method::POST, "/v1/agreements/{id}/reject", reject)
            .named("reject", "Reject or withdraw an agreement")
            .explained(
                "This needs the right to approve, or for a draft the right to write. Repeating \
                 the request is harmless.",
            )
            .parameters(&[AGREEMENT])
            .body::<Json<api::Decision>>(),
        Route::new(Method::GET, "/v1/closings/{id}", effect)
            .named("getClosing", "Show what a closing would do")
            .parameters(&[CLOSING]),
        Route::new(Method::POST, "/v1/closings/{id}/consent", consent)
            .named("consentToClosing", "Approve a closing")
            .explained("Once the desk has signed, a repetition gets 404.")
            .parameters(&[CLOSING]),
        Route::new(Method::POST, "/v1/closings/{id}/decline", decline)
            .named("declineClosing", "Decline a closing")
            .parameters(&[CLOSING]),
        Route::new(Method::GET, "/v1/me/email", email)
            .named("getEmail", "Get the caller's settings for email"),
        Route::new(Method::PUT, "/v1/me/email", set_email)
            .named("setEmail", "Start, change or stop the caller's email")
            .body::<Json<api::EmailChoice>>(),
    ]
}

async fn inbox(call: Call) -> Answer<api::Inbox> {
    let current = call.desk.current().await?;
    call.on_thread(async move |call| call.desk.inbox(&call.caller, current).await)
        .await
}

async fn agreement(call: Call) -> Answer<api::Agreement> {
    call.on_thread(async |call| call.desk.agreement(&call.caller, id(&call)?).await)
        .await
}

async fn proposed_document(call: Call) -> Result<Attachment, Problem> {
    let id = id(&call)?;
    let index = call.parameters.required("index").map_err(|_| no_route())?;
    let reader = call.caller.clone();
    let found = call
        .desk
        .on_thread(async move |desk| desk.proposed_document(&reader, id, index).await);
    download(&call, found.await?).await
}

async fn accept(call: Call, body: Body) -> Answer<api::Decided> {
    let api::Decision { digest } = read_json(body).await?;
    call.on_thread(async move |call| call.desk.accept(&call.caller, id(&call)?, digest).await)
        .await
}

async fn reject(call: Call, body: Body) -> Answer<api::Decided> {
    let api::Decision { digest } = read_json(body).await?;
    call.on_thread(async move |call| call.desk.reject(&call.caller, id(&call)?, digest).await)
        .await
}

async fn effect(call: Call) -> Answer<api::ClosingEffect> {
    call.on_thread(async |call| call.desk.closing_effect(&call.caller, id(&call)?).await)
        .await
        .map_err(Problem::of_read)
}

async fn consent(call: Call) -> Answer<api::ClosingDecided> {
    call.on_thread(async |call| call.desk.consent_to_closing(&call.caller, id(&call)?).await)
        .await
}

async fn decline(call: Call) -> Answer<api::ClosingDecided> {
    call.on_thread(async |call| call.desk.decline_closing(&call.caller, id(&call)?).await)
        .await
}

fn id(call: &Call) -> Result<Digest, Problem> {
    let parsed = call.parameters.required("id");
    parsed.map_err(|_| Code::NotFound.because("an id has 64 hex digits"))
}

async fn email(call: Call) -> Answer<api::EmailSettings> {
    call.desk.email_settings(&call.caller).map(Json)
}

async fn set_email(call: Call, body: Body) -> Answer<api::EmailSettings> {
    let choice = read_json(body).await?;
    call.on_thread(async move |call| {
        call.desk.choose_email(&call.caller, choice).await?;
        call.desk.email_settings(&call.caller)
    })
    .await
}
