//! Finds out who is calling, refuses forged requests, and adds the headers that protect a browser.
//!
//! A browser sends the session's cookie with any request, whichever site has caused it. Three
//! independent checks stop a forged one: the cookie is `SameSite=Strict`, the browser's own headers
//! must name our origin, and a request that changes anything needs a token that only our page can
//! read. The last two also hold against another port or subdomain of the same site.

use std::sync::{Arc, OnceLock};

use axum::extract::{Request, State};
use axum::http::header::{self, AUTHORIZATION, COOKIE, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use consortium_crypto::sha256;
use tokio::time::Instant;

use super::app::App;
use crate::access::caller::Caller;
use crate::access::files::TOKEN_START;
use crate::access::sessions::Session;
use crate::problem::{Code, Problem};

pub(crate) const SESSION_COOKIE: &str = "session";

/// The page asks for these by itself, so they do not keep a session alive.
const POLLED: [&str; 4] = ["/v1/changes", "/v1/inbox", "/v1/me", "/v1/rulebook"];

/// The headers of every response, unless it has its own. Only the page has a looser policy.
const PROTECTIONS: [(HeaderName, &str); 7] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; frame-ancestors 'none'; sandbox",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
    (
        HeaderName::from_static("cross-origin-opener-policy"),
        "same-origin",
    ),
    (
        HeaderName::from_static("cross-origin-resource-policy"),
        "same-origin",
    ),
];

/// Where [`admit`] leaves the caller, so that [`respond`] confirms their rights for every route.
type Admitted = Arc<OnceLock<Caller>>;

pub(crate) async fn protect(State(app): State<Arc<App>>, request: Request, next: Next) -> Response {
    let start = Instant::now();
    let method = request.method().clone();
    let uri = request.uri().clone();

    let mut response = if uri.path().starts_with("/v1/") && is_foreign(&app, request.headers()) {
        forgery().into_response()
    } else {
        respond(&app, request, next).await
    };

    let headers = response.headers_mut();
    for (name, value) in PROTECTIONS {
        headers
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    if app.is_https() {
        let one_year = HeaderValue::from_static("max-age=31536000");
        headers.insert(header::STRICT_TRANSPORT_SECURITY, one_year);
    }

    // The query is left out, because it can have a hidden key or a private value.
    let status = response.status().as_u16();
    if status == 403 {
        tracing::info!(%method, path = uri.path(), "refused a request");
    }
    app.health.count(status, start.elapsed());
    response
}

/// Runs the handler, and withholds its response if the caller's rights have changed meanwhile.
async fn respond(app: &App, mut request: Request, next: Next) -> Response {
    let admitted = Admitted::default();
    request.extensions_mut().insert(Arc::clone(&admitted));
    let response = next.run(request).await;

    // A sign-out ends its own session, and its empty response discloses nothing.
    if response.status() != StatusCode::NO_CONTENT
        && let Some(caller) = admitted.get()
        && let Err(problem) = app.desk.confirm(caller)
    {
        return problem.into_response();
    }
    response
}

/// Returns whether a browser says that another origin has caused the request.
pub(crate) fn is_foreign(app: &App, headers: &HeaderMap) -> bool {
    let site = text(headers, "sec-fetch-site");
    if site.is_some_and(|site| !matches!(site, "same-origin" | "none")) {
        return true;
    }

    let Some(origin) = text(headers, ORIGIN.as_str()) else {
        return false;
    };

    // Without a declared address, people may also type `localhost`.
    let host = text(headers, HOST.as_str()).unwrap_or_default();
    let is_localhost = host.starts_with("localhost:") && origin == format!("http://{host}");
    origin != app.origin && !(is_localhost && app.desk.config.url.is_none())
}

/// Returns the caller of a request.
pub(super) async fn admit(app: &App, parts: &Parts) -> Result<Caller, Problem> {
    let caller = authenticate(app, parts).await?;
    let admitted = parts.extensions.get::<Admitted>();
    let admitted = admitted.expect("`protect` should wrap every route");
    Ok(admitted.get_or_init(|| caller).clone())
}

async fn authenticate(app: &App, parts: &Parts) -> Result<Caller, Problem> {
    let desk = &app.desk;
    let session = session_in(app, &parts.headers);

    // A proxy that signs people in may add a header of its own to the page's requests.
    if let Some(value) = text(&parts.headers, AUTHORIZATION.as_str())
        && (session.is_none() || value.contains(&format!(" {TOKEN_START}")))
    {
        let (scheme, secret) = value.split_once(' ').unwrap_or_default();
        return match desk.files.program(secret.trim())? {
            Some(caller) if scheme.eq_ignore_ascii_case("bearer") => Ok(caller),
            Some(_) | None => Err(Code::Unauthenticated.because("the token is not valid")),
        };
    }

    let signed_out = || Code::Unauthenticated.because("sign in, or present a token");
    let session = session.ok_or_else(signed_out)?;
    let caller = desk.sessions().caller(&session)?.ok_or_else(signed_out)?;

    // Comparing digests takes a time that tells nothing about the token.
    let given = text(&parts.headers, "x-csrf-token").unwrap_or_default();
    let is_valid = sha256(&[given.as_bytes()]) == sha256(&[session.csrf_token().as_bytes()]);
    if parts.method != Method::GET && !is_valid {
        return Err(forgery());
    }

    if !POLLED.contains(&parts.uri.path()) {
        desk.sessions().note_use(&session).await?;
    }
    Ok(caller)
}

pub(crate) fn session_in(app: &App, headers: &HeaderMap) -> Option<Session> {
    cookie(app, headers, SESSION_COOKIE).map(Session)
}

pub(crate) fn cookie(app: &App, headers: &HeaderMap, kind: &str) -> Option<String> {
    let name = cookie_name(app, kind);
    let lines = headers.get_all(COOKIE).iter();
    let pairs = lines.flat_map(|line| line.to_str().unwrap_or_default().split(';'));
    let mut pairs = pairs.filter_map(|pair| pair.trim().split_once('='));
    pairs
        .find(|(known, _)| *known == name)
        .map(|(_, value)| value.to_owned())
}

/// Returns the `Set-Cookie` header's value. An empty `value` removes the cookie.
pub(crate) fn set_cookie(app: &App, kind: &str, value: &str) -> String {
    // The provider's redirect comes from another site, and must bring the cookie of the sign-in.
    let sites = if kind == SESSION_COOKIE {
        "Strict"
    } else {
        "Lax"
    };
    let secure = if app.is_https() { "; Secure" } else { "" };
    let age = if value.is_empty() { "; Max-Age=0" } else { "" };
    let name = cookie_name(app, kind);
    format!("{name}={value}; Path=/; HttpOnly; SameSite={sites}{secure}{age}")
}

/// A browser shares cookies between the ports of a host, so each desk has names of its own.
fn cookie_name(app: &App, kind: &str) -> String {
    let prefix = if app.is_https() { "__Host-" } else { "" };
    let origin = sha256(&[app.origin.as_bytes()]);
    format!(
        "{prefix}desk-{kind}-{}",
        hex::encode(&origin.as_bytes()[..4])
    )
}

pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    Some(headers.get(name)?.to_str().unwrap_or_default())
}

fn forgery() -> Problem {
    Code::Forgery.because("the request does not come from the desk's own page, so reload that")
}
