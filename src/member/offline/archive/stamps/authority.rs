//! Obtains a token from a time-stamping authority over HTTP, and verifies it as a reader will.
//!
//! Most authorities use plain HTTP, which is safe because tokens are signed. Verifying each one at
//! once tells the operator about a wrong authority today, and not at an audit years later.
//!
//! Invariants:
//! - No message contains the URL, which may have a password. Tested by
//!   `an_authority_that_fails_leaves_no_stamp_and_reveals_no_password`.

use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use consortium_outbound::{Client, Connector, Proxying, options};
use consortium_timestamps::{RESPONSE_BYTES_MAX, Request, Roots, Token, TokenError, Trusted};
use http_body_util::{BodyExt, Limited};
use hyper::Uri;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use percent_encoding::percent_decode_str;
use tokio::runtime::Builder;
use url::Url;

use super::StampError;
use super::pace::retry_after;

/// The time limit for a whole request. Authorities usually respond within a second.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(30);
/// How far the authority's clock may differ from ours. Members allow each other as much.
const SKEW_MAX: Duration = Duration::from_mins(10);

/// The address of a time-stamping authority, and the roots that must vouch for it, if any.
pub struct Authority {
    uri: Uri,
    authorization: Option<String>,
    roots: Option<Roots>,
}

impl Authority {
    /// Returns `None` unless `url` is an HTTP or HTTPS URL. A user name and password in it are sent
    /// with Basic authentication.
    pub fn new(url: &str, roots: Option<Roots>) -> Option<Self> {
        let mut url = Url::parse(url).ok()?;
        if !matches!(url.scheme(), "http" | "https") {
            return None;
        }

        let login = [url.username(), url.password().unwrap_or_default()];
        let login = login.map(|part| Vec::from_iter(percent_decode_str(part)));
        let login = login.join(&b':');
        let authorization = format!("Basic {}", BASE64_STANDARD.encode(&login));

        url.set_username("").ok()?;
        url.set_password(None).ok()?;
        Some(Self {
            uri: url.as_str().parse().ok()?,
            authorization: (login != b":").then_some(authorization),
            roots,
        })
    }

    /// Checks that `token` comes from this authority. Without roots, any signer passes, but its
    /// signature and its certificate must still be ones that a reader can verify.
    pub(super) fn check(&self, token: &Token) -> Result<Trusted, TokenError> {
        match &self.roots {
            Some(roots) => roots.verify(token),
            None => Roots::of_signer(token).verify(token),
        }
    }

    /// Returns a trusted token for `data`.
    pub(super) fn stamp(&self, data: &[u8]) -> Result<Token, StampError> {
        let request = Request::new(data).ok_or_else(|| failed("the system has no randomness"))?;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(failed)?;
        let response = runtime.block_on(async {
            tokio::time::timeout(RESPONSE_TIME_MAX, self.post(request.to_der())).await
        });

        // Dropping the runtime would wait for a lookup in the DNS that hangs.
        runtime.shutdown_background();
        let limit = RESPONSE_TIME_MAX.as_secs();
        let response = response.map_err(|_| failed(format!("no response within {limit} s")))??;

        let token = request.accept(&response)?;
        self.check(&token)?;

        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let seconds = now.as_secs().abs_diff(token.time_seconds());
        if seconds > SKEW_MAX.as_secs() {
            return Err(StampError::Clock { seconds });
        }
        Ok(token)
    }

    /// A proxy can read plain HTTP, so it gets no request with a password.
    fn proxying(&self) -> Proxying {
        let is_local = matches!(self.uri.host(), Some("localhost" | "127.0.0.1" | "[::1]"));
        if self.uri.scheme_str() == Some("https") {
            Proxying::Https
        } else if is_local || self.authorization.is_some() {
            Proxying::Never
        } else {
            Proxying::Http
        }
    }

    async fn post(&self, body: Vec<u8>) -> Result<Bytes, StampError> {
        let client = Client::new(
            Connector::system(),
            self.proxying(),
            options(Duration::ZERO),
        );

        let mut request =
            hyper::Request::post(&self.uri).header(CONTENT_TYPE, "application/timestamp-query");
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(body).map_err(failed)?;

        let response = client.request(request).await.map_err(failed)?;
        if !response.status().is_success() {
            return Err(StampError::Status {
                status: response.status(),
                route: client.route(&self.uri),
                retry_after: retry_after(response.headers()),
            });
        }

        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX);
        Ok(body.collect().await.map_err(failed)?.to_bytes())
    }
}

fn failed(what: impl ToString) -> StampError {
    let what = what.to_string();
    StampError::Request { what }
}
