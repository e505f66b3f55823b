//! The routes for a person's email settings.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;

use super::app::{App, JSON_BYTES_MAX, parse, read_body};
use super::guard::Known;
use crate::api::EmailSettings;
use crate::problem::Problem;

type Answer = Result<Json<EmailSettings>, Problem>;

pub(super) async fn get(State(app): State<Arc<App>>, Known(caller): Known) -> Answer {
    app.desk.email_settings(&caller).map(Json)
}

pub(super) async fn set(State(app): State<Arc<App>>, Known(caller): Known, body: Body) -> Answer {
    let choice = parse(&read_body(body, JSON_BYTES_MAX).await?)?;
    let settings = app.desk.on_thread(async move |desk| {
        desk.choose_email(&caller, choice).await?;
        desk.email_settings(&caller)
    });
    settings.await.map(Json)
}
