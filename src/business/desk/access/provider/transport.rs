//! Sends requests to the provider, with limits on their time and size. Redirects are not followed.

use std::error::Error;
use std::io;
use std::iter::successors;
use std::time::Duration;

use consortium_outbound::{Client, Connector, Proxying, options};
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use hyper::header::{ACCEPT, CONTENT_TYPE};
use hyper::http::request::Builder;
use openidconnect::{AsyncHttpClient, HttpRequest, HttpResponse};
use tokio::time::timeout;
use url::{Url, form_urlencoded};

use crate::config::is_protected;

pub(super) const RESPONSE_TIME_MAX: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Transport(Client);

impl Transport {
    pub(crate) fn new() -> Self {
        Self(Client::new(
            Connector::system(),
            Proxying::Https,
            options(Duration::ZERO),
        ))
    }

    /// Sends `form` to a token endpoint.
    pub(crate) async fn send_form(
        &self,
        request: Builder,
        form: &[(&str, impl AsRef<str>)],
    ) -> Result<HttpResponse, String> {
        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(form)
            .finish();
        let request = request
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(body.into_bytes());
        self.send(request.map_err(causes)?).await.map_err(causes)
    }

    pub(super) async fn send(&self, request: HttpRequest) -> io::Result<HttpResponse> {
        // The provider's description names the other addresses, which get secrets too.
        if !Url::parse(&request.uri().to_string()).is_ok_and(|url| is_protected(&url)) {
            return Err(io::Error::other("one of its addresses does not use HTTPS"));
        }

        let exchange = async {
            let response = self.0.request(request).await;
            let response = response.map_err(io::Error::other)?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
            let body = body.map_err(io::Error::other)?.to_bytes();
            Ok(HttpResponse::from_parts(head, body.to_vec()))
        };
        timeout(RESPONSE_TIME_MAX, exchange).await?
    }
}

impl<'c> AsyncHttpClient<'c> for Transport {
    type Error = io::Error;
    type Future = BoxFuture<'c, io::Result<HttpResponse>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(self.send(request))
    }
}

/// Describes a response with an error status, to a request that had these `secrets`.
pub(crate) fn refusal(response: &HttpResponse, secrets: &[&str]) -> String {
    // Writing JSON again undoes the optional escapes that could disguise a secret.
    let text = match serde_json::from_slice::<serde_json::Value>(response.body()) {
        Ok(json) => json.to_string(),
        Err(_) => String::from_utf8_lossy(response.body()).into_owned(),
    };
    let text = without_secrets(text, secrets);
    format!("it has responded with {}: {text:.300}", response.status())
}

/// Prepares a server's response for the log, because some servers quote what they refuse.
pub(crate) fn without_secrets(mut text: String, secrets: &[&str]) -> String {
    for &secret in secrets.iter().filter(|secret| !secret.is_empty()) {
        let encoded = String::from_iter(form_urlencoded::byte_serialize(secret.as_bytes()));
        text = text.replace(secret, "***").replace(&encoded, "***");
    }
    text
}

pub(super) fn causes(error: impl Error) -> String {
    let chain = successors(Some(&error as &dyn Error), |error| (*error).source());
    Vec::from_iter(chain.map(ToString::to_string)).join(": ")
}
