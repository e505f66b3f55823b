//! The routes for the closings that the inbox lists.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::Method;
use consortium_crypto::Digest;

use super::app::App;
use super::guard::Known;
use super::openapi::Route;
use super::parameters::CLOSING;
use super::replies::Answer;
use crate::api::{ClosingDecided, ClosingEffect};
use crate::problem::{Code, Problem};

type Shared = State<Arc<App>>;

pub(super) fn routes() -> Vec<Route> {
    vec![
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
    ]
}

async fn effect(
    State(app): Shared,
    Known(caller): Known,
    Path(id): Path<String>,
) -> Answer<ClosingEffect> {
    let id = closing_id(&id)?;
    let answer = app
        .desk
        .on_thread(async move |desk| desk.closing_effect(&caller, id).await);
    answer.await.map(Json).map_err(Problem::of_read)
}

async fn consent(
    State(app): Shared,
    Known(caller): Known,
    Path(id): Path<String>,
) -> Answer<ClosingDecided> {
    let id = closing_id(&id)?;
    let answer = app
        .desk
        .on_thread(async move |desk| desk.consent_to_closing(&caller, id).await);
    answer.await.map(Json)
}

async fn decline(
    State(app): Shared,
    Known(caller): Known,
    Path(id): Path<String>,
) -> Answer<ClosingDecided> {
    let id = closing_id(&id)?;
    let answer = app
        .desk
        .on_thread(async move |desk| desk.decline_closing(&caller, id).await);
    answer.await.map(Json)
}

fn closing_id(text: &str) -> Result<Digest, Problem> {
    text.parse()
        .map_err(|_| Code::NotFound.because("there is no such closing"))
}
