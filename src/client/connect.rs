//! Sends HTTP/1.1 requests to one address, and handles TLS, proxies and redirects.
//!
//! `HTTPS_PROXY` and `NO_PROXY` work as in curl, but only for `https` addresses. An `http` address
//! is always reached directly, so that members on the loopback address stay reachable. A password
//! in the URL is sent only to that URL's origin, and never appears in a message.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue, LOCATION};
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::{AlertDescription, CertificateError};
use tokio::net::TcpStream;
use tower_service::Service;
use url::Url;

use super::AskError;
use super::roots::Roots;

/// The timeout for connecting. It is short because another member can be tried instead.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an idle connection may be reused. This is shorter than the idle timeout of every server
/// release, so that the client never reuses a connection while the server is closing it.
const IDLE: Duration = Duration::from_secs(4);

/// The maximum number of redirects that one request follows.
const REDIRECTIONS_MAX: usize = 10;

/// A connection pool for one address.
#[derive(Clone, Debug)]
pub(super) struct ConnectionPool {
    /// The address without credentials and without a trailing slash.
    base: String,
    authorization: Option<HeaderValue>,
    client: Client<HttpsConnector<Connector>, Full<Bytes>>,
}

impl ConnectionPool {
    /// Creates a pool for `address`, or returns the reason why the address is invalid. `roots` is
    /// called only for an `https` address.
    pub(super) fn new(address: &str, roots: impl FnOnce() -> Roots) -> Result<Self, String> {
        let mut url = Url::parse(address).map_err(|error| error.to_string())?;
        let is_tls = url.scheme() == "https";
        if !(is_tls || url.scheme() == "http") || !url.has_host() {
            return Err("expected http://HOST:PORT or https://HOST/PATH".into());
        }
        if url.query().is_some() || url.fragment().is_some() {
            return Err("an address must not contain ? or #".into());
        }
        let authorization = authorization(&url);
        // Both calls fail only for a URL without a host.
        let bare = url.set_username("").and_then(|()| url.set_password(None));
        bare.map_err(|()| "this address cannot have a user and password".to_owned())?;
        let roots = if is_tls { roots() } else { Roots::none() };
        let https = HttpsConnectorBuilder::new().with_tls_config(roots.config());
        let https = https.https_or_http().enable_http1();
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE)
            .build(https.wrap_connector(Connector::new()));
        Ok(Self {
            base: url.as_str().trim_end_matches('/').to_owned(),
            authorization,
            client,
        })
    }

    pub(super) fn base(&self) -> &str {
        &self.base
    }

    /// Requests `path`, relative to the address, and follows redirects that stay on the same host.
    pub(super) async fn send(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>, AskError> {
        let mut address = format!("{}{path}", self.base);
        for _ in 0..=REDIRECTIONS_MAX {
            let answer = self.send_once(method, &address, body.clone()).await?;
            if !answer.status().is_redirection() {
                return Ok(answer);
            }
            let location = answer.headers().get(LOCATION);
            let location = location
                .and_then(|location| location.to_str().ok())
                .unwrap_or_default();
            address = match redirected(&address, location, method, answer.status()) {
                Some(next) => next,
                None => {
                    let to = location.strip_suffix(path).unwrap_or(location);
                    let to = if to.is_empty() { "elsewhere" } else { to };
                    let reason =
                        format!("{} redirects to {to}; use that address instead", self.base);
                    return Err(AskError::Broken(reason));
                }
            };
        }
        let reason = format!(
            "{} redirects too many times; the last redirect was to {address}",
            self.base
        );
        Err(AskError::Broken(reason))
    }

    async fn send_once(
        &self,
        method: &Method,
        address: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>, AskError> {
        let mut request = Request::builder().method(method).uri(address);
        if method != Method::GET {
            request = request.header(CONTENT_TYPE, "application/octet-stream");
        }
        let request = request.body(Full::new(body));
        let mut request = request.map_err(|error| AskError::Broken(error.to_string()))?;
        let headers = request.headers_mut();
        headers.insert(ACCEPT, HeaderValue::from_static("*/*"));
        if let Some(authorization) = &self.authorization
            && is_same_origin(&self.base, address)
        {
            headers.insert(AUTHORIZATION, authorization.clone());
        }
        let answer = self.client.request(request).await;
        answer.map_err(|error| broken(&error))
    }
}

/// Returns whether two URLs have the same scheme, host and port.
fn is_same_origin(one: &str, other: &str) -> bool {
    let origin = |address: &str| Url::parse(address).ok().map(|url| url.origin());
    origin(one) == origin(other)
}

/// Returns the URL to request after the URL `address` has redirected to `location`. Returns
/// `None` if the redirect should be reported to the user instead.
///
/// A redirect to another host is not followed, because that host may belong to another
/// organisation. A redirect between `http` and `https` is not followed either, because one of the
/// two requests would be unencrypted.
fn redirected(
    address: &str,
    location: &str,
    method: &Method,
    status: StatusCode,
) -> Option<String> {
    let address = Url::parse(address).ok()?;
    let next = address
        .join(location)
        .ok()
        .filter(|_| !location.is_empty())?;
    let is_same_host = next.scheme() == address.scheme() && next.host() == address.host();
    // Repeating a POST is safe, because a signed transaction executes only once. However, 303 asks
    // for a GET instead, which would not submit anything.
    let is_same_request = match status {
        StatusCode::MOVED_PERMANENTLY
        | StatusCode::FOUND
        | StatusCode::TEMPORARY_REDIRECT
        | StatusCode::PERMANENT_REDIRECT => true,
        StatusCode::SEE_OTHER => method == Method::GET,
        _ => false,
    };
    (is_same_host && is_same_request).then(|| next.into())
}

/// Returns a basic authentication header for the credentials in `url`, which a reverse proxy may
/// require.
fn authorization(url: &Url) -> Option<HeaderValue> {
    let plain = |text: &str| percent_encoding::percent_decode_str(text).collect::<Vec<u8>>();
    let password = url.password().map(plain);
    if url.username().is_empty() && password.is_none() {
        return None;
    }
    let both = [plain(url.username()), password.unwrap_or_default()].join(&b':');
    let text = format!("Basic {}", BASE64_STANDARD.encode(both));
    let mut value = HeaderValue::try_from(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

pub(super) fn broken(error: &(dyn Error + 'static)) -> AskError {
    AskError::Broken(innermost(error))
}

/// Returns the message of the root cause. The outer errors only repeat the address.
fn innermost(error: &(dyn Error + 'static)) -> String {
    let mut cause = error;
    loop {
        if let Some(reason) = cause.downcast_ref().and_then(untrusted) {
            return reason.into();
        }
        // `io::Error::source` skips the error that it wraps, so unwrap that explicitly.
        let hidden = cause
            .downcast_ref::<io::Error>()
            .and_then(io::Error::get_ref);
        cause = match (hidden, cause.source()) {
            (Some(hidden), _) => hidden,
            (None, Some(source)) => source,
            (None, None) => return cause.to_string(),
        };
    }
}

/// Returns an explanation with advice for the TLS errors that have a known remedy.
fn untrusted(error: &rustls::Error) -> Option<&'static str> {
    let unknown = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
    let old = rustls::Error::AlertReceived(AlertDescription::ProtocolVersion);
    if *error == unknown {
        return Some("its TLS certificate has an unknown issuer; trust the issuer with --ca FILE");
    }
    (*error == old).then_some(
        "the server does not support TLS 1.3; in nginx, set ssl_protocols TLSv1.2 TLSv1.3",
    )
}

/// Opens TCP connections. For an `https` address, it tunnels through the proxy in the environment.
#[derive(Clone, Debug)]
struct Connector {
    sockets: HttpConnector,
    proxies: Arc<Matcher>,
}

impl Connector {
    fn new() -> Self {
        let mut sockets = HttpConnector::new();
        sockets.enforce_http(false);
        sockets.set_connect_timeout(Some(CONNECT_TIMEOUT));
        sockets.set_nodelay(true);
        Self {
            sockets,
            proxies: Arc::new(Matcher::from_env()),
        }
    }

    fn proxy(&self, to: &Uri) -> Option<Intercept> {
        let is_tls = to.scheme_str() == Some("https");
        is_tls.then(|| self.proxies.intercept(to)).flatten()
    }
}

type Connected = Result<TokioIo<TcpStream>, Box<dyn Error + Send + Sync>>;

impl Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Connected> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.sockets.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let Some(proxy) = self.proxy(&to) else {
            let connected = self.sockets.call(to);
            return Box::pin(async move { Ok(connected.await?) });
        };
        if proxy.uri().scheme_str() != Some("http") {
            let reason = "HTTPS_PROXY must be an http:// address";
            return Box::pin(async move { Err(io::Error::other(reason).into()) });
        }
        let mut tunnel = Tunnel::new(proxy.uri().clone(), self.sockets.clone());
        if let Some(authorization) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(authorization.clone());
        }
        let connected = tunnel.call(to);
        Box::pin(async move {
            connected.await.map_err(|error| {
                let address = proxy
                    .uri()
                    .authority()
                    .map_or("", |address| address.as_str());
                let reason = format!("the proxy {address}: {}", innermost(&error));
                io::Error::other(reason).into()
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_followed_only_with_the_same_host_and_scheme() {
        let location = |address: &str, to: &str| {
            let status = StatusCode::TEMPORARY_REDIRECT;
            redirected(address, to, &Method::POST, status)
        };
        for (address, to, next) in [
            ("http://a:1/b", "/c?d=e", Some("http://a:1/c?d=e")),
            ("http://a:1/b", "http://a:2/b", Some("http://a:2/b")),
            ("https://a/b/", "c", Some("https://a/b/c")),
            ("https://a/b", "http://a/b", None),
            ("http://a/b", "https://a/b", None),
            ("http://a/b", "http://c/b", None),
            ("http://a/b", "//c/b", None),
            ("http://a/b", "", None),
        ] {
            assert_eq!(location(address, to).as_deref(), next, "{address} to {to}");
        }
    }

    #[test]
    fn see_other_does_not_turn_a_submission_into_a_read() {
        let seen = |method| redirected("http://a/b", "/c", &method, StatusCode::SEE_OTHER);
        assert_eq!(seen(Method::GET).as_deref(), Some("http://a/c"));
        assert_eq!(seen(Method::POST), None);
    }

    #[test]
    fn a_password_is_not_sent_to_another_port() {
        assert!(is_same_origin("http://a/b", "http://a:80/c"));
        assert!(!is_same_origin("http://a/b", "http://a:8080/b"));
    }
}
