//! The routes that begin a session, and say whose it is.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CONTENT_TYPE, SET_COOKIE, USER_AGENT};
use axum::http::{HeaderMap, HeaderName, Uri};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::app::{App, Parameters, parse, read_body};
use super::call::Call;
use super::guard::{SESSION_COOKIE, cookie, is_foreign, session_in, set_cookie, text};
use super::replies::{Answer, SeeOther};
use crate::access::caller::{Caller, Identity};
use crate::access::files::Membership;
use crate::access::provider::{ATTEMPT_LIFETIME, Attempt, ProviderSession};
use crate::access::sessions::Session;
use crate::api::{Ledger, Link, Me};
use crate::problem::{Code, Problem};
use crate::store::now_s;

pub(crate) const CALLBACK: &str = "/sign-in/callback";

pub(super) const ATTEMPT_COOKIE: &str = "attempt";
/// Marks a browser in which somebody has signed out, so that the next person is not taken for them.
const SIGNED_OUT_COOKIE: &str = "signed-out";
/// The mark must outlast the provider's session, which can survive a restart of the browser.
const SIGNED_OUT_LIFETIME_S: u32 = 365 * 86_400;
/// Browsers drop a cookie that has more than 4,096 bytes, including its name.
const COOKIE_BYTES_MAX: usize = 4000;
/// A longer fragment would not fit into the cookie.
const NEXT_BYTES_MAX: usize = 1500;
const LINK_BYTES_MAX: usize = 1024;
const NOT_IN_FRAGMENT: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

/// A sign-in that one of the browser's tabs has begun. All of them share one cookie.
#[derive(Serialize, Deserialize)]
struct Pending {
    attempt: Attempt,
    next: String,
    expiry_s: u64,
}

