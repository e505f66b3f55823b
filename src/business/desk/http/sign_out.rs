//! The routes that list and end sessions.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderName;
use axum::http::header::SET_COOKIE;
use axum::response::{AppendHeaders, NoContent};

use super::app::{App, Parameters, read_body};
use super::call::Call;
use super::guard::{SESSION_COOKIE, set_cookie};
use super::replies::Answer;
use super::sign_in::{ATTEMPT_COOKIE, signed_out_cookie};
use crate::access::sessions::{Session, no_such_session};
use crate::api;
use crate::problem::{Code, Problem};

const LOGOUT_BYTES_MAX: usize = 16 << 10;

pub(super) async fn list(call: Call) -> Answer<api::Sessions> {
    let current = call.caller.session().map(Session::id);
    let listed = call
        .desk
        .search(move |desk| desk.sessions().list(&call.caller.identity));

    let mut sessions = listed.await?;
    for session in &mut sessions {
        session.is_current = current == Some(session.id);
    }
    Ok(Json(api::Sessions { sessions }))
}

pub(super) async fn end_current(
    call: Call,
) -> Result<(AppendHeaders<[(HeaderName, String); 3]>, NoContent), Problem> {
    if let Some(session) = call.caller.session() {
        call.desk.sessions().end(&session.id()).await?;
    }

    let cookies = AppendHeaders([
        (SET_COOKIE, set_cookie(&call.app, SESSION_COOKIE, "")),
        // Another tab's attempt could otherwise sign the same person in again.
        (SET_COOKIE, set_cookie(&call.app, ATTEMPT_COOKIE, "")),
        (SET_COOKIE, signed_out_cookie(&call.app)),
    ]);
    Ok((cookies, NoContent))
}

pub(super) async fn end_other(call: Call) -> Result<NoContent, Problem> {
    let own = call.caller.session().ok_or_else(no_such_session)?;
    let id = call
        .parameters
        .required("id")
        .map_err(|_| no_such_session())?;
    call.desk.sessions().end_other(own, &id).await?;
    Ok(NoContent)
}

/// Receives the provider's back-channel logout.
pub(super) async fn end_for_provider(
    State(app): State<Arc<App>>,
    body: Body,
) -> Result<(), Problem> {
    let Some(provider) = &app.provider else {
        return Err(Code::NotFound.because("this desk has no provider"));
    };
    let form = Parameters::of_form(&read_body(body, LOGOUT_BYTES_MAX).await?);
    let token: String = form.required("logout_token")?;

    let verified = provider.verify_logout(&token).await;
    app.provider_news.notify_one();
    match verified {
        Ok(logout) => app.desk.sessions().end_for(&logout).await,
        Err(reason) => {
            tracing::warn!(reason, "refused a logout in the provider's name");
            Err(Code::Invalid.because("the logout token is not valid. The desk's log says why"))
        }
    }
}
