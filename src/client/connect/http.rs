//! Sends requests to one address, with its credentials, and handles redirects.
//!
//! A password in the URL is sent only to that URL's origin, and never appears in a message. A
//! request with a token or a client certificate follows no redirect, because one host may serve
//! several members.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use consortium_keyfiles::trust::ServerCheck;
use consortium_outbound::{
    Body, Client, Connector, Proxying, RequestError, cause, options, root_cause,
};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION};
use hyper::{Method, Request, Response, StatusCode};
use rustls::CertificateError;
use url::{Host, Url};

use super::credentials::Token;
use super::denial;
use crate::{AskError, Credentials, Roots};

/// The timeout for connecting. It is short because another member can be tried instead.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for an `https` address, where it includes the tunnel and the handshake.
const TLS_CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long an idle connection may be reused. This is shorter than the idle timeout of the server,
/// so that the client never reuses a connection while the server is closing it.
const IDLE: Duration = Duration::from_secs(4);

/// The maximum number of redirects that one request follows.
const REDIRECTIONS_MAX: usize = 10;

/// How often a request is repeated if its connection closed before the request could be written.
///
/// In TLS 1.3, a server rejects a client's certificate after the client has finished its handshake.
/// If that alert arrives just before the request is written, hyper reports only that the request
/// was cancelled. This is rare even on a busy machine, so a few more connections reveal the alert.
const UNSENT_RETRIES_MAX: usize = 5;

/// A connection pool for one address.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionPool {
    /// The address without credentials and without a trailing slash.
    base: String,
    /// The header for the user name and password in the address.
    password: Option<HeaderValue>,
    token: Option<Arc<Token>>,
    headers: HeaderMap,
    /// Whether the pool is for access with the ledger's keys.
    pub(crate) is_for_keys: bool,
    has_certificate: bool,
    client: Client,
}

impl ConnectionPool {
    /// Creates a pool for `address`, or returns the reason why the address is invalid.
    pub(crate) fn new(address: &str, credentials: &Credentials) -> Result<Self, String> {
        let (url, base) = parse_address(address)?;
        let is_tls = url.scheme() == "https";
        let password = authorization(&url);
        let is_private = is_tls || is_loopback(&url);

        let bearer = credentials.token.as_deref().and_then(Token::header);
        if bearer.is_some() {
            if !is_private {
                let reason = "a token is sent over plain HTTP only to a loopback address, because \
                              others could read it; use https://";
                return Err(reason.into());
            }
            if password.is_some() {
                return Err("a request cannot carry both a token and a password".into());
            }
        }

        let roots = if is_tls {
            credentials.roots.clone().unwrap_or_else(Roots::system)
        } else {
            Roots::none()
        };
        let proxying = if is_tls && !roots.is_pinned() {
            Proxying::Https
        } else {
            Proxying::Never
        };
        let identity = if is_tls {
            credentials.identity.clone()
        } else {
            None
        };
        let has_certificate = identity.is_some();
        let client = client_of(&url, Connector::new(roots, identity), proxying);

        Ok(Self {
            base,
            password,
            // An optional token file that appears later is subject to the same rule as above.
            token: if is_private {
                credentials.token.clone()
            } else {
                None
            },
            headers: credentials.headers.clone(),
            has_certificate,
            is_for_keys: false,
            client,
        })
    }

    /// Creates a pool for an `https` address whose certificate is verified by `check` alone.
    pub(crate) fn for_keys(
        address: &str,
        check: impl ServerCheck,
        token: Option<Arc<Token>>,
    ) -> Result<Self, String> {
        let (url, base) = parse_address(address)?;
        Ok(Self {
            base,
            password: None,
            token,
            headers: HeaderMap::new(),
            has_certificate: false,
            is_for_keys: true,
            client: client_of(&url, Connector::new(check, None), Proxying::Https),
        })
    }

    /// Makes the address differ from an equal one. The pool can then only serve as a name.
    pub(crate) fn distinguish(&mut self, number: usize) {
        self.base = format!("{}#{number}", self.base);
    }

    pub(crate) fn base(&self) -> &str {
        &self.base
    }

    /// Returns whether requests carry a token or a client certificate whose scopes may be narrow.
    pub(crate) fn may_be_scoped(&self) -> bool {
        self.has_certificate || self.token().is_some_and(|token| !token.has_every_scope)
    }

    fn has_credentials(&self) -> bool {
        self.has_certificate || self.token().and_then(Token::header).is_some()
    }

    pub(crate) fn token(&self) -> Option<&Token> {
        self.token.as_deref()
    }