pub(super) async fn begin(
    State(app): State<Arc<App>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<SeeOther, Problem> {
    let Some(provider) = &app.provider else {
        let message = "this desk has no provider, so ask its operator for a link";
        return Err(Code::NotFound.because(message));
    };

    // A link's code in the fragment would sign the person in as somebody else afterwards.
    let next = Parameters::of(&uri).optional::<String>("next")?;
    let next = next.filter(|next| next.len() <= NEXT_BYTES_MAX && !next.starts_with("sign-in"));
    let next = next.unwrap_or_default();

    // The provider may not ask the person anything, so another site must not begin a session.
    if is_foreign(&app, &headers) {
        return Ok(SeeOther(to_page(&app, &next).into_response()));
    }

    let has_signed_out = cookie(&app, &headers, SIGNED_OUT_COOKIE).is_some_and(|mark| mark == "1");
    let (url, attempt) = match provider.begin(has_signed_out).await {
        Ok(begun) => begun,
        Err(reason) => return Ok(SeeOther(failed(&app, "provider", &reason))),
    };

    let mut attempts = attempts_in(&app, &headers);
    attempts.push(Pending {
        attempt,
        next,
        expiry_s: now_s() + ATTEMPT_LIFETIME.as_secs(),
    });

    let cookie = attempts_cookie(&app, &attempts);
    Ok(SeeOther(
        ([(SET_COOKIE, cookie)], Redirect::to(url.as_str())).into_response(),
    ))
}

pub(super) async fn finish(
    State(app): State<Arc<App>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let desk = &app.desk;
    let parameters = Parameters::of(&uri);
    let state: String = parameters.optional("state")?.unwrap_or_default();
    let mut attempts = attempts_in(&app, &headers);
    let index = attempts
        .iter()
        .position(|pending| pending.attempt.state == state);
    let (Some(provider), Some(index)) = (&app.provider, index) else {
        let details = "the attempt has expired, or another browser has begun it";
        return Ok(failed(&app, "expired", details));
    };
    let pending = attempts.remove(index);

    let Some(code) = parameters.optional("code")? else {
        let error: String = parameters.optional("error")?.unwrap_or_default();
        let description: String = parameters
            .optional("error_description")?
            .unwrap_or_default();
        let details = format!("the provider has refused with {error:.100}: {description:.300}");
        return Ok(failed(&app, "provider", &details));
    };
    let account = match provider.finish(pending.attempt, code).await {
        Ok(account) => account,
        Err(reason) => {
            // A provider that has ignored `max_age` would fail again with the same session.
            let mark = [(SET_COOKIE, signed_out_cookie(&app))];
            return Ok((mark, failed(&app, "provider", &reason)).into_response());
        }
    };

    let mut groups = account.groups.clone();
    let mapping = desk.config.provider_groups();
    groups.retain(|group| mapping.get(group).is_some_and(|own| !own.is_empty()));
    if groups.is_empty() {
        // The desk keeps no record of a person who has never had access.
        if desk.files.membership(&account.subject)?.is_some() {
            desk.files.sign_out_subject(&account.subject)?;
        }
        let details = format!(
            "[provider_groups] in desk.toml has none of {:?}",
            account.groups
        );
        return Ok(failed(&app, "no_rights", &details));
    }

    let membership = Membership {
        groups,
        registration: desk.config.registration(),
    };
    let public_name = account.public_name.as_deref();
    let identity = desk
        .files
        .identify(account.subject, &account.name, public_name, &membership)?;
    let settings = desk.config.provider.as_ref();
    if let Some(claim) = settings.and_then(|settings| settings.public_name_claim.as_ref())
        && public_name != Some(&identity.person)
    {
        tracing::warn!(
            claim,
            person = identity.person,
            "the ledger gets a pseudonym, because the claim is missing, invalid or taken"
        );
    }
    let (session, _) = start(&app, &headers, &identity, account.session).await?;

    let cookies = AppendHeaders([
        (SET_COOKIE, attempts_cookie(&app, &attempts)),
        (SET_COOKIE, set_cookie(&app, SIGNED_OUT_COOKIE, "")),
        (SET_COOKIE, set_cookie(&app, SESSION_COOKIE, &session.0)),
    ]);
    Ok((cookies, to_page(&app, &pending.next)).into_response())
}

pub(super) async fn use_link(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    body: Body,
) -> Result<([(HeaderName, String); 1], Json<Me>), Problem> {
    // A form on another site cannot have this type.
    let media_type = text(&headers, CONTENT_TYPE.as_str()).unwrap_or_default();
    if !media_type.starts_with("application/json") {
        return Err(Code::Invalid.because("the body must be application/json"));
    }

    let link: Link = parse(&read_body(body, LINK_BYTES_MAX).await?)?;
    let Some(identity) = app.desk.files.take_link(&link.code)? else {
        tracing::info!(
            reason = "the link is used up or unknown",
            "a sign-in has failed"
        );
        let message = "the link has expired or has been used, so ask the operator for a new one";
        return Err(Code::Unauthenticated.because(message));
    };

    let (session, caller) = start(&app, &headers, &identity, ProviderSession::default()).await?;
    let cookie = set_cookie(&app, SESSION_COOKIE, &session.0);
    Ok(([(SET_COOKIE, cookie)], describe(&app, &caller)?))
}

pub(super) async fn me(call: Call) -> Answer<Me> {
    describe(&call.app, &call.caller)
}

fn describe(app: &App, caller: &Caller) -> Answer<Me> {
    let desk = &app.desk;
    let mut checks = app.health.checks(desk);
    checks.retain(|check| !matches!(check.name, "provider" | "certificate"));
    let height = app.health.readings().height;
    let ledger = Ledger {
        chain: desk.chain,
        height: height.max(*desk.mirror.subscribe().borrow()),
        problem: checks.into_iter().find_map(|check| check.failure),
    };

    let sign_out_url = match caller.session() {
        Some(session) => desk.sessions().sign_out_url(session)?,
        None => None,
    };
    Ok(Json(Me {
        name: caller.name.clone(),
        person: caller.identity.person.clone(),
        company: desk.company.clone(),
        signer: desk.signer.clone(),
        groups: caller.groups.clone(),
        is_administrator: caller.is_administrator(),
        csrf_token: caller.session().map(Session::csrf_token),
        sign_out_url,
        ledger,
    }))
}

/// Returns the `Set-Cookie` header's value after which the provider must authenticate again.
pub(super) fn signed_out_cookie(app: &App) -> String {
    let mark = set_cookie(app, SIGNED_OUT_COOKIE, "1");
    format!("{mark}; Max-Age={SIGNED_OUT_LIFETIME_S}")
}

/// Returns the browser's current attempts, with the oldest first.
fn attempts_in(app: &App, headers: &HeaderMap) -> Vec<Pending> {
    let text = cookie(app, headers, ATTEMPT_COOKIE).unwrap_or_default();
    let encrypted = hex::decode(text).unwrap_or_default();
    let store = &app.desk.store;
    let found = store.decode(ATTEMPT_COOKIE.as_bytes(), &encrypted);
    let mut attempts: Vec<Pending> = found.unwrap_or_default();

    attempts.retain(|pending| pending.expiry_s > now_s());
    attempts
}

/// Returns the `Set-Cookie` header's value for as many of the newest `attempts` as fit.
fn attempts_cookie(app: &App, attempts: &[Pending]) -> String {
    let store = &app.desk.store;
    for oldest in 0..attempts.len() {
        let newest = &attempts[oldest..];
        let encrypted = store.encode(ATTEMPT_COOKIE.as_bytes(), &newest, ATTEMPT_LIFETIME);
        let text = hex::encode(encrypted);
        if text.len() <= COOKIE_BYTES_MAX {
            return set_cookie(app, ATTEMPT_COOKIE, &text);
        }
    }
    set_cookie(app, ATTEMPT_COOKIE, "")
}

/// Begins a session in place of the one that the browser has.
async fn start(
    app: &App,
    headers: &HeaderMap,
    identity: &Identity,
    at_provider: ProviderSession,
) -> Result<(Session, Caller), Problem> {
    let sessions = app.desk.sessions();
    if let Some(old) = session_in(app, headers) {
        sessions.end(&old.id()).await?;
    }

    let browser = text(headers, USER_AGENT.as_str()).unwrap_or_default();
    let session = sessions.begin(identity, browser, at_provider).await?;
    let Some(caller) = sessions.caller(&session)? else {
        return Err(Code::Unauthenticated.because("your access has ended, so ask the operator"));
    };

    tracing::info!(person = identity.person, groups = ?caller.groups, "signed in");
    Ok((session, caller))
}

fn failed(app: &App, reason: &str, details: &str) -> Response {
    tracing::warn!(reason, details, "a sign-in has failed");
    app.provider_news.notify_one();
    to_page(app, &format!("sign-in-failed={reason}")).into_response()
}

/// The caller chooses only the fragment, so this cannot lead to another site.
fn to_page(app: &App, fragment: &str) -> Redirect {
    let fragment = utf8_percent_encode(fragment, NOT_IN_FRAGMENT);
    Redirect::to(&format!("{}/#{fragment}", app.origin))
}
