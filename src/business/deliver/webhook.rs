//! Posts an event as a Standard Webhook (<https://www.standardwebhooks.com>).
//!
//! The signature is an HMAC-SHA256 of the message's id, the time of the attempt and the body. There
//! is one for each secret in a file, which is read for every request, so that a secret can be
//! replaced without a restart. The same holds for the file of further headers. Redirects are not
//! followed, so those headers reach only the configured URL.
//!
//! Invariants:
//! - No message contains the URL or the response's body, because either can have a secret. Tested
//!   by `a_webhook_gets_every_change_in_order_through_failures_and_a_new_secret`.

use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use consortium_outbound::{Client, Connector, Proxying, options};
use consortium_util::text_file;
use http_body_util::{BodyExt, Limited};
use hyper::header::{CONTENT_TYPE, DATE, HeaderMap, RETRY_AFTER, USER_AGENT};
use hyper::http::uri::Authority;
use hyper::{Request, StatusCode, Uri};
use ring::hmac;
use tokio::time::timeout;

use crate::event::Event;
use crate::headers::{self, HeadersError};
use crate::sender::{Retry, SendFailure};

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
const SECRET_TEXT_BYTES_MAX: usize = 1024;
/// The same text in UTF-16, with a byte order mark.
const SECRET_FILE_BYTES_MAX: u64 = 2 * SECRET_TEXT_BYTES_MAX as u64 + 2;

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
    /// The file of headers cannot be used.
    #[error(transparent)]
    Headers(HeadersError),
    /// The headers would cross the network without encryption.
    #[error(
        "headers from a file are sent over plain HTTP only to a loopback address, because others \
         could read them"
    )]
    PlainHttp,
}

/// How a request carries an event, in the terms of CloudEvents' HTTP binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentMode {
    /// The body is the whole event, so the signature covers all of it.
    Structured,
    /// The body is the event's data. The attributes are headers, which are not signed.
    Binary,
}

/// An HTTP endpoint that accepts an event with a status from 200 to 299.
pub struct Webhook {
    url: Uri,
    secret_file: PathBuf,
    headers_file: Option<PathBuf>,
    mode: ContentMode,
    client: Client,
}

impl Webhook {
    /// Checks the URL and the files, without contacting the endpoint.
    ///
    /// # Errors
    ///
    /// Fails if any of them is invalid, or if others could read the headers on their way.
    pub fn new(
        url: &str,
        secret_file: &Path,
        headers_file: Option<&Path>,
        mode: ContentMode,
    ) -> Result<Self, WebhookError> {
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
        if let Some(path) = headers_file {
            if !is_private(&url) {
                return Err(WebhookError::PlainHttp);
            }
            headers::read(path).map_err(WebhookError::Headers)?;
        }

        Ok(Self {
            url,
            secret_file: secret_file.to_owned(),
            headers_file: headers_file.map(Path::to_owned),
            mode,
            client: Client::new(Connector::system(), Proxying::Https, options(IDLE_TIME_MAX)),
        })
    }

    /// Returns the signed request for one attempt.
    fn request(&self, event: &Event) -> Result<Request<Bytes>, WebhookError> {
        let (content_type, body) = match self.mode {
            ContentMode::Structured => ("application/cloudevents+json; charset=utf-8", &event.json),
            ContentMode::Binary => ("application/json", &event.data),
        };

        let secrets = read_secrets(&self.secret_file)?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let signatures = signatures(&secrets, &event.message_id, now.as_secs(), body);

        let mut request = Request::post(&self.url)
            .header(CONTENT_TYPE, content_type)
            .header(
                USER_AGENT,
                concat!("consortium/", env!("CARGO_PKG_VERSION")),
            )
            .header("webhook-id", &event.message_id)
            .header("webhook-timestamp", now.as_secs())
            .header("webhook-signature", signatures)
            .body(body.clone())
            .expect("all headers should be ASCII");

        if self.mode == ContentMode::Binary {
            request.headers_mut().extend(headers::of_attributes(event));
        }
        if let Some(path) = &self.headers_file {
            let further = headers::read(path).map_err(WebhookError::Headers)?;
            request.headers_mut().extend(further);
        }
        Ok(request)
    }

