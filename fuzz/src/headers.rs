//! Fuzzes the parser of the file with a webhook's further headers. The input is the file's text.

use consortium_deliver::parse_headers;

use crate::budget::Budget;
use crate::{Run, Target};

/// The fuzz target that reads its input as a file of headers for `deliver`.
pub const HEADERS: Target = Target {
    name: "headers",
    budget: Budget::PARSER,
    seeds: || vec![b"# ERP\r\nAuthorization:  Bearer a:b \r\n\r\nWebhook-Origin:a\nCe: 1".to_vec()],
    body,
};

fn body(input: &[u8]) -> Run {
    let Ok(headers) = parse_headers(&String::from_utf8_lossy(input)) else {
        return Run::accepted_if(false);
    };

    let mut written = String::new();
    for (name, value) in &headers {
        assert!(!name.as_str().starts_with("ce-"), "{name} is an attribute");
        assert!(value.is_sensitive(), "{name} could be logged");
        let value = value.to_str().expect("a value must be printable");
        written += &format!("{name}: {value}\n");
    }
    assert_eq!(parse_headers(&written).ok(), Some(headers));
    Run::accepted_if(true)
}