    /// Requests `path`, relative to the address, and follows redirects that stay on the same host.
    /// `bearer` is the current header of [`ConnectionPool::token`].
    pub(crate) async fn send(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
        bearer: Option<&HeaderValue>,
    ) -> Result<Response<Body>, AskError> {
        let mut address = format!("{}{path}", self.base);
        let mut authorization = bearer.or(self.password.as_ref());
        for _ in 0..=REDIRECTIONS_MAX {
            let answer = self.send_once(method, &address, body.clone(), authorization);
            let answer = answer.await?;
            if !answer.status().is_redirection() {
                return Ok(answer);
            }

            let location = answer.headers().get(LOCATION);
            let location = location
                .and_then(|location| location.to_str().ok())
                .unwrap_or_default();
            let next = redirected(&address, location, method, answer.status());
            address = match next {
                Some(next) if !self.has_credentials() && !self.is_for_keys => next,
                Some(_) | None => {
                    let to = location.strip_suffix(path).unwrap_or(location);
                    let to = if to.is_empty() { "elsewhere" } else { to };
                    let reason =
                        format!("{} redirects to {to}; use that address instead", self.base);
                    // The member's own server never redirects, so there is no greeting to be had.
                    if self.is_for_keys {
                        return Err(AskError::Malformed(reason));
                    }
                    return Err(AskError::Broken(reason));
                }
            };

            authorization = match &self.password {
                Some(password) if is_same_origin(&self.base, &address) => Some(password),
                Some(_) | None => None,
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
        authorization: Option<&HeaderValue>,
    ) -> Result<Response<Body>, AskError> {
        let mut request = Request::builder().method(method).uri(address);
        if method != Method::GET {
            request = request.header(CONTENT_TYPE, "application/octet-stream");
        }
        let request = request.body(body);
        let mut request = request.map_err(|error| AskError::Broken(error.to_string()))?;

        let headers = request.headers_mut();
        headers.extend(self.headers.clone());
        if let Some(authorization) = authorization {
            headers.insert(AUTHORIZATION, authorization.clone());
        }

        let mut retries = 0..UNSENT_RETRIES_MAX;
        loop {
            match self.client.request(request.clone()).await {
                Err(error) if was_not_sent(&error) && retries.next().is_some() => {}
                answer => return answer.map_err(|error| self.failed(&error)),
            }
        }
    }

    /// Converts the error of a request that got no response.
    fn failed(&self, error: &RequestError) -> AskError {
        let is_plain = self.base.starts_with("http://");
        if is_plain && cause(&*error.inner).is_some_and(hyper::Error::is_parse) {
            return AskError::Problem(denial::not_plain_http(&self.base));
        }

        let denied = cause::<rustls::Error>(&*error.inner).and_then(|tls| {
            let unsigned = rustls::Error::from(CertificateError::ApplicationVerificationFailure);
            if self.is_for_keys && *tls == unsigned {
                return Some(denial::unsigned_certificate(&self.base));
            }

            denial::of_tls(&self.base, tls)
        });
        let Some(mut denied) = denied else {
            return AskError::Broken(error.to_string());
        };
        denied.message = format!("{} ({})", denied.message, error.route);
        AskError::Problem(denied)
    }
}

fn client_of(url: &Url, connector: Connector, proxying: Proxying) -> Client {
    let limit = match url.scheme() {
        "https" => TLS_CONNECT_TIMEOUT,
        _ => CONNECT_TIMEOUT,
    };
    Client::new(connector, proxying, options(IDLE).connect_timeout(limit))
}

/// Returns the URL of a member and its form for messages, which has no user name, password or
/// trailing slash. Fails with the reason why `address` is invalid.
pub(crate) fn parse_address(address: &str) -> Result<(Url, String), String> {
    let url = Url::parse(address).map_err(|error| error.to_string())?;
    if !matches!(url.scheme(), "http" | "https") || !url.has_host() {
        return Err("expected http://HOST:PORT or https://HOST/PATH".into());
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err("an address must not contain ? or #".into());
    }

    let mut bare = url.clone();
    // Both calls fail only for a URL without a host.
    let removed = bare.set_username("").and_then(|()| bare.set_password(None));
    removed.map_err(|()| "this address cannot have a user and password".to_owned())?;
    Ok((url, bare.as_str().trim_end_matches('/').to_owned()))
}

/// Returns whether connections to `url` stay on this machine. Those to a wildcard address do.
fn is_loopback(url: &Url) -> bool {
    url.host().is_some_and(|host| match host {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(ip) => ip.is_loopback() || ip.is_unspecified(),
        Host::Ipv6(ip) => ip.to_canonical().is_loopback() || ip.is_unspecified(),
    })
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
    if location.is_empty() {
        return None;
    }
    let address = Url::parse(address).ok()?;
    let next = address.join(location).ok()?;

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

pub(crate) fn broken(error: &(dyn Error + 'static)) -> AskError {
    AskError::Broken(root_cause(error))
}

fn was_not_sent(error: &RequestError) -> bool {
    cause(&*error.inner).is_some_and(hyper::Error::is_canceled)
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
