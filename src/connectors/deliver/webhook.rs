//! Posts an event as a Standard Webhook (<https://www.standardwebhooks.com>).
//!
//! The signature is an HMAC-SHA256 of the message's id, the time of the attempt and the body. There
//! is one for each secret in a file, which is read for every request, so that a secret can be
//! replaced without a restart. Redirects are not followed.
//!
//! Invariants:
//! - No message contains the URL or the response's body, because either can have a secret. Tested
//!   by `a_webhook_gets_every_change_in_order_through_failures_and_a_new_secret`.

use std::error::Error;
use std::io;
use std::iter::successors;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use consortium_keyfiles::trust::{Trust, client_config};
use consortium_storage::ProxyConnector;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use hyper::http::uri::Authority;
use hyper::{Request, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use ring::hmac;
use tokio::time::timeout;

use crate::event::Event;
use crate::sender::SendFailure;

/// The specification recommends 15 to 30 seconds.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(30);
/// The body of a response is read only so that its connection can be used again.
const BODY_TIME_MAX: Duration = Duration::from_secs(1);
const BODY_BYTES_MAX: usize = 64 << 10;
/// This is shorter than the time after which common servers close an idle connection.
const IDLE_TIME_MAX: Duration = Duration::from_secs(1);
/// The lengths of a secret that the specification allows.
const SECRET_BYTES: RangeInclusive<usize> = 24..=64;
/// This is room for ten secrets, whose signatures fit into any server's limit for a header.
const SECRET_FILE_BYTES_MAX: usize = 1024;

/// The reason why a webhook cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    /// The URL is invalid.
    #[error("the URL must begin with https:// or http://, and have a host and no user name")]
    Url,
    /// The file of secrets cannot be read.
    #[error("the secret file cannot be read: {0}")]
    SecretFile(io::Error),
    /// The file of secrets is empty or too long, or has an invalid line.
    #[error(
        "the secret file must have up to ten lines, each with whsec_ and 24 to 64 bytes in base64"
    )]
    Secret,
}

/// An HTTP endpoint that accepts an event with a status from 200 to 299.
pub struct Webhook {
    url: Uri,
    secret_file: PathBuf,
    client: Client<HttpsConnector<ProxyConnector>, Full<Bytes>>,
}

impl Webhook {
    /// Checks the URL and the secrets, without contacting the endpoint.
    ///
    /// # Errors
    ///
    /// Fails if either is invalid.
    pub fn new(url: &str, secret_file: &Path) -> Result<Self, WebhookError> {
        let url: Uri = url.parse().map_err(|_| WebhookError::Url)?;
        let has_host = |authority: &Authority| {
            !authority.host().is_empty() && !authority.as_str().contains('@')
        };
        if !matches!(url.scheme_str(), Some("http" | "https"))
            || !url.authority().is_some_and(has_host)
        {
            return Err(WebhookError::Url);
        }
        read_secrets(secret_file)?;

        let mut sockets = HttpConnector::new();
        sockets.enforce_http(false);
        sockets.set_nodelay(true);
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(client_config(Trust::system(), None))
            .https_or_http()
            .enable_http1()
            .wrap_connector(ProxyConnector::new(sockets));

        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIME_MAX)
            .build(connector);