    pub(crate) async fn send(&self, event: &Event) -> Result<(), SendFailure> {
        let request = self.request(event).map_err(|error| error.to_string())?;
        let response = timeout(RESPONSE_TIME_MAX, self.client.request(request)).await;
        let seconds = RESPONSE_TIME_MAX.as_secs();
        let response = response
            .map_err(|_| format!("the receiver has not responded within {seconds} s"))?
            .map_err(|error| format!("the request has failed: {error}"))?;

        let (head, body) = response.into_parts();
        let _ignored = timeout(BODY_TIME_MAX, Limited::new(body, BODY_BYTES_MAX).collect()).await;
        if head.status.is_success() {
            return Ok(());
        }

        let retry = if head.status == StatusCode::GONE {
            Retry::Never
        } else {
            Retry::After(retry_after(&head.headers, SystemTime::now()).unwrap_or_default())
        };
        let reason = format!("the receiver has responded with {}", head.status);
        Err(SendFailure { reason, retry })
    }
}

/// Returns whether requests to `url` are encrypted or stay on this machine. Plain HTTP never goes
/// through a proxy.
fn is_private(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    url.scheme_str() == Some("https")
        || host.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

/// Returns the pause that a response asks for, in seconds or as a date (RFC 9110, section 10.2.3).
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Duration::from_secs(text.parse().unwrap_or(u64::MAX)));
    }

    // The date comes from the receiver's clock, which may differ from ours.
    let date = |name| httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok();
    let responded_at = date(DATE).unwrap_or(now);
    date(RETRY_AFTER)?.duration_since(responded_at).ok()
}

fn read_secrets(path: &Path) -> Result<Vec<hmac::Key>, WebhookError> {
    let text = text_file::read(path, SECRET_FILE_BYTES_MAX);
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
    (!secrets.is_empty() && text.len() <= SECRET_TEXT_BYTES_MAX).then_some(secrets)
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
    fn headers_need_tls_unless_they_stay_on_this_machine() {
        for (url, expected) in [
            ("https://erp.example/", true),
            ("http://localhost:8080/", true),
            ("http://127.0.0.2/", true),
            ("http://[::1]:8080/", true),
            ("http://erp.example/", false),
            ("http://localhost.example/", false),
            ("http://127.0.0.1.example/", false),
            ("http://192.0.2.1/", false),
        ] {
            assert_eq!(is_private(&Uri::from_static(url)), expected, "{url}");
        }
    }

    #[test]
    fn retry_after_has_seconds_or_a_date_on_the_clock_of_the_receiver() {
        let now = httpdate::parse_http_date("Thu, 01 Jan 2026 10:00:00 GMT").expect("a date");
        let later = "Thu, 01 Jan 2026 10:02:00 GMT";
        for (text, date, seconds) in [
            ("120", "", Some(120)),
            ("99999999999999999999999", "", Some(u64::MAX)),
            (later, "", Some(120)),
            ("Thursday, 01-Jan-26 10:02:00 GMT", "", Some(120)),
            ("Thu Jan  1 10:02:00 2026", "", Some(120)),
            (later, "Thu, 01 Jan 2026 09:00:00 GMT", Some(3720)),
            ("Thu, 01 Jan 2026 09:59:00 GMT", "", None),
            ("-5", "", None),
            ("", "", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(RETRY_AFTER, text.parse().expect("ASCII"));
            headers.insert(DATE, date.parse().expect("ASCII"));
            let expected = seconds.map(Duration::from_secs);
            assert_eq!(retry_after(&headers, now), expected, "{text}");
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
            let webhook = Webhook::new(url, file.path(), None, ContentMode::Structured);
            assert!(matches!(webhook, Err(WebhookError::Url)), "{url}");
        }
    }
}
