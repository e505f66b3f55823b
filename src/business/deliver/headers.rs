//! The headers of a request that come from the operator's file or from an event's attributes.
//!
//! Invariants:
//! - The file cannot replace a header that is signed, that describes the event, or that frames the
//!   request. An error never quotes the file, because it has secrets. Tested by
//!   `a_file_of_headers_is_accepted_whole_or_names_its_first_wrong_line`.
//! - Text from the ledger reaches a header only in percent-encoding, and with a bounded length.
//!   Tested by `attributes_are_encoded_and_long_ones_are_omitted`.

use std::io;
use std::path::Path;

use consortium_util::text_file;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::event::Event;

/// Common servers accept 8 or 16 KiB of headers, so a larger file is a mistake.
const FILE_BYTES_MAX: u64 = 16 << 10;
/// A longer attribute is omitted, so that no writer can exceed a server's limit with a long key.
/// Only the optional `subject` and `signer` can be that long, and the data has them too.
const ATTRIBUTE_BYTES_MAX: usize = 1024;
/// The characters that CloudEvents' HTTP binding encodes, in addition to those outside ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');
/// The start of the headers that carry attributes.
const ATTRIBUTE_PREFIX: &str = "ce-";
/// The other headers that the file must not have.
const RESERVED: [&str; 14] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "expect",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];

/// The reason why the file of headers cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum HeadersError {
    /// The file cannot be read, is too large or is not text.
    #[error("the headers file cannot be read: {0}")]
    File(io::Error),
    /// The file has no header, for example because it is being rewritten.
    #[error("the headers file has no header")]
    Empty,
    /// The line with this number is not a header.
    #[error("line {0} of the headers file is not of the form NAME: VALUE in ASCII")]
    Malformed(usize),
    /// The line with this number has a header that only the delivery may set.
    #[error(
        "line {0} of the headers file has a header that is reserved for the signature, the event \
         or the connection"
    )]
    Reserved(usize),
    /// The line with this number has the same name as an earlier one.
    #[error("line {0} of the headers file repeats the header of an earlier line")]
    Repeated(usize),
}

/// Reads a file with one `NAME: VALUE` on each line. Empty lines and comments are ignored.
pub(crate) fn read(path: &Path) -> Result<HeaderMap, HeadersError> {
    let text = text_file::read(path, FILE_BYTES_MAX);
    parse(&text.map_err(|error| HeadersError::File(error.cause))?)
}

/// Parses the text of a file of headers.
///
/// # Errors
///
/// Fails at the first line that is not an allowed header, or if there is no header.
pub fn parse(text: &str) -> Result<HeaderMap, HeadersError> {
    let mut headers = HeaderMap::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let (name, value) = parse_line(line).ok_or(HeadersError::Malformed(number))?;
        if name.as_str().starts_with(ATTRIBUTE_PREFIX) || RESERVED.contains(&name.as_str()) {
            return Err(HeadersError::Reserved(number));
        }
        if headers.insert(name, value).is_some() {
            return Err(HeadersError::Repeated(number));
        }
    }

    if headers.is_empty() {
        return Err(HeadersError::Empty);
    }
    Ok(headers)
}

fn parse_line(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':')?;
    if value.is_empty() || !value.is_ascii() {
        return None;
    }

    let mut value = HeaderValue::from_str(value.trim_start()).ok()?;
    value.set_sensitive(true);
    Some((name.parse().ok()?, value))
}

/// Returns the headers that carry the attributes of `event` in CloudEvents' binary mode.
pub(crate) fn of_attributes(event: &Event) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, text) in &event.attributes {
        let encoded = utf8_percent_encode(text, ENCODED).to_string();

        // The binding carries `datacontenttype` in `Content-Type`, and forbids a second header.
        if name == "datacontenttype" || encoded.len() > ATTRIBUTE_BYTES_MAX {
            continue;
        }

        let name = HeaderName::try_from(format!("{ATTRIBUTE_PREFIX}{name}"));
        let name = name.expect("the name of an attribute should have only letters");
        let value = HeaderValue::try_from(encoded).expect("encoded text should be printable ASCII");
        headers.insert(name, value);
    }
    headers
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_file_of_headers_is_accepted_whole_or_names_its_first_wrong_line() {
        let text = "# ERP\r\nAuthorization:  Bearer a:b \r\n\r\nWebHook-Request-Origin:a.example";
        let headers = parse(text).expect("it is valid");
        assert_eq!(headers.len(), 2);
        assert_eq!(headers["authorization"], "Bearer a:b");
        assert_eq!(headers["webhook-request-origin"], "a.example");

        for (text, expected) in [
            ("# hush\n", "Empty"),
            ("A: 1\nhush", "Malformed(2)"),
            ("Bearer hush: 1", "Malformed(1)"),
            (": hush", "Malformed(1)"),
            ("hush: ", "Malformed(1)"),
            ("A: hush\u{a0}1", "Malformed(1)"),
            ("A: hush\rB: 1\n", "Malformed(1)"),
            ("Webhook-Signature: hush", "Reserved(1)"),
            ("\nCE-Id: hush", "Reserved(2)"),
            ("Content-Length: 0", "Reserved(1)"),
            ("A: hush\na: hush", "Repeated(2)"),
        ] {
            let error = parse(text).expect_err(text);
            assert_eq!(format!("{error:?}"), expected, "{text}");
            assert!(!error.to_string().contains("hush"));
        }
    }

    #[test]
    fn attributes_are_encoded_and_long_ones_are_omitted() {
        for (subject, expected) in [
            ("orders/17", Some("orders/17")),
            (
                " \"100%41\" ü+€",
                Some("%20%22100%2541%22%20%C3%BC+%E2%82%AC"),
            ),
            ("a\r\nHost: b", None),
            (&"ü".repeat(200), None),
        ] {
            let event = json!({"id": "1", "subject": subject, "datacontenttype": "a", "data": 1});
            let headers = of_attributes(&Event::new(event, &[]));
            let sent = headers.get("ce-subject").map(HeaderValue::as_bytes);
            assert_eq!(sent, expected.map(str::as_bytes), "{subject}");
            assert_eq!(headers["ce-id"], "1");
            assert_eq!(headers.len(), 1 + usize::from(sent.is_some()));
        }
    }
}
