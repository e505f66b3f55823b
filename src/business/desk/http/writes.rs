//! The routes that try, write and propose changes.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::http::Method;

use super::app::read_json;
use super::call::Call;
use super::openapi::Route;
use super::parameters::{FILE_NAME, IDEMPOTENCY_KEY, Parameter, SPACE, in_path, optional};
use super::replies::{Answer, Attachment};
use super::transfers::receive;
use crate::actions::premises::Premises;
use crate::documents::DOCUMENT_BYTES_MAX;
use crate::{actions, api};

const ACTION: Parameter = in_path("action", "The action's name.");
const FUTURE_KEY: Parameter = optional(
    "key",
    "The key of the record that will get the document. It lets the document be erased or closed \
     with that record.",
);

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/spaces/{space}/documents", upload)
            .named("uploadDocument", "Encrypt and store a file of up to 64 MiB")
            .explained("Put the result into a field of a write or an agreement.")
            .parameters(&[SPACE, FILE_NAME, FUTURE_KEY])
            .body::<Attachment>(),
        Route::new(Method::POST, "/v1/dry-runs", dry_run)
            .named("tryWrite", "Try changes without signing them")
            .explained(
                "A broken rule or a changed record is not an error here, but the `problem` of the \
                 result.",
            )
            .body::<Json<api::Write>>(),
        Route::new(
            Method::POST,
            "/v1/spaces/{space}/actions/{action}/dry-runs",
            try_action,
        )
        .named("tryAction", "Try an action, and get its computed figures")
        .explained("If the action is not open, the response is 409 `changed`.")
        .parameters(&[SPACE, ACTION])
        .body::<Json<api::ActionRequest>>(),
        Route::new(Method::POST, "/v1/spaces/{space}/actions/{action}", perform)
            .named("performAction", "Perform an action on a record")
            .explained("If it needs a partner or a colleague, it becomes an agreement or a draft.")
            .parameters(&[SPACE, ACTION, IDEMPOTENCY_KEY])
            .body::<Json<api::ActionRequest>>(),
        Route::new(Method::POST, "/v1/writes", write)
            .named("write", "Sign and write changes")
            .explained(
                "If two people must approve the changes, the response is 422 `needs_approval`. \
                 Send them to `/v1/proposals` instead, with an empty list of parties.",
            )
            .parameters(&[IDEMPOTENCY_KEY])
            .body::<Json<api::Write>>(),
        Route::new(Method::POST, "/v1/spaces/{space}/erasures", erase)
            .named(
                "erase",
                "Erase the personal data in all versions of a record",
            )
            .explained(
                "This needs the rights to write and to approve, and cannot be undone. If the \
                 record has another version, the response is 409 `changed`, so repeating the \
                 request is harmless.",
            )
            .parameters(&[SPACE])
            .body::<Json<api::Erasure>>(),
        Route::new(Method::POST, "/v1/proposals", propose)
            .named("propose", "Propose changes to partners")
            .explained(
                "Proposing an agreement signs it for the company. If the caller may not approve \
                 it, or one of its spaces needs two approvers, it becomes a draft that waits for a \
                 colleague.",
            )
            .parameters(&[IDEMPOTENCY_KEY])
            .body::<Json<api::Proposal>>(),
    ]
}

async fn upload(call: Call, body: Body) -> Answer<api::Document> {
    let name = call.text("name")?;
    let key = call.parameters.optional("key")?;

    let (file, permit) = receive(&call, body, DOCUMENT_BYTES_MAX).await?;
    call.on_thread(async move |call| {
        let _permit = permit;
        call.desk
            .upload(&call.caller, &call.space, key, &name, &file)
            .await
    })
    .await
}

async fn dry_run(call: Call, body: Body) -> Answer<api::Trial> {
    let api::Write { changes } = read_json(body).await?;
    call.desk.dry_run(&call.caller, &changes).await.map(Json)
}

async fn write(call: Call, body: Body) -> Answer<api::Written> {
    let (api::Write { changes }, ticket) = call.read_with_ticket("write", body).await?;
    let desk = Arc::clone(&call.desk);
    let write = Box::pin(async move {
        desk.write(&call.caller, ticket, &changes, Premises::default())
            .await
    });
    call.desk.spawn_write(write).await.map(Json)
}

async fn erase(call: Call, body: Body) -> Answer<api::Erased> {
    let request = read_json(body).await?;
    call.on_thread(async move |call| call.desk.erase(&call.caller, &call.space, request).await)
        .await
}

async fn propose(call: Call, body: Body) -> Answer<api::Decided> {
    let (request, ticket) = call.read_with_ticket("propose", body).await?;
    call.on_thread(async move |call| {
        call.desk
            .propose(&call.caller, ticket, request, Premises::default())
            .await
    })
    .await
}

async fn try_action(call: Call, body: Body) -> Answer<api::Trial> {
    let action = actions::Call {
        space: call.space.clone(),
        name: call.text("action")?,
        request: read_json(body).await?,
    };
    call.on_thread(async move |call| {
        let rulebook = call.desk.current_rulebook().await?;
        call.desk.try_action(&call.caller, &action, &rulebook).await
    })
    .await
}

async fn perform(call: Call, body: Body) -> Answer<api::Performed> {
    let name = call.text("action")?;
    let route = format!("action {} {name}", call.space);
    let (request, ticket) = call.read_with_ticket(&route, body).await?;
    call.on_thread(async move |call| {
        let action = actions::Call {
            space: call.space,
            name,
            request,
        };
        let outcome = call.desk.perform(&call.caller, ticket, &action).await?;
        Ok(outcome.into())
    })
    .await
}
