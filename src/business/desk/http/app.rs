//! The state that the handlers share, and their helpers for requests and responses.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use consortium_client::is_invisible;
use futures_util::TryStreamExt;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout_at};
use unicode_normalization::char::is_combining_mark;

use super::replies::Attachment;
use crate::access::provider::Provider;
use crate::desk::Desk;
use crate::health::Health;
use crate::problem::{Code, Problem};

pub(crate) const JSON_BYTES_MAX: usize = 1 << 20;
/// A body may take this long, and a second more for each [`SLOWEST_BYTES_PER_S`] of its limit.
const BODY_TIME: Duration = Duration::from_secs(10);
const SLOWEST_BYTES_PER_S: usize = 128 << 10;
/// An upload that is silent for this long has stalled, and gives its place to another.
const BODY_SILENCE_MAX: Duration = Duration::from_secs(15);
const FILE_NAME_CHARS_MAX: usize = 120;

pub(crate) struct App {
    pub(crate) desk: Arc<Desk>,
    pub(crate) health: Health,
    pub(crate) provider: Option<Provider>,
    pub(crate) provider_news: Notify,
    /// The scheme, host and port at which people reach the desk.
    pub(crate) origin: String,
    /// Bounds the files that are in memory at once.
    pub(crate) transfers: Arc<Semaphore>,
    pub(crate) imports: crate::import::Running,
}

impl App {
    pub(crate) fn is_https(&self) -> bool {
        self.origin.starts_with("https://")
    }
}

/// The parameters in a request's address, or in a form.
#[derive(Clone)]
pub(crate) struct Parameters(pub(super) Vec<(String, String)>);

impl Parameters {
    pub(crate) fn of(uri: &Uri) -> Self {
        Self::of_form(uri.query().unwrap_or_default().as_bytes())
    }

    pub(crate) fn of_form(form: &[u8]) -> Self {
        Self(url::form_urlencoded::parse(form).into_owned().collect())
    }

    pub(crate) fn all(&self, name: &str) -> Vec<String> {
        let found = self.0.iter().filter(|(known, _)| known == name);
        found.map(|(_, value)| value.clone()).collect()
    }

    pub(crate) fn optional<T: FromStr>(&self, name: &str) -> Result<Option<T>, Problem> {
        let invalid = || Code::Invalid.because(format!("the parameter '{name}' is invalid"));
        match &self.all(name)[..] {
            [] => Ok(None),
            [value] => value.parse().map(Some).map_err(|_| invalid()),
            _ => Err(invalid()),
        }
    }

    pub(crate) fn required<T: FromStr>(&self, name: &str) -> Result<T, Problem> {
        let missing = || Code::Invalid.because(format!("the parameter '{name}' is missing"));
        self.optional(name)?.ok_or_else(missing)
    }
}

pub(crate) async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, Problem> {
    let limit = BODY_TIME + Duration::from_secs((bytes_max / SLOWEST_BYTES_PER_S) as u64);
    let end = Instant::now() + limit;

    let mut chunks = body.into_data_stream();
    let mut bytes = Vec::new();
    loop {
        let deadline = end.min(Instant::now() + BODY_SILENCE_MAX);
        let chunk = match timeout_at(deadline, chunks.try_next()).await {
            Ok(Ok(Some(chunk))) => chunk,
            Ok(Ok(None)) => return Ok(bytes.into()),
            Ok(Err(_)) | Err(_) => return Err(Code::Invalid.because("the body has not arrived")),
        };
        if bytes.len() + chunk.len() > bytes_max {
            let message = format!("the body can have at most {bytes_max} bytes");
            return Err(Code::TooLarge.because(message));
        }
        bytes.extend_from_slice(&chunk);
    }
}

pub(super) async fn read_json<T: DeserializeOwned>(body: Body) -> Result<T, Problem> {
    parse(&read_body(body, JSON_BYTES_MAX).await?)
}

pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    let parsed = serde_json::from_slice(body);
    parsed.map_err(|error| Code::Invalid.because(format!("the body is invalid: {error}")))
}

/// Returns a file that a browser saves and never shows. Its `name` can come from a partner.
pub(super) fn attachment(name: &str, file: impl Into<Body>) -> Attachment {
    let name = safe_file_name(name);
    let encoded = utf8_percent_encode(&name, NON_ALPHANUMERIC);
    let ascii = name.replace(|letter: char| !letter.is_ascii(), "_");
    let disposition = format!("attachment; filename=\"{ascii}\"; filename*=UTF-8''{encoded}");
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, &disposition),
    ];
    Attachment((headers, file.into()).into_response())
}

fn safe_file_name(name: &str) -> String {
    // A long name loses its middle, because its end decides which program opens the file.
    let mut letters = Vec::from_iter(name.trim_start_matches('.').chars());
    if letters.len() > FILE_NAME_CHARS_MAX {
        let half = FILE_NAME_CHARS_MAX / 2;
        letters.drain(half..letters.len() - half);
    }

    // A character that reorders text could disguise the name's extension.
    let is_safe = |letter: char| {
        letter.is_alphanumeric()
            || " ._-()+,".contains(letter)
            || (is_combining_mark(letter) && !is_invisible(letter))
    };
    letters
        .into_iter()
        .map(|letter| if is_safe(letter) { letter } else { '_' })
        .collect()
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.code.status()).expect("each status is valid");
        let mut response = (status, Json(&self)).into_response();

        let headers = response.headers_mut();
        if self.code == Code::Unauthenticated {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        } else if self.code.is_inconclusive() {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_keeps_its_accents_but_nothing_invisible() {
        for name in ["Pru\u{308}fung.pdf", "ใบแจ้งหนี้.pdf"] {
            assert_eq!(safe_file_name(name), name);
        }
        assert_eq!(safe_file_name("a\u{202e}\u{fe0f}\"/.pdf"), "a____.pdf");
    }

    #[test]
    fn a_file_name_of_any_length_keeps_its_extension() {
        for length in [1, 112, 113, 116, 240] {
            let name = safe_file_name(&format!("{}.bat.pdf", "ä".repeat(length)));
            assert!(name.ends_with(".pdf"), "{name}");
            assert!(name.chars().count() <= FILE_NAME_CHARS_MAX, "{name}");
        }
    }
}