        Ok(Self {
            url,
            secret_file: secret_file.to_owned(),
            client,
        })
    }

    pub(crate) async fn send(&self, event: &Event) -> Result<(), SendFailure> {
        let secrets = read_secrets(&self.secret_file).map_err(|error| error.to_string())?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let signatures = signatures(&secrets, &event.message_id, now.as_secs(), &event.json);

        let request = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/cloudevents+json; charset=utf-8")
            .header(
                USER_AGENT,
                concat!("consortium/", env!("CARGO_PKG_VERSION")),
            )
            .header("webhook-id", &event.message_id)
            .header("webhook-timestamp", now.as_secs())
            .header("webhook-signature", signatures)
            .body(Full::new(event.json.clone()))
            .expect("all headers should be ASCII");

        let response = timeout(RESPONSE_TIME_MAX, self.client.request(request)).await;
        let seconds = RESPONSE_TIME_MAX.as_secs();
        let response = response
            .map_err(|_| format!("the receiver has not responded within {seconds} s"))?
            .map_err(|error| format!("the request has failed: {}", causes(&error)))?;

        let (head, body) = response.into_parts();
        let _ignored = timeout(BODY_TIME_MAX, Limited::new(body, BODY_BYTES_MAX).collect()).await;
        if head.status.is_success() {
            return Ok(());
        }

        let pause = head.headers.get(RETRY_AFTER);
        let seconds = pause.and_then(|text| text.to_str().ok()?.parse().ok());
        Err(SendFailure {
            reason: format!("the receiver has responded with {}", head.status),
            retry_after: Duration::from_secs(seconds.unwrap_or(0)),
        })
    }
}

/// Returns the causes of a failed request. The error itself only names the phase.
fn causes(error: &dyn Error) -> String {
    let all = successors(error.source().or(Some(error)), |&cause| cause.source());
    Vec::from_iter(all.map(ToString::to_string)).join(": ")
}

fn read_secrets(path: &Path) -> Result<Vec<hmac::Key>, WebhookError> {
    let text = consortium_util::text_file::read(path, SECRET_FILE_BYTES_MAX as u64);
    let text = text.map_err(|error| WebhookError::SecretFile(error.cause))?;
    parse_secrets(&text).ok_or(WebhookError::Secret)
}

fn parse_secrets(text: &str) -> Option<Vec<hmac::Key>> {
    let parse = |word: &str| {
        let encoded = word.strip_prefix("whsec_")?.trim_end_matches('=');
        let bytes = STANDARD_NO_PAD.decode(encoded).ok()?;
        let is_valid = SECRET_BYTES.contains(&bytes.len());
        is_valid.then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
    };

    let secrets: Vec<_> = text.split_whitespace().map(parse).collect::<Option<_>>()?;
    (!secrets.is_empty() && text.len() <= SECRET_FILE_BYTES_MAX).then_some(secrets)
}

/// Returns the value of the header `webhook-signature`.
fn signatures(secrets: &[hmac::Key], message_id: &str, seconds: u64, body: &[u8]) -> String {
    let content = [format!("{message_id}.{seconds}.").as_bytes(), body].concat();
    let signature = |secret| format!("v1,{}", STANDARD.encode(hmac::sign(secret, &content)));
    Vec::from_iter(secrets.iter().map(signature)).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(bytes: usize) -> String {
        format!("whsec_{}\n", STANDARD.encode(vec![7; bytes]))
    }

    #[test]
    fn a_file_of_secrets_is_accepted_whole_or_not_at_all() {
        for (text, count) in [
            (secret(24), Some(1)),
            (secret(32).replace('=', "").replace('\n', "\r\n"), Some(1)),
            (secret(64).repeat(10), Some(10)),
            (secret(64).repeat(11), None),
            (secret(23), None),
            (secret(65), None),
            (secret(32) + "whsec_", None),
            (secret(32).replace("whsec_", ""), None),
            (secret(32).replace('B', "é"), None),
            (String::new(), None),
        ] {
            assert_eq!(parse_secrets(&text).map(|it| it.len()), count, "{text}");
        }
    }

    #[test]
    fn a_url_needs_http_and_a_host_and_must_not_have_a_password() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, secret(32)).expect("it is writable");
        for url in [
            "",
            "/hook",
            "erp.example",
            "ftp://a/",
            "https://a:b@c/",
            "http://:1/",
        ] {
            let webhook = Webhook::new(url, file.path());
            assert!(matches!(webhook, Err(WebhookError::Url)), "{url}");
        }
    }
}
